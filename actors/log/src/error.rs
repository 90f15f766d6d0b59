//! The errors of this crate. A lack of disk space or file descriptors is temporary; any other I/O error counts as a
//! disk failure.

use std::io;
use std::path::{Path, PathBuf};

use odeon_kernel::disk::is_out_of_space;
use odeon_kernel::system::is_out_of_descriptors;
use odeon_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition, Uuid};

use crate::lease::Lease;

/// A failure of a log or of a log directory.
///
/// [`LogError::takes_dir_offline`] says which ones concern the whole directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// A system call failed.
    #[error("error {doing} {}: {source}", path.display())]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log directory failed earlier; nothing in it is read or written any more.
    #[error("log directory {} is offline: {reason}", dir.display())]
    Offline {
        /// The directory.
        dir: PathBuf,
        /// Why it went offline.
        reason: String,
    },
    /// The log was closed or deleted.
    #[error("the log of {partition} is closed")]
    Closed {
        /// The log's partition.
        partition: TopicPartition,
    },
    /// Every attempt of a read overlapped a truncation or a replacement of segments. A later read may succeed.
    #[error("the log of {partition} was truncated or rewritten during the read; try again")]
    Changing {
        /// The log's partition.
        partition: TopicPartition,
    },
    /// The offset is in the log, but only the remote store has it.
    #[error("offset {offset} of {partition} is only in remote storage")]
    Tiered {
        /// The log's partition.
        partition: TopicPartition,
        /// The requested offset.
        offset: Offset,
    },
    /// A newer lease was taken: the caller is not the writer any more.
    #[error("writer {held} of {partition} is fenced by {current}")]
    Fenced {
        /// The log's partition.
        partition: TopicPartition,
        /// The caller's lease.
        held: Lease,
        /// The newest lease.
        current: Lease,
    },
    /// A producer's sequence number does not continue its last one.
    #[error(
        "out of order sequence of producer {producer_id} at offset {offset} in {partition}: \
         {incoming} (incoming), {current} (last)"
    )]
    OutOfOrderSequence {
        /// The log's partition.
        partition: TopicPartition,
        /// The batch's producer id.
        producer_id: ProducerId,
        /// The offset it would have had.
        offset: Offset,
        /// Its base sequence.
        incoming: i32,
        /// The last sequence that is in the log, -1 for none.
        current: i32,
    },
    /// A batch of a producer epoch older than the newest one seen.
    #[error(
        "epoch {incoming} of producer {producer_id} at offset {offset} in {partition} is older \
         than {current}"
    )]
    InvalidProducerEpoch {
        /// The log's partition.
        partition: TopicPartition,
        /// The batch's producer id.
        producer_id: ProducerId,
        /// The offset it would have had.
        offset: Offset,
        /// Its epoch.
        incoming: ProducerEpoch,
        /// The newest epoch seen.
        current: ProducerEpoch,
    },
    /// A transaction marker of a coordinator that was replaced.
    #[error(
        "coordinator epoch {incoming} for producer {producer_id} in {partition} is older than \
         {current}"
    )]
    CoordinatorFenced {
        /// The log's partition.
        partition: TopicPartition,
        /// The marker's producer id.
        producer_id: ProducerId,
        /// The marker's epoch.
        incoming: i32,
        /// The newest epoch seen.
        current: i32,
    },
    /// A transactional batch outside an open transaction, or a non-transactional batch inside one.
    #[error(
        "a batch of producer {producer_id} at offset {offset} in {partition} is not part of its \
         transaction"
    )]
    InvalidTxnState {
        /// The log's partition.
        partition: TopicPartition,
        /// The batch's producer id.
        producer_id: ProducerId,
        /// The offset it would have had.
        offset: Offset,
    },
    /// The node remembers as many producers as it may, and the batch is from another one.
    #[error(
        "{partition} accepts no new producer: its leader has reached its limit of {max} producer ids \
         (odeon.limit.producers). Raise the limit, or lower producer.id.expiration.ms"
    )]
    TooManyProducers {
        /// The log's partition.
        partition: TopicPartition,
        /// The node's limit.
        max: u64,
    },
    /// A batch does not fit a segment.
    #[error("a batch of {size_bytes} bytes exceeds the segment size of {max_bytes} in {partition}")]
    RecordListTooLarge {
        /// The log's partition.
        partition: TopicPartition,
        /// The batch's size.
        size_bytes: usize,
        /// `segment.bytes`.
        max_bytes: usize,
    },
    /// A copied batch does not continue this log.
    #[error(
        "cannot append a batch at offset {base_offset} to {partition}, whose log end offset is {log_end}"
    )]
    UnexpectedOffset {
        /// The log's partition.
        partition: TopicPartition,
        /// The batch's base offset.
        base_offset: Offset,
        /// The log's end.
        log_end: Offset,
    },
    /// An offset outside the log.
    #[error("offset {offset} is outside the range {log_start} to {log_end} of {partition}")]
    OffsetOutOfRange {
        /// The log's partition.
        partition: TopicPartition,
        /// The requested offset.
        offset: Offset,
        /// The log start offset.
        log_start: Offset,
        /// The highest offset that may be requested.
        log_end: Offset,
    },
    /// A file has invalid content.
    #[error("{} is corrupt: {detail}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// Another process uses the directory.
    #[error("{} is in use by another process (its .lock is held)", dir.display())]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// `meta.properties` belongs to another node or cluster.
    #[error("{} has {key}={found}, but this node expects {key}={wanted}", path.display())]
    WrongOwner {
        /// The file.
        path: PathBuf,
        /// `cluster.id`, `node.id`, `directory.id` or `version`.
        key: &'static str,
        /// The value in the file.
        found: String,
        /// The expected value.
        wanted: String,
    },
    /// The partition directory belongs to another topic of the same name.
    #[error("{} has topic id {found}, expected {wanted}", path.display())]
    WrongTopicId {
        /// The partition directory.
        path: PathBuf,
        /// The id in `partition.metadata`.
        found: Uuid,
        /// The requested id.
        wanted: Uuid,
    },
    /// There is no such log.
    #[error("no log exists for {partition}")]
    NoSuchLog {
        /// The requested partition.
        partition: TopicPartition,
    },
    /// A file's name is not that of any log file.
    #[error("{} is not a known type of log file", path.display())]
    UnknownFile {
        /// The file.
        path: PathBuf,
    },
    /// The partition already has a log.
    #[error("a log for {partition} already exists")]
    Exists {
        /// The requested partition.
        partition: TopicPartition,
    },
    /// All log directories are offline.
    #[error("no log directory is online")]
    NoDirectory,
    /// Not one of `log.dirs`.
    #[error("log directory {} is not in log.dirs", dir.display())]
    NoSuchDirectory {
        /// The requested directory.
        dir: PathBuf,
    },
    /// The topic name is invalid, or the partition index is negative.
    #[error("{partition} is not a valid partition directory name")]
    BadName {
        /// The requested partition.
        partition: TopicPartition,
    },
    /// A leader epoch is older than the log's latest one.
    #[error("leader epoch {epoch} of {partition} is older than {latest}")]
    StaleEpoch {
        /// The log's partition.
        partition: TopicPartition,
        /// The lease's epoch.
        epoch: LeaderEpoch,
        /// The log's latest epoch.
        latest: LeaderEpoch,
    },
}

impl LogError {
    /// Returns whether this is a disk failure. A lack of disk space or file descriptors is not one, because the write
    /// is rolled back and may succeed later.
    pub fn takes_dir_offline(&self) -> bool {
        let is_passing = self.is_out_of_room() || self.is_out_of_descriptors();
        matches!(self, Self::Io { .. } | Self::Offline { .. }) && !is_passing
    }

    /// Whether the disk ran out of blocks or inodes, or a quota was exceeded.
    pub fn is_out_of_room(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_out_of_space(source))
    }

    /// Whether the process or the system ran out of file descriptors, and no idle file could be closed.
    pub fn is_out_of_descriptors(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_out_of_descriptors(source))
    }
}

/// The result type of this crate.
pub type Result<T, E = LogError> = std::result::Result<T, E>;

/// Logs a lack of disk space or file descriptors, and returns the default value. For work that is safe to postpone.
///
/// # Errors
/// Every other error.
pub fn later_if_full<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(error) if error.is_out_of_room() || error.is_out_of_descriptors() => {
            tracing::warn!(%error, "log operation postponed: out of disk space or file descriptors");
            Ok(T::default())
        }
        other => other,
    }
}

/// Adds the operation and the path to an [`io::Error`].
pub(crate) trait At<T> {
    fn at(self, doing: &'static str, path: &Path) -> Result<T>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, doing: &'static str, path: &Path) -> Result<T> {
        self.map_err(|source| LogError::Io { doing, path: path.to_owned(), source })
    }
}

/// For callers that have a remedy for corruption.
pub(crate) trait UnlessCorrupt<T> {
    /// Turns [`LogError::Corrupt`] into `None`.
    fn unless_corrupt(self) -> Result<Option<T>>;
}

impl<T> UnlessCorrupt<T> for Result<T> {
    fn unless_corrupt(self) -> Result<Option<T>> {
        match self {
            Err(LogError::Corrupt { .. }) => Ok(None),
            other => other.map(Some),
        }
    }
}
