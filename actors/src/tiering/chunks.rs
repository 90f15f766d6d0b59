//! The table of cached chunks, and the rules for their size and eviction. Does no I/O.
//!
//! A chunk is a run of blocks of one segment. It waits for memory in order of arrival, and is not evicted before its
//! reader has had time to read it. More readers than the cache can hold therefore take turns, and all make progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Permit, TaskGuard};
use odeon_model::{LeaderEpoch, Offset, PartitionId, TopicId};

use super::TieringError;
use super::span::Downloaded;

/// The size of a chunk while there are few readers.
pub(super) const CHUNK_BYTES: usize = 4 << 20;
const CHUNKS_MAX: usize = 1_024;
/// How long an unread chunk is safe from eviction after it was last requested.
const HOLD: Duration = Duration::from_secs(5);
/// How long an unused chunk stays if its memory is not needed.
const IDLE: Duration = Duration::from_secs(300);
/// How long a failure is repeated before the download is retried.
const RETRY: Duration = Duration::from_secs(1);

/// A partition in one leader epoch, and the chunk's first offset.
pub(super) type Key = ((TopicId, PartitionId, LeaderEpoch), Offset);

#[derive(Debug)]
pub(super) enum State {
    /// It waits for its segment's index, or for memory.
    Queued,
    Downloading,
    Ready {
        content: Arc<Downloaded>,
        _memory: Permit,
    },
    Failed(TieringError),
}

#[derive(Debug)]
pub(super) struct Chunk {
    /// Distinguishes it from an evicted chunk with the same key.
    pub(super) id: u64,
    /// The offset after it. Until the index is loaded, that is the segment's end.
    pub(super) end: Offset,
    /// The memory that it has or waits for.
    pub(super) bytes: usize,
    pub(super) state: State,
    pub(super) used_at: Duration,
    /// Whether a reader has reached its end, or has been given its error.
    pub(super) is_consumed: bool,
    pub(super) _download: TaskGuard<()>,
}

#[derive(Debug)]
pub(super) struct Chunks {
    capacity: usize,
    pub(super) all: BTreeMap<Key, Chunk>,
}

impl Chunks {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, all: BTreeMap::new() }
    }

    /// Returns the chunk that covers an offset, and notes that it is still needed.
    pub(super) fn find(&mut self, (partition, offset): Key, now: Duration) -> Option<&mut Chunk> {
        let (_, chunk) = self.all.range_mut((partition, 0)..=(partition, offset)).next_back()?;
        if chunk.end <= offset {
            return None;
        }
        if !matches!(chunk.state, State::Failed(_)) {
            chunk.used_at = now;
        }
        Some(chunk)
    }

    /// Returns the number and the size of the chunks that readers are about to read.
    fn demand(&self, now: Duration) -> (usize, usize) {
        let unread = self.all.values().filter(|one| !one.is_consumed && now < one.used_at + HOLD);
        unread.fold((0, 0), |(count, bytes), one| (count + 1, bytes + one.bytes))
    }

    /// Returns the size for a new chunk, which shrinks as more readers share the cache.
    pub(super) fn chunk_bytes(&self, now: Duration) -> usize {
        (self.capacity / 2 / self.demand(now).0.max(4)).min(CHUNK_BYTES)
    }

    pub(super) fn is_full(&self) -> bool {
        self.all.len() >= CHUNKS_MAX
    }

    /// Returns whether reading ahead leaves half of the cache to readers that are waiting.
    pub(super) fn may_read_ahead(&self, now: Duration) -> bool {
        let (count, bytes) = self.demand(now);
        !self.is_full() && count < CHUNKS_MAX / 16 && bytes < self.capacity / 2
    }

    /// Drops expired chunks, and as many others as the queued ones need: first those that were read, then those that
    /// were not requested for the longest time.
    pub(super) fn evict(&mut self, now: Duration) {
        self.all.retain(|_, one| match one.state {
            State::Failed(_) if one.is_consumed => now < one.used_at + RETRY,
            _ => now < one.used_at + IDLE,
        });
        let mut bytes: usize = self.all.values().map(|one| one.bytes).sum();
        while bytes > self.capacity || self.is_full() {
            let evictable = self.all.iter().filter(|(_, one)| {
                !matches!(one.state, State::Downloading)
                    && (one.is_consumed || now >= one.used_at + HOLD)
            });
            // Of the unread chunks, those that were not downloaded go first.
            let rank = |one: &Chunk| {
                (!one.is_consumed, matches!(one.state, State::Ready { .. }), one.used_at)
            };
            let Some((&key, victim)) = evictable.min_by_key(|(_, one)| rank(one)) else {
                break;
            };
            // A chunk that is larger than the cache stays until another needs the memory.
            if victim.bytes == bytes && !victim.is_consumed && !self.is_full() {
                break;
            }
            bytes -= victim.bytes;
            self.all.remove(&key);
        }
    }
}
