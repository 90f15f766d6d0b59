//! Keeps a producer's batches in order in a log that has no state for the producer.
//!
//! Such a log accepts any sequence, because the state may have expired. But a producer has several batches in flight.
//! If the first gets a retriable error and the second is stored, the first is out of order at every retry, and is lost
//! (KAFKA-15591). So the node remembers the batches that it has rejected, and rejects later ones until their retry.
//!
//! Kafka instead requires sequence 0 in an empty log. That does not cover other logs, and it fails a producer that
//! continues in a recreated topic.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_model::{PartitionId, ProducerEpoch, ProducerId, TopicId};
use odeon_records::BatchHeader;

/// How long later batches wait for the retry of a rejected one.
const RETRIED_WITHIN: Duration = Duration::from_secs(30);
const MAX_ENTRIES: usize = 10_000;
const MAX_TOPIC_BYTES: usize = 249;

/// The position of a batch in its producer's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchId {
    pub(crate) producer_id: ProducerId,
    epoch: ProducerEpoch,
    pub(crate) sequence: i32,
}

impl BatchId {
    /// For a write that no producer retries.
    pub(crate) const NONE: Self = Self { producer_id: -1, epoch: -1, sequence: -1 };
}

impl From<&BatchHeader> for BatchId {
    fn from(header: &BatchHeader) -> Self {
        Self {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
        }
    }
}

/// A batch of a producer that the leader's log does not know.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstBatch<'a> {
    pub(crate) topic: &'a str,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) batch: BatchId,
    /// Whether an earlier batch may have failed without this node's knowledge, for example at the previous leader.
    pub(crate) is_doubtful: bool,
    /// `producer.id.expiration.ms`. An older rejection may have been retried before the producer expired.
    pub(crate) expiration: Duration,
}

/// A producer, a partition, and the topic's name. A request for an unknown topic may have only its id.
type Key = (ProducerId, PartitionId, String);

/// The earliest batch of each producer and partition that the node has rejected with a retriable error.
#[derive(Debug, Default)]
pub struct RejectedBatches(Mutex<Table>);

/// Times are monotonic.
#[derive(Debug, Default)]
struct Table {
    earliest: BTreeMap<Key, (BatchId, Duration)>,
    /// The keys in the order in which they were added.
    added: VecDeque<(Key, Duration)>,
}

impl Table {
    /// Returns `false` if the table is full of recent entries.
    fn insert(&mut self, key: Key, batch: BatchId, now: Duration) -> bool {
        if !self.earliest.contains_key(&key) {
            if self.added.len() == MAX_ENTRIES {
                let is_old = |(_, at): &mut (Key, Duration)| now >= *at + RETRIED_WITHIN;
                let Some((oldest, _)) = self.added.pop_front_if(is_old) else {
                    return false;
                };
                self.earliest.remove(&oldest);
            }
            self.added.push_back((key.clone(), now));
        }
        self.earliest.insert(key, (batch, now));
        true
    }

    /// Whether a batch that precedes `batch` was rejected within `max_age`.
    fn awaits_earlier(&self, key: &Key, batch: BatchId, max_age: Duration, now: Duration) -> bool {
        self.earliest.get(key).is_some_and(|(earlier, at)| {
            earlier.epoch == batch.epoch && earlier.sequence < batch.sequence && now < *at + max_age
        })
    }
}

impl RejectedBatches {
    /// Records that a batch was rejected with a retriable error. `topic` is the name, or else the id.
    pub fn note(&self, topic: &str, partition: PartitionId, batch: BatchId, now: Duration) {
        if batch.producer_id < 0 || batch.sequence < 0 || topic.len() > MAX_TOPIC_BYTES {
            return;
        }
        let key = (batch.producer_id, partition, topic.to_owned());
        let mut table = lock(&self.0);
        if !table.awaits_earlier(&key, batch, RETRIED_WITHIN, now) {
            table.insert(key, batch, now);
        }
    }

    /// Returns whether the batch may be its producer's first in the log. If not, the producer must retry it.
    ///
    /// A doubtful batch is rejected once. A producer retries in order, so no batch before it is left if it comes again.
    pub(crate) fn admits(&self, first: FirstBatch<'_>, now: Duration) -> bool {
        let FirstBatch { batch, partition, .. } = first;
        let key = |topic: String| (batch.producer_id, partition, topic);
        let keys = [key(first.topic.to_owned()), key(first.topic_id.to_string())];
        let max_age = first.expiration.min(RETRIED_WITHIN);
        let mut table = lock(&self.0);
        if keys.iter().any(|key| table.awaits_earlier(key, batch, max_age, now)) {
            return false;
        }
        let mut is_retry = false;
        for key in &keys {
            is_retry |= table.earliest.remove(key).is_some_and(|(rejected, _)| rejected == batch);
        }
        let [key, _] = keys;
        batch.sequence <= 0 || is_retry || !first.is_doubtful || !table.insert(key, batch, now)
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::Uuid;

    use super::*;

    const ID: TopicId = Uuid([7; 16]);

    fn batch(sequence: i32) -> BatchId {
        BatchId { producer_id: 42, epoch: 0, sequence }
    }

    fn first(sequence: i32) -> FirstBatch<'static> {
        FirstBatch {
            topic: "t",
            topic_id: ID,
            partition: 0,
            batch: batch(sequence),
            is_doubtful: false,
            expiration: Duration::MAX,
        }
    }

    fn doubtful(sequence: i32) -> FirstBatch<'static> {
        FirstBatch { is_doubtful: true, ..first(sequence) }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn later_batches_wait_for_the_retry_of_a_rejected_one() {
        for (topic, sequence) in [("t".to_owned(), 0), (ID.to_string(), 0), ("t".to_owned(), 70)] {
            let rejected = RejectedBatches::default();
            rejected.note(&topic, 0, batch(sequence), at(0));
            rejected.note("t", 0, batch(sequence + 1), at(0));
            assert!(!rejected.admits(first(sequence + 1), at(1)));
            assert!(!rejected.admits(first(sequence + 1), at(2)));
            assert!(rejected.admits(first(sequence), at(3)));
        }
    }

    #[test]
    fn an_expired_producer_continues_although_a_batch_of_it_was_once_rejected() {
        let rejected = RejectedBatches::default();
        assert!(rejected.admits(first(9), at(0)));
        rejected.note("t", 0, batch(3), at(0));
        rejected.note("other", 0, batch(3), at(5));
        let expired = FirstBatch { expiration: at(5), ..first(9) };
        assert!(rejected.admits(expired, at(5)));
        rejected.note("t", 0, batch(3), at(10));
        assert!(rejected.admits(first(9), at(40)));
    }

    #[test]
    fn a_doubtful_batch_is_rejected_once_unless_it_starts_the_sequence() {
        let rejected = RejectedBatches::default();
        assert!(rejected.admits(doubtful(0), at(0)));
        assert!(!rejected.admits(doubtful(5), at(0)));
        assert!(!rejected.admits(doubtful(6), at(0)));
        assert!(rejected.admits(doubtful(5), at(3_600)));
    }

    #[test]
    fn a_full_table_blocks_no_producer_and_replaces_its_old_entries() {
        let rejected = RejectedBatches::default();
        for partition in 1..=2 * MAX_ENTRIES as i32 {
            rejected.note("t", partition, batch(0), at(0));
        }
        assert!(rejected.admits(doubtful(5), at(29)));
        assert!(!rejected.admits(doubtful(5), at(30)));
        assert_eq!(lock(&rejected.0).earliest.len(), MAX_ENTRIES);
    }
}
