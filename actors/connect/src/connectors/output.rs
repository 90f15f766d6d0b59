//! Fills a source's batch, within its size limits.

use std::fmt;

use bytes::Bytes;
use odeon_connect_data::{ConfigError, Data, Record};

use crate::api::SourceBatch;

/// Very short lines would otherwise take far more memory as records than as text.
const MAX_RECORDS: usize = 32 << 10;

/// The batch that a source is filling.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) batch: SourceBatch,
    /// The topic and key of the next records.
    pub(super) template: Record,
    /// The lines in which invalid bytes were replaced, until the source reports them.
    pub(super) lossy_lines: u64,
    max_records: usize,
    records: usize,
    bytes: usize,
    has_rejected: bool,
}

impl Output {
    pub(super) fn new(topic: &str, max_records: Option<usize>) -> Self {
        Self {
            batch: SourceBatch::new(),
            template: Record::to(topic),
            max_records: max_records.map_or(MAX_RECORDS, |max| max.min(MAX_RECORDS)),
            lossy_lines: 0,
            records: 0,
            bytes: 0,
            has_rejected: false,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.records >= self.max_records || self.bytes >= SourceBatch::TARGET_BYTES
    }

    /// Counts input towards the batch's size. Skipped input counts too, which bounds the time of a poll.
    pub(super) fn count_bytes(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    pub(super) fn push(&mut self, value: Data) {
        let record = self.template.clone().value(value);
        self.push_record(record);
    }

    pub(super) fn push_record(&mut self, record: Record) {
        self.batch.push(record);
        self.records += 1;
    }

    /// Rejects input. Returns false, and closes the batch, if the input has to wait for the next batch.
    ///
    /// The first rejection may fail the task, so the records before it get a batch of their own. If the task
    /// continues, it tolerates errors, and later rejections can share a batch with records.
    #[must_use]
    pub(super) fn reject(&mut self, input: Bytes, reason: impl fmt::Display) -> bool {
        if !self.has_rejected && self.records > 0 {
            self.bytes = self.bytes.max(SourceBatch::TARGET_BYTES);
            return false;
        }
        self.has_rejected = true;
        self.batch.reject(self.template.clone().value(input), reason);
        self.records += 1;
        true
    }

    /// Returns the batch and starts the next one.
    pub(super) fn take(&mut self) -> SourceBatch {
        (self.records, self.bytes) = (0, 0);
        std::mem::take(&mut self.batch)
    }
}

/// Checks that the value of `key` is the name of one topic.
pub(super) fn check_topic(key: &str, topic: &str) -> Result<(), ConfigError> {
    if odeon_model::check_topic_name(topic).is_ok() {
        return Ok(());
    }
    let reason = "expected one topic: 1 to 249 ASCII letters, digits, '.', '_' and '-'";
    Err(ConfigError::invalid(key, topic, reason))
}
