//! Decides what a leader's node sends to each follower on one other node. Pure.
//!
//! A follower gets no more records until it has processed the previous ones, and none while its log diverges.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use odeon_log::Provenance;
use odeon_mesh::Chunk;
use odeon_model::{LeaderEpoch, Offset, Uuid};

use super::Key;
use super::wire::{Outcome, Part, Position, TieredEnd};

/// An upper bound for the parts that a follower can have left unacknowledged.
const MAX_UNACKNOWLEDGED: u32 = 1 << 16;

/// How often responses with records also carry the high watermarks of other partitions.
const WATERMARK_INTERVAL: Duration = Duration::from_millis(100);

/// The partitions whose only change is their high watermark. Sending it costs the follower a message, and a busy
/// partition's next records carry it anyway. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct DeferredWatermarks {
    keys: BTreeSet<Key>,
    sent_at: Duration,
}

impl DeferredWatermarks {
    pub(super) fn defer(&mut self, key: Key) {
        self.keys.insert(key);
    }

    /// The longest time that one of them can have waited. It counts towards the wait of the next fetch.
    pub(super) fn age(&self, now: Duration) -> Duration {
        match self.keys.is_empty() {
            true => Duration::ZERO,
            false => now.saturating_sub(self.sent_at),
        }
    }

    /// Takes the partitions to add to a response. `is_idle` means that it would otherwise be empty.
    pub(super) fn take_due(&mut self, now: Duration, is_idle: bool) -> BTreeSet<Key> {
        if !is_idle && now < self.sent_at + WATERMARK_INTERVAL {
            return BTreeSet::new();
        }
        self.sent_at = now;
        std::mem::take(&mut self.keys)
    }
}

/// A follower within a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Follower {
    pub(super) at: Position,
    /// The number of the last part it was sent.
    pub(super) sent: u32,
    /// Whether it has yet to report the result of the last part.
    pub(super) is_busy: bool,
    /// The high watermark and the log start that it last received.
    pub(super) sent_offsets: (Offset, Offset),
    /// The offset up to which it was last asked to sync.
    pub(super) sent_sync_to: Offset,
    /// The owner and the tiered end that it last received.
    pub(super) sent_tiered: Option<TieredEnd>,
}

/// A leader's log, as a follower may see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) log_start: Offset,
    pub(super) log_end: Offset,
    pub(super) high_watermark: Offset,
    /// The offset up to which followers are asked to sync.
    pub(super) sync_to: Offset,
    /// The offset up to which every replica has the log.
    pub(super) copied_to: Offset,
    pub(super) provenance: Provenance,
    /// The largest epoch not above the follower's last one, and where it ends here.
    pub(super) end_of_last_epoch: Option<(LeaderEpoch, Offset)>,
    pub(super) tiers: Option<Tiers>,
}

/// The offsets of a leader's tiered log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tiers {
    pub(super) owner: Uuid,
    pub(super) local_start: Offset,
    /// With the id of the segment that ends there.
    pub(super) tiered_end: Option<(Offset, Option<u64>)>,
    /// The offset at which a new replica starts, unless it copies the whole log.
    pub(super) tail_start: Option<Offset>,
}

impl Leader {
    fn tiered(&self) -> Option<TieredEnd> {
        let (end, segment_id) = self.tiers?.tiered_end?;
        Some((self.tiers?.owner, end, segment_id))
    }
}

/// What to send to a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Nothing,
    /// An outcome without records.
    SendOutcome(Outcome),
    /// Only a new high watermark, which can wait for the next response to that node.
    SendWatermark,
    /// The records from its log end on.
    Send,
    /// The head of a log with this owner and local start.
    SendHead(Uuid, Offset),
}

impl Follower {
    pub(super) fn new(at: Position) -> Self {
        Self {
            at,
            sent: at.heard,
            is_busy: false,
            sent_offsets: (-1, -1),
            sent_sync_to: 0,
            sent_tiered: None,
        }
    }

    /// Records a new position. A report that predates the last part, such as one after a sync, does not cause that part
    /// to be sent again.
    pub(super) fn moves(&mut self, at: Position) {
        self.at = at;
        // A restarted follower uses distant numbers.
        let behind = self.sent.wrapping_sub(at.heard);
        if behind > MAX_UNACKNOWLEDGED {
            (self.sent_sync_to, self.sent_tiered) = (0, None);
        }
        if behind == 0 || behind > MAX_UNACKNOWLEDGED {
            (self.sent, self.is_busy) = (at.heard, false);
        }
    }

    /// Whether the follower's log is a prefix of the leader's. If not, it will be truncated, so its position must not
    /// count.
    pub(super) fn agrees(&self, leader: &Leader) -> bool {
        self.at.leader_epoch == leader.leader_epoch
            && self.at.log_end <= leader.log_end
            && self.divergence(leader).is_none()
    }

    /// Returns the next part with only the leader's offsets. The caller may add an outcome or records.
    pub(super) fn part(&self, key: Key, leader: &Leader) -> Part<Chunk> {
        Part {
            key,
            leader_epoch: self.at.leader_epoch,
            outcome: Outcome::Records,
            high_watermark: leader.high_watermark,
            log_start: leader.log_start,
            sync_to: if leader.sync_to > self.at.flushed { leader.sync_to } else { 0 },
            copied_to: leader.copied_to,
            provenance: leader.provenance,
            tiered: leader.tiered(),
            number: self.sent.wrapping_add(1),
            after: (self.at.log_end, self.at.has_bytes),
            records: Chunk::Memory(Bytes::new()),
            is_piece: false,
        }
    }

    fn divergence(&self, leader: &Leader) -> Option<Outcome> {
        if self.at.last_epoch < 0 {
            return None;
        }
        match leader.end_of_last_epoch {
            // The leader does not know that epoch, so its own log end bounds the common history.
            None => Some(Outcome::Diverging(-1, leader.log_end)),
            Some((epoch, end)) if epoch < self.at.last_epoch || end < self.at.log_end => {
                Some(Outcome::Diverging(epoch, end))
            }
            Some(_) => None,
        }
    }

    pub(super) fn next(&self, leader: &Leader) -> Next {
        if self.at.leader_epoch != leader.leader_epoch {
            return Next::SendOutcome(Outcome::NotLeader);
        }
        if self.is_busy {
            return Next::Nothing;
        }
        if let Some(diverging) = self.divergence(leader) {
            return Next::SendOutcome(diverging);
        }
        if let Some(tiers) = leader.tiers
            && let Some(start) = tiers.tail_start.filter(|start| self.at.log_end < *start)
            && (self.at.last_epoch < 0 || self.at.log_end < tiers.local_start)
        {
            return Next::SendHead(tiers.owner, start);
        }
        if self.at.log_end < leader.log_start || self.at.log_end > leader.log_end {
            return Next::SendOutcome(Outcome::OutOfRange(leader.log_end));
        }
        if self.at.log_end < leader.log_end {
            return Next::Send;
        }
        if leader.sync_to > self.sent_sync_to.max(self.at.flushed)
            || leader.tiered() != self.sent_tiered
        {
            return Next::SendOutcome(Outcome::Records);
        }
        match self.sent_offsets {
            (_, log_start) if log_start != leader.log_start => Next::SendOutcome(Outcome::Records),
            (high_watermark, _) if high_watermark != leader.high_watermark => Next::SendWatermark,
            _ => Next::Nothing,
        }
    }
}
