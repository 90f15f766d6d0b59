//! Merges the records of several partitions by timestamp, forwards or backwards. Only its filter does I/O.
//!
//! Each partition is a lane with a buffer of matching records. A record is taken only when every lane that has more to
//! read has one buffered, so the caller fetches for the empty lanes and takes records in turns. A log can only be read
//! forwards, so a backward lane reads a window of offsets before its position, and then the window before that.
//!
//! Only a `read_committed` fetch reports aborted transactions, and it ends at the last stable offset. So no fetch
//! crosses that offset, and each one before it is `read_committed`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use odeon_model::PartitionId;
use odeon_protocol::messages::fetch_response::AbortedTransaction;
use odeon_records::{RecordView, RecordsError};

use super::batches::{self, Batch, Transaction};
use super::position::Cursor;
use super::search::Search;

/// The bytes that one request examines.
const MAX_SCANNED_BYTES: usize = 32 << 20;
/// A response ends with the record that exceeds this.
const MAX_RETURNED_BYTES: usize = 4 << 20;
/// What a record or header counts as, besides its data.
const OVERHEAD_BYTES: usize = 64;
/// What a returned header counts as in addition, because it becomes two JSON objects.
const RETURNED_HEADER_BYTES: usize = 192;
/// The most headers that are buffered of one batch.
const MAX_BUFFERED_HEADERS: usize = MAX_SCANNED_BYTES / OVERHEAD_BYTES;
/// The most that one fetch returns for a partition, unless a batch is larger.
const MAX_PARTITION_BYTES: usize = 1 << 20;
const MIN_PARTITION_BYTES: usize = 16 << 10;

/// A record that matches the filter.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) record: RecordView,
    pub(super) transaction: Option<Transaction>,
    /// The lane's records that come before this one in the order of output.
    before: Counts,
}

/// Numbers of records. A response counts only those before its cursor, because the next request examines the others.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    scanned: u64,
    undecoded: u64,
}

#[derive(Debug)]
struct Lane {
    start: i64,
    stable: i64,
    end: i64,
    /// The boundary between what has been scanned and what has not.
    position: i64,
    /// The records up to `position`.
    counts: Counts,
    /// When reading backwards, how many offsets the next fetch covers.
    window: i64,
    fetch_bytes: usize,
    /// In the order of output.
    buffer: VecDeque<Found>,
    has_failed: bool,
    fetched_bytes: usize,
}

/// A fetch that a lane needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Need {
    pub(super) partition: PartitionId,
    pub(super) offset: i64,
    pub(super) max_bytes: usize,
    /// Whether the offset is before the last stable offset.
    pub(super) is_stable: bool,
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    is_backward: bool,
    pub(super) shows_aborted: bool,
    limit: usize,
    pub(super) filter: Option<Search>,
    lanes: BTreeMap<PartitionId, Lane>,
    /// The cursor's offsets of partitions whose leader did not report their bounds.
    unavailable: BTreeMap<PartitionId, i64>,
    pub(super) taken: Vec<(PartitionId, Found)>,
    taken_bytes: usize,
    pub(super) scanned_records: u64,
    scanned_bytes: usize,
}

impl Scan {
    /// `bounds` has the start, last stable and end offsets of the partitions that can be read.
    pub(super) fn new(
        cursor: &Cursor,
        bounds: &BTreeMap<PartitionId, [i64; 3]>,
        limit: usize,
        filter: Option<Search>,
    ) -> Self {
        let (mut lanes, mut unavailable) = (BTreeMap::new(), BTreeMap::new());
        let count = bounds.len().max(1);
        for (&partition, &offset) in &cursor.offsets {
            let Some(&[start, stable, end]) = bounds.get(&partition) else {
                unavailable.insert(partition, offset);
                continue;
            };
            let lane = Lane {
                start,
                stable,
                end,
                position: match offset {
                    crate::api::offsets::END => end,
                    offset if cursor.is_backward => offset.min(end).max(start),
                    offset => offset.max(start),
                },
                window: (2 * limit / count).clamp(1, limit) as i64,
                fetch_bytes: (MAX_PARTITION_BYTES / count).max(MIN_PARTITION_BYTES),
                counts: Counts::default(),
                buffer: VecDeque::new(),
                has_failed: false,
                fetched_bytes: 0,
            };
            lanes.insert(partition, lane);
        }
        Self {
            is_backward: cursor.is_backward,
            shows_aborted: false,
            limit,
            filter,
            lanes,
            unavailable,
            taken: Vec::new(),
            taken_bytes: 0,
            scanned_records: 0,
            scanned_bytes: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.taken.len() >= self.limit || self.taken_bytes >= MAX_RETURNED_BYTES
    }

    /// Takes the records that are certain to come next, and returns the fetches to make. None means that it is done.
    pub(super) fn advance(&mut self) -> Vec<Need> {
        while !self.is_full() && !self.is_spent() {
            let mut needs: Vec<_> = (self.lanes.iter())
                .filter(|(_, lane)| lane.buffer.is_empty() && !lane.has_failed)
                .filter(|(_, lane)| lane.has_unscanned(self.is_backward))
                .map(|(&partition, lane)| Need {
                    partition,
                    offset: lane.fetch_offset(self.is_backward),
                    max_bytes: lane.fetch_bytes,
                    is_stable: lane.fetch_offset(self.is_backward) < lane.stable,
                })
                .collect();
            // A response has room only for its first partitions, so they take turns.
            needs.sort_by_key(|need| self.lanes[&need.partition].fetched_bytes);
            if !needs.is_empty() || !self.take_one() {
                return needs;
            }
        }
        Vec::new()
    }

    /// Takes what is buffered, although a lane that has not been read far enough may have records that come first.
    pub(super) fn finish(&mut self) {
        while !self.is_full() && self.take_one() {}
        self.scanned_records = 0;
        for lane in self.lanes.values() {
            let counts = lane.buffer.front().map_or(lane.counts, |head| head.before);
            self.scanned_records += counts.scanned;
            if let Some((count, _)) = self.filter.as_mut().and_then(|one| one.undecoded.as_mut()) {
                *count += counts.undecoded;
            }
        }
    }

    fn take_one(&mut self) -> bool {
        let is_backward = self.is_backward;
        let heads = self.lanes.iter_mut().filter_map(|(&partition, lane)| {
            let time = lane.buffer.front()?.record.timestamp;
            Some((if is_backward { !time } else { time }, partition, lane))
        });
        let first = heads.min_by_key(|(order, ..)| *order);
        let record = first.and_then(|(_, id, lane)| Some((id, lane.buffer.pop_front()?)));
        self.taken_bytes += record.as_ref().map_or(0, |(_, Found { record, .. })| {
            weight(record) + RETURNED_HEADER_BYTES * record.headers.len()
        });
        record.map(|record| self.taken.push(record)).is_some()
    }

    /// Stops reading a partition. The cursor keeps its position.
    pub(super) fn fail(&mut self, partition: PartitionId) {
        if let Some(lane) = self.lanes.get_mut(&partition) {
            lane.has_failed = true;
        }
    }

    /// Takes in the response to a [`Need`]. A batch that cannot be decoded is skipped, and its error returned.
    pub(super) fn absorb(
        &mut self,
        partition: PartitionId,
        batches: Bytes,
        aborted: Option<Vec<AbortedTransaction>>,
    ) -> Option<RecordsError> {
        let mut lane = self.lanes.remove(&partition)?;
        let (batches, corruption) = batches::split(batches, aborted, self.shows_aborted);
        lane.has_failed = corruption.is_some();
        lane.fetched_bytes += batches.iter().map(Batch::size_bytes).sum::<usize>();
        let failure = match self.is_backward {
            true => self.read_backward(&mut lane, &batches),
            false => self.read_forward(&mut lane, &batches),
        };
        lane.fetch_bytes = lane.next_fetch_bytes();
        self.lanes.insert(partition, lane);
        corruption.or(failure)
    }

    fn read_forward(&mut self, lane: &mut Lane, batches: &[Batch]) -> Option<RecordsError> {
        let mut failure = None;
        for batch in batches {
            let offsets = lane.position..lane.end;
            let (found, error) = self.matches_in(batch, offsets, lane);
            failure = failure.or(error);
            lane.buffer.extend(found);
            if let Some(last) = lane.buffer.get(self.limit - 1) {
                lane.position = last.record.offset + 1;
                break;
            }
            lane.position = lane.position.max(batch.offsets.end.min(lane.end));
            if lane.position >= lane.end || self.is_spent() {
                break;
            }
        }
        failure
    }

    fn read_backward(&mut self, lane: &mut Lane, batches: &[Batch]) -> Option<RecordsError> {
        let window = lane.fetch_offset(true)..lane.position;
        let reached = batches.last()?.offsets.end;
        if reached < window.end {
            self.scanned_bytes += batches.iter().map(Batch::size_bytes).sum::<usize>();
            if lane.fetch_bytes == MAX_PARTITION_BYTES {
                // Half of what fits leaves room for batches of uneven size.
                lane.window = ((reached - window.start) / 2).max(1);
            }
            return None;
        }
        // The first batch is decoded from its start anyway.
        let window = window.start.min(batches[0].offsets.start).max(lane.start)..window.end;
        let mut failure = None;
        for batch in batches.iter().rev().filter(|one| one.offsets.start < window.end) {
            let (found, error) = self.matches_in(batch, window.clone(), lane);
            failure = failure.or(error);
            lane.buffer.extend(found.into_iter().rev());
            let last = lane.buffer.get(self.limit - 1);
            if last.is_some() || self.is_spent() {
                let start = batch.offsets.start.max(window.start);
                lane.position = last.map_or(start, |last| last.record.offset);
                return failure;
            }
        }
        let grown = (window.end - window.start).saturating_mul(4);
        lane.position = window.start;
        lane.window = match batches[0].offsets.start < window.end {
            true => grown.min(offsets_in(lane.next_fetch_bytes(), batches)),
            // Compaction has left a gap.
            false => grown,
        };
        failure
    }

    /// The matching records of a batch at `offsets`: the first that fit the lane, or the last when reading backwards.
    fn matches_in(
        &mut self,
        batch: &Batch,
        offsets: Range<i64>,
        lane: &mut Lane,
    ) -> (VecDeque<Found>, Option<RecordsError>) {
        let (mut found, mut headers, mut bytes) = (VecDeque::new(), 0, 0);
        let (room, start) = (self.limit - lane.buffer.len(), lane.counts);
        let mut end = start;
        let decoded = batch.decode(MAX_SCANNED_BYTES, &mut |record| {
            bytes += weight(&record);
            let continues = record.offset + 1 < offsets.end;
            if offsets.contains(&record.offset) {
                self.scanned_records += 1;
                let is_match = self.filter.as_mut().map_or(Some(true), |one| one.matches(&record));
                if is_match == Some(true) {
                    headers += record.headers.len();
                    found.push_back(Found { record, transaction: batch.transaction, before: end });
                }
                end.scanned += 1;
                end.undecoded += u64::from(is_match.is_none());
                if found.len() > room {
                    headers -= found.pop_front().map_or(0, |old| old.record.headers.len());
                }
            }
            continues && headers <= MAX_BUFFERED_HEADERS && (self.is_backward || found.len() < room)
        });
        self.scanned_bytes += bytes.max(batch.size_bytes());
        if let Err(RecordsError::DecompressedTooLarge { limit }) = &decoded {
            self.scanned_bytes += limit;
        } else if headers > MAX_BUFFERED_HEADERS {
            let (what, limit) = ("the number of headers in a batch", MAX_BUFFERED_HEADERS);
            return (VecDeque::new(), Some(RecordsError::TooLarge { what, limit }));
        }
        for Found { record, before, .. } in &mut found {
            detach(record);
            if self.is_backward {
                before.scanned = start.scanned + end.scanned - before.scanned - 1;
                before.undecoded = start.undecoded + end.undecoded - before.undecoded;
            }
        }
        lane.counts = match found.front().filter(|_| self.is_backward && found.len() == room) {
            Some(last) => Counts { scanned: last.before.scanned + 1, ..last.before },
            None => end,
        };
        (found, decoded.err())
    }

    /// Whether the scan has examined as much as it may.
    pub(super) fn is_spent(&self) -> bool {
        self.scanned_bytes >= MAX_SCANNED_BYTES
            || self.filter.as_ref().is_some_and(Search::is_spent)
    }

    /// Whether any partition has records after those that were taken.
    pub(super) fn has_more(&self) -> bool {
        self.remaining() > 0
    }

    /// The number of offsets after the cursor, in the partitions that can be read.
    pub(super) fn remaining(&self) -> i64 {
        let remaining = self.lanes.values().map(|lane| match self.is_backward {
            true => lane.cursor(true) - lane.start,
            false => lane.end - lane.cursor(false),
        });
        remaining.fold(0, |sum, one| sum.saturating_add(one.max(0)))
    }

    /// Where to continue after the records that were taken.
    pub(super) fn cursor(&self) -> Cursor {
        let mut offsets = self.unavailable.clone();
        offsets
            .extend(self.lanes.iter().map(|(&index, lane)| (index, lane.cursor(self.is_backward))));
        Cursor { is_backward: self.is_backward, offsets }
    }
}

impl Lane {
    fn cursor(&self, is_backward: bool) -> i64 {
        let head = self.buffer.front();
        head.map_or(self.position, |head| head.record.offset + i64::from(is_backward))
    }

    fn next_fetch_bytes(&self) -> usize {
        (self.fetch_bytes * 4).min(MAX_PARTITION_BYTES)
    }

    fn has_unscanned(&self, is_backward: bool) -> bool {
        match is_backward {
            true => self.position > self.start,
            false => self.position < self.end,
        }
    }

    fn fetch_offset(&self, is_backward: bool) -> i64 {
        let window_start = self.position.saturating_sub(self.window).max(self.start);
        match is_backward {
            true if self.position > self.stable => window_start.max(self.stable),
            true => window_start,
            false => self.position,
        }
    }
}

/// Estimates the window that a fetch covers, if its batches resemble these. A fetch that falls short is wasted.
fn offsets_in(fetch_bytes: usize, batches: &[Batch]) -> i64 {
    let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return 1 };
    let bytes: usize = batches.iter().map(Batch::size_bytes).sum();
    // A fetch starts up to one batch before its offset.
    let room = (fetch_bytes / 8 * 7).saturating_sub(bytes / batches.len());
    ((last.offsets.end - first.offsets.start).saturating_mul(room as i64) / bytes as i64).max(1)
}

fn weight(record: &RecordView) -> usize {
    record.size_bytes + OVERHEAD_BYTES * (1 + record.headers.len())
}

/// Copies a record's data, so that it does not keep its batch in memory.
fn detach(record: &mut RecordView) {
    let headers =
        (record.headers.iter_mut()).flat_map(|one| [Some(&mut one.key), one.value.as_mut()]);
    let fields = [record.key.as_mut(), record.value.as_mut()].into_iter();
    for field in fields.chain(headers).flatten() {
        *field = Bytes::copy_from_slice(field);
    }
}

#[cfg(test)]
mod tests;
