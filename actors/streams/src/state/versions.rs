//! The rows of a versioned table.
//!
//! A key is the row's key after its length, then the complement of its time, so that the newest version comes
//! first. The value of a deletion is empty.

use bytes::Bytes;

use super::codec::{Reader, prefix_end, put_sized, put_time, put_value};
use crate::engine::program::{Flow, failed};
use crate::engine::task::{Clock, Task};
use crate::{BoxError, Key, StoreId, Stored};

/// The range of a key's versions that are not after `time`.
pub(crate) fn versions_until(key: &impl Key, time: i64) -> (Vec<u8>, Option<Vec<u8>>) {
    let mut from = Vec::new();
    put_sized(&mut from, key);
    let to = prefix_end(&from);
    put_time(&mut from, !time.max(0));
    (from, to)
}

/// Reads a version: its value unless it is a deletion, and its time.
pub(crate) fn version<V: Stored>(
    (key, value): &(Bytes, Bytes),
) -> Result<(Option<V>, i64), BoxError> {
    let time = !Reader(&key[key.len().saturating_sub(8)..]).time()?;
    Ok(((!value.is_empty()).then(|| Reader(value).value()).transpose()?, time))
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Versions {
    pub(crate) store: StoreId,
    /// The highest time that was written.
    pub(crate) clock: Clock,
    pub(crate) history: i64,
}

impl Versions {
    /// The newest version that is not after `time`.
    pub(crate) fn find<V: Stored>(
        self,
        key: &impl Key,
        time: i64,
        task: &mut Task<'_>,
    ) -> Flow<Option<(Option<V>, i64)>> {
        let (from, to) = versions_until(key, time);
        let rows = task.scan(self.store, &from, to.as_deref(), 1)?;
        rows.first().map(version).transpose().map_err(|error| task.corrupt(self.store, error))
    }

    /// The row as of `time`. Before the history only the newest version counts.
    pub(crate) fn get<V: Stored>(
        self,
        key: &impl Key,
        time: i64,
        task: &mut Task<'_>,
    ) -> Flow<Option<(V, i64)>> {
        let forgotten = time < task.time(self.clock) - self.history;
        let found = self.find(key, if forgotten { i64::MAX } else { time }, task)?;
        Ok(found.and_then(|(value, written)| Some((value?, written)).filter(|_| written <= time)))
    }

    /// Whether the newest version is a value with this time that replaced no other value. As in Kafka Streams, a
    /// deletion with the same time removes that version without taking its place, so it does not end a late one.
    fn is_only_live_version(self, key: &impl Key, time: i64, task: &mut Task<'_>) -> Flow<bool> {
        let (from, to) = versions_until(key, i64::MAX);
        let rows = task.scan(self.store, &from, to.as_deref(), 2)?;
        let at_time = versions_until(key, time).0;
        let is_newest = |(key, value): &(Bytes, Bytes)| *key == at_time && !value.is_empty();
        Ok(rows.first().is_some_and(is_newest) && rows.get(1).is_none_or(|row| row.1.is_empty()))
    }

    /// Adds a version, and deletes the key's versions that were replaced before the history begins.
    pub(crate) fn put<V: Stored>(
        self,
        key: &impl Key,
        value: Option<&V>,
        time: i64,
        task: &mut Task<'_>,
    ) -> Flow {
        let mut encoded = task.buffer();
        value.into_iter().try_for_each(|value| put_value(&mut encoded, value)).map_err(failed)?;
        let row = versions_until(key, time).0;
        task.check_row(self.store, &row, encoded.len())?;
        let is_undone = value.is_none() && self.is_only_live_version(key, time, task)?;
        task.open.put(self.store, &row, (!is_undone).then_some(&encoded), time);
        task.recycle(encoded);
        let oldest = task.observe(self.clock, time) - self.history;
        if oldest < 0 {
            return Ok(());
        }
        let ((from, to), mut in_force) = (versions_until(key, oldest), true);
        task.for_each(self.store, (&from, to.as_deref()), &mut |task, key, _| {
            if !std::mem::take(&mut in_force) {
                task.open.put(self.store, key, None, time);
            }
            Ok(true)
        })
    }
}
