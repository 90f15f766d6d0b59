//! Known bugs that a test can switch on, to prove that the simulation finds them.
//!
//! A bug is active on the thread that planted it, which is the thread that runs the whole simulation. Builds without
//! debug assertions contain none of them.

use std::cell::Cell;

/// A known bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The high watermark includes records that followers have written but not synced.
    UnsyncedFollowers,
    /// A follower truncates its log to its high watermark, not to the point where it diverges from the leader's.
    CutToWatermark,
    /// The controller accepts an ISR change from any leader in any epoch.
    UncheckedEpochs,
    /// A log's producer state is not rebuilt from its records.
    ForgottenProducers,
    /// A coordinator responds when the partition leader has written the record, before it is committed.
    EarlyCommit,
    /// A record is acknowledged once the leader and the followers have written it, before they sync it.
    EarlyAcknowledgement,
    /// A quorum leader serves requests before it has applied the first entry of its term.
    EagerLeader,
    /// A quorum leader continues to act as leader after a majority has stopped responding.
    UncheckedLease,
    /// A partition leader that its supervisor restarts loses its unsynced records, but keeps leading in the same epoch.
    RestartAfterCut,
    /// A restarted broker that registers again keeps leading in the leader epochs of its previous incarnation.
    KeptEpoch,
    /// A replica's report is dropped, and not retried, if the leader does not know that replica yet.
    UnheardReplica,
    /// A leader treats an ISR change that elected another leader (`NEW_LEADER_ELECTED`) as rejected.
    RevertedIsr,
    /// Compaction removes a tombstone without waiting for `delete.retention.ms`.
    EagerTombstones,
    /// A consumer group assigns a partition to its next owner before the previous owner has revoked it.
    EagerHandover,
    /// A source task reads its positions before it fences its predecessor.
    PositionsBeforeFencing,
    /// A sink task commits the offsets that it delivered, not those that the connector flushed.
    CommitUnflushed,
    /// A leader appends the schema registry's batch although the log has grown since the registry decided.
    UnconditionalAppend,
    /// The schema registry reports an id as unknown based on a leader that may have been deposed.
    UnconfirmedLeader,
    /// Recovery syncs the tail of a log without rewriting it, so pages whose fsync failed never reach the disk.
    TrustedPageCache,
    /// The journal acknowledges a commit without syncing its file.
    UnsyncedJournal,
    /// A journal file is reused before the segments that depend on it are synced.
    EarlyJournalReuse,
    /// Replay ignores the journal's fences, so it restores records that were truncated.
    ReplayPastTruncation,
    /// A restarted replica is elected without a comparison of logs, and followers truncate committed records.
    UncomparedLogs,
    /// Recovery does not notice missing or corrupt files.
    UnreportedLoss,
    /// A voter whose metadata log is an older copy votes as if the log were complete.
    RolledBackVoter,
    /// A broker whose disk hangs keeps leading its partitions.
    HungDiskLeads,
    /// Compaction removes a tombstone after `delete.retention.ms`, although a replica has not yet received it.
    EarlyTombstoneRemoval,
    /// Local retention removes a segment of a tiered topic before its upload is committed.
    EarlyLocalDeletion,
    /// A leader takes remote segments for its own if their leader epochs match, without comparing their contents.
    TrustedManifest,
    /// A recovered cluster writes to the store of the cluster that it was copied from.
    RecoveredWriter,
    /// Total retention stops while the store fails.
    OutageStopsRetention,
    /// A share partition confirms an acknowledgement before the coordinator has stored it.
    EarlyShareAcknowledgement,
    /// A mirror writes the positions of groups and connectors without waiting for the records that they refer to.
    PositionsBeforeRecords,
    /// The leader of a mirror's copy accepts the batches of applications.
    UnfencedCopy,
    /// A mirror's copy applies its own retention.
    ExpiringCopy,
    /// A mirror's copy is compacted further than its source.
    EagerCopyCompaction,
    /// The name of a deleted copy is free for auto-creation.
    UnreservedCopyName,
    /// Deleting a promoted topic deletes the record of its promotion.
    ForgottenPromotion,
    /// A mirror appends records without waiting for the schemas that they refer to.
    RecordsBeforeSchemas,
    /// A sync that bypasses the journal acknowledges appends without syncing their segment.
    UnsyncedSegment,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Whether this bug is planted here.
#[inline]
pub fn is_planted(bug: Bug) -> bool {
    cfg!(debug_assertions) && PLANTED.get() == Some(bug)
}

/// A guard that keeps the bug active until it is dropped.
#[derive(Debug)]
pub struct Planted(());

/// Plants a bug on this thread, replacing any other.
#[must_use]
pub fn plant(bug: Bug) -> Planted {
    PLANTED.set(Some(bug));
    Planted(())
}

impl Drop for Planted {
    fn drop(&mut self) {
        PLANTED.set(None);
    }
}
