//! Validates a producer's batch in one pass, before it is appended to a log.
//!
//! Follows Kafka's `ProduceRequest.validateRecords`, `UnifiedLog.analyzeAndValidateRecords` and
//! `LogValidator`, in their order. It differs on purpose where Kafka lets bytes through that
//! readers cannot rely on: offset deltas inside a batch must be 0, 1, 2..., nothing may follow the
//! batch, a transactional batch needs a producer id, a producer's claim of log-append time hides no
//! timestamp, and records that do not decompress are `INVALID_RECORD` instead of an unknown error
//! (the CRC was right, so a retry cannot help).
//!
//! Uncompressed records are walked in place; compressed ones a block at a time, unless
//! the topic wants another codec or validates schema ids.
//!
//! Cost, CPU-seconds per GB of payload on two busy shared cores: with 1 KiB values 0.05 in 64 KiB
//! batches and 0.08 in cold 1 MB ones, of which the CRC, bound by memory, is 0.04 and 0.06; the
//! walk costs some 10 ns a record, so 0.1 with 100 B values. Compressed batches cost what their
//! codec needs: lz4 and snappy 0.12, zstd 1.1, gzip 5 (1 KiB values of random letters).

use std::fmt;

use bytes::Bytes;
use odeon_model::ErrorCode;
use odeon_model::config::SubjectStrategy;

use crate::header::{COMPRESSION_MASK, HEADER_BYTES, LENGTH_OVERHEAD, MAGIC};
use crate::prepared::crc_of_parts;
use crate::{
    BatchHeader, Codec, Compression, Limits, PreparedBatch, RecordsError, SchemaIds, TimestampType,
    check_crc, schema_ids,
};

mod inspect;
#[cfg(test)]
mod tests;

use inspect::{Findings, inspect_body, inspect_slice};

/// A topic's `compression.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TargetCompression {
    /// `producer`: batches keep the producer's codec.
    #[default]
    Producer,
    /// Batches of another codec are recompressed. Batches of this codec keep their compression level.
    Codec(Codec),
}

/// The requirements that a topic and a request place on a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidationRules {
    /// The broker's time, ms since 1970.
    pub now_ms: i64,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub after_max_ms: i64,
    /// Whether `cleanup.policy` has `compact`: every record then needs a key.
    pub compacted: bool,
    /// `compression.type` and the codec's level.
    pub target: TargetCompression,
    /// `max.message.bytes`: of the batch, header included, as sent and as stored.
    pub max_message_bytes: usize,
    /// `segment.bytes`.
    pub max_segment_bytes: usize,
    /// The version of the Produce request.
    pub api_version: i16,
    /// The limits on one decompressed batch.
    pub limits: Limits,
    /// Whether the schema ids of keys and of values are collected, and how the caller validates them.
    pub schema_validation: [Option<SubjectStrategy>; 2],
}

impl Default for ValidationRules {
    /// Kafka's defaults for a topic, at time 0, for the newest Produce request.
    fn default() -> Self {
        Self {
            now_ms: 0,
            timestamp_type: TimestampType::CreateTime,
            before_max_ms: i64::MAX,
            after_max_ms: 3_600_000,
            compacted: false,
            target: TargetCompression::Producer,
            max_message_bytes: 1_048_588,
            max_segment_bytes: 1 << 30,
            api_version: i16::MAX,
            limits: Limits::default(),
            schema_validation: [None; 2],
        }
    }
}

/// Why a batch is rejected, as reported for its partition in the Produce response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationError {
    /// The partition's error.
    pub error: ErrorCode,
    /// The partition's error message.
    pub message: String,
    /// The records at fault, by their index in the batch, and why; at most 1,000 of them.
    pub record_errors: Vec<(i32, String)>,
}

impl fmt::Display for ValidationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.error.name(), self.message)
    }
}

impl std::error::Error for ValidationError {}

impl ValidationError {
    fn new(error: ErrorCode, message: impl Into<String>) -> Self {
        Self { error, message: message.into(), record_errors: Vec::new() }
    }

    fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidRecord, message)
    }
}

/// Records are inspected after the CRC has passed, so a fault in them is the producer's, and not corruption in
/// transit.
impl From<RecordsError> for ValidationError {
    fn from(error: RecordsError) -> Self {
        let code = match &error {
            RecordsError::UnknownCompression(_) => ErrorCode::UnsupportedCompressionType,
            RecordsError::Crc { .. } => ErrorCode::CorruptMessage,
            RecordsError::DecompressedTooLarge { .. } => ErrorCode::MessageTooLarge,
            _ => ErrorCode::InvalidRecord,
        };
        Self::new(code, error.to_string())
    }
}

/// The size of the smallest batch of the oldest format: Kafka calls anything less corrupt.
const OLDEST_MIN_LENGTH: i32 = 14;
const ZSTD_SINCE_PRODUCE_VERSION: i16 = 7;

/// Checks the records that a producer sent for one partition, and makes them ready to append:
/// codec, timestamp type and max timestamp are then the topic's. The body is copied only if the
/// topic wants another codec.
///
/// # Errors
/// - `CORRUPT_MESSAGE`: CRC, unknown format, impossible length.
/// - `INVALID_RECORD`: not exactly one batch of format 2, counts or deltas that contradict each
///   other, records that do not parse or open, control records, a producer id without a sequence,
///   a null key on a compacted topic (named in `record_errors`).
/// - `INVALID_TIMESTAMP`: outside the topic's limits (named in `record_errors`).
/// - `MESSAGE_TOO_LARGE`, `RECORD_LIST_TOO_LARGE`: over the topic's, or the segment's size.
/// - `UNSUPPORTED_COMPRESSION_TYPE`: zstd before Produce version 7, or no known codec.
pub fn validate(batch: Bytes, rules: &ValidationRules) -> Result<PreparedBatch, ValidationError> {
    let header = only_batch(&batch)?;
    let source = header.compression();
    if source == Ok(Compression::Zstd) && rules.api_version < ZSTD_SINCE_PRODUCE_VERSION {
        return Err(ValidationError::new(
            ErrorCode::UnsupportedCompressionType,
            "zstd requires Produce version 7 or later",
        ));
    }
    if header.base_offset != 0 {
        return Err(ValidationError::invalid("a producer's batch must have base offset 0"));
    }
    check_size(batch.len(), rules)?;
    check_crc(&batch)?;
    check_header(&header, &rules.limits)?;
    let source = source?;

    let body = batch.slice(HEADER_BYTES..);
    let sides = rules.schema_validation.map(|side| side.is_some());
    let mut ids = SchemaIds::new();
    let mut inspect_whole = || {
        let payload = source.decompress(&body, rules.limits.max_decompressed_bytes)?;
        let findings = inspect_slice(&payload, &header, source, rules)?;
        ids = schema_ids::collect(&payload, sides)?;
        Ok::<_, ValidationError>((payload, findings))
    };
    let (mut prepared, findings) = match rules.target {
        TargetCompression::Codec(target) if target.compression != source => {
            let (payload, findings) = inspect_whole()?;
            (recompress(header, payload, target, findings)?, findings)
        }
        _ => {
            let findings = match sides {
                [false, false] => inspect_body(&body, &header, source, rules)?,
                _ => inspect_whole()?.1,
            };
            let delta = findings.max_timestamp_delta;
            (PreparedBatch::from_parts(header, body, delta), findings)
        }
    };
    prepared.schema_ids = ids;
    prepared.inspected_bytes = u32::try_from(findings.size_bytes).unwrap_or(u32::MAX);
    match rules.timestamp_type {
        TimestampType::CreateTime => {
            prepared.set_max_timestamp(TimestampType::CreateTime, findings.max_timestamp);
        }
        TimestampType::LogAppendTime => prepared.set_log_append_time(rules.now_ms),
    }
    check_size(prepared.size_bytes(), rules)?;
    if prepared.size_bytes() > rules.max_segment_bytes {
        let message = format!(
            "the batch has {} bytes, but segment.bytes is {}",
            prepared.size_bytes(),
            rules.max_segment_bytes
        );
        return Err(ValidationError::new(ErrorCode::RecordListTooLarge, message));
    }
    Ok(prepared)
}

/// The header of the batch that `bytes` consist of, to the byte.
fn only_batch(bytes: &[u8]) -> Result<BatchHeader, ValidationError> {
    let none = || ValidationError::invalid("the partition's data contains no complete batch");
    let corrupt = |message| ValidationError::new(ErrorCode::CorruptMessage, message);
    let Some(&[a, b, c, d]) = bytes.get(8..LENGTH_OVERHEAD) else {
        return Err(none());
    };
    let length = i32::from_be_bytes([a, b, c, d]);
    if length < OLDEST_MIN_LENGTH {
        return Err(corrupt("the batch's length is below the minimum"));
    }
    match bytes.get(16).map(|&magic| magic as i8) {
        Some(magic) if !(0..=MAGIC).contains(&magic) => {
            return Err(corrupt("the batch's format is unknown"));
        }
        Some(magic) if magic < MAGIC => {
            return Err(ValidationError::invalid("only batches of record format 2 are accepted"));
        }
        _ => {}
    }
    let size = length as usize + LENGTH_OVERHEAD;
    if size > bytes.len() {
        return Err(none());
    }
    if size < HEADER_BYTES {
        return Err(corrupt("the batch's length is smaller than the batch header"));
    }
    if size < bytes.len() {
        return Err(ValidationError::invalid("exactly one batch per partition is accepted"));
    }
    BatchHeader::parse(bytes).map_err(ValidationError::from)
}

fn check_size(size: usize, rules: &ValidationRules) -> Result<(), ValidationError> {
    if size <= rules.max_message_bytes {
        return Ok(());
    }
    let limit = rules.max_message_bytes;
    let message = format!("the batch has {size} bytes, but max.message.bytes is {limit}");
    Err(ValidationError::new(ErrorCode::MessageTooLarge, message))
}

/// Checks that the header is consistent in itself.
fn check_header(header: &BatchHeader, limits: &Limits) -> Result<(), ValidationError> {
    let invalid = |message| Err(ValidationError::invalid(message));
    if header.last_offset_delta < 0 {
        return invalid("the batch's last offset is before its first");
    }
    if header.record_count <= 0 {
        return invalid("the batch's record count is not positive");
    }
    if i64::from(header.last_offset_delta) + 1 != i64::from(header.record_count) {
        return invalid("the batch's offset range does not match its record count");
    }
    if header.record_count as usize > limits.max_records {
        return invalid("the batch has too many records");
    }
    if header.is_control() {
        return invalid("clients are not allowed to write control records");
    }
    if header.has_producer_id() && (header.base_sequence < 0 || header.producer_epoch < 0) {
        return invalid("the batch has a producer id but no sequence number or epoch");
    }
    if header.is_transactional() && !header.has_producer_id() {
        return invalid("the batch is transactional but has no producer id");
    }
    Ok(())
}

/// The same records in another codec. Deltas, and so the base timestamp, stay.
fn recompress(
    mut header: BatchHeader,
    payload: Bytes,
    target: Codec,
    findings: Findings,
) -> Result<PreparedBatch, ValidationError> {
    let body = if target.compression == Compression::None {
        payload
    } else {
        let mut body = Vec::with_capacity(payload.len() / 2);
        target.compress_into(&payload, &mut body)?;
        Bytes::from(body)
    };
    let codec = i16::from(target.compression.id());
    header.attributes = (header.attributes & !COMPRESSION_MASK) | codec;
    header.batch_length = i32::try_from(HEADER_BYTES - LENGTH_OVERHEAD + body.len())
        .map_err(|_| ValidationError::new(ErrorCode::MessageTooLarge, "the batch exceeds 2 GiB"))?;
    header.crc = crc_of_parts(&header.to_bytes(), &body);
    Ok(PreparedBatch::from_parts(header, body, findings.max_timestamp_delta))
}
