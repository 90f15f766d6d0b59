//! What a run reports to its `ConnectorWorker`.

use crate::failure::Failure;

pub(super) enum Message {
    /// The connector has opened.
    Opened,
    /// The task has nothing to do.
    Idle { lag: Option<u64> },
    /// A transaction or a sink's offsets have committed.
    Committed { records: u64, skipped: u64, lag: Option<u64>, at_ms: i64 },
    /// What a sink leaves out, with the error of a paused partition if it has nothing else to write.
    Problems { found: Vec<String>, stall: Option<String> },
    /// The run has ended by itself.
    Failed(Failure),
}

impl ractor::Message for Message {}
