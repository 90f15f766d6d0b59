//! Typed reads of a task's stores. The runtime and the test driver supply the stores, and choose the task.

use std::any::{Any, TypeId, type_name};
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::Stores;
use crate::engine::output::key_hash;
use crate::key::encoded;
use crate::state::codec::{Reader, timed_value, undecodable, window_key};
use crate::state::versions::{version, versions_until};
use crate::topic::KeyPartitioner;
use crate::topology::QueryKind;
use crate::{
    BoxError, Error, Key, PartitionCounts, StoreId, StoreInfo, Stored, Topology, Windowed,
};

/// How many rows a query reads at a time.
const PAGE: usize = 512;

/// Decodes a row of a store that has a layout of its own.
pub(crate) type ReadRow<V> = fn(&[u8]) -> Result<V, BoxError>;

/// A range of keys as the first encoded key in it and the first after it.
pub(crate) fn byte_range<K: Key>(keys: &impl RangeBounds<K>) -> (Vec<u8>, Option<Vec<u8>>) {
    let after = |key| [encoded(key), vec![0]].concat();
    let from = match keys.start_bound() {
        Bound::Included(key) => encoded(key),
        Bound::Excluded(key) => after(key),
        Bound::Unbounded => Vec::new(),
    };
    let to = match keys.end_bound() {
        Bound::Included(key) => Some(after(key)),
        Bound::Excluded(key) => Some(encoded(key)),
        Bound::Unbounded => None,
    };
    (from, to)
}

macro_rules! query {
    ($(#[$doc:meta])* $name:ident, $method:ident, $kind:ident) => {
        $(#[$doc])*
        pub struct $name<K, V> {
            id: StoreId,
            info: StoreInfo,
            partitioner: Option<Arc<dyn Any + Send + Sync>>,
            types: PhantomData<fn() -> (K, V)>,
        }

        impl<K, V> Clone for $name<K, V> {
            fn clone(&self) -> Self {
                Self { id: self.id, info: self.info.clone(), partitioner: self.partitioner.clone(), types: PhantomData }
            }
        }

        impl<K, V> fmt::Debug for $name<K, V> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($name)).field(&self.info.name).finish()
            }
        }

        impl Topology {
            $(#[$doc])*
            ///
            /// # Errors
            /// If there is no such store, or it is of another kind or has other types.
            pub fn $method<K: Key, V: Stored>(&self, name: &str) -> Result<$name<K, V>, Error> {
                let types = (TypeId::of::<(K, V)>(), type_name::<(K, V)>());
                let id = self.queryable(name, QueryKind::$kind, types)?;
                let info = self.description.stores[id].clone();
                let partitioner = self.description.topics[info.keyed_like].partitioner.clone();
                Ok($name { id, info, partitioner, types: PhantomData })
            }
        }

        impl<K: Key, V: Stored> $name<K, V> {
            /// The store.
            pub fn store(&self) -> StoreId {
                self.id
            }

            /// The partition of the task that has a key.
            pub fn partition(&self, key: &K, partitions: &PartitionCounts) -> i32 {
                let declared = self.partitioner.as_ref().and_then(|any| any.downcast_ref::<KeyPartitioner<K>>());
                let hash = declared.map_or_else(|| key_hash(K::partition_bytes(&encoded(key))), |choose| choose(key));
                (hash % partitions.of_topic(self.info.keyed_like)).cast_signed()
            }

            fn decoded<T>(&self, result: Result<T, BoxError>) -> Result<T, Error> {
                result.map_err(|error| match error.downcast_ref::<Error>() {
                    Some(outage @ Error::Unavailable(_)) => outage.clone(),
                    _ => undecodable(&self.info.name, &error),
                })
            }
        }
    };
}

query! {
    /// Reads the store of a table, an aggregation without windows, a processor or a global table.
    KeyValueQuery, key_value_store, KeyValue
}
query! {
    /// Reads the store of a windowed aggregation. `K` is the key without its window.
    WindowQuery, window_store, Windows
}
query! {
    /// Reads the store of a versioned table.
    VersionedQuery, versioned_store, Versioned
}

impl Topology {
    fn queryable(
        &self,
        name: &str,
        kind: QueryKind,
        (types, names): (TypeId, &str),
    ) -> Result<StoreId, Error> {
        let stores = &self.description.stores;
        let Some(id) = self.description.store(name) else {
            let known: Vec<&str> = stores
                .iter()
                .filter(|store| store.query.is_some())
                .map(|store| &*store.name)
                .collect();
            return Err(Error::Usage(format!(
                "there is no store {name:?}; the stores are: {}",
                known.join(", ")
            )));
        };
        let problem = match stores[id].query {
            Some(found) if found == (kind, types) => return Ok(id),
            Some((found, _)) if found == kind => {
                format!("does not have the key and value types {names}")
            }
            Some(_) => format!("is of another kind: {}", stores[id].layout),
            None => "is internal to an operator, and cannot be queried".to_owned(),
        };
        Err(Error::Usage(format!("store {name} {problem}")))
    }
}

impl<K: Key, V: Stored> KeyValueQuery<K, V> {
    fn value(&self, bytes: &Bytes) -> Result<V, BoxError> {
        match self.info.global_topic::<K, V>() {
            Some(topic) => topic.format.decode(bytes),
            None => {
                match self.info.read_row.as_ref().and_then(|any| any.downcast_ref::<ReadRow<V>>()) {
                    Some(read) => read(bytes),
                    None => timed_value(bytes).map(|(value, _)| value),
                }
            }
        }
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// If the store fails, or the row does not decode.
    pub fn get(&self, stores: &dyn Stores, key: &K) -> Result<Option<V>, Error> {
        self.decoded(
            stores.get(self.id, &encoded(key))?.map(|bytes| self.value(&bytes)).transpose(),
        )
    }

    /// Returns the first `limit` rows in a range of keys, in the order of the encoded keys.
    ///
    /// # Errors
    /// If the store fails, or a row does not decode.
    pub fn range(
        &self,
        stores: &dyn Stores,
        keys: impl RangeBounds<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>, Error> {
        let (from, to) = byte_range(&keys);
        if to.as_ref().is_some_and(|to| *to <= from) {
            return Ok(Vec::new());
        }
        let rows = stores.scan(self.id, &from, to.as_deref(), limit)?;
        self.decoded(
            rows.iter().map(|(key, value)| Ok((K::decode(key)?, self.value(value)?))).collect(),
        )
    }
}

impl<K: Key, V: Stored> VersionedQuery<K, V> {
    /// Returns the newest value of a key.
    ///
    /// # Errors
    /// If the store fails, or the row does not decode.
    pub fn get(&self, stores: &dyn Stores, key: &K) -> Result<Option<V>, Error> {
        self.get_as_of(stores, key, i64::MAX)
    }

    /// Returns the value that a key had at a time. Before the table's history it may be missing.
    ///
    /// # Errors
    /// If the store fails, or the row does not decode.
    pub fn get_as_of(&self, stores: &dyn Stores, key: &K, time: i64) -> Result<Option<V>, Error> {
        let (from, to) = versions_until(key, time);
        let found = self.decoded(
            stores.scan(self.id, &from, to.as_deref(), 1)?.first().map(version).transpose(),
        )?;
        Ok(found.and_then(|(value, written)| value.filter(|_| written <= time)))
    }
}

/// The first and the last time of a range.
fn time_range(times: &impl RangeBounds<i64>) -> (i64, i64) {
    let first = match times.start_bound() {
        Bound::Included(time) => *time,
        Bound::Excluded(time) => time.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let last = match times.end_bound() {
        Bound::Included(time) => *time,
        Bound::Excluded(time) => time.saturating_sub(1),
        Bound::Unbounded => i64::MAX,
    };
    (first.max(0), last)
}

impl<K: Key, V: Stored> WindowQuery<K, V> {
    fn row(&self, key: &[u8], value: &[u8]) -> Result<(Windowed<K>, V), Error> {
        self.decoded(window_key(key).and_then(|key| Ok((key, timed_value(value)?.0))))
    }

    /// Returns a key's windows that start in a range of times, in the order of their ends.
    ///
    /// It seeks once for each distinct window in the store, so for sliding windows and sessions its cost grows
    /// with the rows of all keys.
    ///
    /// # Errors
    /// If the store fails, or a row does not decode.
    pub fn fetch(
        &self,
        stores: &dyn Stores,
        key: &K,
        starts: impl RangeBounds<i64>,
    ) -> Result<Vec<(Windowed<K>, V)>, Error> {
        let ((first, last), key) = (time_range(&starts), encoded(key));
        let (mut from, mut found) = (first.to_be_bytes().to_vec(), Vec::new());
        while let Some((next, _)) = stores.scan(self.id, &from, None, 1)?.first() {
            let Some(window) = next.get(..16) else {
                from = [next, &[0][..]].concat();
                continue;
            };
            let start = self.decoded(Reader(&window[8..]).time())?;
            if (first..=last).contains(&start) {
                let row = [window, &key].concat();
                found.extend(
                    stores.get(self.id, &row)?.map(|value| self.row(&row, &value)).transpose()?,
                );
            }
            from = [&window[..8], &start.saturating_add(1).to_be_bytes()].concat();
        }
        Ok(found)
    }

    /// Returns the first `limit` windows of all keys that start in a range of times, in the order of their ends.
    ///
    /// # Errors
    /// If the store fails, or a row does not decode.
    pub fn fetch_all(
        &self,
        stores: &dyn Stores,
        starts: impl RangeBounds<i64>,
        limit: usize,
    ) -> Result<Vec<(Windowed<K>, V)>, Error> {
        let (first, last) = time_range(&starts);
        let (mut from, mut found) = (first.to_be_bytes().to_vec(), Vec::new());
        loop {
            let rows = stores.scan(self.id, &from, None, PAGE)?;
            for (key, value) in rows.iter().filter(|(key, _)| key.len() >= 16) {
                if found.len() == limit {
                    return Ok(found);
                }
                if (first..=last).contains(&self.decoded(Reader(&key[8..]).time())?) {
                    found.push(self.row(key, value)?);
                }
            }
            match rows.get(PAGE - 1) {
                Some((key, _)) => from = [key, &[0][..]].concat(),
                None => return Ok(found),
            }
        }
    }
}
