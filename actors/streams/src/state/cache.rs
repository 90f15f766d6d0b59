//! The decoded rows of one store, so that a hot key costs no encoding until its bundle is sealed.
//!
//! A flush passes the changed rows on in the order of their times, so that windows see no needless disorder.
//!
//! Rust cannot measure a value's heap memory. An entry counts as its size in the map, plus twice its encoded length if
//! its type owns memory. A value whose decoded form is much larger than that, such as a map of many small numbers, is
//! underestimated.

use std::any::Any;

use foldhash::fast::RandomState;
use indexmap::IndexMap;
use smallvec::SmallVec;

use super::growth::Growth;
use crate::engine::task::Origin;

pub(crate) type CacheKey = SmallVec<[u8; 32]>;

/// A row, or the knowledge that there is none.
pub(crate) struct Entry<V> {
    pub(crate) value: Option<V>,
    pub(crate) timestamp: i64,
    /// The estimated memory of the entry.
    pub(crate) weight: u32,
    /// The entry's place in [`Cache::dirty`], or `CLEAN`.
    pub(crate) dirty: u32,
    /// Whether the store below has a row for the key.
    pub(crate) stored: bool,
    /// Whether it was used again since it was loaded or since the last eviction.
    pub(crate) used: bool,
}

pub(crate) const CLEAN: u32 = u32::MAX;

/// An entry that has changed since the last flush.
pub(crate) struct Dirty<V> {
    pub(crate) index: usize,
    /// The value at the last flush, if operators downstream need it.
    pub(crate) old: Option<V>,
    /// The record of the last update.
    pub(crate) origin: Origin,
}

pub(crate) struct Cache<V> {
    /// Entries keep their indexes until the next eviction, which happens only between records.
    pub(crate) entries: IndexMap<CacheKey, Entry<V>, RandomState>,
    pub(crate) dirty: Vec<Dirty<V>>,
    /// This cache's part of the open bundle's `dirty_bytes`.
    pub(crate) dirty_bytes: usize,
    /// What an update adds to a row that exists, and to one that does not.
    pub(crate) growth: [Growth; 2],
}

impl<V> Default for Cache<V> {
    fn default() -> Self {
        Self {
            entries: IndexMap::default(),
            dirty: Vec::new(),
            dirty_bytes: 0,
            growth: Default::default(),
        }
    }
}

/// Estimates the memory of an entry from the length of its key and of its encoded value.
///
/// Rust cannot measure the heap memory of a value. Twice the encoded length covers the spare capacity and the
/// allocator's rounding of typical strings and collections; a type that needs no `Drop` has none. The table's
/// own spare capacity is half of its entries on average.
#[inline]
pub(crate) fn weight<V>(key: usize, encoded: usize) -> u32 {
    let entry = (size_of::<(u64, CacheKey, Entry<V>)>() + size_of::<usize>()) * 3 / 2;
    let key = if key > 32 { key } else { 0 };
    let value = if std::mem::needs_drop::<V>() { 2 * encoded } else { 0 };
    u32::try_from(entry + key + value).unwrap_or(u32::MAX)
}

/// A cache without the type of its values.
pub(crate) trait AnyCache: Any + Send {
    fn is_dirty(&self) -> bool;

    /// Evicts clean entries until a fraction of the weight is left, and returns that weight.
    fn shrink(&mut self, keep: f64) -> usize;
}

impl<V: Send + 'static> AnyCache for Cache<V> {
    fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Evicts the entries that were not used again first, and among equals the oldest.
    fn shrink(&mut self, keep: f64) -> usize {
        let mut weights = [0, 0];
        for entry in self.entries.values() {
            weights[usize::from(entry.used)] += entry.weight as usize;
        }
        let total = weights[0] + weights[1];
        let excess = total - ((total as f64 * keep) as usize).min(total);
        let mut evict = [excess, excess.saturating_sub(weights[0])];
        let (mut left, before) = (0, self.entries.len());
        self.entries.retain(|_, entry| {
            let evict = &mut evict[usize::from(std::mem::take(&mut entry.used))];
            let stays = *evict == 0;
            *evict = evict.saturating_sub(entry.weight as usize);
            left += if stays { entry.weight as usize } else { 0 };
            stays
        });
        if self.entries.capacity() > 4 * before.max(64) {
            self.entries.shrink_to(before);
            self.dirty.shrink_to(before);
        }
        left
    }
}
