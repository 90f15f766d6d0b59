//! What all windowed aggregations share: their store, closing, final results, retention and late records.

use std::ops::Deref;
use std::sync::Arc;

use super::build::{Wiring, push};
use super::graph::PortId;
use super::table::Lookup;
use super::table_store::Changes;
use crate::engine::program::{Event, Flow, Out};
use crate::engine::task::{Clock, Task};
use crate::state::codec::{Reader, put_window, timed_value, window_key};
use crate::state::rows::Rows;
use crate::topology::QueryKind;
use crate::{Data, DropReason, Key, Record, StoreId, Stored, Stream, Table, Windowed};

/// The result of a windowed aggregation: a [`Table`] with a row for each key and window. The handle is `Copy`.
///
/// As a table it passes on every update. [`WindowedTable::when_closed`] gives each window once.
pub struct WindowedTable<'p, K, A> {
    table: Table<'p, Windowed<K>, A>,
    finals: PortId,
}

super::handle!(WindowedTable<'p, K, A>);

impl<'p, K, A> Deref for WindowedTable<'p, K, A> {
    type Target = Table<'p, Windowed<K>, A>;

    fn deref(&self) -> &Self::Target {
        &self.table
    }
}

impl<'p, K: Key, A: Stored> WindowedTable<'p, K, A> {
    /// The final result of each window, once, when the window closes (`EmitStrategy.onWindowClose` and
    /// `Suppressed.untilWindowCloses`). It has the time of the window's newest record.
    pub fn when_closed(self) -> Stream<'p, Windowed<K>, A> {
        Stream::new(self.table.plan, self.finals)
    }
}

/// A stream whose records are in the partitions of their keys, and the port for its late records.
pub(crate) type WindowInput<'p, K, V> = (Stream<'p, K, V>, Option<PortId>);

/// What differs between the kinds of windows.
pub(crate) struct WindowSpec {
    pub(crate) kind: &'static str,
    pub(crate) layout: String,
    /// A window is closed when `end + delay <= T`.
    pub(crate) delay: i64,
    /// How long a closed window is kept.
    pub(crate) retain: i64,
    /// The longest time by which a record can precede the end of its window.
    pub(crate) reach: i64,
    /// A second store that the operator uses.
    pub(crate) helper: Option<StoreId>,
}

pub(crate) struct WindowStore<K, A> {
    pub(crate) changes: Changes<Windowed<K>, A>,
    finals: Out<Windowed<K>, A>,
    delay: i64,
    retain: i64,
    /// The operator's time, `T`.
    time: Clock,
    /// The highest end up to which all final results have been passed on.
    emitted: Clock,
}

/// Adds a windowed aggregation. `make` returns the function that puts a record into its windows, given the
/// operator's time. That returns false if all of them are closed.
pub(crate) fn aggregate_windows<'p, K: Key, V: Data, A: Stored, F>(
    (stream, late): WindowInput<'p, K, V>,
    name: &str,
    spec: WindowSpec,
    make: impl FnOnce(&mut Wiring<'_>) -> F + 'static,
) -> WindowedTable<'p, K, A>
where
    F: Fn(&WindowStore<K, A>, (&K, &V, i64), i64, &mut Task<'_>) -> Flow<bool>
        + Send
        + Sync
        + 'static,
{
    let WindowSpec { kind, layout, delay, retain, reach, helper } = spec;
    let mut graph = stream.plan.graph();
    let store = graph.store(name, layout, Some(reach + delay + retain));
    graph.expose::<K, A>(store, QueryKind::Windows);
    let time = graph.operator_clock(format!("store/{name}"), stream.port);
    let emitted = graph.clock(format!("emitted/{name}"), stream.port);
    let finals = graph.port(false);
    drop(graph);
    let lookup = Lookup::new(move |key: &Windowed<K>, _, task, found| {
        let rows = Rows::<A>::new(store);
        let index =
            rows.load_with(|buffer| put_window(buffer, &key.key, (key.start, key.end)), task)?;
        if let Some((value, time)) = rows.at(index, task) {
            found(value, time);
        }
        Ok(())
    });
    let table = Table::new(stream.plan, name, true, lookup);
    let port = table.port;
    let outputs: Vec<PortId> = [port, finals].into_iter().chain(late).collect();
    let stores: Vec<StoreId> = [store].into_iter().chain(helper).collect();
    stream.plan.operator(kind, (stream.port, &outputs), &stores, move |out, wiring| {
        let (finals, late) = (wiring.out(finals), late.map(|late| wiring.out::<K, V>(late)));
        let changes = Changes::new((store, port), out, window_key, wiring);
        let windows = Arc::new(WindowStore { changes, finals, delay, retain, time, emitted });
        let (own, add) = (Arc::clone(&windows), make(wiring));
        wiring.hook(move |event, task| match event {
            Event::Flush | Event::Release => own.close(task),
            Event::Advance(to) => {
                task.observe(time, to);
                own.close(task)
            }
            _ => Ok(()),
        });
        push(move |record: Record<K, V>, task| {
            let Some(key) = &record.key else {
                return task.drop_record(DropReason::NullKey);
            };
            let now = task.observe(time, record.timestamp);
            if !add(&windows, (key, &record.value, record.timestamp), now, task)? {
                let Some(late) = late.as_ref().filter(|late| !late.is_empty()) else {
                    return task.drop_record(DropReason::Late);
                };
                task.count_drop(DropReason::Late);
                return late.send(record, task);
            }
            // With a cache, windows close at the next flush. That is before the bundle is sealed.
            if task.config.cache_bytes == 0 { windows.close(task) } else { Ok(()) }
        })
    });
    WindowedTable { table, finals }
}

impl<K: Key, A: Stored> WindowStore<K, A> {
    #[inline]
    pub(crate) fn is_open(&self, end: i64, now: i64) -> bool {
        end + self.delay > now
    }

    #[inline]
    pub(crate) fn load(&self, key: &K, window: (i64, i64), task: &mut Task<'_>) -> Flow<usize> {
        self.will_close(window.1, task);
        self.changes.rows.load_with(|buffer| put_window(buffer, key, window), task)
    }

    /// The time of the newest record. After a repartition, it can be ahead of the operator's time.
    pub(crate) fn newest(&self, task: &Task<'_>) -> i64 {
        task.clocks[self.time]
    }

    /// Notes that there is a window with this end.
    #[inline]
    pub(crate) fn will_close(&self, end: i64, task: &mut Task<'_>) {
        if !self.finals.is_empty() {
            let first = &mut task.first_due[self.changes.rows.store];
            *first = (end + self.delay).min(*first);
        }
    }

    /// Flushes the cache, passes on the windows that have closed, and expires those that are past retention.
    fn close(&self, task: &mut Task<'_>) -> Flow {
        self.changes.flush(task)?;
        let (store, now) = (self.changes.rows.store, task.time(self.time));
        let closed = now - self.delay;
        let waiting = !self.finals.is_empty() && task.first_due[store] <= now;
        let emitted = if waiting { self.emit_finals(closed, task)? } else { closed };
        task.observe(self.emitted, emitted);
        task.open.expire(store, emitted.min(closed - self.retain) + 1);
        Ok(())
    }

    /// Passes on the windows up to the end `closed`, and returns the end up to which it got.
    ///
    /// If the task must pause, it writes a marker: a row whose key is only an end, and whose value is the key
    /// of that end's first row that has not been passed on.
    fn emit_finals(&self, closed: i64, task: &mut Task<'_>) -> Flow<i64> {
        let (store, mut reached) = (self.changes.rows.store, closed);
        let first = (task.clocks[self.emitted] + 1).to_be_bytes();
        let marker = task.get(store, &first)?;
        task.first_due[store] = i64::MAX;
        let mut has_emitted = false;
        task.for_each(
            store,
            (marker.as_deref().unwrap_or(&first), None),
            &mut |task, key, value| {
                let end = Reader(key).time().map_err(|error| task.corrupt(store, error))?;
                if key.len() == first.len() {
                    return Ok(true);
                }
                if end > closed || task.must_pause(&mut has_emitted) {
                    task.first_due[store] = end + self.delay;
                    if end <= closed {
                        (reached, task.backlog) = (end - 1, true);
                        task.open.put(store, &end.to_be_bytes(), Some(key), end);
                    }
                    return Ok(false);
                }
                let row = window_key(key).and_then(|key| Ok((key, timed_value(value)?)));
                let (key, (value, time)) = row.map_err(|error| task.corrupt(store, error))?;
                self.finals.send(Record::new(key, value, time), task).map(|()| true)
            },
        )?;
        Ok(reached)
    }
}
