//! The routing table: the handles and views of the partitions that this node leads and follows.
//!
//! Removing an entry closes its view, which wakes the requests that wait on it.

use std::collections::BTreeSet;
use std::sync::{Arc, RwLock};

use dashmap::DashMap;
use odeon_kernel::{Signal, locks};
use odeon_metadata::PartitionImage;
use odeon_model::{LeaderEpoch, NodeId, PartitionId, TopicId};

use super::batching::Batcher;
use super::follower::FollowerHandle;
use super::leader::LeaderHandle;
use super::rejected::RejectedBatches;
use super::traffic::Traffic;
use super::view::PartitionView;

/// Why a broker has stopped replicas that its metadata assigns to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Suspension {
    /// The controller has removed this broker from every ISR that has other members.
    DiskHung,
    /// Neither the controller nor these brokers respond, so they may have taken over.
    Unreachable(BTreeSet<NodeId>),
    /// Another broker has newer metadata, in which this broker is fenced.
    Fenced,
}

impl Suspension {
    /// Whether broker `own` must stop its replica of `partition`.
    pub fn covers(&self, own: NodeId, partition: &PartitionImage) -> bool {
        match self {
            Self::Fenced => true,
            Self::DiskHung => partition.isr != [own],
            Self::Unreachable(brokers) if partition.leader == own => {
                let mut successors = partition.isr.iter().chain(&partition.elr);
                successors.any(|id| brokers.contains(id))
            }
            Self::Unreachable(brokers) => brokers.contains(&partition.leader),
        }
    }
}

/// A partition that this node leads.
#[derive(Debug, Clone)]
pub struct Route {
    /// The leader, which receives appends.
    pub leader: LeaderHandle,
    /// The view that fetches read.
    pub view: Arc<PartitionView>,
}

/// A partition that this node follows.
#[derive(Debug, Clone)]
pub struct Followed {
    /// The follower.
    pub follower: FollowerHandle,
    /// The view that fetches read, up to the follower's high watermark.
    pub view: Arc<PartitionView>,
    /// The leader's node, -1 while there is none.
    pub leader: NodeId,
    /// The epoch it follows in.
    pub leader_epoch: LeaderEpoch,
}

/// The partitions that this node leads and follows. Only the BrokerActor changes them.
#[derive(Debug, Default)]
pub struct RoutingTable {
    routes: DashMap<(TopicId, PartitionId), Route>,
    followed: DashMap<(TopicId, PartitionId), Followed>,
    /// Notified when a route is added.
    pub added: Signal,
    traffic: Traffic,
    batcher: Batcher,
    rejected: Arc<RejectedBatches>,
    suspension: RwLock<Option<Suspension>>,
}

#[rustfmt::skip]
odeon_kernel::thread_safe!(RoutingTable {
    routes, followed, added, traffic, batcher, rejected, suspension,
});

impl RoutingTable {
    /// The reason why this broker has stopped replicas that the metadata assigns to it, if it has.
    pub fn suspension(&self) -> Option<Suspension> {
        locks::read(&self.suspension).clone()
    }

    /// Returns whether this is a change.
    pub fn set_suspension(&self, suspension: Option<Suspension>) -> bool {
        let mut current = locks::write(&self.suspension);
        std::mem::replace(&mut *current, suspension) != *current
    }

    /// The number of partitions that this node leads or follows.
    pub fn replica_count(&self) -> usize {
        self.routes.len() + self.followed.len()
    }

    /// The bytes and records that clients have written and read here.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Tracks the messages that the replicas have not handled yet.
    pub fn batcher(&self) -> &Batcher {
        &self.batcher
    }

    /// The producers' batches that this node has rejected with a retriable error.
    pub fn rejected(&self) -> &Arc<RejectedBatches> {
        &self.rejected
    }

    /// The route to a partition, `None` when this node does not lead it.
    pub fn get(&self, topic_id: TopicId, partition: PartitionId) -> Option<Route> {
        self.routes.get(&(topic_id, partition)).map(|route| route.value().clone())
    }

    /// The view of a partition, `None` when this node does not lead it. Cheaper than [`RoutingTable::get`].
    pub fn led_view(
        &self,
        topic_id: TopicId,
        partition: PartitionId,
    ) -> Option<Arc<PartitionView>> {
        let route = self.routes.get(&(topic_id, partition))?;
        Some(route.view.clone())
    }

    /// Whether this node follows the partition, and its replica is throttled.
    pub(crate) fn throttles_follower(&self, topic_id: TopicId, partition: PartitionId) -> bool {
        let followed = self.followed.get(&(topic_id, partition));
        followed.is_some_and(|followed| followed.view.throttles_follower())
    }

    /// All routes, sorted by topic id and partition.
    pub fn all(&self) -> Vec<Route> {
        let mut all: Vec<Route> = self.routes.iter().map(|route| route.value().clone()).collect();
        all.sort_by_key(|route| (route.view.topic_id, route.view.partition));
        all
    }

    /// How many partitions this node leads.
    pub fn len(&self) -> usize {
        self.routes.len()
    }

    /// Whether this node leads nothing.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// The follower of a partition, if this node follows it.
    pub fn follower(&self, topic_id: TopicId, partition: PartitionId) -> Option<Followed> {
        self.followed.get(&(topic_id, partition)).map(|followed| followed.value().clone())
    }

    /// The view of a partition that this node leads or follows.
    pub fn view(&self, topic_id: TopicId, partition: PartitionId) -> Option<Arc<PartitionView>> {
        let led = self.led_view(topic_id, partition);
        led.or_else(|| Some(self.follower(topic_id, partition)?.view))
    }

    /// All followers, sorted by topic id and partition.
    pub fn followers(&self) -> Vec<Followed> {
        let entries = self.followed.iter();
        let mut all: Vec<_> = entries.map(|one| (*one.key(), one.value().clone())).collect();
        all.sort_by_key(|(key, _)| *key);
        all.into_iter().map(|(_, followed)| followed).collect()
    }

    /// The followers whose leader is on the given node.
    pub(crate) fn followers_of(&self, leader: NodeId) -> Vec<FollowerHandle> {
        let all = self.followers().into_iter();
        all.filter(|followed| followed.leader == leader).map(|followed| followed.follower).collect()
    }

    /// Adds a followed partition.
    pub fn follow(&self, topic_id: TopicId, partition: PartitionId, followed: Followed) {
        self.followed.insert((topic_id, partition), followed);
    }

    /// Removes a followed partition, and returns whether it was present.
    pub fn unfollow(&self, topic_id: TopicId, partition: PartitionId) -> bool {
        let followed = self.followed.remove(&(topic_id, partition));
        if let Some((_, followed)) = &followed {
            followed.view.close();
        }
        followed.is_some()
    }

    /// Adds a led partition, in place of an older epoch's route.
    pub fn insert(&self, route: Route) {
        let key = (route.view.topic_id, route.view.partition);
        if let Some(old) = self.routes.insert(key, route) {
            old.view.close();
        }
        self.added.notify();
    }

    /// Removes a led partition.
    pub fn remove(&self, topic_id: TopicId, partition: PartitionId) {
        if let Some((_, route)) = self.routes.remove(&(topic_id, partition)) {
            route.view.close();
        }
    }
}
