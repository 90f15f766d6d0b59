//! Decides from the heartbeats of brokers outside this cluster which topics they still use. Pure.
//!
//! A peer is a broker of a copy of this cluster, or an earlier incarnation of one of its own. Only a heartbeat that
//! stops changing tells them apart. Nothing shows which of two clusters is the original, so both follow the same rules.
//! No wall clock is used, because that of a cloned machine is often wrong.
//!
//! A heartbeat is written every 30 s, and its lease lasts two minutes. A shorter `remote.log.manager.task.interval.ms`
//! shortens them, down to 1 s and 10 s. One read counts for at most a quarter of a lease, so that an outage of the
//! store does not end it. No rule depends on which cluster starts first:
//!
//! - A process deletes from the topics that existed at its registration only after it has read the heartbeats for a
//!   lease, because the original's first heartbeat may be still to come.
//! - Before it raises a log start or deletes a topic, it lists the heartbeats again, and waits if one is new.
//! - Once the heartbeat of a broker with its own node id has changed twice, that broker counts until this process ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use odeon_model::TopicId;
use serde::{Deserialize, Serialize};

use super::{FormatError, envelope};

const MAGIC: &[u8; 4] = b"ODHB";
/// The number of heartbeats that a broker must miss before it counts as stopped.
pub(super) const MISSED: u32 = 4;
pub(super) const LEASE_MIN: Duration = Duration::from_secs(10);
pub(super) const LEASE_MAX: Duration = Duration::from_secs(120);

/// What a running broker writes periodically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// Differs in each write.
    pub(super) sequence: u64,
    /// The broker counts as stopped once its heartbeat has not changed for this long.
    pub(super) lease_ms: u64,
    /// The tiered topics of its cluster.
    pub(super) topics: BTreeSet<TopicId>,
}

impl Heartbeat {
    pub(super) fn encode(&self) -> Bytes {
        envelope::encode(MAGIC, self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        envelope::decode(MAGIC, bytes)
    }
}

#[derive(Debug)]
struct Peer {
    checksum: u64,
    read_at: Duration,
    lease_left: Duration,
    changes: u32,
    /// The topics that both clusters have.
    topics: BTreeSet<TopicId>,
    /// Whether it has this node's id.
    is_twin: bool,
}

impl Peer {
    /// One change may be the last write of a killed process.
    fn has_run_concurrently(&self) -> bool {
        self.changes >= 2 && !self.topics.is_empty()
    }

    /// This node may be the peer's clone, so the peer's downtime must not release its deletions.
    fn is_permanent(&self) -> bool {
        self.is_twin && self.has_run_concurrently()
    }

    fn counts(&self) -> bool {
        !self.lease_left.is_zero() || self.is_permanent()
    }
}

/// What this process knows of its peers.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// By the keys of their heartbeats.
    seen: BTreeMap<String, Peer>,
    /// The topics that a peer may have whose first heartbeat is still to come. `None` stands for all.
    inherited: Option<BTreeSet<TopicId>>,
    listed_at: Option<Duration>,
    /// How long this process has looked for heartbeats.
    watched: Duration,
}

impl Peers {
    /// Sets the topics that are older than this process. Only the first call counts.
    pub(super) fn inherit(&mut self, topics: BTreeSet<TopicId>) {
        self.inherited.get_or_insert(topics);
    }

    /// Notes that all heartbeats were read. A peer that has written none for a `lease` counts as stopped.
    pub(super) fn note_listing(&mut self, lease: Duration, now: Duration) {
        let previous = self.listed_at.replace(now).unwrap_or(now);
        self.watched += now.saturating_sub(previous).min(lease / MISSED);
        if self.watched >= lease {
            self.inherited = Some(BTreeSet::new());
        }
    }

    /// Returns whether this heartbeat has been read.
    pub(super) fn has_seen(&self, key: &str) -> bool {
        self.seen.contains_key(key)
    }

    /// Forgets the peers whose heartbeats are gone, or that have joined this cluster.
    pub(super) fn retain(&mut self, is_listed: impl Fn(&str) -> bool) {
        self.seen.retain(|key, peer| is_listed(key) || peer.is_permanent());
    }

    /// Notes a heartbeat, and returns whether its lease has ended. An unreadable one stands for all `own` topics.
    pub(super) fn observe(
        &mut self,
        key: &str,
        bytes: &[u8],
        is_twin: bool,
        own: &BTreeSet<TopicId>,
        now: Duration,
    ) -> bool {
        let (lease, topics) = match Heartbeat::decode(bytes) {
            Ok(read) => (
                Duration::from_millis(read.lease_ms).clamp(LEASE_MIN, LEASE_MAX),
                &read.topics & own,
            ),
            Err(_) => (LEASE_MAX, own.clone()),
        };
        let checksum = envelope::checksum(bytes);
        let peer = self.seen.entry(key.to_owned()).or_insert(Peer {
            checksum,
            read_at: now,
            lease_left: lease,
            changes: 0,
            topics: BTreeSet::new(),
            is_twin,
        });
        if peer.checksum == checksum {
            // After a longer gap, the store may have been down for the peer too.
            let quiet = now.saturating_sub(peer.read_at).min(lease / MISSED);
            peer.lease_left = peer.lease_left.saturating_sub(quiet);
        } else {
            peer.lease_left = lease;
            peer.changes = peer.changes.saturating_add(u32::from(!topics.is_empty()));
        }
        (peer.checksum, peer.read_at, peer.topics) = (checksum, now, topics);
        peer.lease_left.is_zero()
    }

    /// Returns whether a peer that may be running has the topic.
    pub(super) fn may_use(&self, topic: &TopicId) -> bool {
        self.inherited.as_ref().is_none_or(|inherited| inherited.contains(topic))
            || self.seen.values().any(|peer| peer.counts() && peer.topics.contains(topic))
    }

    /// Returns the key of a peer that has certainly run beside this node, and one of the `own` topics that it has.
    pub(super) fn conflict(&self, own: &BTreeSet<TopicId>) -> Option<(String, TopicId)> {
        self.seen
            .iter()
            .filter(|(_, peer)| peer.counts() && peer.has_run_concurrently())
            .find_map(|(key, peer)| Some((key.clone(), *peer.topics.intersection(own).next()?)))
    }
}
