//! The log directories that are slow or full, and which of their replicas lead and stay in the ISR.
//!
//! Brokers report their [`probes`] in heartbeats, and the controller marks a directory in the metadata. A mark belongs
//! to one registration of its broker. The controller and the leaders apply the same rules to it.
//!
//! - A broker that stops cleanly first waits up to 5 s for slow replicas to rejoin its ISRs.
//! - New logs avoid an isolated directory. New partitions and the Balancer avoid a broker that has no other.
//! - While a partition is being reassigned, a slow replica stays out of its ISR only if it is being removed.
//! - A restart of the broker ends the isolation until it is detected again. None begins while a broker of 0.1.3 or
//!   earlier runs.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use odeon_metadata::{BrokerImage, ConfigResource, MetadataImage, PartitionImage};
use odeon_model::{NodeId, Uuid};

use crate::restrictions::without_store;
use crate::table::Table;

pub mod probes;

/// The setting that lets the controller mark directories.
pub const ISOLATION_ENABLE: &str = "odeon.log.dir.isolation.enable";

/// Reading the marks allocates no name.
pub(crate) static MARKS: LazyLock<ConfigResource> =
    LazyLock::new(|| Table::ImpairedDisks.resource());

/// Why writes should not wait for a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impairment {
    /// Its syncs take far longer than those of other brokers.
    Slow,
    /// It rejects records for lack of space.
    Full,
}

impl Impairment {
    /// The adjective in messages and in the metadata.
    pub fn name(self) -> &'static str {
        match self {
            Self::Slow => "slow",
            Self::Full => "full",
        }
    }

    pub(crate) fn mark(self, broker: &BrokerImage) -> String {
        format!("{} {}", self.name(), broker.epoch)
    }
}

/// Whether any directory is marked.
pub fn exist(image: &MetadataImage) -> bool {
    image.config(&MARKS).is_some_and(|marks| !marks.is_empty())
}

/// Whether two images have different marks.
pub fn have_changed(before: &MetadataImage, after: &MetadataImage) -> bool {
    before.config(&MARKS) != after.config(&MARKS)
}

/// The impairment of a broker's log directory.
pub fn of_directory(image: &MetadataImage, node: NodeId, directory: Uuid) -> Option<Impairment> {
    let mark = image.config(&MARKS)?.get(directory.to_string().as_str())?;
    let broker = image.broker(node)?;
    [Impairment::Slow, Impairment::Full].into_iter().find(|one| one.mark(broker) == **mark)
}

/// Whether all log directories of a broker are impaired.
pub fn covers(image: &MetadataImage, broker: &BrokerImage) -> bool {
    let is_impaired = |id: &Uuid| of_directory(image, broker.id, *id).is_some();
    !broker.log_dirs.is_empty() && broker.log_dirs.iter().all(is_impaired)
}

/// The impairment of a replica's log directory.
pub fn of_replica(
    image: &MetadataImage,
    partition: &PartitionImage,
    node: NodeId,
) -> Option<Impairment> {
    of_directory(image, node, partition.directory(node)?)
}

/// The replicas in impaired directories.
pub fn replicas(image: &MetadataImage, partition: &PartitionImage) -> Vec<NodeId> {
    let all = partition.replicas.iter().copied();
    all.filter(|id| of_replica(image, partition, *id).is_some()).collect()
}

/// Whether a follower belongs outside the ISR, because its disk is impaired and the other members suffice.
///
/// They must meet `min_insync`. In place of a slow replica, they must also be two, and not lack its rack as their
/// second one. None of them may be about to stop.
pub fn is_isolated(
    image: &MetadataImage,
    partition: &PartitionImage,
    node: NodeId,
    min_insync: usize,
) -> bool {
    let Some(impairment) = of_replica(image, partition, node) else {
        return false;
    };
    let is_slow = impairment == Impairment::Slow;
    // A reassignment may be unable to complete without a replica of its target.
    let is_target = partition.is_reassigning() && !partition.removing_replicas.contains(&node);
    if node == partition.leader || is_slow && is_target {
        return false;
    }
    let is_better = |id: &NodeId| match of_replica(image, partition, *id) {
        // A cancellation would remove a replica that is being added.
        _ if partition.adding_replicas.contains(id) => false,
        None => true,
        Some(other) => !is_slow && other == Impairment::Slow,
    };
    let others = Vec::from_iter(partition.isr.iter().copied().filter(is_better));
    if !is_slow {
        return others.len() >= min_insync.max(1);
    }
    let rack = |id: NodeId| image.broker(id).and_then(|broker| broker.rack.as_deref());
    let racks = BTreeSet::from_iter(others.iter().copied().filter_map(rack));
    let has_racks = racks.len() >= 2 || rack(node).is_none_or(|own| racks.contains(own));
    let is_stopping = |id: &NodeId| image.config_value(&MARKS, &id.to_string()).is_some();
    others.len() >= min_insync.max(2) && has_racks && !others.iter().any(is_stopping)
}

/// The in-sync replica that should lead in place of `node`, if the disk of `node` is impaired.
pub fn substitute(
    image: &MetadataImage,
    topic: &str,
    partition: &PartitionImage,
    node: NodeId,
    drained: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    of_replica(image, partition, node)?;
    let unfit = without_store(image, topic, partition);
    partition.replicas.iter().copied().find(|id| {
        partition.isr.contains(id)
            && image.is_active(*id)
            && of_replica(image, partition, *id).is_none()
            && !drained.contains(id)
            && !unfit.contains(id)
    })
}

/// Whether the disk of `node` keeps it from replacing the leader. A drained leader is replaced nevertheless.
pub fn prevents_election(
    image: &MetadataImage,
    topic: &str,
    partition: &PartitionImage,
    node: NodeId,
    drained: &BTreeSet<NodeId>,
) -> bool {
    !drained.contains(&partition.leader)
        && substitute(image, topic, partition, node, drained).is_some()
}
