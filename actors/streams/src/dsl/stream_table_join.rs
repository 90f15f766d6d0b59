//! Joins of a stream with a table or a global table.

use std::marker::PhantomData;
use std::sync::Arc;

use super::build::push;

use crate::engine::program::Fault;
use crate::key::SameKey;
use crate::topology::QueryKind;
use crate::{Data, DropReason, Key, Plan, Record, StoreId, Stored, Stream, Table, Topic};

/// A table that every instance holds whole (Kafka Streams: `GlobalKTable`). The handle is `Copy`.
///
/// It is loaded before processing begins and then follows its topic, without regard to the streams' time.
pub struct GlobalTable<'p, K, V> {
    plan: &'p Plan,
    store: StoreId,
    types: PhantomData<fn() -> (K, V)>,
}

super::handle!(GlobalTable<'p, K, V>);

impl Plan {
    /// Reads all partitions of a topic into the store `name` on every instance. A stream can be joined with it
    /// by any function of its records, without repartitioning. A null value deletes the row.
    ///
    /// A record of a global table that does not decode goes to the error handler on every instance. If the handler
    /// skips it, the key keeps its previous row; the record is logged, but gets no dead letter. Otherwise a task that
    /// looks the key up stops, and can be retried once the topic has a valid record for the key.
    pub fn global_table<K: Key, V: Data>(
        &self,
        name: &str,
        topic: &Topic<K, V>,
    ) -> GlobalTable<'_, K, V> {
        let mut graph = self.graph();
        graph.check_name("the name", name);
        let id = graph.external_topic(&topic.name);
        if graph.description.stores.iter().any(|store| store.topic == id) {
            let topic = &topic.name;
            graph.mistake(format!(
                "topic {topic} has two global tables; define one and use the handle twice"
            ));
        }
        let store = graph.add_store(name, id, "global".to_owned(), None);
        graph.expose::<K, V>(store, QueryKind::KeyValue);
        graph.description.stores[store].global = Some(Arc::new(topic.clone()));
        GlobalTable { plan: self, store, types: PhantomData }
    }
}

/// Only the stream's records cause results, which keep their key and time.
impl<'p, K: Data, V: Data> Stream<'p, K, V> {
    /// Joins each record with the table's row for its key: the current row, or that at the record's time if the
    /// table is versioned. Records without a key or a row are dropped.
    ///
    /// If the stream's keys may have changed, it is repartitioned under the name `TABLE-join`.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let orders = plan.stream(&Topic::<String, i64>::new("orders", Json));
    /// # let countries = plan.table("countries", &Topic::<String, String>::new("countries", Text));
    /// let located = orders.join_table(countries, |cents, country| (country.clone(), *cents));
    /// # plan.build().unwrap();
    /// ```
    pub fn join_table<R: Data, W: Data>(
        self,
        table: Table<'p, impl SameKey<K>, R>,
        join: impl Fn(&V, &R) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W>
    where
        K: Key,
        V: Stored,
    {
        self.look_up(table.with_same_key(), false, move |value, row| Some(join(value, row?)))
    }

    /// Like [`Stream::join_table`], but a record without a key or a row is joined with `None`.
    pub fn left_join_table<R: Data, W: Data>(
        self,
        table: Table<'p, impl SameKey<K>, R>,
        join: impl Fn(&V, Option<&R>) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W>
    where
        K: Key,
        V: Stored,
    {
        self.look_up(table.with_same_key(), true, move |value, row| Some(join(value, row)))
    }

    fn look_up<R: Data, W: Data>(
        self,
        table: Table<'p, K, R>,
        kept: bool,
        join: impl Fn(&V, Option<&R>) -> Option<W> + Send + Sync + 'static,
    ) -> Stream<'p, K, W>
    where
        K: Key,
        V: Stored,
    {
        let (stream, rows) = (self.keyed(&format!("{}-join", table.name())), table.lookup());
        self.plan.meet(&[table.plan], &[stream.port, table.port]);
        if kept {
            self.plan.graph().keep_null_keys(stream.port);
        }
        let joined = stream.stateless(
            "join-table",
            false,
            move |Record { key, value, timestamp }, out, task| {
                let found = match &key {
                    Some(key) => {
                        rows.find(key, timestamp, task, |row, _| join(&value, Some(row)))?
                    }
                    None if kept => None,
                    None => return task.drop_record(DropReason::NullKey),
                };
                let joined = found.unwrap_or_else(|| join(&value, None));
                joined.map_or(Ok(()), |value| out.send(Record { key, value, timestamp }, task))
            },
        );
        // The drawing of the topology shows which store the join reads.
        let mut graph = self.plan.graph();
        let store = graph.ports[table.port]
            .table
            .as_ref()
            .and_then(|table| graph.description.store(&table.name));
        graph.nodes.last_mut().into_iter().for_each(|node| node.stores.extend(store));
        joined
    }

    /// Joins each record with the row of a global table that `select` names. Records without a row are dropped.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// let titles = plan.global_table("titles", &Topic::<String, String>::new("titles", Text));
    /// let read = clicks.join_global(titles, |_user, page| Some(page.clone()), |_page, title| title.clone());
    /// # plan.build().unwrap();
    /// ```
    pub fn join_global<G: Key, R: Data, W: Data>(
        self,
        table: GlobalTable<'p, G, R>,
        select: impl Fn(Option<&K>, &V) -> Option<G> + Send + Sync + 'static,
        join: impl Fn(&V, &R) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.look_up_global(table, select, move |value, row| Some(join(value, row?)))
    }

    /// Like [`Stream::join_global`], but a record without a row is joined with `None`.
    pub fn left_join_global<G: Key, R: Data, W: Data>(
        self,
        table: GlobalTable<'p, G, R>,
        select: impl Fn(Option<&K>, &V) -> Option<G> + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.look_up_global(table, select, move |value, row| Some(join(value, row)))
    }

    fn look_up_global<G: Key, R: Data, W: Data>(
        self,
        GlobalTable { plan, store, .. }: GlobalTable<'p, G, R>,
        select: impl Fn(Option<&K>, &V) -> Option<G> + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> Option<W> + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.plan.assert_same(plan);
        let topic = plan.graph().description.stores[store]
            .global_topic::<G, R>()
            .expect("the table's own types")
            .clone();
        let output = self.next_port(false);
        plan.operator("join-global", (self.port, &[output]), &[store], move |out, _| {
            push(move |Record { key, value, timestamp }: Record<K, V>, task| {
                let bytes = match select(key.as_ref(), &value) {
                    Some(selected) => task.get(store, &crate::key::encoded(&selected))?,
                    None => None,
                };
                let row = bytes.map(|bytes| topic.format.decode(&bytes)).transpose().map_err(
                    |error| {
                        if let Some(outage @ crate::Error::Unavailable(_)) =
                            error.downcast_ref::<crate::Error>()
                        {
                            return Fault::from(outage.clone());
                        }
                        // The record that joins is not at fault, so the error handler does not get it.
                        let error = format!("invalid record in topic {}: {error}", topic.name);
                        task.corrupt(store, error.into())
                    },
                )?;
                join(&value, row.as_ref())
                    .map_or(Ok(()), |value| out.send(Record { key, value, timestamp }, task))
            })
        });
        Stream::new(plan, output)
    }
}
