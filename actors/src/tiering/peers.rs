//! Decides from the heartbeats of brokers outside this cluster which topics they still use. Pure.
//!
//! A peer is a broker of a copy of this cluster, or an earlier incarnation of one of its own. Only a heartbeat that
//! stops changing tells them apart. No wall clock is used, because that of a cloned machine is often wrong.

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
    /// Whether it has this node's id, and was there first.
    is_older_twin: bool,
}

impl Peer {
    /// One change may be the last write of a killed process.
    fn has_run_concurrently(&self) -> bool {
        self.changes >= 2 && !self.topics.is_empty()
    }

    /// This node may be the peer's clone, so the peer's downtime must not release its deletions.
    fn is_permanent(&self) -> bool {
        self.is_older_twin && self.has_run_concurrently()
    }

    fn counts(&self) -> bool {
        !self.lease_left.is_zero() || self.is_permanent()
    }
}

/// The peers, by the keys of their heartbeats.
#[derive(Debug, Default)]
pub(super) struct Peers(BTreeMap<String, Peer>);

impl Peers {
    /// Forgets the peers whose heartbeats are gone, or that have joined this cluster.
    pub(super) fn retain(&mut self, is_listed: impl Fn(&str) -> bool) {
        self.0.retain(|key, peer| is_listed(key) || peer.is_permanent());
    }

    /// Notes a heartbeat, and returns whether its lease has ended. An unreadable one stands for all `own` topics.
    pub(super) fn observe(
        &mut self,
        key: &str,
        bytes: &[u8],
        is_older_twin: bool,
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
        let peer = self.0.entry(key.to_owned()).or_insert(Peer {
            checksum,
            read_at: now,
            lease_left: lease,
            changes: 0,
            topics: BTreeSet::new(),
            is_older_twin,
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
        self.0.values().any(|peer| peer.counts() && peer.topics.contains(topic))
    }

    /// Returns the key of a peer that has certainly run beside this node, and one of the `own` topics that it has.
    pub(super) fn conflict(&self, own: &BTreeSet<TopicId>) -> Option<(&str, TopicId)> {
        self.0
            .iter()
            .filter(|(_, peer)| peer.counts() && peer.has_run_concurrently())
            .find_map(|(key, peer)| Some((key.as_str(), *peer.topics.intersection(own).next()?)))
    }
}
