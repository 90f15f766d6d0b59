//! The stored delivery state of one share group in one partition.

use std::sync::Arc;

use odeon_model::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// The maximum number of ranges in a state. They fit in one mesh message, and in one record batch of the default size.
pub const MAX_STATE_RANGES: usize = 32_768;

/// Identifies the delivery state of a group in a partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShareKey {
    /// The share group.
    pub group: Arc<str>,
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
}

/// The stored state of a record, with Kafka's numbers. Locks are not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryState {
    /// The record can be delivered.
    Available = 0,
    /// A member accepted the record.
    Acknowledged = 2,
    /// The record waits to be written to the dead letter topic. It counts as lag.
    Archiving = 3,
    /// The record is never delivered again.
    Archived = 4,
}

/// Consecutive offsets with the same state and delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "RangeFields", try_from = "RangeFields")]
pub struct StateRange {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// The state of each record.
    pub state: DeliveryState,
    /// How often each record has been delivered.
    pub delivery_count: i16,
}

impl StateRange {
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.state, DeliveryState::Acknowledged | DeliveryState::Archived)
    }
}

/// A range without field names, which would triple the size of a mesh message.
type RangeFields = (Offset, Offset, i8, i16);

impl From<StateRange> for RangeFields {
    fn from(range: StateRange) -> Self {
        (range.first, range.last, range.state as i8, range.delivery_count)
    }
}

impl TryFrom<RangeFields> for StateRange {
    type Error = &'static str;

    fn try_from((first, last, state, delivery_count): RangeFields) -> Result<Self, Self::Error> {
        let state = match state {
            0 => DeliveryState::Available,
            2 => DeliveryState::Acknowledged,
            3 => DeliveryState::Archiving,
            4 => DeliveryState::Archived,
            _ => return Err("unknown delivery state"),
        };
        Ok(Self { first, last, state, delivery_count })
    }
}

/// Which records of a partition a group has finished.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ShareState {
    /// All records before this offset are finished. `None` until the leader has applied `share.auto.offset.reset`.
    pub start_offset: Option<Offset>,
    /// Disjoint, ascending, and not before the start offset. An offset in no range has never been delivered.
    pub ranges: Vec<StateRange>,
}

impl ShareState {
    /// Returns the number of finished records after the start offset.
    pub fn finished_count(&self) -> i64 {
        let finished = self.ranges.iter().filter(|range| range.is_finished());
        finished.map(|range| range.last - range.first + 1).sum()
    }

    /// Forgets the offsets from `end` on.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.start_offset = self.start_offset.map(|start| start.min(end));
        self.ranges.retain(|range| range.first < end);
        if let Some(range) = self.ranges.last_mut() {
            range.last = range.last.min(end - 1);
        }
    }

    /// Whether the invariants of the fields hold.
    pub fn is_valid(&self) -> bool {
        let Some(start) = self.start_offset else {
            return self.ranges.is_empty();
        };
        let end = self.ranges.iter().try_fold(start, |next, range| {
            range.last.checked_add(1).filter(|_| (next..=range.last).contains(&range.first))
        });
        start >= 0 && end.is_some() && self.ranges.len() <= MAX_STATE_RANGES
    }
}

/// The right to write a state. A load grants it, and the next load, reset or deletion revokes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StateVersion {
    /// The epoch of the leader that loaded the state, or -1 if none has loaded it since the last reset.
    pub leader_epoch: LeaderEpoch,
    /// Raised by each load and reset.
    pub state_epoch: i32,
    /// Orders the writes of one state epoch, because the mesh may deliver a timed-out write late. It wraps around.
    pub sequence: i32,
}

impl StateVersion {
    /// Advances to the version for the next write, and returns it.
    pub fn advance(&mut self) -> Self {
        self.sequence = self.sequence.wrapping_add(1);
        *self
    }
}
