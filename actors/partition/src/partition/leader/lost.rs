//! Detects gaps in a producer's sequence numbers that the leader caused by dropping a batch. Pure.
//!
//! The producer's next batch then gets a retriable error, so that it resends all batches in order. On
//! `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka would start a new producer epoch, in which a resent batch that is already
//! in the log is not recognized as a duplicate.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_log::LogError;

/// The time within which the requests that were in flight during a leader's restart arrive.
pub(super) const IN_FLIGHT: Duration = Duration::from_secs(30);
/// The time within which the batches that a client pipelined during an election or a promotion arrive.
pub(super) const PIPELINED: Duration = Duration::from_secs(5);
/// The maximum number of producers that are tracked.
const MAX_PRODUCERS: usize = 10_000;

/// The producers whose batches the leader has dropped.
#[derive(Debug)]
pub(super) struct DroppedBatches {
    /// The lowest sequence number that was dropped, by producer id.
    producers: BTreeMap<i64, i32>,
    /// Until this time, any producer may have lost a batch to a restart or an election.
    any_producer_until: Duration,
}

impl DroppedBatches {
    pub(super) fn new(is_restart: bool, now: Duration) -> Self {
        Self {
            producers: BTreeMap::new(),
            any_producer_until: if is_restart { now + IN_FLIGHT } else { now },
        }
    }

    /// After an election, a client can learn of the new leader before that leader has started. Its first batch is then
    /// rejected, and the next one arrives with a gap.
    pub(super) fn after_election(now: Duration) -> Self {
        Self { producers: BTreeMap::new(), any_producer_until: now + PIPELINED }
    }

    /// Records that a batch of this producer was dropped.
    pub(super) fn lose(&mut self, producer_id: i64, sequence: i32) {
        if self.producers.len() < MAX_PRODUCERS {
            let lowest = self.producers.entry(producer_id).or_insert(sequence);
            *lowest = sequence.min(*lowest);
        }
    }

    /// Records that a batch of this producer was staged, which closes its gap.
    pub(super) fn staged(&mut self, producer_id: i64) {
        self.producers.remove(&producer_id);
    }

    /// Whether `error` is a sequence gap that a dropped batch may have caused. A gap before that batch means that the
    /// log has lost records, and no retry would close it.
    pub(super) fn explains(&self, error: &LogError, now: Duration) -> bool {
        match error {
            LogError::OutOfOrderSequence { producer_id, incoming, .. } => {
                now < self.any_producer_until
                    || self.producers.get(producer_id).is_some_and(|lowest| lowest < incoming)
            }
            _ => false,
        }
    }
}
