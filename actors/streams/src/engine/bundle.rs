//! What goes into an engine and what comes out of it.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odeon_client::RecordHeader;

use crate::durable::activity::Work;
use crate::{StoreId, TopicId};

/// A record of a source topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Input {
    /// The offset.
    pub offset: i64,
    /// The timestamp in milliseconds since the Unix epoch, or -1.
    pub timestamp: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<RecordHeader>,
}

impl Input {
    /// About how much memory the record holds, in bytes.
    pub fn weight(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        size_of::<Self>()
            + length(&self.key)
            + length(&self.value)
            + self.headers.iter().map(header_weight).sum::<usize>()
    }
}

pub(super) fn header_weight(header: &RecordHeader) -> usize {
    size_of::<RecordHeader>() + header.key.len() + header.value.as_ref().map_or(0, Bytes::len)
}

/// Everything that a task did between two seals. It is committed whole or not at all.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Bundle {
    /// The keys and values of the outputs. `data.slice_ref(key)` gives one as `Bytes` without a copy.
    pub data: Bytes,
    pub(crate) outputs: Vec<OutputEntry>,
    /// The changes of each store that has any. Each row is also a record for the store's changelog.
    pub changes: Vec<StoreChanges>,
    /// For each source topic whose position is known, the offset of the next record to process.
    pub offsets: Vec<(TopicId, i64)>,
    /// The task's times, to be committed as the metadata of each offset. At most 4,000 bytes.
    pub metadata: String,
    /// What the task did since the last seal.
    pub counters: Counters,
    /// About how much memory the bundle holds, in bytes.
    pub bytes: usize,
    pub(crate) actors: Work,
}

impl Bundle {
    /// The records for output, repartition and dead-letter topics, in order.
    pub fn outputs(&self) -> impl ExactSizeIterator<Item = Output<'_>> {
        let part = |range: &Option<Range<usize>>| range.clone().map(|range| &self.data[range]);
        self.outputs.iter().map(move |entry| Output {
            topic: entry.topic,
            partition: entry.partition,
            timestamp: entry.timestamp,
            key: part(&entry.key),
            value: part(&entry.value),
            headers: entry.headers.as_deref().map_or(&[], Vec::as_slice),
        })
    }
}

/// The headers of a record, shared by its results. `None` if there are none.
pub(crate) type Headers = Option<Arc<Vec<RecordHeader>>>;

#[derive(Debug, Clone)]
pub(crate) struct OutputEntry {
    pub(crate) topic: TopicId,
    pub(crate) partition: i32,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Range<usize>>,
    pub(crate) value: Option<Range<usize>>,
    pub(crate) headers: Headers,
}

/// A record to write.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Output<'a> {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
    /// The timestamp. It is never negative.
    pub timestamp: i64,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: &'a [RecordHeader],
}

/// The changes of one store in a bundle.
#[derive(Debug, Clone)]
pub struct StoreChanges {
    /// The store.
    pub store: StoreId,
    /// The changed rows in ascending order of their keys, each key once. The first may be an [`expiry_notice`].
    pub rows: Vec<RowChange>,
    /// Rows whose keys start with a lower time than this are never read again, and can be dropped.
    pub expired_before: Option<i64>,
}

/// A changed row, and the changelog record for it. The rows of a bundle share buffers of 32 KiB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChange {
    /// The key.
    pub key: Bytes,
    /// The value. `None` deletes the row.
    pub value: Option<Bytes>,
    /// The timestamp of the changelog record. It is never negative, and restoring does not need it.
    pub timestamp: i64,
}

/// For a changelog record of a store whose rows expire: the time below which rows are dead, if the record is
/// such a notice rather than a row. A notice has an empty key. It lets a restore or a standby drop dead rows.
pub fn expiry_notice(key: &[u8], value: Option<&[u8]>) -> Option<i64> {
    let time = value.filter(|_| key.is_empty())?.try_into().ok()?;
    Some(i64::from_be_bytes(time))
}

/// Why a record was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DropReason {
    /// The operator needs a key, and the record has none.
    NullKey,
    /// The record has no value, and the topic's format is not `Nullable`.
    NullValue,
    /// The topic's time function returned a negative time.
    NegativeTime,
    /// Its windows were closed, or it is older than a versioned table's history.
    Late,
    /// It failed, and the error handler chose to skip it.
    Failed,
}

impl DropReason {
    /// Every reason.
    pub const ALL: &[Self] =
        &[Self::NullKey, Self::NullValue, Self::NegativeTime, Self::Late, Self::Failed];

    /// The value of the metrics' `reason` label.
    pub fn name(self) -> &'static str {
        match self {
            Self::NullKey => "null_key",
            Self::NullValue => "null_value",
            Self::NegativeTime => "negative_time",
            Self::Late => "late",
            Self::Failed => "failed",
        }
    }
}

/// Counts of what a task did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Input records processed.
    pub processed: u64,
    /// Records written to the dead-letter topic.
    pub dead_letters: u64,
    /// Sampled input keys of joins and stores that were not in the partition that murmur2 gives them, and the
    /// commands of durable actors that were forwarded to another partition.
    pub misplaced_keys: u64,
    /// Reads that the cache of decoded values served.
    pub cache_hits: u64,
    /// Reads that it did not serve.
    pub cache_misses: u64,
    /// Attempts of durable actors' calls that failed or timed out.
    pub failed_attempts: u64,
    /// Attempts of durable actors' calls during which their host died or lost the task.
    pub interrupted_attempts: u64,
    pub(crate) dropped: [u64; DropReason::ALL.len()],
}

impl Counters {
    /// Records dropped for a reason.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.dropped[reason as usize]
    }

    /// Adds other counts to these.
    pub fn add(&mut self, other: &Self) {
        self.processed += other.processed;
        self.dead_letters += other.dead_letters;
        self.misplaced_keys += other.misplaced_keys;
        self.failed_attempts += other.failed_attempts;
        self.interrupted_attempts += other.interrupted_attempts;
        self.cache_hits += other.cache_hits;
        self.cache_misses += other.cache_misses;
        for (sum, count) in self.dropped.iter_mut().zip(other.dropped) {
            *sum += count;
        }
    }
}
