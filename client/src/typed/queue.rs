//! Decides which records of a partition may be handled. Pure.
//!
//! The oldest record whose key is free starts first. The window runs from the oldest unfinished record to the newest
//! one. Its limits bound both the memory, because records share the buffers of their fetches, and the work that is
//! repeated after a crash. Records are numbered by arrival, since offsets go back when a log is truncated.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use odeon_model::Offset;

use crate::ConsumedRecord;

/// Fetching pauses when the window reaches either limit.
pub(super) const MAX_RECORDS: usize = 10_000;
const MAX_BYTES: u64 = 4 << 20;

struct Entry {
    record: ConsumedRecord,
    /// The size of all records that arrived earlier.
    bytes_before: u64,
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
    /// The running records that are retried indefinitely.
    blocked: BTreeSet<u64>,
    total_records: u64,
    total_bytes: u64,
    /// The number after the newest record that was started.
    started_end: u64,
    is_draining: bool,
}

impl Queue {
    pub(super) fn new(concurrency: usize) -> Self {
        Self {
            concurrency,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, record: ConsumedRecord) {
        let (number, bytes_before) = (self.total_records, self.total_bytes);
        self.total_records += 1;
        self.total_bytes += size_bytes(&record) as u64;
        let previous = record.key.as_ref().and_then(|key| {
            // `insert` alone would keep the old key, and with it the buffer of an old fetch.
            let previous = self.newest.remove(key);
            self.newest.insert(key.clone(), number);
            self.unfinished.get_mut(&previous?)
        });
        match previous {
            Some(previous) => previous.successor = Some(number),
            None => _ = self.ready.insert(number),
        }
        self.unfinished.insert(
            number,
            Entry {
                record,
                bytes_before,
                successor: None,
            },
        );
    }

    fn startable(&self) -> Option<u64> {
        let number = *self.ready.first()?;
        let is_wanted = !self.is_draining || number < self.started_end;
        (is_wanted && self.running.len() < self.concurrency).then_some(number)
    }

    /// Returns the next record to handle, with its number.
    pub(super) fn start(&mut self) -> Option<(u64, ConsumedRecord)> {
        let number = self.startable()?;
        self.ready.remove(&number);
        self.running.insert(number);
        self.started_end = self.started_end.max(number + 1);
        Some((number, self.unfinished.get(&number)?.record.clone()))
    }

    pub(super) fn block(&mut self, number: u64) {
        self.blocked.insert(number);
    }

    pub(super) fn finish(&mut self, number: u64) {
        self.running.remove(&number);
        self.blocked.remove(&number);
        let Some(entry) = self.unfinished.remove(&number) else {
            return;
        };
        if let Some(successor) = entry.successor {
            self.ready.insert(successor);
        } else if let Some(key) = &entry.record.key {
            self.newest.remove(key);
        }
    }

    /// Makes the running records start again, after their actor failed.
    pub(super) fn restart(&mut self) {
        self.ready.append(&mut self.running);
        self.blocked.clear();
    }

    /// From now on, starts only records that are older than a started one, so that no finished record is left
    /// after the committed offset.
    pub(super) fn drain(&mut self) {
        self.is_draining = true;
    }

    pub(super) fn is_drained(&self) -> bool {
        self.is_draining && self.running.len() == self.blocked.len() && self.startable().is_none()
    }

    pub(super) fn is_full(&self) -> bool {
        self.unfinished
            .first_key_value()
            .is_some_and(|(number, oldest)| {
                self.total_records - number >= MAX_RECORDS as u64
                    || self.total_bytes - oldest.bytes_before >= MAX_BYTES
            })
    }

    /// The lowest offset that is not finished.
    pub(super) fn unfinished_offset(&self) -> Option<Offset> {
        self.unfinished
            .values()
            .map(|entry| entry.record.offset)
            .min()
    }
}

fn size_bytes(record: &ConsumedRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|header| size_of_val(header) + header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;
    use odeon_model::TopicPartition;

    use super::*;

    fn record(offset: Offset, key: Option<u64>, value_bytes: usize) -> ConsumedRecord {
        ConsumedRecord {
            partition: TopicPartition::new("t", 0),
            offset,
            timestamp_ms: 0,
            key: key.map(|key| key.to_string().into()),
            value: Some(vec![0; value_bytes].into()),
            headers: Vec::new(),
        }
    }

    #[test]
    fn random_schedules_keep_keys_in_order_and_drain_without_gaps() {
        for seed in 0..100 {
            let rng = Rng::from_seed(seed);
            let concurrency = 1 + rng.below(6) as usize;
            let mut queue = Queue::new(concurrency);
            let (mut open, mut running, mut finished) = (BTreeMap::new(), Vec::new(), 0);
            while !queue.is_drained() {
                match rng.below(100) {
                    0 => queue.drain(),
                    1 => {
                        queue.restart();
                        running.clear();
                    }
                    2..50 if !running.is_empty() => {
                        let number = running.swap_remove(rng.below(running.len() as u64) as usize);
                        queue.finish(number);
                        open.remove(&(number as Offset)).unwrap();
                        finished += 1;
                    }
                    _ => {
                        let next = record(
                            finished + open.len() as Offset,
                            rng.below(5).checked_sub(1),
                            0,
                        );
                        open.insert(next.offset, next.key.clone());
                        queue.push(next);
                    }
                }
                while let Some((number, started)) = queue.start() {
                    for (_, key) in open.range(..started.offset) {
                        assert!(concurrency > 1 && (key.is_none() || *key != started.key));
                    }
                    running.push(number);
                }
                assert!(running.len() <= concurrency);
                assert_eq!(queue.unfinished_offset(), open.keys().next().copied());
            }
            assert_eq!(queue.unfinished_offset().unwrap_or(finished), finished);
        }
    }

    #[test]
    fn finished_records_after_an_unfinished_one_count_towards_the_limits() {
        for (records, value_bytes) in [(10_000, 0), (4, 1 << 20)] {
            let mut queue = Queue::new(2);
            for offset in 0..records {
                assert!(!queue.is_full());
                queue.push(record(offset, None, value_bytes));
                if let Some((number @ 1.., _)) = queue.start() {
                    queue.finish(number);
                }
            }
            assert!(queue.is_full());
            queue.finish(0);
            assert!(!queue.is_full());
        }
    }
}
