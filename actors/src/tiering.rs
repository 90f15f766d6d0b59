//! Tiered storage (KIP-405): closed segments move to an object store and stay readable.
//!
//! A partition's newest [`Manifest`] is the only list of its remote segments. Objects are untrusted input: every format
//! has a version and a checksum. `docs/internals/tiered-storage.md` describes the protocol.

mod archiver;
mod branches;
mod cache;
mod chunks;
mod commit;
mod context;
mod deletion;
mod envelope;
mod error;
mod expiry;
mod fuzz;
mod group_offsets;
mod handle;
mod heartbeats;
mod leader_start;
mod lineage;
mod manifest;
mod memory_store;
mod offset_archiver;
mod peers;
mod plan;
mod read;
mod repair;
pub mod restore;
mod search;
mod segment_meta;
mod span;
mod store;
mod store_check;
#[cfg(test)]
mod tests;
mod throttle;
mod topic_file;
mod upload;
mod waiting;
mod worker;

pub use commit::RemotePartition;
pub use context::TieringContext;
pub use error::{FormatError, TieringError};
pub use fuzz::fuzz_objects;
pub use handle::{RemoteStorage, TieringCounters};
pub(crate) use leader_start::StartingLeader;
pub use manifest::{Manifest, RemoteSegment};
pub use memory_store::{MemoryStore, StoreFaults};
pub use offset_archiver::OffsetArchiver;
pub use read::RemoteRead;
pub use segment_meta::{Block, SegmentMeta};
pub use store::{SharedStore, Store, StoreError, Upload};
pub use store_check::check_store;
pub use topic_file::TopicFile;
