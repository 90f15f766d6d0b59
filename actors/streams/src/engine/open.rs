//! The open bundle: the outputs and the changed rows since the last seal.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::{Bytes, BytesMut};

use super::bundle::OutputEntry;
use super::{Bundle, RowChange, StoreChanges, Stores};
use crate::{Error, StoreId};

const BUFFER_BYTES: usize = 32 << 10;
/// The memory of a changed row besides its key and value.
const ROW_OVERHEAD: usize = size_of::<RowChange>();

/// An expiry notice has the time of this many bundles ago. Without transactions, a changelog can be ahead of the
/// committed offsets by the bundles in flight, and a replay of their input needs the rows that they expired.
const NOTICE_LAG: usize = 8;

#[derive(Default)]
struct OpenStore {
    rows: BTreeMap<Bytes, (Option<Bytes>, i64)>,
    /// Rows that the cache wrote and still holds, so that nothing reads them here. See [`Open::append`].
    appended: Vec<RowChange>,
    expired_before: i64,
    /// The `expired_before` of the last bundles, oldest first.
    reported: VecDeque<i64>,
    /// The time of the last expiry notice.
    noticed: i64,
}

impl OpenStore {
    fn index_appended(&mut self) {
        let rows = self.appended.drain(..);
        self.rows.extend(rows.map(|row| (row.key, (row.value, row.timestamp))));
    }

    /// Returns the changes for a bundle, if there are any.
    fn seal(&mut self, store: StoreId) -> Option<StoreChanges> {
        let mut rows = self.take_sorted();
        let before = self.reported.back().copied().unwrap_or(0);
        let expired_before = Some(self.expired_before).filter(|time| *time > before);
        self.reported.push_back(self.expired_before);
        if self.reported.len() > NOTICE_LAG
            && let Some(time) = self.reported.pop_front()
            && time > self.noticed
            && !rows.is_empty()
        {
            self.noticed = time;
            let value = Some(Bytes::copy_from_slice(&time.to_be_bytes()));
            rows.insert(0, RowChange { key: Bytes::new(), value, timestamp: 0 });
        }
        (!rows.is_empty() || expired_before.is_some()).then_some(StoreChanges {
            store,
            rows,
            expired_before,
        })
    }

    fn take_sorted(&mut self) -> Vec<RowChange> {
        if self.rows.is_empty() {
            let mut rows = std::mem::take(&mut self.appended);
            // The sort is stable, and `dedup` keeps the first of equal keys, which is now the newest.
            rows.reverse();
            rows.sort_by_cached_key(|row| prefix(&row.key));
            for run in rows.chunk_by_mut(|a, b| prefix(&a.key) == prefix(&b.key)) {
                run.sort_by(|a, b| a.key.cmp(&b.key));
            }
            rows.dedup_by(|a, b| a.key == b.key);
            return rows;
        }
        self.index_appended();
        let rows = std::mem::take(&mut self.rows).into_iter();
        rows.map(|(key, (value, timestamp))| RowChange { key, value, timestamp }).collect()
    }
}

/// The first 16 bytes of a key as a number, which compares much faster than the key.
fn prefix(key: &[u8]) -> u128 {
    let mut bytes = [0; 16];
    let length = key.len().min(16);
    bytes[..length].copy_from_slice(&key[..length]);
    u128::from_be_bytes(bytes)
}

pub(crate) struct Open {
    pub(super) data: Vec<u8>,
    pub(super) outputs: Vec<OutputEntry>,
    stores: Vec<OpenStore>,
    buffer: BytesMut,
    /// The size of the changed rows and of the outputs' headers.
    pub(super) other_bytes: usize,
    /// The estimated size of the changes that the cache holds back.
    pub(crate) dirty_bytes: usize,
    /// How many rows have changed in the caches since the last flush.
    pub(crate) cached_updates: usize,
}

impl Open {
    pub(super) fn new(stores: usize) -> Self {
        Self {
            data: Vec::new(),
            outputs: Vec::new(),
            stores: (0..stores).map(|_| OpenStore::default()).collect(),
            buffer: BytesMut::new(),
            other_bytes: 0,
            dirty_bytes: 0,
            cached_updates: 0,
        }
    }

    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.data.len()
            + self.outputs.len() * size_of::<OutputEntry>()
            + self.other_bytes
            + self.dirty_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.outputs.is_empty() && self.other_bytes == 0
    }

    /// The current end of the outputs.
    pub(crate) fn mark_outputs(&self) -> (usize, usize) {
        (self.outputs.len(), self.data.len())
    }

    /// Removes the outputs after a mark.
    pub(crate) fn truncate_outputs(&mut self, (outputs, bytes): (usize, usize)) {
        self.outputs.truncate(outputs);
        self.data.truncate(bytes);
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if self.buffer.capacity() < bytes.len() {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES.max(bytes.len()));
        }
        self.buffer.extend_from_slice(bytes);
        self.other_bytes += bytes.len();
        self.buffer.split().freeze()
    }

    fn change(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> RowChange {
        self.other_bytes += ROW_OVERHEAD;
        RowChange {
            key: self.copy(key),
            value: value.map(|value| self.copy(value)),
            timestamp: timestamp.max(0),
        }
    }

    pub(crate) fn put(&mut self, store: StoreId, key: &[u8], value: Option<&[u8]>, timestamp: i64) {
        let row = self.change(key, value, timestamp);
        self.index(store);
        self.stores[store].rows.insert(row.key, (row.value, row.timestamp));
    }

    /// Like `put`, but cheaper: `get` and `scan` do not see the row until [`Open::index`] is called.
    pub(crate) fn append(
        &mut self,
        store: StoreId,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
    ) {
        let row = self.change(key, value, timestamp);
        self.stores[store].appended.push(row);
    }

    #[inline]
    pub(crate) fn index(&mut self, store: StoreId) {
        if !self.stores[store].appended.is_empty() {
            self.stores[store].index_appended();
        }
    }

    /// Declares the rows dead whose keys start with a lower time.
    #[inline]
    pub(crate) fn expire(&mut self, store: StoreId, before: i64) {
        let store = &mut self.stores[store];
        store.expired_before = store.expired_before.max(before);
    }

    pub(super) fn get(
        &self,
        below: &dyn Stores,
        store: StoreId,
        key: &[u8],
    ) -> Result<Option<Bytes>, Error> {
        match self.stores[store].rows.get(key) {
            Some((value, _)) => Ok(value.clone()),
            None => below.get(store, key),
        }
    }

    /// Like [`Stores::scan`], with the open changes laid over the rows below.
    pub(super) fn scan(
        &mut self,
        below: &dyn Stores,
        store: StoreId,
        (from, to): (&[u8], Option<&[u8]>),
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        if to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        self.index(store);
        let range = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        let mut open = self.stores[store].rows.range::<[u8], _>(range).peekable();
        let mut lower = below.scan(store, from, to, limit)?;
        if open.peek().is_none() {
            return Ok(lower);
        }
        let (mut rows, mut requested) = (Vec::new(), limit);
        loop {
            let resume = lower.last().filter(|_| lower.len() == requested);
            let resume = resume.map(|(key, _)| [&key[..], &[0]].concat());
            for (key, value) in lower {
                let mut replaced = false;
                while rows.len() < limit
                    && let Some((changed, (value, _))) =
                        open.next_if(|(changed, _)| **changed <= key)
                {
                    replaced = *changed == key;
                    rows.extend(value.clone().map(|value| (changed.clone(), value)));
                }
                if rows.len() == limit {
                    return Ok(rows);
                }
                if !replaced {
                    rows.push((key, value));
                }
            }
            let Some(resume) = resume.filter(|_| rows.len() < limit) else {
                break;
            };
            requested = requested.saturating_mul(2);
            lower = below.scan(store, &resume, to, requested)?;
        }
        let rest = open.filter_map(|(key, (value, _))| Some((key.clone(), value.clone()?)));
        rows.extend(rest.take(limit - rows.len()));
        Ok(rows)
    }

    pub(super) fn seal(&mut self) -> Bundle {
        let bytes = self.bytes();
        let stores = self.stores.iter_mut().enumerate();
        let changes = stores.filter_map(|(id, store)| store.seal(id)).collect();
        self.other_bytes = 0;
        // The next bundle is probably of a similar size.
        let (data, outputs) =
            (Vec::with_capacity(self.data.len()), Vec::with_capacity(self.outputs.len()));
        Bundle {
            data: std::mem::replace(&mut self.data, data).into(),
            outputs: std::mem::replace(&mut self.outputs, outputs),
            changes,
            bytes,
            ..Bundle::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::engine::MemoryStores;

    proptest! {
        #[test]
        fn scans_and_sealed_changes_match_a_single_map(
            old in prop::collection::vec(0..20_u8, 0..20),
            changes in prop::collection::vec((0..20_u8, any::<Option<u8>>()), 0..30),
            (from, to, limit, scan) in (0..20_u8, 0..21_u8, 1..8_usize, any::<bool>()),
        ) {
            let mut below = MemoryStores::default();
            old.iter().for_each(|key| below.put(0, &[*key], Some(b"old")));
            let (mut model, mut open) = (below.clone(), Open::new(1));
            for (key, value) in &changes {
                let value = value.as_ref().map(std::slice::from_ref);
                model.put(0, &[*key], value);
                open.append(0, &[*key], value, 0);
            }
            if scan {
                let rows = open.scan(&below, 0, (&[from], Some(&[to])), limit)?;
                prop_assert_eq!(rows, model.scan(0, &[from], Some(&[to]), limit)?);
            }
            let bundle = open.seal();
            prop_assert!(bundle.changes.iter().all(|store| store.rows.is_sorted_by(|a, b| a.key < b.key)));
            below.apply(&bundle);
            prop_assert_eq!(below.scan(0, &[], None, 99)?, model.scan(0, &[], None, 99)?);
        }
    }
}
