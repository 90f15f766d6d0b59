//! Runs of records that are alike: the same lengths, the same time, one offset after the other.
//!
//! Busy producers of values of one size send little else. Their numbers need not be read, only compared with
//! those of the run's first record; and where the next one begins is known before this one is looked at.

use super::{RecordShape, are_headers, small_field, small_number, usual_record};
use crate::Limits;

/// So many offset deltas differ in their first byte only. A run is looked for where they begin, so that records
/// of many sizes pay for one look among so many.
pub(super) const RUN_RECORDS: usize = 64;

/// Records of which none has a fault.
#[derive(Debug)]
pub(super) struct Run {
    /// Of the first; the others' differs in the offset delta.
    pub(super) shape: RecordShape,
    pub(super) records: usize,
    /// Of each, with its length.
    pub(super) record_bytes: usize,
}

/// What a record is compared with.
struct Pattern {
    /// All numbers before the key, and which bits of a record's first bytes they are.
    head: u128,
    head_mask: u128,
    /// What the next offset delta adds to them.
    step: u128,
    /// The value's length: where it stands, and as above.
    value_length_at: usize,
    value_length: u32,
    value_length_mask: u32,
    headers_at: usize,
}

impl Run {
    /// The one that `bytes` begin with, if they begin with a usual record: at least that one, at most `most`.
    #[inline(never)]
    pub(super) fn of(bytes: &[u8], most: usize, limits: &Limits) -> Option<Self> {
        let (shape, behind) = usual_record(bytes, limits)?;
        let record_bytes = bytes.len() - behind.len();
        let others = behind.chunks_exact(record_bytes);
        let others = others.take(most.min(RUN_RECORDS).saturating_sub(1));
        let first = (others.len() > 0).then(|| &bytes[..record_bytes]);
        let alike = first.and_then(Pattern::of).map_or(0, |mut pattern| {
            let is_next = |record: &&[u8]| pattern.is_next(record, limits) == Some(true);
            others.take_while(is_next).count()
        });
        Some(Self {
            shape,
            records: 1 + alike,
            record_bytes,
        })
    }
}

impl Pattern {
    /// None for a record that is too short to be compared like this, or whose offset delta begins no run.
    fn of(record: &[u8]) -> Option<Self> {
        let at = |rest: &[u8]| record.len() - rest.len();
        let (_, attributes) = small_number(record)?;
        let (_, offset_delta) = small_number(attributes.get(1..)?)?;
        let (zigzag, key_length) = small_number(offset_delta)?;
        if !(zigzag as usize).is_multiple_of(2 * RUN_RECORDS) {
            return None;
        }
        let (_, key) = small_number(key_length)?;
        let (_, value_length) = small_field(key_length)?;
        let (_, value) = small_number(value_length)?;
        let (_, headers) = small_field(value_length)?;
        let head_mask = (1 << (8 * at(key))) - 1;
        let value_length_mask = (1 << (8 * (at(value) - at(value_length)))) - 1;
        Some(Self {
            head: u128::from_le_bytes(*record.first_chunk()?) & head_mask,
            head_mask,
            step: 2 << (8 * at(offset_delta)),
            value_length_at: at(value_length),
            value_length: u32::from_le_bytes(*value_length.first_chunk()?) & value_length_mask,
            value_length_mask,
            headers_at: at(headers),
        })
    }

    /// Goes on to the next offset delta; whether that is this record's, and all else as it was.
    #[inline(always)]
    fn is_next(&mut self, record: &[u8], limits: &Limits) -> Option<bool> {
        self.head += self.step;
        let head = u128::from_le_bytes(*record.first_chunk()?);
        let value_length = u32::from_le_bytes(*record.get(self.value_length_at..)?.first_chunk()?);
        let headers = record.get(self.headers_at..)?;
        Some(
            head & self.head_mask == self.head
                && value_length & self.value_length_mask == self.value_length
                && (headers == [0] || are_headers(headers, limits)),
        )
    }
}
