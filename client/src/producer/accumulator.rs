//! Buffers records in a queue of batches for each partition. Pure: the time is an argument.
//!
//! A batch leaves its queue when it is sent. For a retry, it returns to its position and waits until nothing of its
//! partition is in flight, so that batches arrive in order and sequence numbers have no gap. A batch that is too large
//! for its topic is split.
//!
//! Source: `org.apache.kafka.clients.producer.internals.RecordAccumulator`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Permit;
use odeon_model::{NodeId, PartitionId, TopicPartition};
use odeon_records::HEADER_BYTES;

use super::batch::{Batch, Identity, Order, Stamp};
use super::metrics::ProducerMetrics;
use super::record::{BatchWritten, Completion, Delivery, Outcome, Record, RecordRef};
use super::transaction::Ongoing;
use crate::ClientError;

mod queue;

use queue::Queue;

/// The settings that decide when batches are sent.
#[derive(Debug, Clone)]
pub(super) struct Rules {
    /// A batch takes records up to this size.
    pub(super) batch_bytes: usize,
    /// How long a batch waits for more records.
    pub(super) linger: Duration,
    /// How long a batch may take from its first record to its end.
    pub(super) delivery_timeout: Duration,
    /// Most batches of one partition, and requests to one broker, in flight.
    pub(super) max_in_flight: usize,
    /// Most bytes of batches in one request.
    pub(super) max_request_bytes: usize,
}

/// The memory and the creation time for a batch.
#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) permit: Permit,
    pub(super) now: Duration,
}

/// The result of appending a record.
#[derive(Debug)]
pub(super) enum Appended {
    /// The record is in a batch. `wakes_sender` means that the sender must be woken.
    Done { delivery: Delivery, wakes_sender: bool },
    /// The record needs a new or larger batch. Retry with this many bytes of memory.
    NeedsMemory(usize),
}

/// Where a partition's batches go now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// To this broker.
    Node(NodeId),
    /// To a broker that takes no more at the moment.
    Busy,
    /// The leader is unknown, so metadata must be refreshed.
    Unknown,
}

/// The batches that are ready to be sent.
#[derive(Debug, Default)]
pub(super) struct Drained {
    /// At most one batch of each partition, with the stamp it must carry.
    pub(super) requests: BTreeMap<NodeId, Vec<(Batch, Option<Stamp>)>>,
    /// The topics that have batches but no known leader.
    pub(super) unknown: BTreeSet<Arc<str>>,
    /// When to look again, unless something happens before.
    pub(super) wake: Option<Duration>,
}

/// A batch's initial memory, unless the previous batch was larger.
const FIRST_BYTES: usize = 16 * 1024;
/// The most buffers that are kept for reuse.
const MOST_SPARE: usize = 8;

/// All queues of a producer.
#[derive(Debug, Default)]
pub(super) struct Accumulator {
    queues: Vec<Queue>,
    places: HashMap<TopicPartition, usize>,
    /// The index of the last queue used, because consecutive records mostly go to the same partition.
    last: usize,
    /// The queue that is drained first. It rotates, so that no queue starves.
    cursor: usize,
    next_order: u64,
    /// The number of callers that flush or wait for memory. Batches do not linger while there are any.
    pub(super) urgent: usize,
    /// No more records are taken.
    pub(super) closed: bool,
    /// The open transaction of a transactional producer.
    pub(super) transaction: Option<Ongoing>,
    /// What flushes wait for, by order.
    unfinished: BTreeMap<Order, Arc<Completion>>,
    /// The buffers of finished batches, which are cheaper to reuse than to allocate.
    spare: Vec<Vec<u8>>,
    pub(super) metrics: ProducerMetrics,
    /// The last error that was retried, until a batch is acknowledged.
    pub(super) last_error: Option<String>,
}

impl Accumulator {
    /// Adds a record to the last batch of `partition` of its topic, or to a new one in `reservation`.
    pub(super) fn append(
        &mut self,
        partition: PartitionId,
        record: &Record,
        rules: &Rules,
        timestamp_ms: i64,
        reservation: &mut Option<Reservation>,
    ) -> Result<Appended, ClientError> {
        let borrowed = record.borrowed(timestamp_ms);
        self.append_borrowed(&record.topic, partition, borrowed, rules, reservation)
    }

    /// As [`Accumulator::append`], for a record that does not own its bytes.
    pub(super) fn append_borrowed(
        &mut self,
        topic: &Arc<str>,
        partition: PartitionId,
        record: RecordRef<'_>,
        rules: &Rules,
        reservation: &mut Option<Reservation>,
    ) -> Result<Appended, ClientError> {
        if self.closed {
            return Err(ClientError::Closed);
        }
        if let Some(error) = self.transaction.as_ref().and_then(Ongoing::refusal) {
            return Err(error);
        }
        let place = self.place(topic, partition);
        let queue = &mut self.queues[place];
        let bytes = record.size_bytes();
        let limit = rules.batch_bytes.min(queue.most_bytes);
        let mut wakes_sender = false;
        if let Some(last) = queue.batches.back_mut()
            && !last.has_room(bytes, limit)
            && !last.is_sealed()
        {
            last.seal();
            wakes_sender = true;
        }
        let usual = queue.usual_bytes.max(FIRST_BYTES).min(limit);
        let open = queue.batches.back_mut().filter(|last| !last.is_sealed());
        let lack =
            open.as_ref().map_or(usual.max(HEADER_BYTES + bytes), |last| last.lack(bytes, limit));
        if lack > 0 {
            let Some(Reservation { permit, now }) = reservation.take() else {
                return Ok(Appended::NeedsMemory(lack));
            };
            if let Some(last) = open {
                last.grow(permit);
            } else {
                let order = (self.next_order, 0);
                let buffer = self.spare.pop().unwrap_or_default();
                let partition = queue.partition.clone();
                let batch = Batch::new(partition, order, now, vec![permit], buffer);
                self.unfinished.insert(order, batch.completion());
                self.next_order += 1;
                queue.batches.push_back(batch);
                wakes_sender = true;
            }
        }
        let last = queue.batches.back_mut().expect("a batch was just made sure of");
        let delivery = last.push(record)?;
        if last.size_bytes() >= limit {
            last.seal();
            wakes_sender = true;
        }
        Ok(Appended::Done { delivery, wakes_sender })
    }

    fn place(&mut self, topic: &Arc<str>, partition: PartitionId) -> usize {
        let last = self.queues.get(self.last).map(|queue| &queue.partition);
        if last.is_some_and(|last| last.partition == partition && last.topic == *topic) {
            return self.last;
        }
        let partition = TopicPartition::new(Arc::clone(topic), partition);
        let (places, queues) = (&mut self.places, &mut self.queues);
        self.last = *places.entry(partition).or_insert_with_key(|partition| {
            queues.push(Queue::new(partition.clone()));
            queues.len() - 1
        });
        self.last
    }

    fn queue_of(&mut self, batch: &Batch) -> &mut Queue {
        let TopicPartition { topic, partition } = &batch.partition;
        let place = self.place(topic, *partition);
        &mut self.queues[place]
    }

    /// Takes out what can be sent: of each partition the first batch, if it is due.
    pub(super) fn drain(
        &mut self,
        now: Duration,
        rules: &Rules,
        identity: Option<Identity>,
        mut target: impl FnMut(&TopicPartition) -> Target,
    ) -> Drained {
        let mut drained = Drained::default();
        let mut request_bytes: BTreeMap<NodeId, usize> = BTreeMap::new();
        let hurry = self.closed || self.urgent > 0;
        let count = self.queues.len();
        for step in 0..count {
            let queue = &mut self.queues[(self.cursor + step) % count];
            let Some(first) = queue.batches.front() else {
                continue;
            };
            wake_at(&mut drained.wake, first.created.saturating_add(rules.delivery_timeout));
            let due = queue.due(rules, hurry);
            if due > now {
                wake_at(&mut drained.wake, due);
                continue;
            }
            if !queue.may_send(identity, rules) {
                continue;
            }
            let node = match target(&queue.partition) {
                Target::Node(node) => node,
                Target::Busy => continue,
                Target::Unknown => {
                    drained.unknown.insert(Arc::clone(&queue.partition.topic));
                    continue;
                }
            };
            let taken = request_bytes.entry(node).or_default();
            let bytes = first.size_bytes();
            if *taken > 0 && *taken + bytes > rules.max_request_bytes {
                continue;
            }
            *taken += bytes;
            let batch = queue.take(identity);
            drained.requests.entry(node).or_default().push(batch);
        }
        if count > 0 {
            self.cursor = (self.cursor + 1) % count;
        }
        drained
    }

    /// When the first batch will have been waiting for too long.
    pub(super) fn next_expiry(&self, rules: &Rules) -> Option<Duration> {
        let first = self.queues.iter().filter_map(|queue| queue.batches.front());
        let oldest = first.map(|batch| batch.created).min()?;
        Some(oldest.saturating_add(rules.delivery_timeout))
    }

    /// Takes out the batches that have been waiting for too long.
    pub(super) fn expire(&mut self, now: Duration, rules: &Rules) -> Vec<Batch> {
        let mut expired = Vec::new();
        for queue in &mut self.queues {
            while let Some(first) = queue.batches.front()
                && first.created.saturating_add(rules.delivery_timeout) <= now
            {
                expired.extend(queue.batches.pop_front());
            }
        }
        expired
    }

    /// Gives up everything that is not in flight.
    pub(super) fn give_up_queued(&mut self, error: &ClientError) {
        let queues = self.queues.iter_mut();
        let all: Vec<_> = queues.flat_map(|queue| queue.batches.drain(..)).collect();
        for batch in all {
            self.finish(batch, Err(error.clone()));
        }
    }

    /// Finishes a batch that was removed from its queue. Its records get their results in the same step in which a
    /// flush stops waiting for it.
    pub(super) fn finish(&mut self, batch: Batch, outcome: Result<BatchWritten, ClientError>) {
        let queue = self.land(&batch);
        queue.note_finished(&batch);
        if outcome.is_ok() {
            queue.note_stored(&batch);
        }
        self.unfinished.remove(&batch.order);
        self.metrics.note_end(&batch, outcome.is_ok());
        if outcome.is_ok() {
            self.last_error = None;
        }
        if let (Some(transaction), Err(error)) = (&mut self.transaction, &outcome) {
            transaction.fail(error);
        }
        let buffer = batch.settle(Outcome::Over(outcome));
        if self.unfinished.is_empty() {
            self.spare.clear();
        } else if self.spare.len() < MOST_SPARE {
            self.spare.extend(buffer);
        }
    }

    /// A batch was too large for its topic: the size that the partition's batches may have from now on.
    pub(super) fn narrow(&mut self, batch: &Batch) -> usize {
        let most_bytes = &mut self.queue_of(batch).most_bytes;
        *most_bytes = (*most_bytes).min(batch.unpacked_bytes / 2);
        *most_bytes
    }

    /// The parts of a batch that was sent take its old place.
    pub(super) fn replace(&mut self, batch: Batch, parts: Vec<Batch>) {
        self.land(&batch);
        self.unfinished.remove(&batch.order);
        let mut completions = Vec::with_capacity(parts.len());
        let mut index = 0;
        for part in parts {
            completions.push((index, part.completion()));
            index += part.len();
            self.unfinished.insert(part.order, part.completion());
            self.requeue(part);
        }
        batch.settle(Outcome::Parts(completions));
    }

    /// A batch that was sent takes its old place again.
    pub(super) fn requeue(&mut self, batch: Batch) {
        self.metrics.retried_batches += u64::from(batch.attempts > 0);
        let batches = &mut self.land(&batch).batches;
        let at = batches.partition_point(|one| one.order < batch.order);
        batches.insert(at, batch);
    }

    /// Marks a batch as no longer in flight, and returns its queue.
    fn land(&mut self, batch: &Batch) -> &mut Queue {
        let queue = self.queue_of(batch);
        queue.in_flight.retain(|order| *order != batch.order);
        queue
    }

    /// Whether an earlier batch of the same partition is unfinished.
    pub(super) fn has_earlier(&self, batch: &Batch) -> bool {
        let place = self.places.get(&batch.partition);
        let oldest = place.and_then(|place| self.queues[*place].oldest_unfinished());
        oldest.is_some_and(|oldest| oldest < batch.order)
    }

    /// Notes that a batch was rejected at every attempt. A broker that knows its producer accepts no later one.
    pub(super) fn note_gap(&mut self, batch: &Batch) {
        if let Some((place, stamp)) = self.places.get(&batch.partition).zip(batch.stamp)
            && let queue = &mut self.queues[*place]
            && queue.known == Some(stamp.identity.producer_id)
            && queue.gap.is_none_or(|(identity, _)| identity != stamp.identity)
        {
            queue.gap = Some((stamp.identity, batch.order));
        }
    }

    /// Whether a batch cannot be stored under its stamp, whatever the outcomes of its attempts.
    pub(super) fn follows_gap(&self, batch: &Batch) -> bool {
        let gap = self.places.get(&batch.partition).and_then(|place| self.queues[*place].gap);
        gap.zip(batch.stamp).is_some_and(|((identity, order), stamp)| {
            identity == stamp.identity && order < batch.order
        })
    }

    /// Restarts the sequence numbers at 0, for a new identity.
    pub(super) fn restart_sequences(&mut self) {
        for queue in &mut self.queues {
            queue.next_sequence = 0;
        }
    }

    /// Whether nothing waits and nothing is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.nothing_in_flight() && self.queues.iter().all(|queue| queue.batches.is_empty())
    }

    /// Whether nothing is in flight.
    pub(super) fn nothing_in_flight(&self) -> bool {
        self.queues.iter().all(|queue| queue.in_flight.is_empty())
    }

    /// Whether something waits to be sent.
    pub(super) fn has_queued(&self) -> bool {
        self.queues.iter().any(|queue| !queue.batches.is_empty())
    }

    /// The batches for which a flush that starts now must wait.
    pub(super) fn unfinished(&self) -> Vec<Arc<Completion>> {
        self.unfinished.values().cloned().collect()
    }
}

fn wake_at(wake: &mut Option<Duration>, at: Duration) {
    *wake = Some(wake.map_or(at, |wake| wake.min(at)));
}

#[cfg(test)]
mod tests;
