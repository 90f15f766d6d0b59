//! The messages between members and their leader, as user data of the consumer protocol.
//!
//! Both messages are MessagePack maps. A later version may add fields, which this one ignores.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odeon_client::TopicPartition;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The most tasks that an application can have.
pub(in crate::runtime) const MAX_TASKS: u64 = 10_000;
const MAX_DEPTH: usize = 16;

/// A task's sub-topology and partition.
pub(in crate::runtime) type Task = (usize, i32);

/// What the task ids of a member mean. Members can share tasks only if their shapes are equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::runtime) struct Shape(pub(in crate::runtime) Vec<SubShape>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::runtime) struct SubShape {
    /// The topics that the sub-topology reads, and their numbers of partitions.
    pub(in crate::runtime) sources: Vec<(String, u32)>,
    pub(in crate::runtime) stores: Vec<String>,
}

impl SubShape {
    fn tasks(&self) -> u32 {
        self.sources.iter().map(|(_, count)| *count).max().unwrap_or(1)
    }
}

impl Shape {
    /// Returns an explanation if there are too many tasks.
    pub(in crate::runtime) fn check(&self) -> Result<(), String> {
        match self.0.iter().map(|sub| u64::from(sub.tasks())).sum() {
            ..=MAX_TASKS => Ok(()),
            tasks => Err(format!("it has {tasks} tasks, and the limit is {MAX_TASKS}")),
        }
    }

    /// Each task, and whether it has state.
    pub(super) fn tasks(&self) -> BTreeMap<Task, bool> {
        let tasks = self.0.iter().enumerate().flat_map(|(index, sub)| {
            (0..sub.tasks().cast_signed())
                .map(move |partition| ((index, partition), !sub.stores.is_empty()))
        });
        tasks.collect()
    }

    /// The partitions that these tasks read.
    pub(in crate::runtime) fn partitions(&self, tasks: &BTreeSet<Task>) -> Vec<TopicPartition> {
        let partitions = tasks.iter().flat_map(|(sub, partition)| {
            let sources = self.0.get(*sub).into_iter().flat_map(|sub| &sub.sources);
            let sources = sources.filter(|(_, count)| partition.cast_unsigned() < *count);
            sources.map(|(topic, _)| TopicPartition::new(topic.as_str(), *partition))
        });
        partitions.collect()
    }
}

/// What a member says when it joins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::runtime) struct Report {
    pub(in crate::runtime) instance: String,
    /// Differs in each join, so that the join starts a rebalance and the member can recognize the response to it.
    pub(in crate::runtime) nonce: u64,
    pub(in crate::runtime) address: Option<String>,
    pub(in crate::runtime) shape: Shape,
    /// When the member determined its shape. The newest shape in the group gets the tasks.
    pub(in crate::runtime) shaped_at_ms: i64,
    /// The tasks that the member runs, which no other may get yet.
    pub(in crate::runtime) active: BTreeSet<Task>,
    /// The tasks that it was to get once their last owner had released them.
    pub(in crate::runtime) promised: BTreeSet<Task>,
    pub(in crate::runtime) standby: BTreeSet<Task>,
    pub(in crate::runtime) warmup: BTreeSet<Task>,
    /// How many changelog records the member lacks for each stateful task, as far as it knows.
    pub(in crate::runtime) lags: BTreeMap<Task, u64>,
}

/// What the leader gives to a member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::runtime) struct Grant {
    /// That of the member's report. A static member that restarts gets the grant of its predecessor.
    pub(in crate::runtime) nonce: u64,
    pub(in crate::runtime) shape: Shape,
    pub(in crate::runtime) active: BTreeSet<Task>,
    /// Tasks that the member runs and no other got. It commits them, stops them and joins again.
    pub(in crate::runtime) release: BTreeSet<Task>,
    pub(in crate::runtime) promised: BTreeSet<Task>,
    pub(in crate::runtime) standby: BTreeSet<Task>,
    /// Copies that prepare a move. The member joins again when one has caught up.
    pub(in crate::runtime) warmup: BTreeSet<Task>,
    /// All members.
    pub(in crate::runtime) peers: Vec<Peer>,
}

impl Grant {
    /// Whether a restarted member can continue with its predecessor's grant, without a rebalance. A predecessor without
    /// tasks may have had an outdated shape.
    pub(in crate::runtime) fn suits(&self, report: &Report) -> bool {
        let is_member =
            |peer: &Peer| peer.instance == report.instance && peer.address == report.address;
        self.shape == report.shape && !self.active.is_empty() && self.peers.iter().any(is_member)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::runtime) struct Peer {
    pub(in crate::runtime) instance: String,
    pub(in crate::runtime) address: Option<String>,
    pub(in crate::runtime) active: BTreeSet<Task>,
}

pub(in crate::runtime) fn encode(message: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(message).expect("plain data can be encoded").into()
}

pub(in crate::runtime) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    decoder.set_max_depth(MAX_DEPTH);
    T::deserialize(&mut decoder).ok()
}
