//! What a broker reports about a replica's log, so that the controller can compare logs before an election.

use odeon_model::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// A broker that sends reports lists this feature in its registration. The cluster has no level for it.
pub const LOG_REPORTS_FEATURE: &str = "odeon.log.reports";
/// Likewise for a broker whose leaders request the completion of a reassignment that removes them.
pub const HANDOFF_FEATURE: &str = "odeon.leader.handoff";

/// The state of a replica's log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogReport {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The partition's leader epoch. The report is invalid in any other.
    pub leader_epoch: LeaderEpoch,
    /// The log start offset.
    pub start: Offset,
    /// The high watermark that the replica knows, which may be out of date.
    pub high_watermark: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The last few leader epochs that have records, newest first, each with its end offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// Recovery found that synced records at the end are, or may be, missing.
    pub lost_tail: bool,
    /// Records before the end are corrupt or missing.
    pub is_corrupt: bool,
    /// The replica has been in sync since its process started, so it cannot have been rolled back.
    pub is_verified: bool,
    /// The replica has committed records that the current leader lacks.
    pub has_conflict: bool,
}

impl LogReport {
    /// Whether the replica knows of no missing or corrupt record.
    pub fn is_whole(&self) -> bool {
        !self.lost_tail && !self.is_corrupt
    }

    pub(super) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.first().map(|(epoch, _)| *epoch)
    }

    /// Whether this log is more recent than `other`. A log whose records were all deleted has only its end offset.
    pub(super) fn is_ahead_of(&self, other: &Self) -> bool {
        match self.epochs.first().zip(other.epochs.first()) {
            Some((own, others)) => own > others,
            None => self.end > other.end,
        }
    }

    /// Whether this log has a committed record after the end of `other`, or in an epoch after its last one.
    pub(super) fn has_committed_more_than(&self, other: &Self) -> bool {
        // An epoch starts where the next older one ends.
        let mut starts = self.epochs.windows(2).map(|pair| (pair[0].0, pair[1].1));
        let is_newer = |epoch| other.last_epoch().is_some_and(|last| epoch > last);
        self.high_watermark > other.end && self.is_ahead_of(other)
            || starts.any(|(epoch, start)| is_newer(epoch) && start < self.high_watermark)
    }

    /// Whether this log has the last record of `other`, and therefore all of its history.
    pub(super) fn contains(&self, other: &Self) -> bool {
        let Some(last) = other.last_epoch() else {
            return self.end >= other.end;
        };
        let mut epochs = self.epochs.iter();
        epochs.any(|(epoch, end)| *epoch == last && *end >= other.end)
    }
}
