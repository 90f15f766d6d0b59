//! The aggregation in sliding windows.
//!
//! The records stay in the store `NAME-records` while an open window may need them, because a window that a
//! record creates has to include the records that came before.

use std::collections::BTreeSet;

use super::window_store::{WindowInput, WindowSpec, WindowStore, aggregate_windows};
use crate::engine::program::Flow;
use crate::engine::task::Task;
use crate::state::codec::Reader;
use crate::state::timeline::Timeline;
use crate::{Key, Sliding, Stored, WindowedTable};

type Fold<K, V, A> = Box<dyn Fn(&K, Option<A>, &V) -> A + Send + Sync>;

pub(crate) fn fold_sliding<'p, K: Key, V: Stored, A: Stored>(
    input: WindowInput<'p, K, V>,
    name: &str,
    Sliding { span }: Sliding,
    fold: Fold<K, V, A>,
) -> WindowedTable<'p, K, A> {
    let (difference, grace) = (span.length, span.grace);
    let (layout, segment) =
        (format!("sliding(difference={difference})"), 2 * difference + grace + 2);
    let records = format!("records(segment={segment})");
    let store = input.0.plan.graph().store(&format!("{name}-records"), records, Some(segment));
    let slider = Slider { records: Timeline { store, segment }, difference, grace, fold };
    let (delay, retain, helper) = (grace + 1, span.retain, Some(store));
    let spec = WindowSpec { kind: "sliding", layout, delay, retain, reach: difference, helper };
    aggregate_windows(input, name, spec, move |_| {
        move |windows: &WindowStore<K, A>, record: (&K, &V, i64), now: i64, task: &mut Task<'_>| {
            slider.add(windows, record, now, task)
        }
    })
}

struct Slider<K, V, A> {
    records: Timeline,
    difference: i64,
    grace: i64,
    fold: Fold<K, V, A>,
}

impl<K: Key, V: Stored, A: Stored> Slider<K, V, A> {
    fn add(
        &self,
        windows: &WindowStore<K, A>,
        (key, value, time): (&K, &V, i64),
        now: i64,
        task: &mut Task<'_>,
    ) -> Flow<bool> {
        let (difference, store, rows) = (self.difference, self.records.store, windows.changes.rows);
        // Older records are in no open window, and create none.
        let oldest = now - self.grace - difference - 1;
        task.open.expire(store, oldest);
        if time < oldest {
            return Ok(false);
        }
        let mut near: Vec<(i64, i64, V)> = Vec::new();
        let times = (
            (time - difference - 1).max(oldest),
            (time + 1 + difference).min(windows.newest(task)),
        );
        self.records.visit(key, times, task, &mut |time, sequence, value, task| {
            near.push((
                sequence,
                time,
                Reader(value).value().map_err(|error| task.corrupt(store, error))?,
            ));
            Ok(())
        })?;
        near.sort_unstable_by_key(|(sequence, ..)| *sequence);

        let holds = |start: i64, time: i64| (start..=start + difference).contains(&time);
        let defining = near.iter().map(|(_, time, _)| *time).chain([time]);
        let starts = defining.flat_map(|time| [(time - difference).max(0), time + 1]);
        let starts: BTreeSet<i64> =
            starts.filter(|start| holds(*start, time) || *start == time + 1).collect();
        let mut counted = false;
        for start in starts.into_iter().filter(|start| windows.is_open(start + difference, now)) {
            let index = windows.load(key, (start, start + difference), task)?;
            if rows.at(index, task).is_none() {
                let (mut row, mut newest) = (None, 0);
                for (_, time, value) in near.iter().filter(|(_, time, _)| holds(start, *time)) {
                    (row, newest) = (Some((self.fold)(key, row, value)), newest.max(*time));
                }
                if row.is_some() {
                    rows.check_at(index, row.as_ref(), task)?;
                    rows.set(index, row, newest, task);
                }
            }
            if holds(start, time) {
                rows.fold(index, time, task, |row| Some((self.fold)(key, row, value)))?;
                counted = true;
            }
        }
        // Last, so that a record on which the function panics cannot spoil later windows.
        self.records.put(key, time, value, task)?;
        Ok(counted)
    }
}
