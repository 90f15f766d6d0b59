//! Which brokers should not get replicas. The controller, the Balancer and the command line all plan with this.
//!
//! A broker reports its [`Condition`] in each heartbeat, and the controller records every change in the metadata.

use std::collections::BTreeSet;

use odeon_metadata::{ConfigResource, MetadataImage, PartitionImage, directory};
use odeon_model::config::{ConfigMap, REMOTE_OWNER};
use odeon_model::{BalancerStatus, NodeId};
use odeon_schema::metadata::ConfigRecord;
use serde::{Deserialize, Serialize};

use crate::table::Table;

/// The setting that lists the brokers that are being removed.
pub const DECOMMISSIONED_NODES: &str = "odeon.decommissioned.nodes";

/// What a running broker cannot do. A broker of 0.1.2 reports nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// Whether its check of the remote store fails.
    pub lacks_store: bool,
    /// Whether one of its followers keeps failing to append, as on a full disk.
    pub cannot_append: bool,
    /// The number of running brokers from which it keeps failing to fetch.
    pub unreachable_leaders: usize,
}

impl Condition {
    /// Returns what a broker has last reported.
    pub fn of(image: &MetadataImage, broker: NodeId) -> Self {
        let text = Table::BrokerConditions.get(image, &broker.to_string());
        text.and_then(Self::parse).unwrap_or_default()
    }

    /// Later releases may append further values.
    fn parse(text: &str) -> Option<Self> {
        let mut values = text.split(' ');
        Some(Self {
            lacks_store: values.next()?.parse().ok()?,
            cannot_append: values.next()?.parse().ok()?,
            unreachable_leaders: values.next()?.parse().ok()?,
        })
    }

    /// The metadata record that stores this as a broker's condition.
    pub fn record(self, broker: NodeId) -> ConfigRecord {
        let text =
            format!("{} {} {}", self.lacks_store, self.cannot_append, self.unreachable_leaders);
        Table::BrokerConditions.record(broker, (self != Self::default()).then_some(text))
    }
}

/// The brokers that cannot serve some or all new replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restrictions {
    /// The brokers in [`DECOMMISSIONED_NODES`].
    pub decommissioned: BTreeSet<NodeId>,
    /// The brokers in `odeon.balancer.excluded.nodes`.
    pub drained: BTreeSet<NodeId>,
    /// The brokers that the properties file lists in that setting. No command undrains them.
    pub excluded_by_file: BTreeSet<NodeId>,
    /// The live brokers that fail to copy records from leaders.
    pub failing_to_copy: BTreeSet<NodeId>,
    /// The live brokers that cannot use the remote store.
    pub without_store: BTreeSet<NodeId>,
    /// The topics that those brokers cannot serve. Empty if all brokers have the store.
    pub tiered_topics: BTreeSet<String>,
}

impl Restrictions {
    /// Reads the restrictions on a node with the static settings `statics`.
    pub fn of(image: &MetadataImage, statics: &ConfigMap) -> Self {
        let mut all = Self::of_brokers(image, statics);
        if !all.without_store.is_empty() {
            let tiered = image.topics().filter(|topic| is_tiered(image, &topic.name));
            all.tiered_topics = tiered.map(|topic| topic.name.to_string()).collect();
        }
        all
    }

    /// Leaves out `tiered_topics`.
    pub(crate) fn of_brokers(image: &MetadataImage, statics: &ConfigMap) -> Self {
        let live = image.brokers().filter(|broker| broker.is_active());
        let live = Vec::from_iter(live.map(|broker| (broker.id, Condition::of(image, broker.id))));
        let select = |is_selected: &dyn Fn(&Condition) -> bool| {
            let selected = live.iter().filter(|(_, one)| is_selected(one));
            selected.map(|(id, _)| *id).collect()
        };
        // An isolated broker misses many leaders, whereas each of its followers misses only that one.
        let most = live.iter().map(|(_, one)| one.unreachable_leaders).max().unwrap_or(0);
        let in_file = statics.get(BalancerStatus::EXCLUDED_NODES).map_or("", String::as_str);
        Self {
            excluded_by_file: entries(in_file).filter_map(|entry| entry.parse().ok()).collect(),
            decommissioned: listed_nodes(image, statics, DECOMMISSIONED_NODES),
            drained: drained(image, statics),
            failing_to_copy: select(&|one| one.cannot_append || one.unreachable_leaders > most / 2),
            without_store: select(&|one| one.lacks_store),
            tiered_topics: BTreeSet::new(),
        }
    }

    /// The brokers that must gain neither a replica nor a leadership of a topic.
    pub fn unfit_for(&self, topic: &str) -> Vec<NodeId> {
        let without_store =
            self.without_store.iter().filter(|_| self.tiered_topics.contains(topic));
        without_store.chain(&self.decommissioned).copied().collect()
    }

    /// One sentence for each restriction other than a drain, with its remedy.
    pub fn explain(&self) -> Vec<String> {
        let decommissioned = self.decommissioned.iter().map(|id| {
            format!(
                "Node {id} is decommissioned, and gets no replicas until `odeon node undrain {id}`."
            )
        });
        let failing = self.failing_to_copy.iter().map(|id| {
            format!("Node {id} has failed to copy records, and is avoided. Check its network and its disks.")
        });
        let without_store = self.without_store.iter().map(|id| {
            format!("Node {id} cannot use the remote store, and gets no tiered partitions. Its log has the cause.")
        });
        decommissioned.chain(failing).chain(without_store).collect()
    }
}

/// Whether the log directory of a replica has failed. A replica in `LOST` is copying its records again by itself.
pub fn has_failed_directory(
    image: &MetadataImage,
    partition: &PartitionImage,
    node: NodeId,
) -> bool {
    let known = image.broker(node).zip(partition.directory(node));
    known.is_some_and(|(broker, id)| id != directory::LOST && !broker.is_online(id))
}

pub(crate) fn is_tiered(image: &MetadataImage, topic: &str) -> bool {
    image.config_value(&ConfigResource::topic(topic), REMOTE_OWNER).is_some()
}

/// The replicas of a tiered partition whose brokers cannot use the remote store.
pub(crate) fn without_store(
    image: &MetadataImage,
    topic: &str,
    partition: &PartitionImage,
) -> Vec<NodeId> {
    if !is_tiered(image, topic) {
        return Vec::new();
    }
    let replicas = partition.replicas.iter().copied();
    replicas.filter(|id| Condition::of(image, *id).lacks_store).collect()
}

/// The brokers in `odeon.balancer.excluded.nodes`.
pub fn drained(image: &MetadataImage, statics: &ConfigMap) -> BTreeSet<NodeId> {
    listed_nodes(image, statics, BalancerStatus::EXCLUDED_NODES)
}

/// The nodes in a cluster-wide setting that is a list.
pub(crate) fn listed_nodes(
    image: &MetadataImage,
    statics: &ConfigMap,
    key: &str,
) -> BTreeSet<NodeId> {
    let dynamic = image.config_value(&ConfigResource::default_broker(), key);
    let list = dynamic.map(|text| &**text).or(statics.get(key).map(String::as_str));
    entries(list.unwrap_or_default()).filter_map(|entry| entry.parse().ok()).collect()
}

pub(crate) fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}
