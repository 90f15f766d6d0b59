//! What the leader of a tiered partition reports about its remote segments.

use serde::{Deserialize, Serialize};

use crate::Offset;

/// The state of a partition in tiered storage. The remote values are `None` until its leader has reached the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TieredStats {
    /// The first offset on the leader's disk. Earlier records are read from the store.
    pub local_start_offset: Offset,
    /// The offset after the last uploaded record.
    pub remote_end_offset: Option<Offset>,
    /// The size of the uploaded segments.
    pub remote_bytes: Option<u64>,
    /// The size of the closed segments that are not uploaded yet.
    pub upload_lag_bytes: u64,
    /// Why the last attempt to upload, delete or read failed, until one succeeds.
    pub error: Option<String>,
    /// For how long attempts have failed, in milliseconds.
    #[serde(default)]
    pub failing_ms: u64,
    /// Whether some of the records before the local start cannot be read.
    #[serde(default)]
    pub is_unreadable: bool,
    /// Whether nothing is uploaded until `odeon topic restore --take-over` is run: the cluster is recovered, another
    /// one owns the objects, or the store has records that are not in this log.
    #[serde(default)]
    pub needs_take_over: bool,
}

impl TieredStats {
    /// The released name of [`crate::tags::TIERED_STORAGE`].
    #[doc(hidden)]
    pub const TAG: u32 = crate::tags::TIERED_STORAGE;
}
