//! Checks a mirror's write: its batches on arrival, and its conditions in the leader. Pure.

use bytes::Bytes;
use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::mirror::{self, MirrorAppend, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, Offset, ProducerId};
use odeon_records::{PreparedBatch, RecordsError, check_crc, split_batches};

use super::message::AppendError;

/// The most offsets by which one write can move a log's end. Each 2^31 of them cost a segment.
const MAX_ADVANCE: Offset = 1 << 43;

/// A mirror's write to one partition, whose batches are whole, intact and in order.
#[derive(Debug)]
pub struct MirrorWrite {
    pub(super) append: MirrorAppend,
    pub(super) batches: Vec<PreparedBatch>,
}

/// Whether this cluster gave out a producer id. Each cluster's ids start at its own multiple of 2^32.
pub(crate) fn is_local_producer(image: &MetadataImage, id: ProducerId) -> bool {
    id >> 32 == image.next_producer_id() >> 32
}

fn error(code: ErrorCode, message: impl ToString) -> AppendError {
    AppendError { code, message: Some(message.to_string()) }
}

impl MirrorWrite {
    /// Checks the framing, checksums and offsets of `records`. The topic's rules for producers do not apply.
    ///
    /// # Errors
    /// `CORRUPT_MESSAGE`; `INVALID_RECORD` for offsets that do not continue the expected end; `INVALID_REQUEST` for a
    /// write that can move the log end without naming it.
    pub fn new(append: MirrorAppend, records: Bytes) -> Result<Self, AppendError> {
        let is_probe = records.is_empty() && append.advance_to == 0;
        let Some(start) = append.expected_end.or(is_probe.then_some(0)) else {
            let message = "A mirror's write must name the expected log end.";
            return Err(error(ErrorCode::InvalidRequest, message));
        };
        let corrupt = |cause: RecordsError| error(ErrorCode::CorruptMessage, cause);
        let (mut batches, mut end) = (Vec::new(), start);
        for batch in split_batches(records) {
            let (header, bytes) = batch.map_err(corrupt)?;
            check_crc(&bytes).map_err(corrupt)?;
            if header.base_offset < end || header.last_offset_delta < 0 {
                let (first, last) = (header.base_offset, header.last_offset());
                let message = format!(
                    "The batch with the offsets {first} to {last} cannot follow offset {end}."
                );
                return Err(error(ErrorCode::InvalidRecord, message));
            }
            end = header.next_offset();
            batches.push(PreparedBatch::from_trusted(bytes).map_err(corrupt)?);
        }
        if end.max(append.advance_to).saturating_sub(start) > MAX_ADVANCE {
            let message =
                format!("One write can move the log end by at most {MAX_ADVANCE} offsets.");
            return Err(error(ErrorCode::InvalidRecord, message));
        }
        Ok(Self { append, batches })
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.batches.iter().map(PreparedBatch::size_bytes).sum()
    }

    /// Rejects the write unless the topic is a copy with the expected state and source.
    pub(super) fn check_topic(
        &self,
        image: &MetadataImage,
        topic: &ConfigResource,
    ) -> Result<(), AppendError> {
        let setting = |name| image.config_value(topic, name).map_or("none", |value| &**value);
        let (state, source) = (setting(mirror::STATE), setting(mirror::SOURCE));
        let expected = &self.append;
        if expected.state.is_read_only()
            && MirrorState::parse(state) == Some(expected.state)
            && MirrorSource::parse(source).as_ref() == Some(&expected.source)
        {
            return Ok(());
        }
        let message =
            format!("The topic's mirror state is {state}, and its source is {source:.200}.");
        Err(error(mirror::WRONG_STATE, message))
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::Uuid;
    use odeon_records::BatchBuilder;

    use super::*;

    /// Checks batches of two records at these base offsets.
    fn check(
        expected_end: Option<Offset>,
        bases: &[Offset],
        change: fn(&mut Vec<u8>),
    ) -> Result<usize, ErrorCode> {
        let mut records = Vec::new();
        for base in bases {
            let mut builder = BatchBuilder::new().base_offset(*base);
            builder.push(1, None, Some(b"a"), &[]).unwrap();
            builder.push(1, None, Some(b"b"), &[]).unwrap();
            records.extend(builder.build().unwrap());
        }
        change(&mut records);
        let source = MirrorSource { cluster_id: "c".to_owned(), topic_id: Uuid::ONE };
        let append =
            MirrorAppend { expected_end, ..MirrorAppend::probe(MirrorState::Copying, source) };
        let write = MirrorWrite::new(append, records.into());
        write.map(|write| write.batches.len()).map_err(|error| error.code)
    }

    #[test]
    fn offsets_must_rise_from_the_expected_end_and_may_have_gaps() {
        assert_eq!(check(None, &[], |_| ()), Ok(0));
        assert_eq!(check(Some(4), &[4, 6, 5_000_000_000], |_| ()), Ok(3));
        assert_eq!(check(None, &[0], |_| ()), Err(ErrorCode::InvalidRequest));
        for bases in [&[3][..], &[4, 5], &[MAX_ADVANCE + 4], &[Offset::MAX - 2]] {
            assert_eq!(check(Some(4), bases, |_| ()), Err(ErrorCode::InvalidRecord), "{bases:?}");
        }
    }

    #[test]
    fn a_changed_or_incomplete_batch_rejects_the_whole_write() {
        let corrupt = Err(ErrorCode::CorruptMessage);
        assert_eq!(check(Some(0), &[0, 2], |bytes| *bytes.last_mut().unwrap() ^= 1), corrupt);
        assert_eq!(check(Some(0), &[0, 2], |bytes| bytes.truncate(bytes.len() - 1)), corrupt);
    }
}
