//! The settings that a log honours. They can change while it is open.

use odeon_model::config::Tiering;

/// When an append counts as durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SyncMode {
    /// An append is durable after an fsync.
    #[default]
    Durable,
    /// An append is durable once it is written, which relies on the page cache and the other replicas.
    PageCache,
}

/// The settings of one log. The names and defaults are those of Kafka's topic configs.
#[derive(Debug, Clone, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is closed before it grows beyond this.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment is closed once its records span this time, or its first record was written this
    /// long ago.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: the maximum jitter that is subtracted from `segment_ms` for each segment.
    pub segment_jitter_ms: i64,
    /// `index.interval.bytes`: the number of bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `segment.index.bytes`: a segment is closed when an index reaches this size.
    pub segment_index_bytes: u32,
    /// `retention.ms`; below 0 is unlimited.
    pub retention_ms: i64,
    /// `message.timestamp.after.max.ms`: a timestamp in the future postpones retention and compaction by at most
    /// this time after the record was written.
    pub timestamp_after_max_ms: i64,
    /// `retention.bytes`; below 0 is unlimited.
    pub retention_bytes: i64,
    /// Whether `cleanup.policy` includes `delete`. If not, retention deletes only segments below the log start.
    pub delete: bool,
    /// Whether `cleanup.policy` includes `compact`.
    pub compact: bool,
    /// The offset in each of the topic's partitions at which compaction stops. An unlisted one is not compacted.
    pub compaction_limits: Option<std::sync::Arc<[i64]>>,
    /// `min.cleanable.dirty.ratio`: a log is compacted once its uncompacted fraction exceeds this.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: records younger than this are not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: records older than this are compacted regardless of the dirty ratio.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones and markers are kept after their first compaction.
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`: how long a removed segment stays as `.deleted`.
    pub file_delete_delay_ms: i64,
    /// `producer.id.expiration.ms`: an idle producer is forgotten after this.
    pub producer_id_expiration_ms: i64,
    /// The durability mode.
    pub sync: SyncMode,
    /// With tiered storage, retention applies the local limits, only below the tiered end, and keeps the log start.
    pub tiering: Option<Tiering>,
}

impl Default for LogConfig {
    fn default() -> Self {
        const DAY_MS: i64 = 24 * 60 * 60 * 1000;
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            retention_ms: 7 * DAY_MS,
            timestamp_after_max_ms: 60 * 60 * 1000,
            retention_bytes: -1,
            delete: true,
            compact: false,
            compaction_limits: None,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: DAY_MS,
            file_delete_delay_ms: 60_000,
            producer_id_expiration_ms: DAY_MS,
            sync: SyncMode::Durable,
            tiering: None,
        }
    }
}

impl LogConfig {
    pub(crate) fn compaction_limit(&self, partition: i32) -> i64 {
        self.compaction_limits.as_ref().map_or(i64::MAX, |limits| {
            let limit = usize::try_from(partition).ok().and_then(|at| limits.get(at));
            limit.copied().unwrap_or(0)
        })
    }

    pub(crate) fn max_index_entries(&self) -> u64 {
        u64::from(self.segment_index_bytes / 8).max(1)
    }

    /// One entry is kept free for closing the segment.
    pub(crate) fn max_time_entries(&self) -> u64 {
        u64::from(self.segment_index_bytes / 12).max(2) - 1
    }

    /// The age at which the segment at `base_offset` is closed. The jitter follows from the seed, so
    /// that many logs started together do not roll together, and a restart changes nothing.
    pub(crate) fn roll_age_ms(&self, seed: u64, base_offset: i64) -> i64 {
        let range = self.segment_jitter_ms.min(self.segment_ms);
        if range <= 0 {
            return self.segment_ms;
        }
        let mixed = (seed ^ base_offset.unsigned_abs()).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let jitter = (mixed ^ (mixed >> 29)) % range.unsigned_abs();
        self.segment_ms - i64::try_from(jitter).unwrap_or(0)
    }
}
