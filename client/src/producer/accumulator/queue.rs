//! The batches of one partition: which is next, when, and with which sequence numbers.

use std::collections::VecDeque;
use std::time::Duration;

use odeon_model::{ProducerId, TopicPartition};

use super::Rules;
use crate::producer::batch::{Batch, Identity, Order, Stamp, next_sequence};

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) partition: TopicPartition,
    pub(super) batches: VecDeque<Batch>,
    /// The orders of the batches in flight.
    pub(super) in_flight: Vec<Order>,
    /// The orders of the batches with sequence numbers that finished before an earlier batch.
    finished_early: Vec<Order>,
    pub(super) next_sequence: i32,
    /// The size of the last batch that was sent: the next one may well become as large.
    pub(super) usual_bytes: usize,
    /// The producer id under which a batch was written to the partition.
    pub(super) known: Option<ProducerId>,
    /// The identity and the order of a batch that is certainly not stored. No later one of that identity can be.
    pub(super) gap: Option<(Identity, Order)>,
    /// Batches are made no larger than this, before compression: larger ones were refused.
    pub(super) most_bytes: usize,
}

impl Queue {
    pub(super) fn new(partition: TopicPartition) -> Self {
        Self {
            partition,
            batches: VecDeque::new(),
            in_flight: Vec::new(),
            finished_early: Vec::new(),
            next_sequence: 0,
            usual_bytes: 0,
            known: None,
            gap: None,
            most_bytes: usize::MAX,
        }
    }

    /// When the first batch may leave.
    pub(super) fn due(&self, rules: &Rules, hurry: bool) -> Duration {
        let Some(first) = self.batches.front() else {
            return Duration::MAX;
        };
        if first.is_sealed() || self.batches.len() > 1 || hurry {
            first.not_before
        } else {
            first.not_before.max(first.created.saturating_add(rules.linger))
        }
    }

    /// Whether the batches in flight allow the first queued batch to be sent.
    ///
    /// A retry waits until nothing is in flight, as does a batch with an older identity. A producer's first batch is
    /// sent alone: a broker accepts any sequence number from an unknown producer, so it could accept the second batch
    /// after rejecting the first.
    ///
    /// A broker detects duplicates only among a producer's last five batches. A new leader can acknowledge later
    /// batches while one is still in flight to the old leader, so these count as in flight until that one finishes.
    pub(super) fn may_send(&self, identity: Option<Identity>, rules: &Rules) -> bool {
        let is_known = |identity: Identity| self.known == Some(identity.producer_id);
        let is_older = |stamp: Stamp| Some(stamp.identity) != identity;
        let first = self.batches.front();
        let is_retry = first.is_some_and(|one| {
            one.attempts > 0 || one.may_be_stored || one.stamp.is_some_and(is_older)
        });
        self.in_flight.is_empty()
            || identity.is_none_or(is_known)
                && !is_retry
                && self.in_flight.len() + self.finished_early.len() < rules.max_in_flight
    }

    /// The order of the oldest batch that is queued or in flight.
    pub(super) fn oldest_unfinished(&self) -> Option<Order> {
        let queued = self.batches.front().map(|first| first.order);
        self.in_flight.iter().copied().chain(queued).min()
    }

    /// Notes that a batch was acknowledged. If it is a part of a larger one, the broker would have rejected its
    /// sequence numbers had it stored the whole. So the parts that were not sent yet are not stored.
    pub(super) fn note_stored(&mut self, batch: &Batch) {
        if let Some(stamp) = batch.stamp {
            self.known = Some(stamp.identity.producer_id);
        }
        let queued = self.batches.iter_mut();
        let siblings = queued.take_while(|one| one.order.0 == batch.order.0);
        for part in siblings.filter(|part| part.attempts == 0) {
            part.may_be_stored = false;
        }
    }

    /// Notes that a batch was acknowledged or has failed. It must no longer be queued or in flight.
    pub(super) fn note_finished(&mut self, batch: &Batch) {
        self.finished_early.extend(batch.stamp.map(|_| batch.order));
        let oldest = self.oldest_unfinished();
        self.finished_early.retain(|order| oldest.is_some_and(|oldest| oldest < *order));
    }

    /// Takes the first batch and marks it as in flight. A batch that was sent under this identity before, or may have
    /// been written under another, keeps its stamp, by which alone a broker recognizes a duplicate. Any other gets
    /// the next sequence numbers.
    pub(super) fn take(&mut self, identity: Option<Identity>) -> (Batch, Option<Stamp>) {
        let batch = self.batches.pop_front().expect("the caller saw a batch");
        self.in_flight.push(batch.order);
        self.usual_bytes = batch.size_bytes();
        let stamp = identity.map(|identity| match batch.stamp {
            Some(stamp) if stamp.identity == identity || !batch.is_unwritten => stamp,
            _ => {
                let sequence = self.next_sequence;
                self.next_sequence = next_sequence(sequence, batch.len());
                Stamp { identity, sequence }
            }
        });
        if stamp.is_some_and(|stamp| Some(stamp.identity) != identity) {
            // Its sequence numbers do not order it before the new identity's batches, so it must be sent alone.
            self.known = None;
        }
        (batch, stamp)
    }
}
