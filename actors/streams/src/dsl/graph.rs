//! The untyped graph that a plan collects.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;

use super::build::Wiring;
use crate::engine::program::{ErrorHandler, NodeId};
use crate::engine::task::{Clock, TASK_CLOCKS};
use crate::state::due_queue::DueQueue;
use crate::time::{DAY, millis};
use crate::topology::QueryKind;
use crate::{Description, StoreId, StoreInfo, TopicId, TopicInfo, TopicKind};

/// The index of a port.
pub(crate) type PortId = usize;

/// Makes a node's operator, and returns its input as a boxed `Push`.
pub(crate) type Make = Box<dyn FnOnce(&mut Wiring<'_>) -> Box<dyn Any>>;

/// The longest name of a topic.
const MAX_TOPIC_NAME: usize = 249;

#[derive(Default)]
pub(crate) struct Node {
    pub(crate) kind: &'static str,
    pub(crate) input: Option<PortId>,
    pub(crate) outputs: Vec<PortId>,
    pub(crate) stores: Vec<StoreId>,
    pub(crate) source: Option<TopicId>,
    pub(crate) sink: Option<TopicId>,
    /// Whether a left or outer join after this node needs the records that have no key.
    pub(crate) keeps_null_keys: bool,
    pub(crate) make: Option<Make>,
}

/// What a stream or table handle points at: the output of some nodes, and the input of others.
#[derive(Default)]
pub(crate) struct Port {
    /// Whether its records may be in another partition than their keys belong to.
    pub(crate) rekeyed: bool,
    /// The ports that it merges.
    pub(crate) merged: Vec<PortId>,
    pub(crate) table: Option<TablePort>,
    /// Whether an operator after this table needs the old values of its changes.
    pub(crate) wants_old: bool,
}

pub(crate) struct TablePort {
    /// The name of its store, or of the store that it is derived from.
    pub(crate) name: String,
    /// Its `Lookup`.
    pub(crate) lookup: Box<dyn Any>,
    /// Whether its changes can carry the value that they replace.
    pub(crate) knows_old: bool,
    /// Its own key-value store.
    pub(crate) store: Option<StoreId>,
}

#[derive(Default)]
pub(crate) struct Graph {
    pub(crate) description: Description,
    pub(crate) nodes: Vec<Node>,
    pub(crate) ports: Vec<Port>,
    /// Ports whose records meet by key. Their sources are copartitioned, and in one sub-topology.
    pub(crate) meetings: Vec<Vec<PortId>>,
    /// The name of each clock after those of the task, and a port of its sub-topology.
    pub(crate) clocks: Vec<(String, PortId)>,
    /// The clocks that decide whether a record is late.
    pub(crate) operator_clocks: Vec<(Clock, PortId)>,
    /// The stores with `expire_after`: their timers, and the lifetime of a row.
    pub(crate) expiries: Vec<(StoreId, DueQueue, i64)>,
    pub(crate) handler: Option<ErrorHandler>,
    pub(crate) mistakes: Vec<String>,
}

impl Graph {
    pub(crate) fn port(&mut self, rekeyed: bool) -> PortId {
        self.ports.push(Port { rekeyed, ..Port::default() });
        self.ports.len() - 1
    }

    pub(crate) fn clock(&mut self, name: String, port: PortId) -> Clock {
        self.clocks.push((name, port));
        TASK_CLOCKS.len() + self.clocks.len() - 1
    }

    /// Adds a clock that decides whether a record is late. After a repartition, it follows the watermarks.
    pub(crate) fn operator_clock(&mut self, name: String, port: PortId) -> Clock {
        let clock = self.clock(name, port);
        self.operator_clocks.push((clock, port));
        clock
    }

    /// Records a mistake, which `build` reports.
    pub(crate) fn mistake(&mut self, text: String) {
        if !self.mistakes.contains(&text) {
            self.mistakes.push(text);
        }
    }

    pub(crate) fn check_name(&mut self, what: &str, name: &str) {
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if matches!(name, "" | "." | "..")
            || name.len() > MAX_TOPIC_NAME
            || !name.chars().all(legal)
        {
            self.mistake(format!(
                "{what} {name:?} must have 1 to {MAX_TOPIC_NAME} characters: ASCII letters, digits, '.', '_' or '-'"
            ));
        }
    }

    fn add_topic(&mut self, name: &str, kind: TopicKind, configs: &[(&str, String)]) -> TopicId {
        let configs =
            configs.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
        self.description.topics.push(TopicInfo {
            name: name.into(),
            kind,
            partitions: None,
            partitioner: None,
            configs,
        });
        self.description.topics.len() - 1
    }

    pub(crate) fn external_topic(&mut self, name: &str) -> TopicId {
        self.check_name("the topic name", name);
        let Some(id) = self.description.topic(name) else {
            return self.add_topic(name, TopicKind::External, &[]);
        };
        if self.description.topics[id].kind != TopicKind::External {
            self.mistake(format!("topic {name} is an internal topic of this application"));
        }
        id
    }

    fn internal_topic(
        &mut self,
        name: &str,
        suffix: &str,
        kind: TopicKind,
        configs: &[(&str, String)],
    ) -> TopicId {
        let full = format!("{}-{name}-{suffix}", self.description.application);
        let mistakes = self.mistakes.len();
        self.check_name("the name", name);
        if self.mistakes.len() == mistakes && full.len() > MAX_TOPIC_NAME {
            self.check_name("the internal topic", &full);
        }
        if kind == TopicKind::Repartition && self.description.topic(&full).is_some() {
            self.mistake(format!(
                "two operators would use the topic {full}; rename one, or call `repartition` with a name of its own \
                 before it"
            ));
        }
        let mut configs = configs.to_vec();
        configs.push(("message.timestamp.type", "CreateTime".to_owned()));
        self.add_topic(&full, kind, &configs)
    }

    pub(crate) fn repartition_topic(&mut self, name: &str, suffix: &str) -> TopicId {
        let configs =
            [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("segment.bytes", "52428800")];
        let configs = configs.map(|(key, value)| (key, value.to_owned()));
        self.internal_topic(name, suffix, TopicKind::Repartition, &configs)
    }

    /// Adds a store with a changelog. See [`StoreInfo`] for the arguments.
    pub(crate) fn store(
        &mut self,
        name: &str,
        layout: String,
        retention_ms: Option<i64>,
    ) -> StoreId {
        let configs = match retention_ms {
            None => vec![("cleanup.policy", "compact".to_owned())],
            // An instance removes this retention if it has the right to purge the topic.
            Some(retention) => vec![
                ("cleanup.policy", "compact,delete".to_owned()),
                ("retention.ms", (retention + millis(DAY)).to_string()),
                ("retention.bytes", "-1".to_owned()),
            ],
        };
        let taken =
            self.description.topic(&format!("{}-{name}-changelog", self.description.application));
        if taken.is_some() && self.description.store(name).is_none() {
            self.mistake(format!("the changelog of store {name} has the name of another topic"));
        }
        let topic = self.internal_topic(name, "changelog", TopicKind::Changelog, &configs);
        self.add_store(name, topic, layout, retention_ms)
    }

    pub(crate) fn add_store(
        &mut self,
        name: &str,
        topic: TopicId,
        layout: String,
        retention_ms: Option<i64>,
    ) -> StoreId {
        if self.description.store(name).is_some() {
            self.mistake(format!("two stores are named {name}"));
        }
        let name = name.to_owned();
        let store = StoreInfo {
            read_row: None,
            name,
            topic,
            sub_topology: None,
            layout,
            retention_ms,
            keyed_like: topic,
            query: None,
            global: None,
        };
        self.description.stores.push(store);
        self.description.stores.len() - 1
    }

    /// Lets queries read a store with these types.
    pub(crate) fn expose<K: 'static, V: 'static>(
        &mut self,
        store: StoreId,
        kind: QueryKind,
    ) -> StoreId {
        self.description.stores[store].query = Some((kind, TypeId::of::<(K, V)>()));
        store
    }

    pub(crate) fn key_value_store<K: 'static, V: 'static>(&mut self, name: &str) -> StoreId {
        let store = self.store(name, "key-value".to_owned(), None);
        self.expose::<K, V>(store, QueryKind::KeyValue)
    }

    /// The nodes that receive a port's records, in the order in which they were added.
    pub(crate) fn consumers(&self, port: PortId) -> Vec<NodeId> {
        let own = (0..self.nodes.len()).filter(|node| self.nodes[*node].input == Some(port));
        let mut nodes: Vec<NodeId> = own.collect();
        for (merge, other) in self.ports.iter().enumerate() {
            for _ in other.merged.iter().filter(|merged| **merged == port) {
                nodes.extend(self.consumers(merge));
            }
        }
        nodes.sort_unstable();
        nodes
    }

    /// The source nodes whose records reach these ports without passing through another topic.
    pub(crate) fn sources(&self, ports: &[PortId]) -> BTreeSet<NodeId> {
        let (mut open, mut seen, mut sources) = (ports.to_vec(), BTreeSet::new(), BTreeSet::new());
        while let Some(port) = open.pop() {
            if !seen.insert(port) {
                continue;
            }
            open.extend(&self.ports[port].merged);
            for (id, node) in
                self.nodes.iter().enumerate().filter(|(_, node)| node.outputs.contains(&port))
            {
                open.extend(node.input);
                sources.extend(node.source.map(|_| id));
            }
        }
        sources
    }

    /// Makes the repartition topics before a port pass on records without a key.
    pub(crate) fn keep_null_keys(&mut self, port: PortId) {
        for source in self.sources(&[port]) {
            let topic = self.nodes[source].source;
            let internal = topic
                .is_some_and(|topic| self.description.topics[topic].kind == TopicKind::Repartition);
            let sink = self
                .nodes
                .iter_mut()
                .find(|node| internal && node.sink == topic && !node.keeps_null_keys);
            if let Some(sink) = sink {
                sink.keeps_null_keys = true;
                if let Some(input) = sink.input {
                    self.keep_null_keys(input);
                }
            }
        }
    }
}
