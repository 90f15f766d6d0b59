//! The aggregation in sessions.
//!
//! The rows are laid out like those of other windows, by their end. To find a key's sessions without a scan,
//! the store `NAME-index` has a row for each key and segment of time, which lists the sessions that end in it.
//!
//! After a repartition, records can be far ahead of the operator's time. Each segment with such a record has a row,
//! even if it is empty, so no session extends across a segment without a row and a search can stop there.

use smallvec::SmallVec;

use super::table_store::flush_silently;
use super::window_store::{WindowInput, WindowSpec, WindowStore, aggregate_windows};
use crate::engine::program::Flow;
use crate::engine::task::Task;
use crate::state::codec::{put_time, put_window};
use crate::state::rows::Rows;
use crate::state::timeline::segment_end;
use crate::{Data, Key, Sessions, Stored, WindowedTable};

/// The start and the end of a session.
type Session = (i64, i64);

pub(crate) fn fold_sessions<'p, K: Key, V: Data, A: Stored>(
    input: WindowInput<'p, K, V>,
    name: &str,
    Sessions { span }: Sessions,
    fold: impl Fn(&K, Option<A>, &V) -> A + Send + Sync + 'static,
    merge: impl Fn(&mut A, A) + Send + Sync + 'static,
) -> WindowedTable<'p, K, A> {
    let (gap, delay) = (span.length, span.length + span.grace + 1);
    // Open sessions end in at most two segments, and mostly in one.
    let segment = 4 * delay;
    let layout = format!("session-index(segment={segment})");
    let store = input.0.plan.graph().store(&format!("{name}-index"), layout, Some(delay));
    let index = Index { rows: Rows::new(store), segment, gap, delay };
    let layout = format!("sessions(gap={gap})");
    let spec = WindowSpec {
        kind: "sessions",
        layout,
        delay,
        retain: span.retain,
        reach: 0,
        helper: Some(store),
    };
    aggregate_windows(input, name, spec, move |wiring| {
        flush_silently(index.rows, wiring);
        move |windows: &WindowStore<K, A>,
              (key, value, time): (&K, &V, i64),
              now: i64,
              task: &mut Task<'_>| {
            let near = index.near(key, time, (now, windows.newest(task)), task)?;
            let widen = |(start, end): Session, (_, other): &(usize, Session)| {
                (start.min(other.0), end.max(other.1))
            };
            let merged = near.iter().fold((time, time), widen);
            if !windows.is_open(merged.1, now) {
                return Ok(false);
            }
            let (rows, mut row, mut replaced) =
                (windows.changes.rows, None, SmallVec::<[_; 2]>::new());
            for (_, session) in &near {
                let at = windows.load(key, *session, task)?;
                let other = match task.may_skip() {
                    true => rows.at(at, task).map(|(value, _)| value.clone()),
                    false => rows.edit(at, task).value.take(),
                };
                match (&mut row, other) {
                    (Some(row), Some(other)) => merge(row, other),
                    (row @ None, other) => *row = other,
                    (Some(_), None) => {}
                }
                replaced.push((at, session.1));
            }
            let row = fold(key, row, value);
            rows.check(|buffer, _| put_window(buffer, key, merged), Some(&row), task)?;
            if time > now {
                index.ensure_row(key, time, task)?;
            }
            replaced.into_iter().for_each(|(at, end)| rows.set(at, None, end, task));
            if merged != (time, time) {
                windows.changes.updated(task)?;
            }
            let mut encoded = task.buffer();
            put_window(&mut encoded, key, merged);
            let at = rows.reserve(&encoded, false, task);
            task.recycle(encoded);
            match near.is_empty() {
                true => rows.set(at, Some(row), merged.1, task),
                false => rows.put_back(at, row, merged.1, task),
            }
            windows.will_close(merged.1, task);
            index.replace(key, &near, merged, now, task).map(|()| true)
        }
    })
}

#[derive(Clone, Copy)]
struct Index {
    rows: Rows<Vec<Session>>,
    segment: i64,
    gap: i64,
    delay: i64,
}

impl Index {
    fn load(self, key: &impl Key, end: i64, task: &mut Task<'_>) -> Flow<usize> {
        let write = |buffer: &mut Vec<u8>| {
            put_time(buffer, segment_end(end, self.segment));
            key.encode(buffer);
        };
        self.rows.load_with(write, task)
    }

    fn ensure_row(self, key: &impl Key, time: i64, task: &mut Task<'_>) -> Flow {
        let list = self.load(key, time, task)?;
        if self.rows.at(list, task).is_none() {
            self.rows.set(list, Some(Vec::new()), time, task);
        }
        Ok(())
    }

    /// The open sessions that are at most the gap away from `time`, in order, each after its list's index.
    fn near(
        self,
        key: &impl Key,
        time: i64,
        (now, newest): (i64, i64),
        task: &mut Task<'_>,
    ) -> Flow<SmallVec<[(usize, Session); 2]>> {
        let lowest_end = (time - self.gap).max(now - self.delay + 1).max(0);
        let (mut near, mut from) = (SmallVec::new(), lowest_end);
        while from <= newest {
            let list = self.load(key, from, task)?;
            let row = self.rows.at(list, task);
            let sessions = row.map_or(&[][..], |(sessions, _)| sessions);
            let is_last = match sessions.last() {
                Some((_, end)) => *end > now.max(time + self.gap),
                None => row.is_none() && from > now.max(time + self.gap),
            };
            let sessions = &sessions[sessions.partition_point(|(_, end)| *end < lowest_end)..];
            let sessions = sessions.iter().take_while(|(start, _)| *start <= time + self.gap);
            near.extend(sessions.map(|session| (list, *session)));
            if is_last {
                break;
            }
            from = segment_end(from, self.segment) + 1;
        }
        Ok(near)
    }

    fn replace(
        self,
        key: &impl Key,
        old: &[(usize, Session)],
        new: Session,
        now: i64,
        task: &mut Task<'_>,
    ) -> Flow {
        for (list, session) in old {
            let sessions = self.rows.edit(*list, task).value.get_or_insert_default();
            if let Ok(at) = sessions.binary_search(session) {
                sessions.remove(at);
            }
        }
        let list = self.load(key, new.1, task)?;
        let entry = self.rows.edit(list, task);
        entry.timestamp = now;
        let sessions = entry.value.get_or_insert_default();
        sessions.drain(..sessions.partition_point(|(_, end)| end + self.delay <= now));
        sessions.insert(sessions.partition_point(|session| *session < new), new);
        task.open.expire(self.rows.store, now - self.delay + 1);
        Ok(())
    }
}
