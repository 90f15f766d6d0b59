//! Limits how often a table passes on the updates of a key.

use std::sync::Arc;
use std::time::Duration;

use super::build::push;
use super::regroup::Present;
use super::table::Lookup;
use crate::engine::program::{Event, Flow, Out};
use crate::engine::task::{Clock, Task};
use crate::record::Change;
use crate::state::due_queue::{DueQueue, OTHER_ROWS};
use crate::state::rows::Rows;
use crate::time::millis;
use crate::{Error, Key, Record, Stored, Table};

/// How [`Table::suppress`] holds updates back (Kafka Streams: `Suppressed.untilTimeLimit`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suppress {
    limit: i64,
    bound: Option<(u64, WhenFull)>,
}

/// What happens when [`Suppress::max_keys`] is exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// Pass on the key that is due first (`emitEarlyWhenFull`).
    EmitEarly,
    /// Stop the task (`shutDownWhenFull`).
    Fail,
}

impl Suppress {
    /// Holds a key until the table's time is `limit` past that of the key's first held update.
    pub fn for_time(limit: Duration) -> Self {
        Self { limit: millis(limit), bound: None }
    }

    /// Limits the number of keys that each task holds. Default: no limit, since they are in a store on disk.
    #[must_use]
    pub fn max_keys(mut self, keys: u64, when_full: WhenFull) -> Self {
        self.bound = Some((keys, when_full));
        self
    }
}

/// A held key's newest value, and the value that was last passed on.
type Held<V> = (Option<Present<V>>, Option<Present<V>>);

/// The key of the number of held keys, in the store of the timers.
const COUNT: &[u8] = &[OTHER_ROWS];

impl<K: Key, V: Stored> Table<'_, K, V> {
    /// Holds the updates of each key for a time, and then passes on only the newest, with its own time. They
    /// wait in the stores `name` and `NAME-timers`.
    ///
    /// For one result for each window, use [`WindowedTable::when_closed`](crate::WindowedTable::when_closed).
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let balances = plan.table("balances", &Topic::<String, i64>::new("balances", Json));
    /// balances.suppress("held", Suppress::for_time(MINUTE)).to(&Topic::new("report", Json));
    /// # plan.build().unwrap();
    /// ```
    #[must_use]
    pub fn suppress(self, name: &str, settings: Suppress) -> Self {
        let (input, knows_old, current) = (self.port, self.knows_old(), self.lookup());
        let mut graph = self.plan.graph();
        let rows = Rows::<Held<V>>::new(graph.store(name, "suppress".to_owned(), None));
        let timers =
            DueQueue(graph.store(&format!("{name}-timers"), "suppress-timers".to_owned(), None));
        let clock = graph.clock(format!("store/{name}"), input);
        drop(graph);
        let lookup = Lookup::new(move |key, time, task, found| {
            match rows.get(key, task)?.filter(|_| knows_old) {
                Some(((_, old), written)) => {
                    old.as_ref().inspect(|(old,)| found(old, written));
                    Ok(())
                }
                None => current.find(key, time, task, found).map(drop),
            }
        });
        let table = Self::new(self.plan, name, knows_old, lookup);
        self.plan.operator(
            "suppress",
            (input, &[table.port]),
            &[rows.store, timers.0],
            move |out: Out<K, Change<V>>, wiring| {
                wiring.graph.ports[input].wants_old = true;
                let buffer = Arc::new(Buffer { rows, timers, clock, settings, out });
                let own = Arc::clone(&buffer);
                wiring.hook(move |event, task| match event {
                    Event::Flush => rows.flush(task, None),
                    Event::Release => own.release(task),
                    Event::Advance(to) => {
                        task.observe(clock, to);
                        own.release(task)
                    }
                    _ => Ok(()),
                });
                push(move |record, task| buffer.hold(record, task))
            },
        );
        table
    }
}

struct Buffer<K, V> {
    rows: Rows<Held<V>>,
    timers: DueQueue,
    clock: Clock,
    settings: Suppress,
    out: Out<K, Change<V>>,
}

impl<K: Key, V: Stored> Buffer<K, V> {
    fn hold(
        &self,
        Record { key, value: change, timestamp }: Record<K, Change<V>>,
        task: &mut Task<'_>,
    ) -> Flow {
        let Some(key) = key.filter(|_| change.is_newest).as_ref().map(crate::key::encoded) else {
            return Ok(());
        };
        let index = self.rows.load(&key, task)?;
        let before = match task.may_skip() {
            true => self.rows.at(index, task).map(|(held, _)| held.clone()),
            false => self.rows.edit(index, task).value.take(),
        };
        let (old, added) = match before {
            Some((_, old)) => (old, false),
            None => (change.old.map(|old| (old,)), true),
        };
        let held = (change.new.map(|new| (new,)), old);
        self.rows.check_at(index, Some(&held), task)?;
        match added {
            true => self.rows.set(index, Some(held), timestamp, task),
            false => self.rows.put_back(index, held, timestamp, task),
        }
        if added {
            self.timers.push(timestamp + self.settings.limit, &key, &[], task);
            self.count(1, task)?;
        }
        task.observe(self.clock, timestamp);
        self.release(task)?;
        let Some((most, when_full)) = self.settings.bound.filter(|_| added) else {
            return Ok(());
        };
        match (self.count(0, task)?.saturating_sub(most), when_full) {
            (0, _) => Ok(()),
            (excess, WhenFull::EmitEarly) => {
                self.timers.release_some(i64::MAX, excess as usize, task, &mut |key, _, task| {
                    self.emit(key, task)
                })
            }
            // Keys that are due but did not fit into the bundle are about to leave.
            (_, WhenFull::Fail) if task.backlog => Ok(()),
            (_, WhenFull::Fail) => Err(Error::Store {
                store: task.description.stores[self.rows.store].name.clone(),
                reason: format!(
                    "`suppress` holds more than {most} keys; raise `max_keys` or shorten the time"
                ),
            }
            .into()),
        }
    }

    /// Changes the number of held keys, and returns it.
    fn count(&self, change: i64, task: &mut Task<'_>) -> Flow<u64> {
        let stored = task.get(self.timers.0, COUNT)?.map(|count| u64::decode(&count)).transpose();
        let count = stored.map_err(|error| task.corrupt(self.timers.0, error))?.unwrap_or(0);
        let (count, time) = (count.saturating_add_signed(change), task.stream_time());
        if change != 0 {
            task.open.put(self.timers.0, COUNT, Some(&count.to_be_bytes()), time);
        }
        Ok(count)
    }

    fn release(&self, task: &mut Task<'_>) -> Flow {
        self.timers.release(task.clocks[self.clock], task, &mut |key, _, task| self.emit(key, task))
    }

    fn emit(&self, key: &[u8], task: &mut Task<'_>) -> Flow {
        let index = self.rows.load(key, task)?;
        let entry = self.rows.edit(index, task);
        let (Some((new, old)), timestamp) = (entry.value.take(), entry.timestamp) else {
            return Ok(());
        };
        self.count(-1, task)?;
        let key = K::decode(key).map_err(|error| task.corrupt(self.timers.0, error))?;
        self.out.send(
            Record::new(key, Change::new(new.map(|new| new.0), old.map(|old| old.0)), timestamp),
            task,
        )
    }
}
