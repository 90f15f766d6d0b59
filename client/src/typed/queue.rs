//! Decides which records of a partition may be handled. Pure.
//!
//! The oldest record whose key is free starts first. The window runs from the oldest unfinished record to the newest
//! started one, and is limited so that a commit can name every finished record in it. Records are numbered by arrival,
//! since offsets go back when a log is truncated.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use odeon_model::{LeaderEpoch, Offset};

use super::finished::{Finished, MAX_BITS, record_bits};
use crate::ConsumedRecord;

#[cfg(test)]
mod tests;

struct Entry {
    record: ConsumedRecord,
    /// The [`record_bits`] of this record and all earlier ones.
    bits: u64,
    /// The next record with the same key.
    successor: Option<u64>,
}

#[derive(Default)]
pub(super) struct Queue {
    concurrency: usize,
    unfinished: BTreeMap<u64, Entry>,
    /// The newest unfinished record of each key.
    newest: HashMap<Bytes, u64>,
    ready: BTreeSet<u64>,
    running: BTreeSet<u64>,
    /// The running records for which a drain does not wait: they are blocked, or in a backoff.
    waiting: BTreeSet<u64>,
    /// The memory of the unfinished records.
    bytes: usize,
    /// The queue is full from this size on.
    pub(super) fetch_below: usize,
    total_records: u64,
    total_bits: u64,
    /// The offset after the newest record.
    next_offset: Offset,
    /// The offset after the newest finished record.
    finished_end: Offset,
    /// What the partition's previous owner has finished.
    inherited: Finished,
    /// The leader epoch of the newest record.
    epoch: LeaderEpoch,
    /// The first record after the last truncation of the log.
    first_in_log: u64,
    /// The number after the newest record that was started.
    started_end: u64,
    /// During a drain, only records before this one start.
    drain_end: Option<u64>,
}

impl Queue {
    /// `inherited` is the metadata of the commit at `offset`.
    pub(super) fn new(concurrency: usize, offset: Offset, inherited: Finished) -> Self {
        Self { concurrency, next_offset: offset, inherited, ..Self::default() }
    }

    /// Notes the leader epoch of the next records. A later leader may have given finished offsets to other records.
    pub(super) fn enter_epoch(&mut self, epoch: LeaderEpoch) {
        self.epoch = epoch;
        if epoch > self.inherited.epoch {
            self.inherited = Finished::default();
        }
    }

    pub(super) fn push(&mut self, record: ConsumedRecord) {
        let number = self.total_records;
        self.total_records += 1;
        if record.offset < self.next_offset {
            self.first_in_log = number;
            self.finished_end = 0;
            self.inherited = Finished::default();
        }
        self.total_bits += record_bits(record.offset - self.next_offset + 1);
        self.next_offset = record.offset + 1;
        if self.inherited.contains(record.offset) {
            self.finished_end = self.next_offset;
            return;
        }
        self.bytes += record.memory_bytes();
        let previous = record.key.as_ref().and_then(|key| {
            let previous = self.newest.insert(key.clone(), number)?;
            self.unfinished.get_mut(&previous)
        });
        match previous {
            Some(previous) => previous.successor = Some(number),
            None => _ = self.ready.insert(number),
        }
        let entry = Entry { record, bits: self.total_bits, successor: None };
        self.unfinished.insert(number, entry);
    }

    /// Whether a record with these cumulative bits lies beyond the window.
    fn exceeds_window(&self, bits: u64) -> bool {
        let oldest = self.unfinished.values().next();
        oldest.is_some_and(|oldest| bits - oldest.bits >= MAX_BITS)
    }

    fn startable(&self) -> Option<u64> {
        let number = *self.ready.first()?;
        let may_start = self.running.len() < self.concurrency
            && self.drain_end.is_none_or(|end| number < end)
            && !self.exceeds_window(self.unfinished.get(&number)?.bits);
        may_start.then_some(number)
    }

    /// Returns the next record to handle, with its number.
    pub(super) fn start(&mut self) -> Option<(u64, ConsumedRecord)> {
        let number = self.startable()?;
        self.ready.remove(&number);
        self.running.insert(number);
        self.started_end = self.started_end.max(number + 1);
        Some((number, self.unfinished.get(&number)?.record.clone()))
    }

    /// Notes that a running record has failed, and waits for its retry.
    pub(super) fn back_off(&mut self, number: u64) {
        if self.running.contains(&number) {
            self.waiting.insert(number);
        }
    }

    /// Returns whether a record may be retried. During a drain, it is left to the partition's next owner.
    pub(super) fn retry(&mut self, number: u64, is_blocked: bool) -> bool {
        if self.drain_end.is_none() && !is_blocked {
            self.waiting.remove(&number);
        }
        self.drain_end.is_none()
    }

    pub(super) fn finish(&mut self, number: u64) {
        self.running.remove(&number);
        self.waiting.remove(&number);
        let Some(entry) = self.unfinished.remove(&number) else {
            return;
        };
        self.bytes -= entry.record.memory_bytes();
        if number >= self.first_in_log {
            self.finished_end = self.finished_end.max(entry.record.offset + 1);
        }
        if let Some(successor) = entry.successor {
            self.ready.insert(successor);
        } else if let Some(key) = &entry.record.key {
            self.newest.remove(key);
        }
    }

    /// Makes the running records start again, after their actor failed.
    pub(super) fn restart(&mut self) {
        self.ready.append(&mut self.running);
        self.waiting.clear();
    }

    /// From now on, starts only records that are older than a started one. This closes the gaps after the committed
    /// offset, which a consumer that ignores the metadata would repeat.
    pub(super) fn drain(&mut self) {
        self.drain_end.get_or_insert(self.started_end);
    }

    /// From now on, starts no record.
    pub(super) fn halt(&mut self) {
        self.drain_end = Some(0);
    }

    pub(super) fn is_drained(&self) -> bool {
        self.drain_end.is_some()
            && self.running.len() == self.waiting.len()
            && self.startable().is_none()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= self.fetch_below || self.exceeds_window(self.total_bits)
    }

    /// The lowest offset that is not finished.
    pub(super) fn unfinished_offset(&self) -> Option<Offset> {
        self.unfinished.values().map(|entry| entry.record.offset).min()
    }

    /// What is finished after the oldest unfinished record, if the consumer is at `position`. Nothing is after a
    /// truncation, because other records may have the same offsets.
    pub(super) fn finished(&self, position: Offset) -> Finished {
        let mut finished = Finished::default();
        finished.epoch = self.epoch.max(self.inherited.epoch);
        let has_truncated = self.unfinished.range(..self.first_in_log).next().is_some();
        if has_truncated || position < self.next_offset {
            return finished;
        }
        let offsets = self.unfinished.values().map(|entry| entry.record.offset);
        let mut offsets = offsets.take_while(|offset| *offset < self.finished_end).peekable();
        while let Some(offset) = offsets.next() {
            finished.add(offset + 1..offsets.peek().copied().unwrap_or(self.finished_end));
        }
        for range in self.inherited.starting_at(self.next_offset) {
            finished.add(range);
        }
        finished
    }
}
