//! The errors of building and running a topology, and the handler for records that fail.

use std::fmt;
use std::sync::Arc;

/// Any error of user code: a format, a processor, a call.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a topology cannot be built, started or run.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The plan is invalid, or does not fit the topics that exist.
    #[error("invalid topology: {0}")]
    Topology(String),
    /// A record failed, and the error handler chose to stop the task.
    #[error(transparent)]
    Record(Box<Failure>),
    /// A state store cannot be read or written, or holds a row that does not decode.
    #[error("state store {store}: {reason}")]
    Store {
        /// The name of the store.
        store: String,
        /// What went wrong.
        reason: String,
    },
    /// A query or a call to the test driver names something that the topology does not have.
    #[error("{0}")]
    Usage(String),
    /// The topology does not fit the state that the application has. The text lists the differences.
    #[error(
        "the topology does not fit the application's state: {0}; undo the change, or reset the application"
    )]
    Incompatible(String),
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] odeon_client::ClientError),
    /// An output record or a state row cannot be written, and a retry would fail too.
    #[error("a task's results were rejected: {0}")]
    Rejected(odeon_client::ClientError),
    /// The instance cannot use its state directory, or one of its actors has failed.
    #[error("{0}")]
    Runtime(String),
    /// A service that a [`Format`](crate::Format) needs for decoding is unavailable. The record does not go to the
    /// error handler: its task restarts with backoff, indefinitely.
    #[error("{0}")]
    Unavailable(String),
    /// A task's changelogs, inputs and offsets end at different commits, as after a failover with lag. The task waits
    /// for `odeon actor accept`.
    ///
    /// Crashes, compaction, retention, resets and a cut-over do not cause this. An acceptance applies to one finding,
    /// so another failover stops the task again. If a changelog lacks committed changes, any key of the task may be
    /// affected. The check has these limits:
    ///
    /// - If the group's offsets are missing, were set by an operator or were last committed by 0.1.3, only the actors'
    ///   last command is checked.
    /// - Actors resume after the last commit whose commands the topic has, so they can handle part of one commit's
    ///   commands again. If compaction has removed the record of that commit, they resume at the committed offset.
    /// - If a changelog's last committed change is a deletion, a gap at its offset is taken for compaction.
    /// - A last command that 0.1.3 has handled is not found to be lost if a new one has its offset and an earlier
    ///   timestamp.
    /// - The changelogs' ends share 4,096 bytes of metadata with a task's times. With more than 35 stores in a task,
    ///   some may not be checked.
    #[error("the task's state is torn: {0}")]
    Torn(String),
}

/// The step at which a record failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// Its key or value does not decode.
    Decode,
    /// Its timestamp is missing or too far in the future.
    Timestamp,
    /// An operator returned an error, or a result does not encode.
    Process,
    /// An operator panicked.
    Panic,
    /// A call of `map_async` timed out.
    Timeout,
}

impl Stage {
    /// The name used in logs and in the header `__streams.errors.exception`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Decode => "decode",
            Self::Timestamp => "timestamp",
            Self::Process => "process",
            Self::Panic => "panic",
            Self::Timeout => "timeout",
        }
    }
}

/// Where an input record is in Kafka.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordPosition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

/// A record that could not be decoded or processed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Failure {
    /// The step that failed.
    pub stage: Stage,
    /// The operator that failed, as the topology's description names it.
    pub operator: String,
    /// The input record that was being processed. `None` if a timer caused the work.
    pub position: Option<RecordPosition>,
    /// The error or the panic's message.
    pub cause: Arc<dyn std::error::Error + Send + Sync>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed", self.operator)?;
        if let Some(at) = &self.position {
            let (topic, partition, offset) = (&at.topic, at.partition, at.offset);
            write!(f, " at topic {topic}, partition {partition}, offset {offset}")?;
        }
        write!(f, " ({}): {}", self.stage.name(), self.cause)
    }
}

impl std::error::Error for Failure {}

/// What to do with a record that failed. See [`Plan::on_error`](crate::Plan::on_error).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnError {
    /// Stop the task. Nothing of its open bundle is committed.
    Fail,
    /// Log and count the record, write it to the dead-letter topic if there is one, and continue.
    Skip,
}
