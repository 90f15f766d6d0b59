//! Selects the acquired records from the batches of a share fetch.
//!
//! A gap is never delivered again, so an offset is reported as one only if intact batches show that it has no record.

use bytes::Bytes;
use odeon_model::{Offset, TopicPartition};
use odeon_protocol::messages::share_fetch_response::AcquiredRecords;
use odeon_records::{Limits, RecordsError, check_crc, records, split_batches};

use super::Outcome;
use super::session::{AckRange, GAP};
use crate::{ClientError, ConsumedRecord};

/// The acquired offsets of one partition.
#[derive(Debug, Default)]
pub(super) struct Decoded {
    /// The records, with their delivery counts.
    pub(super) records: Vec<(ConsumedRecord, u16)>,
    /// The acknowledgements of the other offsets: gaps, and releases of what is unreadable.
    pub(super) skipped: Vec<AckRange>,
    pub(super) error: Option<ClientError>,
}

pub(super) fn decode(
    partition: &TopicPartition,
    bytes: Bytes,
    mut acquired: Vec<AcquiredRecords>,
) -> Decoded {
    acquired.retain(|range| 0 <= range.first_offset && range.first_offset <= range.last_offset);
    acquired.sort_by_key(|range| std::cmp::Reverse(range.first_offset));
    let mut cursor = Cursor { acquired, decoded: Decoded::default() };
    for batch in split_batches(bytes) {
        let Some(offset) = cursor.acquired.last().map(|range| range.first_offset) else {
            break;
        };
        let read = batch.and_then(|(header, batch)| {
            check_crc(&batch)?;
            if !header.is_control() && offset < header.next_offset() {
                cursor.read(partition, &batch)?;
            }
            Ok(header.next_offset())
        });
        match read {
            Ok(end) => cursor.skip_to(end, GAP),
            Err(source) => {
                let partition = partition.clone();
                cursor.decoded.error.get_or_insert(ClientError::Damaged {
                    partition,
                    offset,
                    source,
                });
                // The header's last offset may be corrupt too, so the next batch proves no gap.
                break;
            }
        }
    }
    cursor.skip_to(Offset::MAX, Outcome::Release as i8);
    cursor.decoded
}

struct Cursor {
    /// The remaining offsets, with the lowest range last.
    acquired: Vec<AcquiredRecords>,
    decoded: Decoded,
}

impl Cursor {
    fn read(&mut self, partition: &TopicPartition, batch: &Bytes) -> Result<(), RecordsError> {
        for record in records(batch, Limits::default()) {
            let record = record?;
            self.skip_to(record.offset, GAP);
            let Some(range) = self.acquired.last() else {
                break;
            };
            if range.first_offset == record.offset {
                let delivery_count = range.delivery_count.unsigned_abs();
                self.advance_past(record.offset);
                let record = ConsumedRecord {
                    partition: partition.clone(),
                    offset: record.offset,
                    timestamp_ms: record.timestamp,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                };
                self.decoded.records.push((record, delivery_count));
            }
        }
        Ok(())
    }

    /// Acknowledges the remaining offsets before `end` as `kind`.
    fn skip_to(&mut self, end: Offset, kind: i8) {
        while let Some(range) = self.acquired.last().filter(|range| range.first_offset < end) {
            let (first, last) = (range.first_offset, range.last_offset.min(end - 1));
            self.decoded.skipped.push(AckRange { first, last, kind });
            self.advance_past(last);
        }
    }

    fn advance_past(&mut self, offset: Offset) {
        match self.acquired.last_mut() {
            Some(range) if offset < range.last_offset => range.first_offset = offset + 1,
            _ => drop(self.acquired.pop()),
        }
    }
}
