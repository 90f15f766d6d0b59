//! How an engine and queries read the state that earlier bundles wrote.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::Bundle;
use crate::{Error, StoreId};

/// Read access to the stores of one task and to the global tables.
///
/// An engine must see the changes of every bundle that it has sealed; it keeps only those of its open
/// bundle. A query sees committed changes only. Expired rows may or may not be returned.
pub trait Stores {
    /// Returns the value of a key.
    ///
    /// # Errors
    /// If the store cannot be read.
    fn get(&self, store: StoreId, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Returns the first `limit` rows with `from <= key < to`, in ascending order of their keys.
    /// Fewer than `limit` rows means that there are no more.
    ///
    /// # Errors
    /// If the store cannot be read.
    fn scan(
        &self,
        store: StoreId,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error>;
}

/// Stores in memory.
#[derive(Debug, Clone, Default)]
pub struct MemoryStores {
    stores: BTreeMap<StoreId, BTreeMap<Bytes, Bytes>>,
}

impl MemoryStores {
    /// Applies a changelog record. `None` deletes the row.
    pub fn put(&mut self, store: StoreId, key: &[u8], value: Option<&[u8]>) {
        let rows = self.stores.entry(store).or_default();
        match value {
            Some(value) => rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
            None => rows.remove(key),
        };
    }

    /// Applies the changes of a bundle, and drops the rows that it reports as expired.
    pub fn apply(&mut self, bundle: &Bundle) {
        for changes in &bundle.changes {
            for row in &changes.rows {
                self.put(changes.store, &row.key, row.value.as_deref());
            }
            if let (Some(time), Some(rows)) =
                (changes.expired_before, self.stores.get_mut(&changes.store))
            {
                *rows = rows.split_off(&time.to_be_bytes()[..]);
            }
        }
    }

    /// The number of rows of a store.
    pub fn rows(&self, store: StoreId) -> usize {
        self.stores.get(&store).map_or(0, BTreeMap::len)
    }
}

impl Stores for MemoryStores {
    fn get(&self, store: StoreId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.stores.get(&store).and_then(|rows| rows.get(key).cloned()))
    }

    fn scan(
        &self,
        store: StoreId,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let Some(rows) = self.stores.get(&store) else {
            return Ok(Vec::new());
        };
        let rows = rows.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        let rows = rows.take_while(|(key, _)| to.is_none_or(|to| &key[..] < to));
        Ok(rows.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}
