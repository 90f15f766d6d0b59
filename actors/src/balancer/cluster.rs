//! The cluster as the planner sees it in one round. Pure.

use std::collections::{BTreeMap, BTreeSet};

use odeon_metadata::{PartitionImage, TopicImage};
use odeon_model::{NodeId, PartitionId, TopicPartition};

use super::state::Inputs;
use super::survey::{Replica, Survey};
use crate::balancer_moves::{self, Key};
use crate::goals::Terms;
use crate::impaired_disks;
use crate::limits::REPLICAS;
use crate::placement::{Disk, Level, Nodes, Placement, Space};
use crate::restrictions::{Condition, has_failed_directory};

/// Why the Balancer cannot move any replica of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    /// One of its replicas is already moving.
    OwnMove,
    Reassignment,
    NoLeader,
    /// Its size is unknown, and a leader of an older release would not throttle the copy.
    LeaderSilent,
    /// The replica that would be given up may have the only copy of the records.
    Loss,
}

/// A partition's state.
#[derive(Debug)]
pub(super) struct Partition<'a> {
    pub(super) key: Key,
    pub(super) image: &'a PartitionImage,
    pub(super) obstacle: Option<Obstacle>,
}

/// The partitions, with the reassignments in progress counted as finished.
#[derive(Debug)]
pub(super) struct Cluster<'a> {
    pub(super) partitions: Vec<Partition<'a>>,
    /// One for each of `partitions`. Those with an obstacle or a replica out of sync are fixed.
    pub(super) placements: Vec<Placement>,
    pub(super) indexes: BTreeMap<Key, usize>,
    /// The live brokers that have reported and are neither excluded nor decommissioned.
    pub(super) nodes: Nodes,
    /// The brokers that are down and have replicas.
    pub(super) down: BTreeSet<NodeId>,
    /// The replicas of live brokers that are out of sync on a failed or full disk, or alone on a full one.
    pub(super) stranded: BTreeSet<(NodeId, Key)>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(inputs: &'a Inputs) -> Self {
        let mut cluster = Self {
            partitions: Vec::new(),
            placements: Vec::new(),
            indexes: BTreeMap::new(),
            nodes: inputs.nodes(),
            down: BTreeSet::new(),
            stranded: BTreeSet::new(),
        };
        for topic in inputs.image.topics() {
            for (index, image) in &topic.partitions {
                cluster.add(inputs, topic, *index, image);
            }
        }
        cluster.nodes.space.measure(&mut cluster.placements);
        cluster
    }

    fn add(
        &mut self,
        inputs: &Inputs,
        topic: &TopicImage,
        index: PartitionId,
        image: &'a PartitionImage,
    ) {
        let key = (topic.id, index);
        let obstacle = inputs.obstacle(key, image);
        let mut target = image.replicas.clone();
        target.retain(|id| !image.removing_replicas.contains(id));
        let holders = image.replicas.iter().filter(|id| !image.adding_replicas.contains(id));
        let mut lagging =
            Vec::from_iter(holders.clone().copied().filter(|id| !image.isr.contains(id)));
        for &id in &lagging {
            let name = TopicPartition::new(topic.name.clone(), index);
            if self.has_unusable_disk(inputs, id, &name, image) {
                self.stranded.insert((id, key));
            }
        }
        if image.replication_factor() == 1 && inputs.surveys.len() > 1 {
            // An only replica stays in sync while it rejects writes.
            let name = TopicPartition::new(topic.name.clone(), index);
            let space = &self.nodes.space;
            let mut own =
                space.disks(image.leader).iter().filter(|disk| disk.size_of(&name).is_some());
            if own.any(|disk| disk.is_almost_full() && space.excess(disk, Level::Emergency) > 0) {
                self.stranded.insert((image.leader, key));
            }
        }
        lagging.retain(|_| obstacle.is_none());
        self.down.extend(holders.filter(|id| !inputs.image.is_active(**id)));
        self.indexes.insert(key, self.partitions.len());
        self.placements.push(Placement {
            is_fixed: obstacle.is_some() || image.isr.len() < image.replicas.len(),
            lagging,
            unfit: inputs.restrictions.unfit_for(&topic.name),
            ..Placement::new(topic.name.clone(), index, target)
        });
        self.partitions.push(Partition { key, image, obstacle });
    }

    /// Whether a live broker has a replica on a disk that has failed or is full.
    fn has_unusable_disk(
        &self,
        inputs: &Inputs,
        node: NodeId,
        name: &TopicPartition,
        partition: &PartitionImage,
    ) -> bool {
        if !inputs.image.is_active(node) {
            return false;
        }
        let space = &self.nodes.space;
        let is_full = |disk: &Disk| space.excess(disk, Level::Emergency) > 0;
        let disks = space.disks(node);
        let own = disks.iter().find(|disk| disk.size_of(name).is_some());
        has_failed_directory(&inputs.image, partition, node)
            // A replica that the broker reports on none of its working disks could not be created or opened.
            || own.map_or(!disks.is_empty(), is_full)
            // The free space does not show an exhausted quota.
            || Condition::of(&inputs.image, node).cannot_append
    }
}

impl Inputs {
    pub(super) fn replica(&self, node: NodeId, key: Key) -> Option<&Replica> {
        let survey = self.surveys.get(&node)?.as_ref().ok()?;
        survey.replicas.get(&key).filter(|one| survey.disks.contains_key(&one.disk))
    }

    fn obstacle(&self, key: Key, partition: &PartitionImage) -> Option<Obstacle> {
        let mut replicas = partition.replicas.iter().filter_map(|id| self.replica(*id, key));
        if partition.is_reassigning() {
            let is_own = balancer_moves::in_progress(&self.image, key).is_some()
                || Terms::of(&self.image, key).goal.is_some();
            Some(if is_own { Obstacle::OwnMove } else { Obstacle::Reassignment })
        } else if !partition.has_leader() {
            Some(Obstacle::NoLeader)
        } else if self.replica(partition.leader, key).is_none() {
            Some(Obstacle::LeaderSilent)
        } else {
            replicas.any(|one| one.has_loss).then_some(Obstacle::Loss)
        }
    }

    fn nodes(&self) -> Nodes {
        let surveys = self.surveys.iter();
        let disks =
            surveys.filter_map(|(id, survey)| Some((*id, self.disks(survey.as_ref().ok()?))));
        let disks: BTreeMap<_, _> = disks.collect();
        let ids = disks
            .keys()
            .filter(|id| !self.settings.excluded.contains(id))
            .filter(|id| !self.restrictions.decommissioned.contains(id));
        let ids: BTreeSet<NodeId> = ids.copied().collect();
        let mut space = Space::new(disks, self.settings.max_percent);
        for &id in &ids {
            if let Some(max) = REPLICAS.max_of_broker(&self.image, id) {
                space.limit_replicas(id, self.image.replica_count(id), max);
            }
        }
        let racks = self.image.brokers().map(|one| (one.id, one.rack.clone()));
        let impaired = self.image.brokers().filter(|one| impaired_disks::covers(&self.image, one));
        let mut failing = self.restrictions.failing_to_copy.clone();
        failing.extend(impaired.map(|one| one.id));
        Nodes { ids, racks: racks.collect(), space, failing, failed_copies: BTreeMap::new() }
    }

    fn disks(&self, survey: &Survey) -> Vec<Disk> {
        let named = |((topic_id, index), replica): (&Key, &Replica)| {
            let topic = self.image.topic_by_id(*topic_id)?;
            Some((TopicPartition::new(topic.name.clone(), *index), replica.bytes))
        };
        let disk = |(disk, (total, free)): (&usize, &(u64, u64))| {
            let held = survey.replicas.iter().filter(|(_, one)| one.disk == *disk);
            Disk::new(*total, *free, held.filter_map(named).collect())
        };
        survey.disks.iter().map(disk).collect()
    }
}
