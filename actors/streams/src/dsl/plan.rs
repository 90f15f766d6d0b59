//! The start of every topology: the plan and its sources.

use std::cell::{RefCell, RefMut};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::build::{Wiring, push};
use super::graph::{Graph, Node, PortId};
use crate::engine::program::{Flow, NodeId, Out, Push, not_decoded};
use crate::engine::source::{Decoder, SourceSpec};
use crate::engine::task::Task;
use crate::engine::{DropReason, Input};
use crate::topic::KeyPartitioner;
use crate::{
    Data, Error, Failure, Key, OnError, Record, StoreId, Stored, Stream, Table, Timing, Topic,
    TopicId, Topology,
};

/// Collects the operators of an application (Kafka Streams: `StreamsBuilder`).
///
/// Mistakes that types cannot show, such as a name that is used twice, are reported by [`Plan::build`].
pub struct Plan {
    graph: RefCell<Graph>,
}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Plan").field(&self.graph.borrow().description.application).finish()
    }
}

impl Plan {
    /// Starts a plan. The id is the consumer group and the prefix of the internal topics (`application.id`).
    pub fn new(application: impl Into<String>) -> Self {
        let (mut graph, application) = (Graph::default(), application.into());
        graph.check_name("the application id", &application);
        graph.description.application = application;
        Self { graph: RefCell::new(graph) }
    }

    /// Reads a topic as a stream. Records with a null value are dropped unless the format is
    /// [`Nullable`](crate::Nullable).
    ///
    /// A plan reads each topic once; use the returned handle as often as you need.
    pub fn stream<K: Key, V: Data>(&self, topic: &Topic<K, V>) -> Stream<'_, K, V> {
        let id = self.graph().external_topic(&topic.name);
        self.source(id, topic.clone(), |value, _| value)
    }

    /// Reads a topic as a table, kept in the store `name`. A null value deletes the row.
    pub fn table<K: Key, V: Stored>(&self, name: &str, topic: &Topic<K, V>) -> Table<'_, K, V> {
        self.changes(topic).changes_to_table(name)
    }

    /// Reads a topic as a table that remembers each row's versions for `history`. A stream that is joined
    /// with it sees each row as it was at the time of the stream's record.
    ///
    /// An update that is more than `history` older than the table's newest is dropped as late.
    ///
    /// Give a deletion a later time than the row that it deletes. With the same time, it only removes that version, as
    /// in Kafka Streams, and an older update that arrives late can bring the row back.
    pub fn versioned_table<K: Key, V: Stored>(
        &self,
        name: &str,
        topic: &Topic<K, V>,
        history: Duration,
    ) -> Table<'_, K, V> {
        self.changes(topic).changes_to_versioned_table(name, history)
    }

    fn changes<K: Key, V: Data>(&self, topic: &Topic<K, V>) -> Stream<'_, K, Option<V>> {
        let id = self.graph().external_topic(&topic.name);
        // A null deletes the row even if the format reads it as a value.
        self.source(id, topic.clone(), |value, is_null| Some(value.filter(|_| !is_null)))
    }

    /// Decides what happens to a record that cannot be decoded or processed. Default: the task stops.
    ///
    /// If the record is skipped, only the operator that failed and those after it miss it.
    ///
    /// With a handler or a dead letter topic, an aggregation clones and measures its row at each update, so that a
    /// skipped record leaves the row unchanged.
    pub fn on_error(&self, handler: impl Fn(&Failure) -> OnError + Send + Sync + 'static) {
        self.graph().handler = Some(Arc::new(handler));
    }

    /// Writes each record that fails to a topic, in the same transaction as the results, and continues
    /// (`errors.dead.letter.queue.topic.name`). With [`Plan::on_error`], only those that the handler skips.
    ///
    /// A dead letter has the bytes and the headers of the input record, and the headers `__streams.errors.`
    /// plus `exception`, `message`, `stacktrace`, `topic`, `partition` and `offset`.
    ///
    /// `exception` is `decode`, `timestamp`, `process`, `panic` or `timeout`, and `message` has up to 4 KiB. The topic,
    /// partition and offset are absent if a timer caused the failure. After a repartition, the input is an internal
    /// record.
    pub fn dead_letters(&self, topic: &str) {
        let mut graph = self.graph();
        graph.description.dead_letters = Some(graph.external_topic(topic));
        graph.handler.get_or_insert_with(|| Arc::new(|_| OnError::Skip));
    }

    /// Checks the plan and connects its operators.
    ///
    /// # Errors
    /// [`Error::Topology`] with every mistake found.
    pub fn build(self) -> Result<Topology, Error> {
        super::build::build(self.graph.into_inner())
    }

    pub(crate) fn graph(&self) -> RefMut<'_, Graph> {
        self.graph.borrow_mut()
    }

    /// Declares that the records of ports meet by key.
    pub(crate) fn meet(&self, plans: &[&Self], ports: &[PortId]) {
        plans.iter().for_each(|plan| self.assert_same(plan));
        self.graph().meetings.push(ports.to_vec());
    }

    pub(crate) fn assert_same(&self, other: &Self) {
        assert!(
            std::ptr::eq(self, other),
            "streams and tables of different plans cannot be combined"
        );
    }

    /// Adds an operator. `make` receives the operators that read the first output, and returns the input.
    pub(crate) fn operator<K: 'static, V: 'static, L: 'static, W: 'static>(
        &self,
        kind: &'static str,
        (input, outputs): (PortId, &[PortId]),
        stores: &[StoreId],
        make: impl FnOnce(Out<L, W>, &mut Wiring<'_>) -> Push<K, V> + 'static,
    ) -> NodeId {
        let output = outputs.first().copied();
        let make = move |wiring: &mut Wiring<'_>| -> Box<dyn std::any::Any> {
            let out = output.map_or_else(|| Out(Arc::new([])), |port| wiring.out(port));
            Box::new(make(out, wiring))
        };
        let (input, outputs, stores) = (Some(input), outputs.to_vec(), stores.to_vec());
        self.add(Node {
            kind,
            input,
            outputs,
            stores,
            make: Some(Box::new(make)),
            ..Node::default()
        })
    }

    fn add(&self, node: Node) -> NodeId {
        let mut graph = self.graph();
        graph.nodes.push(node);
        graph.nodes.len() - 1
    }

    /// Adds a sink. `value` selects what is written of a record's value.
    pub(crate) fn sink<K: Key, V: 'static, W: 'static>(
        &self,
        input: PortId,
        (id, topic): (TopicId, Topic<K, W>),
        value: fn(&V) -> Option<&W>,
    ) {
        let internal = self.graph().description.topics[id].kind == crate::TopicKind::Repartition;
        let node = self.operator("sink", (input, &[]), &[], move |_: Out<(), ()>, wiring| {
            let needs_key = internal && !wiring.graph.nodes[wiring.node].keeps_null_keys;
            push(move |record: Record<K, V>, task| {
                if needs_key && record.key.is_none() {
                    return task.drop_record(DropReason::NullKey);
                }
                topic.write((id, record.timestamp), record.key.as_ref(), value(&record.value), task)
            })
        });
        self.graph().nodes[node].sink = Some(id);
    }

    /// Sends a port's records through the internal topic `APPLICATION-NAME-SUFFIX`.
    pub(crate) fn through<K: Key, V: Stored>(
        &self,
        input: PortId,
        name: &str,
        suffix: &str,
    ) -> (TopicId, Stream<'_, K, V>) {
        let id = self.graph().repartition_topic(name, suffix);
        let topic = Topic::<K, V>::new(name, crate::state::value::Internal);
        self.sink(input, (id, topic.clone()), |value: &V| Some(value));
        (id, self.source(id, topic, |value, _| value))
    }

    /// Adds a source.
    pub(crate) fn source<K: Key, V: Data, W: Data>(
        &self,
        id: TopicId,
        topic: Topic<K, V>,
        wrap: Wrap<V, W>,
    ) -> Stream<'_, K, W> {
        let mut graph = self.graph();
        let name = Arc::clone(&graph.description.topics[id].name);
        if graph.nodes.iter().any(|node| node.source == Some(id)) {
            graph.mistake(format!(
                "topic {name} is read twice; read it once and use the handle twice"
            ));
        }
        if let Some(choose) = topic.partitioner.clone() {
            let choose: KeyPartitioner<K> = Box::new(move |key| choose(Some(key), None));
            graph.description.topics[id].partitioner = Some(Arc::new(choose));
        }
        let port = graph.port(false);
        let clock = graph.clock(crate::engine::times::source_clock(&name), port);
        drop(graph);
        let make = move |wiring: &mut Wiring<'_>| -> Box<dyn std::any::Any> {
            let out = wiring.out(port);

            let decoder = Box::new(move || -> Box<dyn Decoder> {
                Box::new(TopicDecoder { topic: topic.clone(), wrap, out: out.clone(), head: None })
            });
            wiring.sources.push(SourceSpec {
                node: wiring.node,
                topic: id,
                clock,
                decoder,
                placed_by: K::partition_bytes,
            });
            Box::new(())
        };
        self.add(Node {
            kind: "source",
            outputs: vec![port],
            source: Some(id),
            make: Some(Box::new(make)),
            ..Node::default()
        });
        Stream::new(self, port)
    }
}

/// Makes a stream's value of what the format has read, given whether the record's value is null.
type Wrap<V, W> = fn(Option<V>, bool) -> Option<W>;

struct TopicDecoder<K, V, W> {
    topic: Topic<K, V>,
    wrap: Wrap<V, W>,
    out: Out<K, W>,
    /// The first record of the queue, unless it is a null that the stream drops.
    head: Option<(Option<K>, W)>,
}

impl<K: Key, V: Data, W: Data> Decoder for TopicDecoder<K, V, W> {
    fn decode(&mut self, input: &Input, partition_time: i64) -> Flow<Option<i64>> {
        let key = input.key.as_deref().map(K::decode).transpose();
        let key = key.map_err(|error| not_decoded(format!("invalid key: {error}").into()))?;
        let value = self.topic.decode(input.value.as_ref(), &input.headers).map_err(not_decoded)?;
        let timestamp = input.timestamp;
        let time = match &self.topic.time {
            None => Some(timestamp),
            Some(time) => Some(time(Timing { value: value.as_ref(), timestamp, partition_time }))
                .filter(|time| *time >= 0),
        };
        self.head = (self.wrap)(value, input.value.is_none()).map(|value| (key, value));
        Ok(time)
    }

    fn forward(&mut self, timestamp: i64, task: &mut Task<'_>) -> Flow {
        match self.head.take() {
            Some((key, value)) => self.out.send(Record { key, value, timestamp }, task),
            None => task.drop_record(DropReason::NullValue),
        }
    }
}
