//! Builds a record batch of dead letters.
//!
//! A letter that is too large for the topic loses its key and value, and then the original headers. A letter whose
//! record is no longer in the log has only the headers that identify it.

use bytes::Bytes;
use odeon_model::PartitionId;
use odeon_records::{
    BatchBuilder, HEADER_BYTES, Limits, RecordHeader, RecordView, RecordsError, TargetCompression,
    ValidationRules, records, split_batches,
};

use super::transfer::PIECE_BYTES;
use crate::share_partition::state::DeadLetter;

/// How much a record can grow because it is not the first of its batch: its offset and its length take more bytes.
const POSITION_BYTES: usize = 4;

pub(super) struct LetterBatch {
    builder: BatchBuilder,
    /// The headers that all letters have in common.
    origin: [RecordHeader; 3],
    max_bytes: usize,
    now_ms: i64,
}

impl LetterBatch {
    /// An empty batch for the letters of a group from a partition. `rules` are those of the dead letter topic.
    pub(super) fn new(
        group: &str,
        topic: &str,
        partition: PartitionId,
        rules: &ValidationRules,
        now_ms: i64,
    ) -> Self {
        let mut max_bytes = rules.max_message_bytes.min(rules.max_segment_bytes);
        if rules.target != TargetCompression::Producer {
            // The topic's codec makes incompressible records slightly larger.
            max_bytes =
                max_bytes.saturating_sub(max_bytes / 64 + 64).min(rules.limits.max_record_bytes);
        }
        let origin =
            [header("topic", &topic), header("partition", &partition), header("group", &group)];
        Self { builder: BatchBuilder::new(), origin, max_bytes, now_ms }
    }

    /// Returns the batch, and how many of the first `letters` it holds. `source` has the batches to copy from.
    pub(super) fn build(
        mut self,
        letters: &[DeadLetter],
        source: Bytes,
    ) -> Result<(Bytes, usize), RecordsError> {
        let mut batches = split_batches(source).collect::<Result<Vec<_>, _>>()?;
        batches.retain(|(header, _)| {
            let next =
                letters.get(letters.partition_point(|letter| letter.offset < header.base_offset));
            next.is_some_and(|letter| letter.offset <= header.last_offset())
        });
        let mut originals =
            batches.iter().flat_map(|(_, batch)| records(batch, Limits::default())).peekable();
        for letter in letters {
            let mut original = None;
            while let Some(record) = originals
                .next_if(|next| !next.as_ref().is_ok_and(|next| next.offset > letter.offset))
            {
                original = Some(record?).filter(|record| record.offset == letter.offset);
            }
            if !self.push(letter, original)? {
                break;
            }
        }
        let count = self.builder.len();
        Ok((self.builder.build()?.into(), count))
    }

    /// Adds a letter, or returns false if the batch is full. The first letter is always added.
    fn push(
        &mut self,
        letter: &DeadLetter,
        original: Option<RecordView>,
    ) -> Result<bool, RecordsError> {
        let [topic, partition, group] = self.origin.clone();
        // Kafka's texts, which consumers of the topic may compare.
        let message = match letter.is_rejected {
            true => "Offset rejected by client.",
            false => "Offset delivery count exceeded the threshold.",
        };
        let (offset, count) =
            (header("offset", &letter.offset), header("delivery.count", &letter.deliveries));
        let own = [topic, partition, offset, group, count, header("message", &message)];
        let (key, value, mut headers) =
            original.map(|record| (record.key, record.value, record.headers)).unwrap_or_default();
        headers.retain(|header| own.iter().all(|own| own.key != header.key));
        headers.extend_from_slice(&own);
        let forms = [
            (key.as_deref(), value.as_deref(), &headers[..]),
            (None, None, &headers[..]),
            (None, None, &own[..]),
        ];
        for (key, value, headers) in forms {
            let mut alone = BatchBuilder::new();
            alone.push(self.now_ms, key, value, headers)?;
            if alone.size_bytes() <= self.max_bytes {
                let bytes =
                    self.builder.size_bytes() + alone.size_bytes() - HEADER_BYTES + POSITION_BYTES;
                let fits = self.builder.is_empty() || bytes <= self.max_bytes.min(PIECE_BYTES);
                if fits {
                    self.builder.push(self.now_ms, key, value, headers)?;
                }
                return Ok(fits);
            }
        }
        Err(RecordsError::TooLarge {
            what: "bytes in a dead letter's headers (max.message.bytes)",
            limit: self.max_bytes,
        })
    }
}

fn header(name: &str, value: &dyn ToString) -> RecordHeader {
    RecordHeader::new(format!("__dlq.errors.{name}"), value.to_string())
}
