//! Bounds the time and memory that the compressed batches of one Produce request can cost.
//!
//! A batch's decompressed size is unknown in advance. It is therefore validated with a low limit on the connection's
//! thread, and only if that fails with higher limits on other threads. The result is that of the topic's own limits.

use std::time::Duration;

use bytes::Bytes;
use odeon_model::ErrorCode;
use odeon_records::{
    BatchHeader, Compression, PreparedBatch, TargetCompression, ValidationError, ValidationRules,
    validate,
};

use crate::context::RequestContext;
use crate::offload::Job;

/// On the connection's thread, a batch may decompress to this multiple of its size, up to [`MAX_INLINE_BYTES`].
const INLINE_RATIO: usize = 64;
const MAX_INLINE_BYTES: usize = 4 << 20;
/// The bytes that count as one of the 128 operations after which Tokio lets other tasks run.
const OPERATION_BYTES: usize = MAX_INLINE_BYTES / 128;
/// The most that a batch may decompress to in a [`Job::Small`].
const MAX_SMALL_BYTES: usize = 8 << 20;
/// After this time, a request's remaining compressed batches get a retriable error, which frees its byte budget.
const MAX_TIME: Duration = Duration::from_secs(10);
/// How much recompression for a topic's `compression.type` may add to one request before further batches are rejected.
const MAX_GROWTH_BYTES: usize = 64 << 20;
/// A request that grows by more than this multiple of its size is inflated.
const INFLATION: u64 = 32;
/// How many invalid records one response lists. Beyond that, it lists one for each rejected batch.
const MAX_RECORD_ERRORS: usize = 10_000;

/// What the batches of a request have cost so far.
#[derive(Debug, Default)]
pub(super) struct ProduceCost {
    growth_bytes: usize,
    record_errors: usize,
    /// When the first compressed batch was validated, on the monotonic clock.
    began: Option<Duration>,
    pub(super) has_timed_out: bool,
}

/// Validates with a lower limit on the decompressed size. Returns `None` for an error that this limit may have caused.
fn validate_within(
    records: Bytes,
    mut rules: ValidationRules,
    max_bytes: usize,
) -> Option<Result<PreparedBatch, ValidationError>> {
    rules.limits.max_decompressed_bytes = rules.limits.max_decompressed_bytes.min(max_bytes);
    match validate(records, &rules) {
        Err(error) if error.record_errors.is_empty() => None,
        result => Some(result),
    }
}

/// How many of Tokio's operations a result of [`validate_within`] has cost. A failure counts as the whole limit.
fn operations(result: Option<&Result<PreparedBatch, ValidationError>>, max_bytes: usize) -> usize {
    let bytes = match result {
        Some(Ok(batch)) => batch.inspected_bytes().max(batch.size_bytes()),
        Some(Err(_)) | None => max_bytes,
    };
    bytes.div_ceil(OPERATION_BYTES)
}

impl ProduceCost {
    /// Validates a batch without blocking the connection's thread for long.
    pub(super) async fn validate(
        &mut self,
        context: &RequestContext,
        records: Bytes,
        rules: ValidationRules,
    ) -> Result<PreparedBatch, ValidationError> {
        let Ok(source) = BatchHeader::parse(&records).and_then(|header| header.compression())
        else {
            return validate(records, &rules);
        };
        let recompresses = matches!(rules.target, TargetCompression::Codec(target) if target.compression != source);
        if source == Compression::None && !recompresses || records.len() > rules.max_message_bytes {
            return validate(records, &rules);
        }
        let now = context.node().clock.monotonic();
        if now > *self.began.get_or_insert(now) + MAX_TIME {
            self.has_timed_out = true;
            return Err(ValidationError {
                error: ErrorCode::RequestTimedOut,
                message: "Decompressing the request took too long; this batch was not written."
                    .to_owned(),
                record_errors: Vec::new(),
            });
        }
        if !recompresses && records.len() <= MAX_INLINE_BYTES / 2 {
            let max_bytes = (records.len() * INLINE_RATIO).clamp(OPERATION_BYTES, MAX_INLINE_BYTES);
            let result = validate_within(records.clone(), rules, max_bytes);
            for _ in 0..operations(result.as_ref(), max_bytes) {
                tokio::task::coop::consume_budget().await;
            }
            if let Some(result) = result {
                return result;
            }
        }
        if records.len() <= MAX_SMALL_BYTES {
            let records = records.clone();
            let job = context
                .decompress(Job::Small, move |_| validate_within(records, rules, MAX_SMALL_BYTES));
            if let Some(result) = Box::pin(job).await {
                return result;
            }
        }
        Box::pin(context.decompress(Job::Large, move |_| validate(records, &rules))).await
    }

    /// Counts a batch that is stored with another size than it was sent with.
    pub(super) fn add_batch(&mut self, sent_bytes: usize, stored_bytes: usize) {
        self.growth_bytes += stored_bytes.saturating_sub(sent_bytes);
    }

    /// Whether further batches must be rejected.
    pub(super) fn is_exhausted(&self) -> bool {
        self.growth_bytes > MAX_GROWTH_BYTES
    }

    /// Whether the request takes far more memory than the byte budgets have charged for it.
    pub(super) fn is_inflated(&self, request_bytes: u64) -> bool {
        self.growth_bytes as u64 > INFLATION * request_bytes
    }

    /// Counts the invalid records of a batch, and drops those that the response does not list.
    pub(super) fn add_record_errors(&mut self, errors: &mut Vec<(i32, String)>) {
        errors.truncate(MAX_RECORD_ERRORS.saturating_sub(self.record_errors).max(1));
        errors.shrink_to_fit();
        self.record_errors += errors.len();
    }
}

#[cfg(test)]
mod tests {
    use odeon_records::BatchBuilder;

    use super::*;

    #[test]
    fn a_batch_costs_its_decompressed_size_or_else_the_limit() {
        for (value_bytes, expected) in [(100, 1), (100_000, 4), (2 << 20, 32)] {
            for codec in [Compression::Gzip, Compression::Lz4, Compression::Zstd] {
                let mut builder = BatchBuilder::new().codec(codec);
                let value = vec![0; value_bytes];
                builder.push(1, None, Some(&value), &[]).unwrap();
                let batch = builder.build().unwrap().into();
                let result = validate_within(batch, ValidationRules::default(), 1 << 20);
                assert_eq!(operations(result.as_ref(), 1 << 20), expected, "{codec:?}");
            }
        }
    }
}
