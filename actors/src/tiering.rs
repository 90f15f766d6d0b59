//! Tiered storage (KIP-405): closed segments move to an object store and stay readable.
//!
//! A partition's newest [`Manifest`] is the only list of its remote segments. Objects are untrusted input: every format
//! has a version and a checksum.
//!
//! ```text
//! log start ......... local start ......... tiered end ......... log end
//!     only in the store         in both places        only on disk
//! ```
//!
//! Kafka lists remote segments in an internal topic. Here the bucket alone can restore a topic:
//!
//! | Key under the prefix | Contents |
//! |---|---|
//! | `TOPIC_ID/topic.json` | The name, partition count and settings. Partition 0's leader writes it. |
//! | `TOPIC_ID/P/manifest/N` | The writer's token and epoch, the log start, the leader epochs and the segments |
//! | `TOPIC_ID/P/branch/N-END` | The manifests before and after a take-over that has replaced segments |
//! | `TOPIC_ID/P/BASE-EPOCH-RANDOM.log` | Unchanged record batches |
//! | `TOPIC_ID/P/BASE-EPOCH-RANDOM.meta` | The segment's index, aborted transactions and final producer snapshot |
//! | `TOPIC_ID/groups/` | Committed offsets |
//! | `schemas/`, `TOPIC_ID/schemas.*` | The registry's schemas |
//! | `clusters/` | The brokers' markers and heartbeats |
//!
//! The *owner* is a token in the topic's settings. It changes when tiering is enabled and when the topic is restored.
//! It is also the *writer token*, unless the metadata maps it to another: to none after `cluster recover`, and to a new
//! one after the take-over of an existing topic.
//!
//! Deleting a topic, or disabling its tiering, records its id and token in the metadata. A topic's absence from the
//! metadata never causes a deletion, or an empty cluster would erase its backup.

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
