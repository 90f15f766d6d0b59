//! Judges the records of a batch, one after the other.

use bytes::Bytes;
use odeon_model::ErrorCode;

use super::{ValidationError, ValidationRules};
use crate::compression::Scratch;
use crate::header::NO_TIMESTAMP;
use crate::walk::{MIN_RECORD_BYTES, RecordShape, SliceSource, Source, WindowSource, walk};
use crate::{BatchHeader, Compression, TimestampType};

pub(super) const MAX_RECORD_ERRORS: usize = 1_000;

/// The result of inspecting a batch's records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Findings {
    pub(super) max_timestamp: i64,
    /// The first record that has it.
    pub(super) max_timestamp_delta: i32,
    /// The decompressed size of the records.
    pub(super) size_bytes: u64,
}

/// Walks over the records as they were sent.
pub(super) fn inspect_body(
    body: &Bytes,
    header: &BatchHeader,
    source: Compression,
    rules: &ValidationRules,
) -> Result<Findings, ValidationError> {
    let mut scratch = Scratch::default();
    let max_bytes = rules.limits.max_decompressed_bytes;
    let Some(window) = source.open(body, max_bytes, &mut scratch)? else {
        return inspect_slice(body, header, source, rules);
    };
    let mut inspector = Inspector::new(header, rules);
    let mut records = WindowSource::new(window);
    walk(&mut records, header.record_count as usize, &rules.limits, |index, shape| {
        inspector.see(index, shape)
    })?;
    inspector.finish(records.position())
}

/// Inspects uncompressed records that the producer sent with the codec `source`.
pub(super) fn inspect_slice(
    payload: &[u8],
    header: &BatchHeader,
    source: Compression,
    rules: &ValidationRules,
) -> Result<Findings, ValidationError> {
    let count = header.record_count as usize;
    let limits = rules.limits.for_codec(source);
    if count > payload.len() / MIN_RECORD_BYTES {
        return Err(ValidationError::invalid("the batch is too short for its record count"));
    }
    let mut inspector = Inspector::new(header, rules);
    walk(&mut SliceSource::new(payload), count, &limits, |index, shape| {
        inspector.see(index, shape)
    })?;
    inspector.finish(payload.len() as u64)
}

/// Judges one record after the other.
struct Inspector<'a> {
    rules: &'a ValidationRules,
    base_timestamp: i64,
    /// The time that all records have, if the producer claims log-append time.
    stamped: Option<i64>,
    /// The range that create times must be in; anything for log-append time.
    earliest: i64,
    latest: i64,
    found: Findings,
    errors: Vec<(i32, String)>,
    error_count: usize,
    bad_timestamp: bool,
}

impl<'a> Inspector<'a> {
    fn new(header: &BatchHeader, rules: &'a ValidationRules) -> Self {
        let (earliest, latest) = match rules.timestamp_type {
            TimestampType::CreateTime => (
                rules.now_ms.saturating_sub(rules.before_max_ms),
                rules.now_ms.saturating_add(rules.after_max_ms),
            ),
            TimestampType::LogAppendTime => (i64::MIN, i64::MAX),
        };
        Self {
            rules,
            base_timestamp: header.base_timestamp,
            stamped: (header.timestamp_type() == TimestampType::LogAppendTime)
                .then_some(header.max_timestamp),
            earliest,
            latest,
            found: Findings { max_timestamp: NO_TIMESTAMP, max_timestamp_delta: 0, size_bytes: 0 },
            errors: Vec::new(),
            error_count: 0,
            bad_timestamp: false,
        }
    }

    #[inline(always)]
    fn see(&mut self, index: usize, shape: RecordShape) -> Result<(), ValidationError> {
        let timestamp = self.base_timestamp.wrapping_add(shape.timestamp_delta);
        let in_range = timestamp >= self.earliest && timestamp <= self.latest;
        if timestamp > self.found.max_timestamp {
            self.found.max_timestamp = timestamp;
            self.found.max_timestamp_delta = index as i32;
        }
        if shape.offset_delta as usize != index
            || (self.rules.compacted && !shape.has_key)
            || self.stamped.is_some()
            || !(in_range || timestamp == NO_TIMESTAMP)
        {
            self.doubt(index, shape.offset_delta, shape.has_key, timestamp)?;
        }
        Ok(())
    }

    /// Finds out what is wrong with a record that [`Inspector::see`] stumbled over, if anything.
    #[cold]
    fn doubt(
        &mut self,
        index: usize,
        offset_delta: i32,
        has_key: bool,
        timestamp: i64,
    ) -> Result<(), ValidationError> {
        if offset_delta as usize != index {
            // All later records would have a wrong offset too, so only the first is reported.
            let message = format!("record {index} has the offset delta {offset_delta}");
            let record_errors = vec![(index as i32, message.clone())];
            return Err(ValidationError { record_errors, ..ValidationError::invalid(message) });
        }
        if self.rules.compacted && !has_key {
            self.note(index, || "a record of a compacted topic needs a key".to_owned());
            return Ok(());
        }
        // If a producer claims log-append time, Kafka checks only the batch's timestamp and then clears the claim.
        // That exposes the records' own timestamps, so they are checked here too.
        let create_time = self.rules.timestamp_type == TimestampType::CreateTime;
        let claimed = self.stamped.unwrap_or(timestamp);
        if self.stamped.is_some() && (!create_time || claimed == NO_TIMESTAMP) {
            self.bad_timestamp = true;
            self.note(index, || "producers may not set log-append time".to_owned());
            return Ok(());
        }
        let (earliest, latest) = (self.earliest, self.latest);
        let outside = |time: &i64| *time != NO_TIMESTAMP && !(earliest..=latest).contains(time);
        if let Some(time) = [claimed, timestamp].into_iter().find(outside) {
            self.bad_timestamp = true;
            self.note(index, || {
                format!("the timestamp {time} is not within [{earliest}, {latest}]")
            });
        }
        Ok(())
    }

    fn note(&mut self, index: usize, message: impl FnOnce() -> String) {
        self.error_count += 1;
        if self.errors.len() < MAX_RECORD_ERRORS {
            self.errors.push((index as i32, message()));
        }
    }

    fn finish(self, size_bytes: u64) -> Result<Findings, ValidationError> {
        let Some((index, message)) = self.errors.first() else {
            return Ok(Findings { size_bytes, ..self.found });
        };
        let error =
            if self.bad_timestamp { ErrorCode::InvalidTimestamp } else { ErrorCode::InvalidRecord };
        let message = format!("{} records rejected; record {index}: {message}", self.error_count);
        Err(ValidationError { error, message, record_errors: self.errors })
    }
}
