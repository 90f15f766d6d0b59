//! One client's session: its partitions in fetch order, the state last reported, and which partitions are due. Pure.
//!
//! A fetch reads only the partitions that are *due*. A partition stops being due when a fetch finds it idle, and is
//! due again when the client changes it or when it is [woken](Session::wake). If every change of a partition's
//! offsets or error wakes it, the responses are the same as if every fetch read every partition.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use odeon_model::Uuid;

/// A topic as a fetch request names it: by id since version 13, by name before.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TopicRef {
    /// Empty when the request names ids. Shared: a request may have a million partitions.
    pub name: Arc<str>,
    /// Zero when the request uses names.
    pub id: Uuid,
}

/// A client's fetch parameters for one partition.
#[derive(Debug, Clone, PartialEq)]
pub struct Wanted {
    /// The topic.
    pub topic: TopicRef,
    /// The partition's index.
    pub partition: i32,
    /// The first offset to read.
    pub fetch_offset: i64,
    /// The size limit. At least one batch is returned regardless.
    pub max_bytes: i32,
    /// The client's idea of the leader epoch, -1 for none.
    pub current_leader_epoch: i32,
    /// The epoch of the last record the client has, -1 for none.
    pub last_fetched_epoch: i32,
}

/// The state last reported to the client, so that unchanged partitions can be omitted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reported {
    /// The high watermark.
    pub high_watermark: i64,
    /// The last stable offset.
    pub last_stable_offset: i64,
    /// The log start offset.
    pub log_start_offset: i64,
    /// The error code.
    pub error_code: i16,
}

impl Reported {
    /// The offset up to which a client may read, with `read_committed` isolation or without.
    pub fn readable_end(self, committed: bool) -> i64 {
        match committed {
            true => self.last_stable_offset,
            false => self.high_watermark,
        }
    }
}

/// What a fetch found in one partition.
#[derive(Debug, Clone, Copy)]
pub struct Found {
    /// The partition's offsets and error.
    pub reported: Reported,
    /// Whether there are records, a diverging epoch or a preferred replica to send.
    pub has_payload: bool,
    /// Whether the fetch has `read_committed` isolation.
    pub committed: bool,
}

impl Found {
    /// Whether reading again finds the same until the partition changes. Records that did not fit are still to be
    /// sent, and an offset beyond the high watermark depends on the log end, which wakes no consumer.
    fn is_idle(self, fetch_offset: i64) -> bool {
        let caught_up = self.reported.readable_end(self.committed)..=self.reported.high_watermark;
        !self.has_payload && self.reported.error_code == 0 && caught_up.contains(&fetch_offset)
    }
}

/// Identifies a partition within its session. Never reused.
pub type EntryId = u64;

/// One partition of a session.
#[derive(Debug)]
pub(super) struct Entry<W> {
    pub(super) wanted: Wanted,
    pub(super) reported: Option<Reported>,
    /// Its position in the fetch order.
    pub(super) order: u64,
    /// How the session's owner watches it for changes.
    pub(super) watch: W,
}

/// The partitions of one session.
#[derive(Debug, Default)]
pub(super) struct Session<W> {
    /// The last id or position that was given out.
    counter: u64,
    ids: HashMap<(TopicRef, i32), EntryId>,
    entries: BTreeMap<EntryId, Entry<W>>,
    /// The partitions that the next fetch reads, by their position in the fetch order.
    due: BTreeMap<u64, EntryId>,
}

impl<W: Default> Session<W> {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds a partition at the end of the fetch order, or changes one. It is due.
    pub(super) fn put(&mut self, wanted: Wanted) {
        let key = (wanted.topic.clone(), wanted.partition);
        let id = *self.ids.entry(key).or_insert_with(|| {
            self.counter += 1;
            self.counter
        });
        let entry = self.entries.entry(id).or_insert_with(|| Entry {
            wanted: wanted.clone(),
            reported: None,
            order: id,
            watch: W::default(),
        });
        entry.wanted = wanted;
        self.due.insert(entry.order, id);
    }

    pub(super) fn forget(&mut self, topic: &TopicRef, partition: i32) {
        let id = self.ids.remove(&(topic.clone(), partition));
        if let Some(entry) = id.and_then(|id| self.entries.remove(&id)) {
            self.due.remove(&entry.order);
        }
    }

    /// Makes a partition due. Returns it, and whether it was idle; `None` if it has been forgotten.
    pub(super) fn wake(&mut self, id: EntryId) -> Option<(&mut Entry<W>, bool)> {
        let entry = self.entries.get_mut(&id)?;
        let was_idle = self.due.insert(entry.order, id).is_none();
        Some((entry, was_idle))
    }

    /// Makes every partition due, and resets its watch.
    pub(super) fn wake_all(&mut self) {
        for (id, entry) in &mut self.entries {
            entry.watch = W::default();
            self.due.insert(entry.order, *id);
        }
    }

    /// Maps the partitions that are due, in fetch order.
    pub(super) fn map_due<T>(
        &mut self,
        mut map: impl FnMut(EntryId, &mut Entry<W>) -> T,
    ) -> Vec<T> {
        let mut mapped = Vec::with_capacity(self.due.len());
        for id in self.due.values() {
            mapped.extend(self.entries.get_mut(id).map(|entry| map(*id, entry)));
        }
        mapped
    }

    /// Records what a fetch found in a partition that was due. Returns whether an incremental response must include
    /// it: it has a payload, an error, or offsets that the client was not told yet.
    pub(super) fn settle(&mut self, id: EntryId, found: Found) -> bool {
        let Some(entry) = self.entries.get_mut(&id) else {
            return true;
        };
        let has_changed = entry.reported != Some(found.reported);
        // An error is repeated until it is gone, so it never counts as reported.
        entry.reported = (found.reported.error_code == 0).then_some(found.reported);
        if found.has_payload {
            self.due.remove(&entry.order);
            self.counter += 1;
            entry.order = self.counter;
            self.due.insert(entry.order, id);
        } else if found.is_idle(entry.wanted.fetch_offset) {
            self.due.remove(&entry.order);
        }
        found.has_payload || has_changed
    }
}

#[cfg(test)]
mod tests;
