//! A store of typed rows behind the cache. A stored value is the row's time, then its MessagePack.

use std::any::Any;
use std::marker::PhantomData;

use super::cache::{CLEAN, Cache, CacheKey, Dirty, Entry, weight};
use super::codec::{put_time, put_value, timed_value};
use super::nulls::false_nulls;
use crate::engine::program::{Flow, catch, failed};
use crate::engine::task::{Task, TaskState};
use crate::record::Change;
use crate::{StoreId, Stored};

/// What a changed row adds to a bundle besides its key and value.
const DIRTY_OVERHEAD: usize = 96;

/// Receives each change that a flush writes: the row's key, the change and its time.
pub(crate) type Emit<'a, V> = &'a mut dyn FnMut(&[u8], Change<V>, i64, &mut Task<'_>) -> Flow;

pub(crate) struct Rows<V> {
    pub(crate) store: StoreId,
    /// Whether changes carry the old value, which costs a clone.
    pub(crate) send_old: bool,
    value: PhantomData<fn() -> V>,
}

impl<V> Clone for Rows<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Rows<V> {}

impl<V: Stored> Rows<V> {
    pub(crate) fn new(store: StoreId) -> Self {
        Self { store, send_old: false, value: PhantomData }
    }

    #[inline]
    fn cache(self, task: &mut TaskState) -> &mut Cache<V> {
        let cache = task.caches[self.store].get_or_insert_with(|| Box::new(Cache::<V>::default()));
        let cache: &mut dyn Any = &mut **cache;
        cache.downcast_mut().expect("a store has one type of value")
    }

    /// Brings a row into the cache, and returns its index there, which is valid for the current input record.
    #[inline]
    pub(crate) fn load(self, key: &[u8], task: &mut Task<'_>) -> Flow<usize> {
        if let Some((index, _, entry)) = self.cache(task).entries.get_full_mut(key) {
            entry.used = true;
            task.counters.cache_hits += 1;
            return Ok(index);
        }
        self.load_from_store(key, task)
    }

    fn load_from_store(self, key: &[u8], task: &mut Task<'_>) -> Flow<usize> {
        task.counters.cache_misses += 1;
        let bytes = task.get(self.store, key)?;
        let row = bytes.as_deref().map(timed_value).transpose();
        let row = row.map_err(|error| task.corrupt(self.store, error))?;
        Ok(self.insert(key, row, bytes.map_or(0, |bytes| bytes.len()), task))
    }

    /// Like [`Rows::load`] without reading the store, for a row that is about to be replaced. `may_exist` is
    /// false if the store is known not to have it.
    pub(crate) fn reserve(self, key: &[u8], may_exist: bool, task: &mut Task<'_>) -> usize {
        self.cache(task).entries.get_index_of(key).unwrap_or_else(|| {
            let index = self.insert(key, None, 0, task);
            self.cache(task).entries[index].stored = may_exist;
            index
        })
    }

    /// Like [`Rows::load`], for a key that is not encoded yet.
    #[inline]
    pub(crate) fn load_key(self, key: &impl crate::Key, task: &mut Task<'_>) -> Flow<usize> {
        self.load_with(|buffer| key.encode(buffer), task)
    }

    #[inline]
    pub(crate) fn load_with(
        self,
        write_key: impl FnOnce(&mut Vec<u8>),
        task: &mut Task<'_>,
    ) -> Flow<usize> {
        let mut key = task.buffer();
        write_key(&mut key);
        let index = self.load(&key, task);
        task.recycle(key);
        index
    }

    fn insert(
        self,
        key: &[u8],
        row: Option<(V, i64)>,
        encoded: usize,
        task: &mut TaskState,
    ) -> usize {
        let (value, timestamp) = row.unzip();
        let weight = weight::<V>(key.len(), encoded);
        task.cache_used += weight as usize;
        let (stored, timestamp) = (value.is_some(), timestamp.unwrap_or(-1));
        let entry = Entry { value, timestamp, weight, dirty: CLEAN, stored, used: false };
        self.cache(task).entries.insert_full(CacheKey::from_slice(key), entry).0
    }

    /// The value and the time of a loaded row.
    #[inline]
    pub(crate) fn at(self, index: usize, task: &mut TaskState) -> Option<(&V, i64)> {
        let entry = &self.cache(task).entries[index];
        entry.value.as_ref().map(|value| (value, entry.timestamp))
    }

    #[inline]
    pub(crate) fn get<'t>(
        self,
        key: &impl crate::Key,
        task: &'t mut Task<'_>,
    ) -> Flow<Option<(&'t V, i64)>> {
        let index = self.load_key(key, task)?;
        Ok(self.at(index, task))
    }

    /// Marks a loaded row as changed by the record in progress, and returns it.
    #[inline]
    pub(crate) fn edit(self, index: usize, task: &mut TaskState) -> &mut Entry<V> {
        let origin = task.origin.clone();
        let cache = self.cache(task);
        let (key, entry) = cache.entries.get_index_mut(index).expect("the row was loaded");
        let mut added = 0;
        if entry.dirty == CLEAN {
            let old = if self.send_old { entry.value.clone() } else { None };
            entry.dirty = cache.dirty.len() as u32;
            cache.dirty.push(Dirty { index, old, origin });
            added = DIRTY_OVERHEAD
                + key.len()
                + (entry.weight - weight::<V>(key.len(), 0)) as usize / 2;
            cache.dirty_bytes += added;
        } else {
            cache.dirty[entry.dirty as usize].origin = origin;
        }
        task.open.dirty_bytes += added;
        task.open.cached_updates += usize::from(added > 0);
        &mut self.cache(task).entries[index]
    }

    /// Fails the record in progress if it would make a row too large, or store `Some(None)`. Call it before changing
    /// anything.
    ///
    /// Without an error handler the task stops either way, so the check is left to the flush, which costs nothing.
    #[inline]
    pub(crate) fn check(
        self,
        write_key: impl FnOnce(&mut Vec<u8>, &mut TaskState),
        value: Option<&V>,
        task: &mut TaskState,
    ) -> Flow {
        let Some(value) = value.filter(|_| task.may_skip()) else {
            return Ok(());
        };
        let mut row = task.buffer();
        write_key(&mut row, task);
        let length = row.len();
        rmp_serde::encode::write_named(&mut row, value).map_err(failed)?;
        // The stored form can be a few times as long, but finding it costs a decode.
        if row.len() > task.config.max_record_bytes / 8 || false_nulls(value).map_err(failed)? > 0 {
            row.truncate(length);
            put_value(&mut row, value).map_err(failed)?;
        }
        task.check_row(self.store, &row[..length], size_of::<i64>() + row.len() - length)?;
        task.recycle(row);
        Ok(())
    }

    /// Like [`Rows::check`], for a loaded row.
    #[inline]
    pub(crate) fn check_at(self, index: usize, value: Option<&V>, task: &mut TaskState) -> Flow {
        let write_key = |row: &mut Vec<u8>, task: &mut TaskState| {
            row.extend_from_slice(&self.cache(task).entries.keys()[index]);
        };
        self.check(write_key, value, task)
    }

    /// Replaces a loaded row.
    #[inline]
    pub(crate) fn set(self, index: usize, value: Option<V>, timestamp: i64, task: &mut TaskState) {
        let is_deletion = value.is_none();
        let set = |entry: &mut Entry<V>| (entry.value, entry.timestamp) = (value, timestamp);
        match is_deletion {
            true => set(self.edit(index, task)),
            false => self.update(index, task, set),
        }
    }

    /// Like [`Rows::set`], for a value that was taken out of a row and is therefore counted already. It is assumed
    /// to have grown by the size of the input record.
    pub(crate) fn put_back(self, index: usize, value: V, timestamp: i64, task: &mut TaskState) {
        let entry = self.edit(index, task);
        (entry.value, entry.timestamp) = (Some(value), timestamp);
        if std::mem::needs_drop::<V>() {
            self.grow(index, input_size(task), task);
        }
    }

    /// Changes a loaded row, and estimates its growth. A new row counts at least as much as the input record.
    #[inline]
    fn update(self, index: usize, task: &mut TaskState, change: impl FnOnce(&mut Entry<V>)) {
        if !std::mem::needs_drop::<V>() {
            return change(self.edit(index, task));
        }
        let is_new = self.edit(index, task).value.is_none();
        let least = if is_new { input_size(task) } else { 0 };
        let cache = self.cache(task);
        let entry = &mut cache.entries[index];
        let growth = &mut cache.growth[usize::from(is_new)];
        let size = growth.is_sample().then(|| encoded_size(entry));
        change(entry);
        if let Some(size) = size {
            growth.record(size, encoded_size(entry));
        }
        let bytes = growth.bytes().max(least);
        self.grow(index, bytes, task);
    }

    /// Adds an estimate of encoded bytes to a row. The next flush measures it.
    #[inline]
    fn grow(self, index: usize, bytes: usize, task: &mut TaskState) {
        let cache = self.cache(task);
        let entry = &mut cache.entries[index];
        let before = entry.weight;
        entry.weight = before.saturating_add(u32::try_from(2 * bytes).unwrap_or(u32::MAX));
        let grown = (entry.weight - before) as usize;
        cache.dirty_bytes += bytes;
        task.cache_used += grown;
        task.open.dirty_bytes += bytes;
    }

    /// Folds a record into a loaded row, which gets the larger of the two times. If the record fails and the task
    /// continues, the row is unchanged.
    #[inline]
    pub(crate) fn fold(
        self,
        index: usize,
        time: i64,
        task: &mut TaskState,
        fold: impl FnOnce(Option<V>) -> Option<V>,
    ) -> Flow {
        if task.may_skip() {
            let (value, before) =
                self.at(index, task).map(|(value, time)| (value.clone(), time)).unzip();
            let value = fold(value);
            self.check_at(index, value.as_ref(), task)?;
            self.set(index, value, before.unwrap_or(time).max(time), task);
            return Ok(());
        }
        self.update(index, task, |entry| {
            entry.timestamp = match entry.value {
                Some(_) => entry.timestamp.max(time),
                None => time,
            };
            entry.value = fold(entry.value.take());
        });
        Ok(())
    }

    /// Writes the changed rows to the open bundle, and gives them to `emit` in the order of their times.
    ///
    /// With a cache, a row that was created and deleted since the last flush leaves no trace.
    pub(crate) fn flush(self, task: &mut Task<'_>, mut emit: Option<Emit<'_, V>>) -> Flow {
        let cache = self.cache(task);
        if cache.dirty.is_empty() {
            return Ok(());
        }
        let (mut dirty, bytes) =
            (std::mem::take(&mut cache.dirty), std::mem::take(&mut cache.dirty_bytes));
        if emit.is_some() && dirty.len() > 1 {
            dirty.sort_by_cached_key(|row| cache.entries[row.index].timestamp);
        }
        task.open.dirty_bytes -= bytes;
        let (mut buffer, own, uncached) =
            (task.buffer(), task.origin.clone(), task.config.cache_bytes == 0);
        for Dirty { index, old, origin } in dirty.drain(..) {
            let (key, entry) =
                self.cache(task).entries.get_index_mut(index).expect("dirty rows are not evicted");
            entry.dirty = CLEAN;
            let was_stored = std::mem::replace(&mut entry.stored, entry.value.is_some());
            if !was_stored && !entry.stored && !uncached {
                entry.used = false;
                continue;
            }
            buffer.clear();
            buffer.extend_from_slice(key);
            let (length, timestamp, stored) = (key.len(), entry.timestamp, entry.stored);
            let encoded = catch(|| {
                put_time(&mut buffer, timestamp);
                entry
                    .value
                    .iter()
                    .try_for_each(|value| put_value(&mut buffer, value))
                    .map_err(failed)?;
                Ok(if emit.is_some() { entry.value.clone() } else { None })
            });
            let (key, value) = buffer.split_at(length);
            let after = weight::<V>(length, value.len());
            let before = std::mem::replace(&mut entry.weight, after);
            task.cache_used = task.cache_used + after as usize - before as usize;
            let checked = task.check_row(self.store, key, value.len()).and(encoded);
            let new = checked.map_err(|fault| task.unwritable(self.store, &fault))?;
            if stored || was_stored {
                task.open.append(self.store, key, stored.then_some(value), timestamp);
            }
            if let Some(emit) = &mut emit {
                task.origin = origin;
                emit(key, Change::new(new, old), timestamp, task)?;
            }
        }
        task.origin = own;
        task.recycle(buffer);
        self.cache(task).dirty = dirty;
        Ok(())
    }
}

/// The size of the value of the record in progress, or a guess if there is none.
#[inline]
fn input_size(task: &TaskState) -> usize {
    let input = task.raw.as_ref().and_then(|raw| raw.value.as_ref());
    input.map_or(32, |value| value.len().min(1 << 20))
}

/// The size of a row's encoded value. A value that does not encode is reported by the next flush.
#[cold]
fn encoded_size<V: Stored>(entry: &Entry<V>) -> usize {
    let mut buffer = Vec::new();
    if let Some(value) = &entry.value {
        drop(catch(|| rmp_serde::encode::write_named(&mut buffer, value).map_err(failed)));
    }
    buffer.len()
}
