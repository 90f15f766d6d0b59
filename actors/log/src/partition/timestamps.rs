//! Looks up records by timestamp in the local segments. The time index only narrows the search: each result comes from
//! a batch whose CRC has been checked.

use odeon_model::{LeaderEpoch, Offset};
use odeon_records::{BatchHeader, Limits, check_crc, records};

use crate::error::Result;
use crate::format::time_index::TimeEntry;
use crate::partition::reader::{LogReader, read_batch};
use crate::partition::segment::Segment;

/// A record found by its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundTimestamp {
    /// The record's timestamp, milliseconds.
    pub timestamp: i64,
    /// Its offset.
    pub offset: Offset,
    /// The leader epoch it was written in.
    pub leader_epoch: LeaderEpoch,
}

impl LogReader {
    /// The first record below `upper_bound` whose timestamp is at least `timestamp`.
    ///
    /// # Errors
    /// `Corrupt`, `Io`, `Offline`, `Closed`.
    pub fn offset_for_timestamp(
        &self,
        timestamp: i64,
        upper_bound: Offset,
    ) -> Result<Option<FoundTimestamp>> {
        self.read_consistently(None, |generation| {
            let start = self.view().log_start();
            for segment in self.shared.segments().iter() {
                if segment.base_offset >= upper_bound {
                    break;
                }
                if segment.max_timestamp()?.timestamp < timestamp {
                    continue;
                }
                let found = search(segment, timestamp, start, upper_bound);
                if let Some(found) = self.report(found, segment.base_offset, generation)? {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }

    /// The first of the records with the largest timestamp below `upper_bound`.
    ///
    /// # Errors
    /// As [`LogReader::offset_for_timestamp`].
    pub fn max_timestamp(&self, upper_bound: Offset) -> Result<Option<FoundTimestamp>> {
        self.read_consistently(None, |generation| {
            let start = self.view().log_start();
            let mut best: Option<FoundTimestamp> = None;
            let segments = self.shared.segments();
            let mut maxima = Vec::with_capacity(segments.len());
            for segment in segments.iter().filter(|s| s.base_offset < upper_bound) {
                maxima.push((segment.max_timestamp()?.timestamp, segment));
            }
            // The sort is stable, so the oldest segment comes first among equal maxima.
            maxima.sort_by_key(|(timestamp, _)| std::cmp::Reverse(*timestamp));
            for (timestamp, segment) in maxima {
                if best.is_some_and(|best| best.timestamp >= timestamp) {
                    break;
                }
                let found = largest(segment, start, upper_bound);
                let found = self.report(found, segment.base_offset, generation)?;
                best = match (best, found) {
                    (Some(a), Some(b)) if b.timestamp <= a.timestamp => Some(a),
                    (a, b) => b.or(a),
                };
            }
            Ok(best)
        })
    }
}

/// Returns the first record of a segment at or after `start` whose timestamp is at least `timestamp`.
fn search(
    segment: &Segment,
    timestamp: i64,
    start: Offset,
    upper_bound: Offset,
) -> Result<Option<FoundTimestamp>> {
    // Up to that entry's offset all timestamps are smaller.
    let entry = segment.time_entry(|e| {
        e.timestamp < timestamp && segment.base_offset + i64::from(e.relative_offset) < upper_bound
    })?;
    let entry = match entry.filter(|_| segment.is_inherited(0)) {
        // A corrupt entry can name a later batch with the same timestamp, so the lower of two entries counts.
        Some(last) => segment.time_entry(|e| {
            e.timestamp < last.timestamp && e.relative_offset < last.relative_offset
        })?,
        None => entry,
    };
    let from = entry.map_or(0, |e| i64::from(e.relative_offset)) + segment.base_offset;
    let Some((position, _)) = segment.find(from.max(start))? else {
        return Ok(None);
    };
    let file = segment.log.get()?;
    let mut walk = segment.walk(&*file, position);
    while let Some((position, header)) = walk.next()? {
        if header.last_offset() >= upper_bound {
            break;
        }
        if header.max_timestamp < timestamp {
            continue;
        }
        let found = first_of(segment, position, &header, (timestamp, start))?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// The first record with the largest timestamp of a segment.
fn largest(
    segment: &Segment,
    start: Offset,
    upper_bound: Offset,
) -> Result<Option<FoundTimestamp>> {
    let mut best: Option<(u64, BatchHeader)> = None;
    let file = segment.log.get()?;
    let max = segment.max_timestamp()?;
    // The batch with the largest timestamp is known, unless a part of the segment is out of bounds, or
    // compaction left nothing of the batch but its header.
    let known = match segment.base_offset >= start && max.offset < upper_bound {
        true => segment.find(max.offset)?,
        false => None,
    };
    let known = known.filter(|(_, header)| header.record_count > 0);
    let first = match known {
        Some(known) => Some(known),
        None => match largest_noted(segment, start, upper_bound)? {
            Some(noted) => Some(noted),
            None => segment.find(start.max(segment.base_offset))?,
        },
    };
    let Some((position, _)) = first else {
        return Ok(None);
    };
    let mut walk = segment.walk(&*file, position);
    while let Some((position, header)) = walk.next()? {
        if header.last_offset() >= upper_bound {
            break;
        }
        let is_later = |best: BatchHeader| header.max_timestamp > best.max_timestamp;
        if header.record_count > 0 && best.is_none_or(|(_, best)| is_later(best)) {
            best = Some((position, header));
        }
        if known.is_some() {
            break;
        }
    }
    let Some((position, header)) = best else {
        return Ok(None);
    };
    first_of(segment, position, &header, (header.max_timestamp, 0))
}

/// Returns the batch of the last time index entry within the bounds. All earlier batches have smaller timestamps.
fn largest_noted(
    segment: &Segment,
    start: Offset,
    upper_bound: Offset,
) -> Result<Option<(u64, BatchHeader)>> {
    let offset_of = |entry: &TimeEntry| segment.base_offset + i64::from(entry.relative_offset);
    let within = |entry: &TimeEntry| offset_of(entry) < upper_bound;
    let noted = segment.time_entry(within)?;
    let offset = noted.map(|entry| offset_of(&entry));
    let Some(offset) = offset.filter(|offset| *offset >= start) else {
        return Ok(None);
    };
    let found = segment.find(offset)?;
    let is_whole =
        |header: &BatchHeader| header.record_count > 0 && header.last_offset() < upper_bound;
    Ok(found.filter(|(_, header)| is_whole(header)))
}

/// The first record of a batch with at least this timestamp and this offset.
fn first_of(
    segment: &Segment,
    position: u64,
    header: &BatchHeader,
    (timestamp, offset): (i64, Offset),
) -> Result<Option<FoundTimestamp>> {
    let batch = read_batch(segment, position, header)?;
    check_crc(&batch).map_err(|error| segment.corrupt(position, error))?;
    for record in records(&batch, Limits::default()) {
        let record = record.map_err(|error| segment.corrupt(position, error))?;
        if record.timestamp >= timestamp && record.offset >= offset {
            return Ok(Some(FoundTimestamp {
                timestamp: record.timestamp,
                offset: record.offset,
                leader_epoch: header.partition_leader_epoch,
            }));
        }
    }
    Ok(None)
}
