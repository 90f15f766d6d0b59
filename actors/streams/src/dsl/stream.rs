//! Streams and their stateless operators.

use std::marker::PhantomData;

use super::build::push;
use super::graph::PortId;
use crate::engine::program::{Flow, Out, failed};
use crate::engine::task::Task;
use crate::time::MAX_TIME;
use crate::{BoxError, Data, DropReason, Key, Plan, Record, Stored, Topic};

/// A sequence of records with keys of type `K` and values of type `V` (Kafka Streams: `KStream`).
///
/// The handle is `Copy`. Each operator that is added to it receives every record, in the order in which the
/// operators were added. Functions see the key as an `Option`, because Kafka allows a record to have none.
///
/// Headers pass from an input record to its results. A result that waited for its time, such as that of a closed
/// window, does not keep its own record's headers. The input's `__key_schema_id` and `__value_schema_id` pass only to a
/// result with the same key bytes or value bytes. After a repartition, `__value_schema_id` passes only to `Raw` values.
///
/// A value in a store or a repartition topic is rejected if its type cannot read it back, as with `Some(None)`,
/// `Some(())`, or `skip_serializing_if` without `default`. A row that its table or aggregation cannot decode stops the
/// task.
#[must_use = "a stream does nothing until it is written to a topic or aggregated"]
pub struct Stream<'p, K, V> {
    pub(crate) plan: &'p Plan,
    pub(crate) port: PortId,
    types: PhantomData<fn() -> (K, V)>,
}

super::handle!(Stream<'p, K, V>);

/// Rejects a time that user code has set, if it is out of range.
pub(crate) fn check_time(time: i64) -> Flow {
    if (0..=MAX_TIME).contains(&time) {
        return Ok(());
    }
    Err(failed(format!("the timestamp {time} is negative or too large")))
}

impl<'p, K: Data, V: Data> Stream<'p, K, V> {
    pub(crate) fn new(plan: &'p Plan, port: PortId) -> Self {
        Self { plan, port, types: PhantomData }
    }

    /// A port for an operator's results. `rekeys` is whether the operator may change keys.
    pub(crate) fn next_port(self, rekeys: bool) -> PortId {
        let mut graph = self.plan.graph();
        let rekeyed = rekeys || graph.ports[self.port].rekeyed;
        graph.port(rekeyed)
    }

    pub(crate) fn stateless<L: Data, W: Data>(
        self,
        kind: &'static str,
        rekeys: bool,
        run: impl Fn(Record<K, V>, &Out<L, W>, &mut Task<'_>) -> Flow + Send + Sync + 'static,
    ) -> Stream<'p, L, W> {
        let port = self.next_port(rekeys);
        self.plan.operator(kind, (self.port, &[port]), &[], |out, _| {
            push(move |record, task| run(record, &out, task))
        });
        Stream::new(self.plan, port)
    }

    /// Keeps the records for which the function returns true.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let payments = plan.stream(&Topic::<String, i64>::new("payments", Json));
    /// let refunds = payments.filter(|_account, cents| *cents < 0);
    /// # plan.build().unwrap();
    /// ```
    pub fn filter(self, keep: impl Fn(Option<&K>, &V) -> bool + Send + Sync + 'static) -> Self {
        self.stateless("filter", false, move |record, out, task| {
            if keep(record.key.as_ref(), &record.value) { out.send(record, task) } else { Ok(()) }
        })
    }

    /// Calls a function for each record, and passes the record on (`peek`). After a crash it may see a
    /// record again.
    pub fn inspect(self, inspect: impl Fn(&Record<K, V>) + Send + Sync + 'static) -> Self {
        self.stateless("inspect", false, move |record, out, task| {
            inspect(&record);
            out.send(record, task)
        })
    }

    /// Calls a function for each record (`foreach`). After a crash it may see a record again.
    pub fn for_each(self, consume: impl Fn(Record<K, V>) + Send + Sync + 'static) {
        _ = self.stateless::<(), ()>("for-each", false, move |record, _, _| {
            consume(record);
            Ok(())
        });
    }

    /// Replaces each value.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let lines = plan.stream(&Topic::<String, String>::new("lines", Text));
    /// lines.map_values(|line| line.len()).to(&Topic::new("lengths", Json));
    /// # plan.build().unwrap();
    /// ```
    pub fn map_values<W: Data>(
        self,
        map: impl Fn(V) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.stateless("map-values", false, move |record, out, task| {
            out.send(record.map(&map), task)
        })
    }

    /// Replaces each value, with a function that also reads the key.
    pub fn map_values_with_key<W: Data>(
        self,
        map: impl Fn(Option<&K>, V) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.replace_values(move |key, value| Ok::<_, BoxError>(map(key, value)))
    }

    /// Replaces each value, with a function that can fail. An error goes to the error handler.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let lines = plan.stream(&Topic::<String, String>::new("lines", Text));
    /// let numbers = lines.try_map_values(|line| line.parse::<i64>());
    /// # plan.build().unwrap();
    /// ```
    pub fn try_map_values<W: Data, E: Into<BoxError>>(
        self,
        map: impl Fn(V) -> Result<W, E> + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.replace_values(move |_, value| map(value))
    }

    fn replace_values<W: Data, E: Into<BoxError>>(
        self,
        map: impl Fn(Option<&K>, V) -> Result<W, E> + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.stateless("map-values", false, move |record, out, task| {
            let value = map(record.key.as_ref(), record.value).map_err(failed)?;
            out.send(Record { key: record.key, value, timestamp: record.timestamp }, task)
        })
    }

    /// Replaces each value with any number of values. Return an `Option` to map and filter in one step.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let lines = plan.stream(&Topic::<String, String>::new("lines", Text));
    /// let words = lines.flat_map_values(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>());
    /// # plan.build().unwrap();
    /// ```
    pub fn flat_map_values<I>(
        self,
        map: impl Fn(V) -> I + Send + Sync + 'static,
    ) -> Stream<'p, K, I::Item>
    where
        I: IntoIterator<Item: Data>,
    {
        self.stateless(
            "flat-map-values",
            false,
            move |Record { mut key, value, timestamp }, out, task| {
                let mut values = map(value).into_iter().peekable();
                while let Some(value) = values.next() {
                    let key = if values.peek().is_some() { key.clone() } else { key.take() };
                    out.send(Record { key, value, timestamp }, task)?;
                }
                Ok(())
            },
        )
    }

    /// Replaces each key. The next aggregation or join repartitions the stream.
    pub fn select_key<L: Data>(
        self,
        select: impl Fn(Option<&K>, &V) -> L + Send + Sync + 'static,
    ) -> Stream<'p, L, V> {
        self.stateless("select-key", true, move |record, out, task| {
            let key = select(record.key.as_ref(), &record.value);
            out.send(Record::new(key, record.value, record.timestamp), task)
        })
    }

    /// Replaces each key and value. The next aggregation or join repartitions the stream.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// let users_by_page = clicks.map(|user, page| (page, user));
    /// # plan.build().unwrap();
    /// ```
    pub fn map<L: Data, W: Data>(
        self,
        map: impl Fn(Option<K>, V) -> (L, W) + Send + Sync + 'static,
    ) -> Stream<'p, L, W> {
        self.stateless("map", true, move |record, out, task| {
            let (key, value) = map(record.key, record.value);
            out.send(Record::new(key, value, record.timestamp), task)
        })
    }

    /// Replaces each record with any number of keys and values. The next aggregation or join repartitions
    /// the stream.
    pub fn flat_map<L: Data, W: Data, I>(
        self,
        map: impl Fn(Option<K>, V) -> I + Send + Sync + 'static,
    ) -> Stream<'p, L, W>
    where
        I: IntoIterator<Item = (L, W)>,
    {
        self.stateless("flat-map", true, move |record, out, task| {
            let mut pairs = map(record.key, record.value).into_iter();
            pairs.try_for_each(|(key, value)| {
                out.send(Record::new(key, value, record.timestamp), task)
            })
        })
    }

    /// Replaces each whole record, which can also remove its key or change its time. The next aggregation or
    /// join repartitions the stream.
    pub fn map_records<L: Data, W: Data>(
        self,
        map: impl Fn(Record<K, V>) -> Record<L, W> + Send + Sync + 'static,
    ) -> Stream<'p, L, W> {
        self.stateless("map", true, move |record, out, task| {
            let record = map(record);
            check_time(record.timestamp)?;
            out.send(record, task)
        })
    }

    /// Splits the stream into the records for which the function returns true, and the rest. For more
    /// branches, split the rest again.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let payments = plan.stream(&Topic::<String, i64>::new("payments", Json));
    /// let (refunds, charges) = payments.branch(|_account, cents| *cents < 0);
    /// # plan.build().unwrap();
    /// ```
    pub fn branch(
        self,
        test: impl Fn(Option<&K>, &V) -> bool + Send + Sync + 'static,
    ) -> (Self, Self) {
        let ports = [self.next_port(false), self.next_port(false)];
        self.plan.operator("branch", (self.port, &ports), &[], move |matching, wiring| {
            let rest = wiring.out(ports[1]);
            push(move |record: Record<K, V>, task| {
                let out = if test(record.key.as_ref(), &record.value) { &matching } else { &rest };
                out.send(record, task)
            })
        });
        (Self::new(self.plan, ports[0]), Self::new(self.plan, ports[1]))
    }

    /// The records of both streams. Each keeps its order.
    pub fn merge(self, other: Self) -> Self {
        self.plan.assert_same(other.plan);
        let rekeyed = self.plan.graph().ports[other.port].rekeyed;
        let port = self.next_port(rekeyed);
        self.plan.graph().ports[port].merged = vec![self.port, other.port];
        Self::new(self.plan, port)
    }

    /// Writes the stream to a topic.
    pub fn to(self, topic: &Topic<K, V>)
    where
        K: Key,
    {
        let id = self.plan.graph().external_topic(&topic.name);
        self.plan.sink(self.port, (id, topic.clone()), |value: &V| Some(value));
    }

    /// Moves each record to the partition of its key, through the topic `APPLICATION-NAME-repartition`.
    /// Records without a key are dropped, unless a left or outer join follows.
    ///
    /// Aggregations and joins do this themselves where it is needed. Call it to share one topic between several
    /// of them, before a processor, or for a topic that its producer has partitioned in another way.
    pub fn repartition(self, name: &str) -> Self
    where
        K: Key,
        V: Stored,
    {
        self.plan.through(self.port, name, "repartition").1
    }

    /// Like [`Stream::repartition`], with a number of partitions. A topic that it is joined with overrides it.
    pub fn repartition_into(self, name: &str, partitions: u32) -> Self
    where
        K: Key,
        V: Stored,
    {
        let (topic, stream) = self.plan.through(self.port, name, "repartition");
        let mut graph = self.plan.graph();
        graph.description.topics[topic].partitions = Some(partitions);
        if partitions == 0 || partitions > i32::MAX.cast_unsigned() {
            graph.mistake(format!("repartition {name} cannot have {partitions} partitions"));
        }
        stream
    }

    /// The stream with each record in the partition of its key.
    pub(crate) fn keyed(self, name: &str) -> Self
    where
        K: Key,
        V: Stored,
    {
        let rekeyed = self.plan.graph().ports[self.port].rekeyed;
        let stream = if rekeyed { self.repartition(name) } else { self };
        self.plan.meet(&[], &[stream.port]);
        stream
    }
}

impl<'p, K: Data, V: Data> Stream<'p, K, Option<V>> {
    /// Drops the records whose value is `None`, and counts them as null values.
    pub fn some_values(self) -> Stream<'p, K, V> {
        self.stateless("some-values", false, |Record { key, value, timestamp }, out, task| {
            match value {
                Some(value) => out.send(Record { key, value, timestamp }, task),
                None => {
                    task.count_drop(DropReason::NullValue);
                    Ok(())
                }
            }
        })
    }
}
