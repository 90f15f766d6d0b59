//! Tables, how they are made from streams, and the views that need no store.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use super::build::push;
use super::graph::{PortId, TablePort};
use super::table_store::TableStore;
use crate::engine::program::Flow;
use crate::engine::task::Task;
use crate::key::SameKey;
use crate::record::Change;
use crate::state::due_queue::DueQueue;
use crate::state::rows::Rows;
use crate::state::versions::Versions;
use crate::time::millis;
use crate::topology::QueryKind;
use crate::{Data, DropReason, Key, Plan, Record, StoreId, Stored, Stream, Topic};

/// The time at which to look up the newest version of a row.
pub(crate) const NEWEST: i64 = i64::MAX;

type Found<'a, V> = &'a mut dyn FnMut(&V, i64);
type Find<K, V> = dyn Fn(&K, i64, &mut Task<'_>, Found<'_, V>) -> Flow + Send + Sync;

/// Reads a table's rows by key. A view computes them from the tables that it is derived from.
pub(crate) struct Lookup<K, V>(Arc<Find<K, V>>);

impl<K, V> Clone for Lookup<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K, V> Lookup<K, V> {
    /// `find` receives the key and the time, and calls its last argument with the row if there is one.
    pub(crate) fn new(
        find: impl Fn(&K, i64, &mut Task<'_>, Found<'_, V>) -> Flow + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(find))
    }

    /// Calls `read` with the row's value and time, if there is a row.
    #[inline]
    pub(crate) fn find<R>(
        &self,
        key: &K,
        time: i64,
        task: &mut Task<'_>,
        mut read: impl FnMut(&V, i64) -> R,
    ) -> Flow<Option<R>> {
        let mut result = None;
        (self.0)(key, time, task, &mut |value, time| result = Some(read(value, time)))?;
        Ok(result)
    }
}

/// The newest value of each key, and its updates (Kafka Streams: `KTable`). The handle is `Copy`.
///
/// With a cache, a table that has a store passes on only the last update of each key in a commit.
pub struct Table<'p, K, V> {
    pub(crate) plan: &'p Plan,
    pub(crate) port: PortId,
    types: PhantomData<fn() -> (K, V)>,
}

super::handle!(Table<'p, K, V>);

impl<'p, K, V> Table<'p, K, V> {
    pub(crate) fn with_same_key<L>(self) -> Table<'p, L, V>
    where
        K: SameKey<L>,
    {
        Table { plan: self.plan, port: self.port, types: PhantomData }
    }
}

impl<'p, K: Key, V: Data> Table<'p, K, V> {
    /// A table with a new port, to which the caller attaches the operators that produce its changes.
    pub(crate) fn new(plan: &'p Plan, name: &str, knows_old: bool, lookup: Lookup<K, V>) -> Self {
        let mut graph = plan.graph();
        let port = graph.port(false);
        let (name, lookup) = (name.to_owned(), Box::new(lookup));
        graph.ports[port].table = Some(TablePort { name, lookup, knows_old, store: None });
        Self { plan, port, types: PhantomData }
    }

    /// Like [`Table::new`], with a key-value store.
    pub(crate) fn with_store(plan: &'p Plan, name: &str) -> (Self, StoreId)
    where
        V: Stored,
    {
        let store = plan.graph().key_value_store::<K, V>(name);
        let lookup = Lookup::new(move |key, _, task, found| {
            Rows::new(store)
                .get(key, task)
                .map(|row| row.map_or((), |(value, time)| found(value, time)))
        });
        let table = Self::new(plan, name, true, lookup);
        table.with_port(|port| port.store = Some(store));
        (table, store)
    }

    fn with_port<R>(self, read: impl FnOnce(&mut TablePort) -> R) -> R {
        read(self.plan.graph().ports[self.port].table.as_mut().expect("the port of a table"))
    }

    pub(crate) fn name(self) -> String {
        self.with_port(|port| port.name.clone())
    }

    pub(crate) fn knows_old(self) -> bool {
        self.with_port(|port| port.knows_old)
    }

    pub(crate) fn lookup(self) -> Lookup<K, V> {
        self.with_port(|port| port.lookup.downcast_ref().cloned().expect("the table's own types"))
    }

    pub(crate) fn changes(self) -> Stream<'p, K, Change<V>> {
        Stream::new(self.plan, self.port)
    }

    /// The table's updates. A deletion has the value `None`.
    pub fn to_stream(self) -> Stream<'p, K, Option<V>> {
        self.changes().stateless("to-stream", false, |record, out, task| {
            out.send(record.map(|change| change.new), task)
        })
    }

    /// Writes the table's updates to a topic. A deletion is written as a null value.
    pub fn to(self, topic: &Topic<K, V>) {
        let id = self.plan.graph().external_topic(&topic.name);
        self.plan.sink(self.port, (id, topic.clone()), |change: &Change<V>| change.new.as_ref());
    }

    /// The rows for which the function returns true. A row that stops matching is deleted.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let balances = plan.table("balances", &Topic::<String, i64>::new("balances", Json));
    /// let overdrawn = balances.filter(|_account, cents| *cents < 0);
    /// # plan.build().unwrap();
    /// ```
    #[must_use]
    pub fn filter(self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self {
        let (keep, all, knows_old, input) =
            (Arc::new(keep), self.lookup(), self.knows_old(), self.port);
        let test = Arc::clone(&keep);
        let lookup = Lookup::new(move |key, time, task, found| {
            all.find(key, time, task, |value, time| test(key, value).then(|| found(value, time)))
                .map(drop)
        });
        let table = Self::new(self.plan, &self.name(), knows_old, lookup);
        self.plan.operator("filter", (input, &[table.port]), &[], move |out, wiring| {
            wiring.graph.ports[input].wants_old = true;
            push(move |mut record: Record<K, Change<V>>, task| {
                let (key, change) = (record.key.as_ref(), &mut record.value);
                for value in [&mut change.new, &mut change.old] {
                    value.take_if(|value| !key.is_some_and(|key| keep(key, value)));
                }
                let silent =
                    knows_old && change.is_newest && change.new.is_none() && change.old.is_none();
                if silent { Ok(()) } else { out.send(record, task) }
            })
        });
        table
    }

    /// Replaces each value. The result has no store: the function runs again for each lookup and each old
    /// value, so it must always give the same result.
    #[must_use]
    pub fn map_values<W: Data>(
        self,
        map: impl Fn(&V) -> W + Send + Sync + 'static,
    ) -> Table<'p, K, W> {
        self.map_values_with_key(move |_, value| map(value))
    }

    /// Like [`Table::map_values`], with a function that also reads the key.
    #[must_use]
    pub fn map_values_with_key<W: Data>(
        self,
        map: impl Fn(&K, &V) -> W + Send + Sync + 'static,
    ) -> Table<'p, K, W> {
        let (map, inner, input) = (Arc::new(map), self.lookup(), self.port);
        let compute = Arc::clone(&map);
        let lookup = Lookup::new(move |key, time, task, found| {
            inner.find(key, time, task, |value, time| found(&compute(key, value), time)).map(drop)
        });
        let table = Table::new(self.plan, &self.name(), self.knows_old(), lookup);
        let output = table.port;
        self.plan.operator("map-values", (input, &[output]), &[], move |out, wiring| {
            let wants_old = wiring.graph.ports[output].wants_old;
            wiring.graph.ports[input].wants_old |= wants_old;
            push(move |Record { key, value: change, timestamp }: Record<K, Change<V>>, task| {
                let apply =
                    |value: Option<V>| key.as_ref().zip(value).map(|(key, value)| map(key, &value));
                let (new, old) = (apply(change.new), apply(change.old.filter(|_| wants_old)));
                out.send(
                    Record {
                        key,
                        value: Change { new, old, is_newest: change.is_newest },
                        timestamp,
                    },
                    task,
                )
            })
        });
        table
    }

    /// Keeps the table in the store `name`, so that it can be queried and its rows are computed once.
    pub fn materialize(self, name: &str) -> Self
    where
        V: Stored,
    {
        keep_in_store(self.changes(), name, |change| change.is_newest.then_some(change.new))
    }

    /// Deletes each row once stream time is `lifetime` past the row's time. The deletions are passed on and
    /// written to the changelog.
    ///
    /// It applies to the table's own store, wherever the handle is used, and adds the store `NAME-expiry`. A
    /// table without a key-value store needs [`Table::materialize`] first.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// let last_page = clicks.to_table("last-page").expire_after(DAY);
    /// # plan.build().unwrap();
    /// ```
    pub fn expire_after(self, lifetime: Duration) -> Self {
        let (store, name) = (self.with_port(|port| port.store), self.name());
        let mut graph = self.plan.graph();
        let Some(store) = store else {
            graph.mistake(format!(
                "`expire_after` needs a table with a key-value store; call `materialize` \
                 on the table derived from {name}"
            ));
            return self;
        };
        let timers = graph.store(&format!("{name}-expiry"), "expiry".to_owned(), None);
        graph.expiries.push((store, DueQueue(timers), millis(lifetime)));
        let writers = graph.nodes.iter_mut().filter(|node| node.outputs.contains(&self.port));
        writers.for_each(|node| node.stores.push(timers));
        self
    }
}

/// Makes a table of a stream whose records are in the partitions of their keys. `update` returns a record's
/// new value, or `None` to ignore the record.
pub(crate) fn keep_in_store<'p, K: Key, R: Data, V: Stored>(
    stream: Stream<'p, K, R>,
    name: &str,
    update: fn(R) -> Option<Option<V>>,
) -> Table<'p, K, V> {
    let (table, store) = Table::with_store(stream.plan, name);
    let port = table.port;
    stream.plan.operator("table", (stream.port, &[port]), &[store], move |out, wiring| {
        let table = TableStore::new((store, port), out, wiring);
        push(move |record: Record<K, R>, task| match (&record.key, update(record.value)) {
            (None, _) => task.drop_record(DropReason::NullKey),
            (Some(key), Some(value)) => table.set(key, value, record.timestamp, task),
            (Some(_), None) => Ok(()),
        })
    });
    table
}

impl<'p, K: Data, V: Data> Stream<'p, K, V> {
    /// Makes a table of each key's last value, kept in the store `name`. Records without a key are dropped.
    pub fn to_table(self, name: &str) -> Table<'p, K, V>
    where
        K: Key,
        V: Stored,
    {
        keep_in_store(self.keyed(name), name, |value| Some(Some(value)))
    }
}

impl<'p, K: Key, V: Stored> Stream<'p, K, Option<V>> {
    /// Like [`Stream::to_table`], where `None` deletes the row.
    pub fn changes_to_table(self, name: &str) -> Table<'p, K, V> {
        keep_in_store(self.keyed(name), name, Some)
    }

    /// Like [`Stream::changes_to_table`], for a table like those of [`Plan::versioned_table`].
    pub fn changes_to_versioned_table(self, name: &str, history: Duration) -> Table<'p, K, V> {
        let input = self.keyed(name).port;
        let mut graph = self.plan.graph();
        let store = graph.store(name, "versioned".to_owned(), None);
        graph.expose::<K, V>(store, QueryKind::Versioned);
        let versions = Versions {
            store,
            clock: graph.operator_clock(format!("store/{name}"), input),
            history: millis(history),
        };
        drop(graph);
        let lookup = Lookup::new(move |key, time, task, found| {
            versions
                .get(key, time, task)
                .map(|row| row.map_or((), |(value, time)| found(&value, time)))
        });
        let table = Table::new(self.plan, name, true, lookup);
        self.plan.operator("versioned-table", (input, &[table.port]), &[store], move |out, _| {
            push(move |Record { key, value: new, timestamp }: Record<K, Option<V>>, task| {
                let Some(key) = key else {
                    return task.drop_record(DropReason::NullKey);
                };
                if timestamp < task.time(versions.clock) - versions.history {
                    return task.drop_record(DropReason::Late);
                }
                let newest =
                    if out.is_empty() { None } else { versions.find::<V>(&key, NEWEST, task)? };
                versions.put(&key, new.as_ref(), timestamp, task)?;
                let is_newest = newest.as_ref().is_none_or(|(_, time)| *time <= timestamp);
                let old = newest.and_then(|(value, _)| value).filter(|_| is_newest);
                out.send(Record::new(key, Change { new, old, is_newest }, timestamp), task)
            })
        });
        table
    }
}
