//! Shows other clusters that this broker runs, and finds the topics from which it may delete.
//!
//! A clone shares everything that is stored, so only the incarnation id of a process identifies a broker. Each one
//! rewrites `clusters/heartbeats/NODE_ID.INCARNATION_ID`. The object outlasts the process, which covers a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::{Stall, StallKind, Waiter};
use odeon_metadata::MetadataImage;
use odeon_model::{NodeId, TopicId, Uuid};

use super::peers::{Heartbeat, LEASE_MAX, LEASE_MIN, MISSED, Peers};
use super::{RemoteStorage, StoreError, TieringContext, TieringError};
use crate::controller::{owner_of, remote_deletions, topic_writer};

const DIRECTORY: &str = "clusters/heartbeats";
/// The shortest interval, and the wait before a retry.
const TICK: Duration = Duration::from_secs(1);
/// About 900,000 topics. A larger heartbeat is unreadable.
const HEARTBEAT_BYTES_MAX: u64 = 16 << 20;

static SHARED: StallKind = StallKind {
    symptom: "cannot delete a topic's records from tiered storage, because another cluster has used the topic \
              concurrently",
    remedy: "One cluster is a copy of the other. Stop the copy permanently. If the cluster that you keep still \
             reports this after three minutes, restart the nodes that do, and add `--ignore stalled` to \
             the health check for that.",
};

/// What the exchanges of heartbeats have shown. It outlives a restart of the Archiver.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// The topics that no other cluster uses.
    exclusive: BTreeSet<TopicId>,
    valid_until: Duration,
    error: Option<StoreError>,
    peers: Peers,
}

impl RemoteStorage {
    /// Returns whether this was the only running cluster with the topic at the last exchange.
    ///
    /// # Errors
    /// That is unknown, because the heartbeats cannot be written or read.
    pub(super) fn may_delete(&self, topic: TopicId) -> Result<bool, TieringError> {
        let ownership = lock(&self.0.ownership);
        if self.0.clock.monotonic() < ownership.valid_until {
            return Ok(ownership.exclusive.contains(&topic));
        }
        ownership.error.clone().map_or(Ok(false), |error| Err(error.into()))
    }

    /// As [`Self::may_delete`], but also asks the store whether a broker has appeared since the last exchange. This
    /// must precede each step that gives records up.
    pub(super) async fn confirm_deletion(
        &self,
        node: &TieringContext,
        topic: TopicId,
    ) -> Result<bool, TieringError> {
        if !self.may_delete(topic)? {
            return Ok(false);
        }
        let listed = self.list_peers(node).await?;
        let peers = &lock(&self.0.ownership).peers;
        Ok(listed.keys().all(|key| peers.has_seen(key)) && !peers.may_use(&topic))
    }

    /// Returns the node ids of the peers, by the keys of their heartbeats.
    async fn list_peers(
        &self,
        node: &TieringContext,
    ) -> Result<BTreeMap<String, NodeId>, StoreError> {
        let names = self.store().list(DIRECTORY).await?;
        Ok(names.iter().filter_map(|name| peer(node, name)).collect())
    }
}

/// The topics whose objects this cluster may change. A recovered cluster has none before its take-over.
#[derive(Debug, Default, PartialEq, Eq)]
struct Topics {
    tiered: BTreeSet<TopicId>,
    /// Includes the deleted ones whose objects remain.
    all: BTreeSet<TopicId>,
}

impl Topics {
    fn of(image: &MetadataImage) -> Self {
        let written = image.topics().filter(|topic| topic_writer(image, &topic.name).is_some());
        let tiered: BTreeSet<_> = written.map(|topic| topic.id).collect();
        let mut all = tiered.clone();
        all.extend(remote_deletions(image).into_iter().map(|(id, _)| id));
        Self { tiered, all }
    }
}

struct Exchange {
    node: TieringContext,
    storage: RemoteStorage,
    lease: Duration,
    topics: Topics,
    conflict: Option<Stall>,
}

/// Exchanges heartbeats indefinitely, while the cluster has objects in the store.
pub(super) async fn run(node: TieringContext, storage: RemoteStorage) {
    let interval =
        node.duration("remote.log.manager.task.interval.ms").clamp(TICK, LEASE_MAX / MISSED);
    let (clock, mut image) = (node.clock.clone(), node.image.clone());
    let mut exchange = Exchange {
        node,
        storage,
        lease: (interval * MISSED).max(LEASE_MIN),
        topics: Topics::of(&image.see()),
        conflict: None,
    };
    let mut changed = Waiter::new();
    changed.register(image.signal());
    let (mut due, mut is_registered) = (Duration::ZERO, false);
    loop {
        is_registered = is_registered || exchange.note_registration();
        if image.has_changed() {
            let topics = Topics::of(&image.see());
            if topics != exchange.topics {
                (exchange.topics, due) = (topics, Duration::ZERO);
            }
        }
        if clock.monotonic() >= due && !exchange.topics.all.is_empty() {
            let result = exchange.write_and_read().await;
            if result.is_ok() {
                due = clock.monotonic() + interval;
            }
            exchange.publish(result);
        }
        exchange.report();
        if is_registered || lock(&exchange.storage.0.ownership).error.is_some() {
            clock.sleep(TICK).await;
        } else {
            // A node that is starting claims its topics as soon as it has read them.
            let _ = timeout(&*clock, TICK, changed.wait()).await;
        }
    }
}

impl Exchange {
    /// Returns whether the metadata has this incarnation. It then has all topics that a copied disk can have brought.
    fn note_registration(&self) -> bool {
        let image = self.node.image.get();
        let registered = image.broker(self.node.node_id).map(|broker| broker.incarnation_id);
        if registered != Some(self.node.incarnation_id) {
            return false;
        }
        let tiered = image.topics().filter(|topic| owner_of(&image, &topic.name).is_some());
        let deleted = remote_deletions(&image).into_iter().map(|(id, _)| id);
        let topics = tiered.map(|topic| topic.id).chain(deleted).collect();
        lock(&self.storage.0.ownership).peers.inherit(topics);
        true
    }

    /// Reads only after a successful write, because a store that rejects writes also silences the peers.
    async fn write_and_read(&self) -> Result<(), StoreError> {
        let (node, store) = (&self.node, self.storage.store());
        let heartbeat = Heartbeat {
            sequence: node.clock.monotonic().as_millis() as u64,
            lease_ms: self.lease.as_millis() as u64,
            topics: self.topics.tiered.clone(),
        };
        let own = format!("{DIRECTORY}/{}.{}", node.node_id, node.incarnation_id);
        store.put(&own, heartbeat.encode()).await?;
        let listed = self.storage.list_peers(node).await?;
        let ownership = &self.storage.0.ownership;
        lock(ownership).peers.retain(|key| listed.contains_key(key));
        for (key, id) in &listed {
            let bytes = match store.get(key, 0..HEARTBEAT_BYTES_MAX).await {
                Err(StoreError::NotFound(_)) => continue,
                read => read?,
            };
            let (is_twin, now) = (*id == node.node_id, node.clock.monotonic());
            let has_stopped =
                lock(ownership).peers.observe(key, &bytes, is_twin, &self.topics.all, now);
            if !has_stopped {
                continue;
            }
            match store.delete(key).await {
                Ok(()) => lock(ownership).peers.retain(|other| other != key),
                Err(error) => {
                    tracing::debug!(%error, "failed to delete the heartbeat of a stopped broker; will retry");
                }
            }
        }
        lock(ownership).peers.note_listing(self.lease, node.clock.monotonic());
        Ok(())
    }

    fn publish(&self, result: Result<(), StoreError>) {
        let ownership = &mut *lock(&self.storage.0.ownership);
        match &result {
            Ok(()) => {
                ownership.exclusive.clone_from(&self.topics.all);
                ownership.valid_until = self.node.clock.monotonic() + self.lease / 2;
            }
            Err(error) if ownership.error.is_none() => {
                tracing::warn!(%error, "failed to exchange heartbeats in tiered storage; deletions wait for a retry");
            }
            Err(_) => {}
        }
        ownership.exclusive.retain(|topic| !ownership.peers.may_use(topic));
        ownership.error = result.err();
    }

    fn report(&mut self) {
        let conflict = lock(&self.storage.0.ownership).peers.conflict(&self.topics.all);
        let Some((heartbeat, id)) = conflict else {
            self.conflict = None;
            return;
        };
        let topic = match self.node.image.get().topic_by_id(id) {
            Some(topic) => format!("topic {}", topic.name),
            None => format!("the deleted topic with id {id}"),
        };
        let stall = self.conflict.get_or_insert_with(|| {
            tracing::warn!(
                heartbeat,
                "another running cluster has {topic}; its records stay in tiered storage"
            );
            self.node.stalls.track(&SHARED)
        });
        stall.fail(topic, format_args!("a broker outside this cluster has written {heartbeat}"));
    }
}

/// Returns the key and the node id of a heartbeat, unless it is that of a current broker of this cluster.
fn peer(node: &TieringContext, name: &str) -> Option<(String, NodeId)> {
    let (id, incarnation) = name.split_once('.')?;
    let (id, incarnation): (NodeId, Uuid) = (id.parse().ok()?, incarnation.parse().ok()?);
    // Until it has registered, a clone's metadata has the incarnation of its original.
    let current = if id == node.node_id {
        Some(node.incarnation_id)
    } else {
        node.image.get().broker(id).map(|broker| broker.incarnation_id)
    };
    (current != Some(incarnation)).then(|| (format!("{DIRECTORY}/{name}"), id))
}
