//! Reads through the layers of a task's state: sealed bundles, committed changes, and the file.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use odeon_kernel::locks;
use redb::ReadableTable;

use super::changes::{Changes, ROW_BYTES, SmallBytes};
use super::file::{FileError, Snapshot, Table, guarded};
use crate::engine::{Bundle, RowChange, Stores};
use crate::{Error, StoreId, TopicId};

/// A layer's rows from some key on, in ascending order. `None` is a deletion.
type Rows<'a> = Box<dyn Iterator<Item = Result<(Bytes, Option<Bytes>), FileError>> + 'a>;

/// The committed state of a task. The default is that of a task whose state is not open.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Committed {
    snapshot: Snapshot,
    changes: BTreeMap<StoreId, Changes>,
    /// Rows whose keys start with a lower time are dropped at the next checkpoint.
    expired_before: BTreeMap<StoreId, i64>,
    input_offsets: Vec<(TopicId, i64)>,
    is_readable: bool,
    is_corrupt: AtomicBool,
}

impl Committed {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        Self { snapshot, ..Self::default() }
    }

    /// Whether queries may read it: it is open and not being restored.
    pub(in crate::runtime) fn is_readable(&self) -> bool {
        self.is_readable
    }

    pub(in crate::runtime) fn set_readable(&mut self, is_readable: bool) {
        self.is_readable = is_readable;
    }

    /// The committed input offsets that produced this state. Empty unless the task is active.
    pub(in crate::runtime) fn input_offsets(&self) -> &[(TopicId, i64)] {
        &self.input_offsets
    }

    pub(in crate::runtime) fn set_input_offsets(&mut self, offsets: &[(TopicId, i64)]) {
        offsets.clone_into(&mut self.input_offsets);
    }

    /// Returns about how much memory a new row like this one takes, in bytes.
    pub(super) fn put(&mut self, store: StoreId, key: &[u8], value: Option<&[u8]>) -> usize {
        let (key, value) = (SmallBytes::new(key), value.map(SmallBytes::new));
        let bytes = ROW_BYTES + key.heap_bytes() + value.as_ref().map_or(0, SmallBytes::heap_bytes);
        self.changes.entry(store).or_default().insert(key, value);
        bytes
    }

    pub(super) fn expire(&mut self, store: StoreId, before: i64) {
        if before <= self.expired_before(store).unwrap_or(0) {
            return;
        }
        self.expired_before.insert(store, before);
        if let Some(changes) = self.changes.get_mut(&store) {
            *changes = changes.split_off(&before.to_be_bytes()[..]);
        }
    }

    pub(super) fn expired_before(&self, store: StoreId) -> Option<i64> {
        self.expired_before.get(&store).copied()
    }

    /// The smallest key that has not expired. Below it, the file may have rows whose newer changes were dropped.
    fn floor(&self, store: StoreId) -> Option<[u8; 8]> {
        self.expired_before(store).map(i64::to_be_bytes)
    }

    pub(super) fn changes(&self) -> &BTreeMap<StoreId, Changes> {
        &self.changes
    }

    pub(super) fn clear_changes(&mut self) {
        self.changes.clear();
    }

    /// Switches to a snapshot that has all changes.
    pub(super) fn replace_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = snapshot;
        self.changes.clear();
    }

    /// Remembers corruption, so that the file is deleted when it is closed.
    pub(super) fn note(&self, error: FileError) -> FileError {
        self.is_corrupt.fetch_or(error.is_corruption(), Ordering::Relaxed);
        error
    }

    pub(super) fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Ordering::Relaxed)
    }

    fn read<T>(
        &self,
        store: StoreId,
        read: impl FnOnce(&Table) -> Result<T, FileError>,
    ) -> Result<T, Error> {
        let Some((name, table)) = self.snapshot.get(&store) else {
            return Err(Error::Runtime("a state store was read after it was closed".to_owned()));
        };
        guarded(|| read(table)).map_err(|error| Error::Store {
            store: name.clone(),
            reason: self.note(error).to_string(),
        })
    }

    /// Scans with `newer` layers, newest first, on top of the committed state.
    fn scan_below<'a>(
        &self,
        newer: impl Iterator<Item = &'a [RowChange]>,
        store: StoreId,
        (from, to): (&[u8], Option<&[u8]>),
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let floor = self.floor(store);
        let from = floor.as_ref().map_or(from, |floor| from.max(&floor[..]));
        if to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        let range = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        self.read(store, |table| {
            let mut layers: Vec<Rows<'_>> = Vec::new();
            for rows in newer {
                let rows = rows[rows.partition_point(|row| &row.key[..] < from)..].iter();
                let rows = rows.take_while(|row| to.is_none_or(|to| &row.key[..] < to));
                layers.push(Box::new(rows.map(|row| Ok((row.key.clone(), row.value.clone())))));
            }
            if let Some(changes) = self.changes.get(&store) {
                let rows = changes.range::<[u8], _>(range);
                layers.push(Box::new(
                    rows.map(|(key, value)| Ok((copy(key), value.as_deref().map(copy)))),
                ));
            }
            if let Some(table) = table.reaching(from) {
                layers.push(Box::new(table.range(range)?.map(|row| {
                    let (key, value) = row?;
                    Ok((copy(key.value()), Some(copy(value.value()))))
                })));
            }
            merge(layers, limit)
        })
    }
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Returns the first `limit` live rows. Of equal keys, the one in the earliest layer counts.
fn merge(mut layers: Vec<Rows<'_>>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, FileError> {
    let heads = layers.iter_mut().map(|layer| layer.next().transpose());
    let mut heads = heads.collect::<Result<Vec<_>, _>>()?;
    let mut rows = Vec::new();
    while rows.len() < limit {
        let keys =
            heads.iter().enumerate().filter_map(|(index, head)| Some((&head.as_ref()?.0, index)));
        let Some(first) = keys.min().map(|(_, index)| index) else {
            break;
        };
        let next = layers[first].next().transpose()?;
        let Some((key, value)) = std::mem::replace(&mut heads[first], next) else {
            break;
        };
        for (head, layer) in heads.iter_mut().zip(&mut layers).skip(first + 1) {
            if head.as_ref().is_some_and(|(other, _)| *other == key) {
                *head = layer.next().transpose()?;
            }
        }
        rows.extend(value.map(|value| (key, value)));
    }
    Ok(rows)
}

impl Stores for Committed {
    fn get(&self, store: StoreId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.floor(store).is_some_and(|floor| key < &floor[..]) {
            return Ok(None);
        }
        if let Some(value) = self.changes.get(&store).and_then(|changes| changes.get(key)) {
            return Ok(value.as_deref().map(copy));
        }
        self.read(store, |table| match table.reaching(key) {
            Some(table) => Ok(table.get(key)?.map(|value| copy(value.value()))),
            None => Ok(None),
        })
    }

    fn scan(
        &self,
        store: StoreId,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.scan_below(std::iter::empty(), store, (from, to), limit)
    }
}

/// What an active task's engine reads.
pub(in crate::runtime) struct Layers<'a> {
    /// The bundles that are sealed and not yet committed, oldest first.
    pub(in crate::runtime) sealed: &'a VecDeque<Arc<Bundle>>,
    pub(in crate::runtime) committed: &'a Committed,
    pub(in crate::runtime) global: &'a RwLock<Committed>,
}

impl Layers<'_> {
    fn sealed_rows(&self, store: StoreId) -> impl Iterator<Item = &[RowChange]> {
        let changes = self.sealed.iter().rev().flat_map(|bundle| &bundle.changes);
        changes.filter(move |changes| changes.store == store).map(|changes| &changes.rows[..])
    }

    fn is_global(&self, store: StoreId) -> bool {
        !self.committed.snapshot.contains_key(&store)
    }
}

impl Stores for Layers<'_> {
    fn get(&self, store: StoreId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.is_global(store) {
            return locks::read(self.global).get(store, key);
        }
        for rows in self.sealed_rows(store) {
            if let Ok(index) = rows.binary_search_by(|row| row.key[..].cmp(key)) {
                return Ok(rows[index].value.clone());
            }
        }
        self.committed.get(store, key)
    }

    fn scan(
        &self,
        store: StoreId,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        if self.is_global(store) {
            return locks::read(self.global).scan(store, from, to, limit);
        }
        self.committed.scan_below(self.sealed_rows(store), store, (from, to), limit)
    }
}
