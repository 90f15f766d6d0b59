//! Decides from a response whether a batch is acknowledged, retried, split or failed.
//!
//! A sequence error does not prove that a batch is missing from the log: a broker recognizes a duplicate only by its
//! exact sequence range, and Apache Kafka remembers only a producer's last batch after a restart. The Java producer
//! bumps its epoch and resends regardless. This one fails the batch if an earlier attempt may have stored it.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_model::{ErrorCode, TopicId};

use super::{Identification, Sender};
use crate::ClientError;
use crate::producer::batch::Batch;
use crate::producer::record::BatchWritten;
use crate::producer::request::{BatchResult, BatchResults, is_about_metadata};

impl Sender {
    pub(super) fn apply_results(
        &mut self,
        batches: Vec<Batch>,
        mut results: BatchResults,
        topic_ids: &HashMap<Arc<str>, TopicId>,
    ) {
        for batch in batches {
            let result = results.of(&batch, topic_ids);
            // While the previous transaction is still ending, a batch cannot have begun this one.
            if result.as_ref().is_none_or(|result| !result.is_early()) {
                self.begin_transaction();
            }
            match result {
                Some(result) => self.apply_result(batch, result),
                None => {
                    let error = ClientError::Malformed {
                        address: "the broker".into(),
                        reason: format!(
                            "the produce response has no result for {}",
                            batch.partition
                        )
                        .into(),
                    };
                    self.give_up(batch, error);
                }
            }
        }
    }

    fn apply_result(&mut self, mut batch: Batch, result: BatchResult) {
        let code = result.code;
        // A duplicate means that an earlier attempt was written, and only its response was lost.
        if code.is_none() || code == ErrorCode::DuplicateSequenceNumber {
            let base_offset = if code.is_none() { result.base_offset } else { -1 };
            let written = BatchWritten::at(base_offset, result.append_time_ms);
            return self.shared.lock().finish(batch, Ok(written));
        }
        batch.may_be_stored &= !self.shared.lock().follows_gap(&batch);
        if is_about_size(code) && batch.len() > 1 {
            return self.split(batch);
        }
        let mut what = format!("write to {}", batch.partition);
        if batch.may_be_stored {
            what.push_str(" (outcome unknown: an earlier attempt may have stored the records)");
        }
        let error = ClientError::refused(what, code.code(), result.message);
        if is_about_replication(code) {
            // A deposed leader has no followers, and does not know that it was replaced.
            self.client.forget_leader(&batch.partition);
        } else if is_about_metadata(code) {
            match code {
                ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch => {
                    self.client.forget_leader(&batch.partition);
                }
                _ => self.client.forget_topic(&batch.partition.topic),
            }
        }
        if let Some(stamp) = batch.stamp.filter(|_| is_about_sequence(code)) {
            // After a batch that is still to be written, this one is only early. Otherwise it needs a new identity,
            // which a transaction cannot get and under which a stored batch would be duplicated.
            let is_early = self.shared.lock().has_earlier(&batch);
            batch.is_unwritten = !batch.may_be_stored;
            if !is_early {
                if batch.may_be_stored || self.identification == Identification::OfTransaction {
                    return self.give_up(batch, error);
                }
                // An error for an earlier producer id says nothing about the current one.
                if self.identification == Identification::Have(stamp.identity) {
                    self.abandon_identity();
                }
            }
            self.try_again(batch, error);
        } else if error.is_retriable() {
            self.try_again(batch, error);
        } else {
            if !batch.may_be_stored && (is_about_size(code) || is_about_content(code)) {
                self.shared.lock().note_gap(&batch);
            }
            self.give_up(batch, error);
        }
    }

    /// Sends the records of a batch that was too large again, in smaller ones.
    fn split(&mut self, mut batch: Batch) {
        let limit = self.shared.lock().narrow(&batch);
        match batch.split(limit) {
            Ok(parts) => {
                let (partition, count) = (&batch.partition, parts.len());
                tracing::debug!(%partition, limit, parts = count, "batch was too large; splitting it and retrying");
                self.shared.lock().replace(batch, parts);
            }
            Err(error) => self.give_up(batch, error.into()),
        }
    }

    /// Returns a batch to its position in the queue, for a retry after a backoff.
    pub(super) fn try_again(&mut self, mut batch: Batch, error: ClientError) {
        if !error.is_retriable() && error.code().is_none() {
            return self.give_up(batch, error);
        }
        tracing::debug!(%error, partition = %batch.partition, attempts = batch.attempts, "retrying a produce batch");
        batch.may_be_stored |= !error.code().is_some_and(precedes_append);
        batch.not_before = self.now() + self.client.backoff().delay(batch.attempts);
        batch.last_error = Some(error.to_string());
        let mut accumulator = self.shared.lock();
        accumulator.last_error.clone_from(&batch.last_error);
        accumulator.requeue(batch);
    }
}

/// Whether a retried error proves that the attempt stored nothing. `NOT_LEADER_OR_FOLLOWER` does not, because a leader
/// that is replaced also returns it for a batch that waits for replication.
fn precedes_append(code: ErrorCode) -> bool {
    is_about_sequence(code)
        || matches!(
            code,
            ErrorCode::NotEnoughReplicas
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::ConcurrentTransactions
        )
}

/// Whether the leader could not replicate a batch.
fn is_about_replication(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
    )
}

/// Whether a batch is larger than its topic, or a segment of it, takes.
fn is_about_size(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)
}

/// Whether a batch failed the validation before its append.
fn is_about_content(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp)
}

/// Whether an error is about the identity or the sequence numbers of a batch.
fn is_about_sequence(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerEpoch
    )
}
