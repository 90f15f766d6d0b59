//! The producers that commit offsets in transactions, and their pending offsets.
//!
//! The coordinator is the only writer of its log, so it derives the same producer epochs and coordinator epochs from
//! the records as the log does. It therefore writes nothing that the log would reject.
//!
//! If several commits to one partition are pending, the one written last wins, whichever transaction ends first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_model::{ErrorCode, LeaderEpoch, PartitionId, ProducerEpoch, ProducerId};

use super::offsets::CommittedOffset;
use crate::coordinators::Marker;
use crate::coordinators::TransactionVersion;
use crate::producer_ids::Producer;

/// How long an idle producer is remembered. This exceeds the logs' default `producer.id.expiration.ms`.
const REMEMBERED_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

/// Marks the start of a verification with the transaction coordinator. It becomes invalid if the producer's transaction
/// ends afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetsGuard {
    loaded_ms: i64,
    markers: u64,
}

#[derive(Debug)]
struct Known {
    epoch: ProducerEpoch,
    /// The epoch of the last coordinator that ended a transaction, -1 for none.
    coordinator_epoch: LeaderEpoch,
    /// The groups with offsets of its open transaction.
    groups: BTreeSet<Arc<str>>,
    /// The number of its last marker.
    ended_at: u64,
    /// The time of its last offset or marker, in ms since 1970.
    last_ms: i64,
}

/// The producers that commit offsets to one coordinator.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    known: BTreeMap<ProducerId, Known>,
    /// The number of markers so far, of all producers.
    markers: u64,
    /// The monotonic time of the load, in ms, which distinguishes incarnations of the coordinator.
    loaded_ms: i64,
}

impl Producers {
    pub(crate) fn loaded(&mut self, monotonic_ms: i64) {
        self.loaded_ms = monotonic_ms;
    }

    /// Returns `None` if the producer's transaction is already open here. Otherwise returns a guard, and the caller
    /// must verify the transaction with its coordinator.
    pub(crate) fn begin(&self, producer: Producer) -> Result<Option<OffsetsGuard>, ErrorCode> {
        match self.known.get(&producer.id) {
            Some(known) if producer.epoch < known.epoch => Err(ErrorCode::InvalidProducerEpoch),
            Some(known) if known.has_open(producer) => Ok(None),
            _ => Ok(Some(OffsetsGuard { loaded_ms: self.loaded_ms, markers: self.markers })),
        }
    }

    /// Checks that a producer may commit offsets now. `guard` is the result of [`Producers::begin`].
    pub(crate) fn admit(
        &self,
        producer: Producer,
        guard: Option<OffsetsGuard>,
    ) -> Result<(), ErrorCode> {
        let known = self.known.get(&producer.id);
        if known.is_some_and(|known| producer.epoch < known.epoch) {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if known.is_some_and(|known| known.has_open(producer)) {
            return Ok(());
        }
        match guard {
            // The guard is another incarnation's, so a marker may have been written since.
            Some(guard) if guard.loaded_ms != self.loaded_ms => Err(ErrorCode::NotCoordinator),
            Some(guard) if known.is_none_or(|known| known.ended_at <= guard.markers) => Ok(()),
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

    /// A producer has committed an offset for a group.
    pub(crate) fn wrote(&mut self, producer: Producer, group: &Arc<str>, now_ms: i64) {
        let known = self.known_mut(producer, now_ms);
        known.groups.insert(group.clone());
    }

    /// Validates a marker. Returns false for a duplicate, which need not be written.
    pub(crate) fn admit_marker(&self, marker: &Marker) -> Result<bool, ErrorCode> {
        let Some(known) = self.known.get(&marker.producer.id) else {
            return Ok(true);
        };
        if marker.coordinator_epoch < known.coordinator_epoch {
            return Err(ErrorCode::TransactionCoordinatorFenced);
        }
        let is_bumped = marker.version == TransactionVersion::EpochBump;
        let (epoch, is_open) = (marker.producer.epoch, !known.groups.is_empty());
        // In version 2, a marker has a higher epoch than its transaction. One with the same epoch is late, and the open
        // transaction is the next one.
        let is_late = is_bumped && is_open && epoch == known.epoch && epoch != ProducerEpoch::MAX;
        if epoch < known.epoch || is_late {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        Ok(!(is_bumped && !is_open && epoch == known.epoch))
    }

    /// Records the end of a producer's transaction, and returns the groups in which it has offsets.
    pub(crate) fn ended(
        &mut self,
        producer: Producer,
        coordinator_epoch: LeaderEpoch,
        version: TransactionVersion,
        now_ms: i64,
    ) -> BTreeSet<Arc<str>> {
        self.markers += 1;
        let markers = self.markers;
        let known = self.known_mut(producer, now_ms);
        known.coordinator_epoch = coordinator_epoch;
        if version == TransactionVersion::Classic {
            // In version 2 the epoch distinguishes transactions, and the next one may already have its guard.
            known.ended_at = markers;
        }
        std::mem::take(&mut known.groups)
    }

    /// Forgets idle producers that have no open transaction.
    pub(crate) fn expire(&mut self, now_ms: i64) {
        let since_ms = now_ms.saturating_sub(REMEMBERED_MS);
        self.known.retain(|_, known| !known.groups.is_empty() || known.last_ms > since_ms);
    }

    fn known_mut(&mut self, producer: Producer, now_ms: i64) -> &mut Known {
        let known = self.known.entry(producer.id).or_insert_with(|| Known {
            epoch: producer.epoch,
            coordinator_epoch: -1,
            groups: BTreeSet::new(),
            ended_at: 0,
            last_ms: now_ms,
        });
        known.epoch = producer.epoch;
        known.last_ms = now_ms;
        known
    }
}

impl Known {
    fn has_open(&self, producer: Producer) -> bool {
        self.epoch == producer.epoch && !self.groups.is_empty()
    }
}

/// A transaction's offsets, each with its sequence number among the group's transactional offsets. `None` marks one
/// that a later record has superseded.
type Pending = BTreeMap<(Arc<str>, PartitionId), Option<(u64, CommittedOffset)>>;

/// A group's offsets in open transactions, by producer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct PendingOffsets {
    by_producer: BTreeMap<ProducerId, Pending>,
    /// The last sequence number.
    written: u64,
}

impl PendingOffsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_producer.is_empty()
    }

    /// Whether some open transaction has an offset for the partition.
    pub(crate) fn has(&self, topic: &str, partition: PartitionId) -> bool {
        self.partitions().any(|(of, index)| (&**of, *index) == (topic, partition))
    }

    pub(crate) fn set(
        &mut self,
        producer: ProducerId,
        topic: &str,
        partition: PartitionId,
        value: CommittedOffset,
    ) {
        self.written += 1;
        let offsets = self.by_producer.entry(producer).or_default();
        offsets.insert((topic.into(), partition), Some((self.written, value)));
    }

    /// Supersedes a partition's pending offsets, after a commit or deletion outside a transaction.
    pub(crate) fn supersede(&mut self, topic: &str, partition: PartitionId) {
        self.supersede_before(topic, partition, u64::MAX);
    }

    fn supersede_before(&mut self, topic: &str, partition: PartitionId, end: u64) {
        let all = self.by_producer.values_mut().flatten();
        for ((of, index), value) in all {
            let is_older = value.as_ref().is_some_and(|(number, _)| *number < end);
            if is_older && (&**of, *index) == (topic, partition) {
                *value = None;
            }
        }
    }

    /// The partitions with pending offsets.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &(Arc<str>, PartitionId)> {
        self.by_producer.values().flat_map(BTreeMap::keys)
    }

    /// Ends a transaction, and returns the offsets that take effect: none after an abort. Of two transactions' offsets,
    /// the one written last wins, whichever ends first, because compaction keeps that one.
    pub(crate) fn end(
        &mut self,
        producer: ProducerId,
        commit: bool,
    ) -> Vec<((Arc<str>, PartitionId), CommittedOffset)> {
        let pending = self.by_producer.remove(&producer).unwrap_or_default();
        let mut counting = Vec::new();
        for (of, value) in pending {
            if let (true, Some((number, value))) = (commit, value) {
                self.supersede_before(&of.0, of.1, number);
                counting.push((of, value));
            }
        }
        counting
    }
}
