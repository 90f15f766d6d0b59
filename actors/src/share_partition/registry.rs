//! The SharePartition actors of a node, and their statistics.
//!
//! Members join and idle actors close under one lock, so a member never joins an actor that has decided to stop.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex};

use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::{ChildSpec, SupervisorHandle, spawn_counted};
use odeon_metadata::MetadataImage;
use odeon_model::config::GroupConfig;
use odeon_model::{Offset, TopicPartition};

use super::actor::SharePartition;
use super::dead_letters::DeadLetterWriter;
use super::member::{ShareMember, ShareView};
use super::state::Deliveries;
use crate::group::share::{ShareKey, ShareStateStore};
use crate::partition::PartitionView;
use crate::settings::group_config;
use crate::share_partition::ShareContext;

/// The estimated memory of an actor, which counts against the limit on groups.
const ACTOR_BYTES: u64 = 8 << 10;

/// Totals over the share partitions of a node.
#[derive(Debug, Clone, Copy)]
pub struct ShareStatistics {
    /// Running actors.
    pub partitions: usize,
    /// Records that members hold now.
    pub locked: i64,
    /// Records in the backoff after a failed delivery.
    pub waiting: i64,
    /// Records that wait to be written to a dead letter topic.
    pub pending_dead_letters: i64,
    /// Dead letters written since the node started.
    pub written_dead_letters: i64,
    /// Acknowledged records since the node started, indexed by [`AcknowledgeType`](super::AcknowledgeType).
    pub acknowledged: [i64; 4],
    /// Locks that have expired since the node started.
    pub expired: i64,
    /// Unfinished offsets that were skipped since the node started, because their records had been deleted.
    pub deleted: i64,
}

/// Finds or starts the actor of a group and a partition.
#[derive(Debug)]
pub struct SharePartitions {
    pub(super) node: ShareContext,
    pub(super) store: ShareStateStore,
    pub(super) dead_letters: DeadLetterWriter,
    pub(super) acknowledged: [AtomicI64; 4],
    pub(super) expired: AtomicI64,
    deleted: AtomicI64,
    supervisor: SupervisorHandle,
    running: Mutex<BTreeMap<ShareKey, Arc<ShareView>>>,
    next_id: AtomicU64,
}

impl SharePartitions {
    /// Creates an empty registry, and accepts dead letters from other nodes.
    pub fn new(node: ShareContext) -> Arc<Self> {
        Arc::new(Self {
            store: ShareStateStore {
                mesh: node.mesh.clone(),
                image: node.image.clone(),
                groups: node.groups.clone(),
            },
            dead_letters: DeadLetterWriter::serve(node.clone()),
            acknowledged: Default::default(),
            expired: AtomicI64::new(0),
            deleted: AtomicI64::new(0),
            supervisor: SupervisorHandle::new(node.clock.clone()),
            running: Mutex::default(),
            next_id: AtomicU64::new(0),
            node,
        })
    }

    /// The handle with which the node must start the actors' supervisor.
    pub fn supervisor(&self) -> &SupervisorHandle {
        &self.supervisor
    }

    /// Adds a member to a partition that this node leads. If the actor cannot start, the member's calls fail.
    pub fn join(self: &Arc<Self>, group: &Arc<str>, log: Arc<PartitionView>) -> ShareMember {
        let key =
            ShareKey { group: group.clone(), topic_id: log.topic_id, partition: log.partition };
        let (id, clock) = (self.next_id.fetch_add(1, Relaxed), self.node.clock.clone());
        let mut running = lock(&self.running);
        if let Some(view) = running.get(&key).filter(|view| !view.is_closed()) {
            return ShareMember::new(id, view.clone(), clock);
        }
        // The number distinguishes the actor from a predecessor that is still stopping.
        let name = format!("SharePartition {group:.64} {}-{} #{id}", log.topic, log.partition);
        let view = Arc::new(ShareView::new(key.clone(), log));
        running.insert(key, view.clone());
        drop(running);
        let member = ShareMember::new(id, view.clone(), clock);
        let mut charge = self.node.groups.limit().charge();
        charge.set(ACTOR_BYTES);
        let registration = Registration { _charge: charge, shares: self.clone(), view };
        let child = ChildSpec::temporary(name, move |parent| async move {
            Ok(spawn_counted(SharePartition, registration, parent).await?)
        });
        // A failure drops the registration.
        let _ = self.supervisor.add_child_later(child);
        member
    }

    /// Returns how many records the members of a group hold, for the partitions that have a running actor.
    pub fn locked_by(&self, group: &str) -> Vec<(TopicPartition, i64)> {
        let running = lock(&self.running);
        let views = running.values();
        let views = views.filter(|view| *view.key.group == *group && !view.is_closed());
        let locked = |view: &Arc<ShareView>| {
            let partition = TopicPartition::new(view.log.topic.clone(), view.log.partition);
            (partition, view.locked.load(Relaxed))
        };
        views.map(locked).collect()
    }

    /// Reads the counters, without a message to any actor.
    pub fn statistics(&self) -> ShareStatistics {
        let running = lock(&self.running);
        ShareStatistics {
            partitions: running.len(),
            locked: running.values().map(|view| view.locked.load(Relaxed)).sum(),
            waiting: running.values().map(|view| view.waiting.load(Relaxed)).sum(),
            pending_dead_letters: running.values().map(|view| view.archiving.load(Relaxed)).sum(),
            written_dead_letters: self.dead_letters.written.load(Relaxed),
            acknowledged: self.acknowledged.each_ref().map(|count| count.load(Relaxed)),
            expired: self.expired.load(Relaxed),
            deleted: self.deleted.load(Relaxed),
        }
    }
}

/// An actor's entry in the registry. Dropping it closes the view, however the actor ends.
pub(super) struct Registration {
    _charge: odeon_kernel::Charge,
    pub(super) shares: Arc<SharePartitions>,
    pub(super) view: Arc<ShareView>,
}

impl Registration {
    /// The group's settings that are in force.
    pub(super) fn config(&self, image: &MetadataImage) -> Arc<GroupConfig> {
        let node = &self.shares.node;
        let mut config = group_config(image, node.node_id, &node.properties, &self.view.key.group);
        if image.share_version() < 2 {
            config.dead_letter_topic = None;
        }
        Arc::new(config)
    }

    /// Logs and counts the unfinished records before `log_start`, which are about to be skipped.
    pub(super) fn report_deleted(&self, state: &Deliveries, log_start: Offset) {
        let records = state.deleted(log_start);
        if records > 0 {
            self.shares.deleted.fetch_add(records, Relaxed);
            tracing::warn!(
                group = &*self.view.key.group,
                topic = &*self.view.log.topic,
                partition = self.view.log.partition,
                records,
                offsets = ?(state.start()..log_start),
                "a share group skips records that were deleted before it had processed them"
            );
        }
    }

    /// Closes the view, unless it has a member.
    pub(super) fn close_if_unused(&self) {
        let _running = lock(&self.shares.running);
        if self.view.members.load(SeqCst) == 0 {
            self.view.close();
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.view.close();
        let mut running = lock(&self.shares.running);
        if running.get(&self.view.key).is_some_and(|view| Arc::ptr_eq(view, &self.view)) {
            running.remove(&self.view.key);
        }
    }
}
