//! One partition's log on disk, and the directories that hold many of them.
//!
//! File names and formats are Apache Kafka's, so that Kafka's tools can read them and Odeon can adopt Kafka's partition
//! directories. Each format is described at the top of its module.
//!
//! - [`LogManager`] opens the log directories, creates, loads and deletes [`Log`]s.
//! - [`LogWriter`], a lease on a log, appends: stage, write, sync, publish.
//! - [`LogReader`] reads concurrently with the writer, up to an offset.
//! - [`Cleaning`] compacts concurrently with both.
//!
//! The source is in five layers. A layer uses only those listed before it, which `cargo xtask tidy` checks;
//! every layer may use `config`, `error` and `lease`.
//!
//! | layer | contents |
//! |---|---|
//! | `format` | file names and file formats |
//! | `file_io` | open files, buffers, index and checkpoint files, the journal, and the I/O state of a disk |
//! | `partition` | one partition's log: append, read, recovery, retention, compaction |
//! | `directories` | the log directories: loading, creating, moving and deleting logs |
//! | `tools` | offline inspection of log files |
//!
//! I/O is blocking and goes through [`odeon_kernel::Disk`]. The crate has no background threads or timers.

mod config;
mod directories;
mod error;
mod file_io;
mod format;
mod lease;
mod partition;
mod tools;

pub use config::{LogConfig, SyncMode};
pub use directories::journal_view::JournalView;
pub use directories::manager::{
    Adopted, Adoption, Bookmark, LoadSummary, LogManager, ManagerConfig, Move, MoveStep,
};
pub use directories::manager::{claim as claim_directory, join as join_directory};
pub use directories::source::{LogSource, SourceLock, SourceReport};
pub use error::{LogError, Result, later_if_full};
pub use file_io::buffers::Buffer;
pub use file_io::dir::{DirState, Lane, RECOVERY_GRACE_MS};
pub use file_io::journal::{CommittedEntries, JournalCommit};
pub use file_io::stalls::Stalls;
pub use format::epoch_cache::{EpochCache, EpochEntry};
pub use format::head::LogHead;
pub use format::meta::MetaProperties;
pub use format::names::parse_dir_name;
pub use format::producer_state::{BatchMeta, ProducerEntry, ProducerStates};
pub use format::provenance::Provenance;
pub use format::txn_index::AbortedTxn;
pub use lease::Lease;
pub use partition::anchors::Anchor;
pub use partition::cold_reads::{ColdRange, LoadPriority, Located};
pub use partition::compaction::{Cleaned, Cleaning, CleaningLimits, CleaningStep, Dirt};
pub use partition::journaling::Journaled;
pub use partition::log::{Log, LogView};
pub use partition::peer_losses::PeerLoss;
pub use partition::reader::{BatchPiece, LogPlace, LogRead, LogReader, SegmentInfo, Verified};
pub use partition::recovery::RecoveryReport;
pub use partition::retention::Retained;
pub use partition::sync::{Backlog, SyncDone, SyncJob};
pub use partition::tiering::ClosedSegment;
pub use partition::timestamps::FoundTimestamp;
pub use partition::write::{Deferral, Written};
pub use partition::writer::{LogWriter, Origin, Staged};
pub use partition::zero_copy::LogPart;
pub use tools::dump::{Dumped, dump};

#[cfg(test)]
mod tests;
