//! One partition's log: its segments, its writer and readers, recovery, retention and compaction.

mod accept_loss;
pub(crate) mod anchors;
pub(crate) mod cold_reads;
pub(crate) mod compaction;
pub(crate) mod copies;
pub(crate) mod journaling;
pub(crate) mod last_stable_offset;
pub(crate) mod log;
pub(crate) mod losses;
pub(crate) mod peer_losses;
pub(crate) mod positions;
pub(crate) mod preallocation;
pub(crate) mod reader;
pub(crate) mod recent_producers;
pub(crate) mod recovery;
pub(crate) mod retention;
pub(crate) mod segment;
pub(crate) mod shared;
pub(crate) mod sync;
pub(crate) mod tiering;
pub(crate) mod timestamps;
pub(crate) mod truncate;
pub(crate) mod write;
pub(crate) mod writer;
pub(crate) mod zero_copy;
