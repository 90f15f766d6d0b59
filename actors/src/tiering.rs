//! Tiered storage (KIP-405): closed segments move to an object store and stay readable.
//!
//! A partition's newest [`Manifest`] is the only list of its remote segments. Objects are untrusted input: every format
//! has a version and a checksum. `docs/internals/tiered-storage.md` describes the protocol.

mod commit;
mod envelope;
mod error;
mod group_offsets;
mod manifest;
mod memory_store;
mod offset_archiver;
pub mod restore;
mod segment_meta;
mod store;
mod store_check;
mod topic_file;

pub use commit::RemotePartition;
pub use error::TieringError;
pub use manifest::{Manifest, RemoteSegment};
pub use memory_store::{MemoryStore, StoreFaults};
pub use offset_archiver::OffsetArchiver;
pub use segment_meta::{Block, SegmentMeta};
pub use store::{SharedStore, Store, StoreError, Upload};
pub use store_check::check_store;
pub use topic_file::TopicFile;
