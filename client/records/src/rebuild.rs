//! Builds a batch again with fewer records, as compaction leaves it.

use crate::builder::seal;
use crate::header::{COMPRESSION_MASK, DELETE_HORIZON_BIT, HEADER_BYTES};
use crate::{BatchBuilder, BatchHeader, RecordView, RecordsError, TimestampType};

/// The batch that had the header `original`, with `records` only, which are some of its own. Offsets, leader
/// epoch, producer, sequence, flags and codec stay. `delete_horizon_ms`, ms since 1970, is from when on
/// tombstones and markers in it may go; `None` if they need not.
///
/// If no records remain, the header is kept: it preserves the producer's state and the batch's last offset.
///
/// # Errors
/// [`RecordsError::UnknownCompression`], [`RecordsError::TooLarge`] and the codec's errors.
pub fn rebuild_batch(
    original: &BatchHeader,
    records: &[RecordView],
    delete_horizon_ms: Option<i64>,
) -> Result<Vec<u8>, RecordsError> {
    if records.is_empty() {
        let header = BatchHeader {
            attributes: original.attributes & !(COMPRESSION_MASK | DELETE_HORIZON_BIT),
            base_timestamp: original.max_timestamp,
            record_count: 0,
            ..*original
        };
        return seal(header, vec![0; HEADER_BYTES]);
    }
    let mut builder = BatchBuilder::new()
        .codec(original.compression()?)
        .base_offset(original.base_offset)
        .leader_epoch(original.partition_leader_epoch)
        .producer(original.producer_id, original.producer_epoch, original.base_sequence)
        .transactional(original.is_transactional())
        .control(original.is_control())
        .last_offset_delta(original.last_offset_delta);
    if original.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.log_append_time(original.max_timestamp);
    }
    if let Some(horizon) = delete_horizon_ms {
        builder = builder.delete_horizon(horizon);
    }
    for record in records {
        let delta = i32::try_from(record.offset - original.base_offset)
            .map_err(|_| RecordsError::Corrupt("a record's offset is not within its batch"))?;
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.push_at(delta, record.timestamp, key, value, &record.headers)?;
    }
    builder.build()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::{Compression, Limits, check_crc, records};

    fn read(batch: &Bytes) -> Vec<RecordView> {
        let records = records(batch, Limits::default());
        records.map(Result::unwrap).collect()
    }

    proptest! {
        #[test]
        fn a_rebuilt_batch_keeps_its_remaining_records_unchanged(
            codec in prop::sample::select(Compression::ALL.to_vec()),
            values in prop::collection::vec((any::<bool>(), 0..100_000i64), 1..20),
            horizon in prop::option::of(0..1_000_000i64),
            append_time in prop::option::of(0..100_000i64),
        ) {
            let mut builder = BatchBuilder::new()
                .codec(codec)
                .base_offset(1_000)
                .leader_epoch(3)
                .producer(7, 2, 40)
                .transactional(true);
            if let Some(time) = append_time {
                builder = builder.log_append_time(time);
            }
            for (at, (_, timestamp)) in values.iter().enumerate() {
                let key = at.to_string().repeat(5);
                builder.push(*timestamp, Some(key.as_bytes()), None, &[]).unwrap();
            }
            let old = Bytes::from(builder.build().unwrap());
            let header = BatchHeader::parse(&old).unwrap();
            let mut kept = read(&old);
            let mut stays = values.iter().map(|(stays, _)| *stays);
            kept.retain(|_| stays.next().unwrap());
            let new = Bytes::from(rebuild_batch(&header, &kept, horizon).unwrap());
            check_crc(&new).unwrap();
            let rebuilt = BatchHeader::parse(&new).unwrap();
            prop_assert_eq!(rebuilt.size_bytes(), new.len());
            let places = |h: &BatchHeader| (h.base_offset, h.last_offset(), h.partition_leader_epoch);
            prop_assert_eq!(places(&rebuilt), places(&header));
            let producer = |h: &BatchHeader| (h.producer_id, h.producer_epoch, h.last_sequence());
            prop_assert_eq!(producer(&rebuilt), producer(&header));
            prop_assert!(rebuilt.is_transactional());
            prop_assert_eq!(rebuilt.timestamp_type(), header.timestamp_type());
            prop_assert_eq!(rebuilt.delete_horizon_ms(), horizon.filter(|_| !kept.is_empty()));
            let plain = |r: &RecordView| (r.offset, r.timestamp, r.key.clone(), r.value.clone());
            let found: Vec<_> = read(&new).iter().map(plain).collect();
            prop_assert_eq!(found, kept.iter().map(plain).collect::<Vec<_>>());
        }
    }
}
