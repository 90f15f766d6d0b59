//! Reads a log concurrently with its writer.
//!
//! A read uses a snapshot of the list of segments. Segments that retention removes stay readable through open files. A
//! read that overlaps a truncation is repeated, and fails with `Changing` if every attempt overlaps one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use odeon_kernel::Blocking;
use odeon_kernel::locks::{lock, read};
use odeon_model::{LeaderEpoch, Offset, TopicPartition};
use odeon_records::{BatchHeader, HEADER_BYTES};

use crate::error::{At, LogError, Result};
use crate::file_io::buffers::Buffer;
use crate::format::epoch_cache::EpochEntry;
use crate::format::producer_state::ProducerStates;
use crate::partition::log::LogView;
use crate::partition::segment::Segment;
use crate::partition::shared::Shared;

/// The maximum number of attempts of a read that overlaps a change of the segments.
const RETRIES: usize = 8;
/// From this size on, a read costs far more than the system call for a header.
const PROBE_FROM_BYTES: usize = 64 << 10;

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogRead {
    /// Whole batches. The first contains the requested offset or is the next one after it.
    pub records: Bytes,
    /// The offset after the last one in `records`, or the requested offset if there are none.
    pub next_offset: Offset,
    /// The size of the first batch, if nothing was returned because it exceeds `max_bytes`.
    pub too_large_bytes: Option<usize>,
}

/// A segment, for display.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The offset in its file name.
    pub base_offset: Offset,
    /// The size of its batches.
    pub size_bytes: u64,
}

/// Reads a log. Cheap to clone; all calls may block on the disk.
#[derive(Debug, Clone)]
pub struct LogReader {
    pub(crate) shared: Arc<Shared>,
}

impl LogReader {
    /// The log's partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.shared.partition
    }

    /// The published offsets.
    pub fn view(&self) -> &LogView {
        &self.shared.view
    }

    /// Reads up to `max_bytes` of whole batches below `upper_bound`, starting with the one that contains `offset`. With
    /// `min_one_batch`, the first batch is returned even if it is larger.
    ///
    /// A read ends at a segment's end; it returns nothing only at the bound, or if the first batch
    /// is too large.
    ///
    /// # Errors
    /// `OffsetOutOfRange` unless log start ≤ `offset` ≤ log end; `Tiered` below the local start; `Corrupt`;
    /// `Changing`; `Io` and `Offline`.
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: usize,
        upper_bound: Offset,
        min_one_batch: bool,
    ) -> Result<LogRead> {
        let wanted = Wanted { offset, max_bytes, upper: upper_bound, min_one_batch };
        self.read_from(wanted, Source::Disk).map(Option::unwrap_or_default)
    }

    /// As [`LogReader::read`], but returns `None` instead of waiting for the disk: if the position of `offset` needs an
    /// index lookup, or the bytes are not in the page cache.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn read_cached(
        &self,
        offset: Offset,
        max_bytes: usize,
        upper_bound: Offset,
        min_one_batch: bool,
    ) -> Result<Option<LogRead>> {
        let wanted = Wanted { offset, max_bytes, upper: upper_bound, min_one_batch };
        self.read_from(wanted, Source::Memory)
    }

    /// As [`LogReader::read`], but uses the blocking pool unless the data is in the page cache. Cancel safe.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub async fn read_aside(
        &self,
        blocking: Blocking,
        (offset, max_bytes): (Offset, usize),
        upper_bound: Offset,
        min_one_batch: bool,
    ) -> Result<LogRead> {
        if let Some(read) = self.read_cached(offset, max_bytes, upper_bound, min_one_batch)? {
            return Ok(read);
        }
        Buffer::provide(max_bytes);
        let reader = self.clone();
        let cold = move || reader.read(offset, max_bytes, upper_bound, min_one_batch);
        blocking.run(cold).await
    }

    pub(super) fn read_from(&self, wanted: Wanted, from: Source) -> Result<Option<LogRead>> {
        let offset = wanted.offset;
        let attempt = |generation| {
            let wanted = Wanted { upper: wanted.upper.min(self.view().log_end()), ..wanted };
            let nothing = LogRead { next_offset: offset, ..LogRead::default() };
            if offset >= wanted.upper {
                return Ok(Some(nothing));
            }
            let segments = self.shared.segments();
            let first = segments.partition_point(|s| s.base_offset <= offset).saturating_sub(1);
            let mut end = offset;
            for segment in segments.iter().skip(first) {
                if segment.base_offset > end && self.is_missing(end..segment.base_offset) {
                    return Err(
                        segment.corrupt(0, format!("the records from offset {end} on are missing"))
                    );
                }
                end = end.max(segment.base_offset);
                let position = match self.known_position(segment, offset) {
                    Some(position) => position,
                    None if from == Source::Memory => return Ok(None),
                    None => segment.find(offset)?.map(|(position, _)| position),
                };
                if let Some(position) = position {
                    return self.read_part(segment, position, wanted, from, generation);
                }
            }
            Ok(Some(nothing))
        };
        self.steadily(Some(offset), |generation| {
            self.report(attempt(generation), offset, generation)
        })
    }

    /// Returns the cached position of the first batch at or after `offset`. The inner `None` means a later segment.
    fn known_position(&self, segment: &Segment, offset: Offset) -> Option<Option<u64>> {
        let (base, position) = self.shared.positions.get(offset)?;
        // A position at the segment's end has no batch yet.
        (base == segment.base_offset).then(|| (position < segment.size()).then_some(position))
    }

    /// Returns at least the size of the batches from `position` up to offset `upper`. It is exact if that offset's
    /// position is cached, as that of a high watermark usually is.
    pub(super) fn bytes_below(&self, segment: &Segment, position: u64, upper: Offset) -> usize {
        let end = self.known_position(segment, upper).flatten();
        let end = end.unwrap_or_else(|| segment.size());
        usize::try_from(end.saturating_sub(position)).unwrap_or(usize::MAX)
    }

    fn read_part(
        &self,
        segment: &Segment,
        position: u64,
        wanted: Wanted,
        from: Source,
        generation: u64,
    ) -> Result<Option<LogRead>> {
        let Wanted { offset, max_bytes, upper, min_one_batch } = wanted;
        let left = usize::try_from(segment.size() - position).unwrap_or(usize::MAX);
        let verifies = from == Source::Scrub || self.must_verify(segment, position);
        // Verification also looks at the batch after the last one.
        let below = self.bytes_below(segment, position, upper);
        let max_read = max_bytes.min(if verifies { left } else { below });
        let file = segment.log.get()?;
        let fetch = |bytes: usize| -> Result<Option<Buffer>> {
            let mut buffer = Buffer::of(bytes.min(left));
            let read = match from {
                Source::Disk | Source::Scrub => file.read_at(buffer.as_mut(), position).map(Some),
                Source::Memory => file.read_cached_at(buffer.as_mut(), position),
            };
            let read = read.or_else(|error| Err(error).at("reading", &segment.log.path()))?;
            Ok(read.map(|read| {
                buffer.truncate(read);
                buffer
            }))
        };
        // A large read is wasted if the first batch turns out not to fit, so its header is read first.
        let probes = !min_one_batch && max_read > PROBE_FROM_BYTES;
        let first_bytes = if probes { 0 } else { max_read };
        let Some(mut buffer) = fetch(first_bytes.max(HEADER_BYTES))? else {
            return Ok(None);
        };
        let first = BatchHeader::parse(buffer.as_ref())
            .map_err(|error| segment.corrupt(position, error))?;
        let mut found = LogRead { next_offset: offset, ..LogRead::default() };
        // The CRC does not cover the base offset.
        let beyond = first.last_offset() >= self.view().log_end();
        if first.base_offset < segment.base_offset || first.last_offset() < offset || beyond {
            let found = first.base_offset;
            return Err(segment.corrupt(position, format!("unexpected batch with offset {found}")));
        }
        let size = first.size_bytes();
        if first.last_offset() >= upper {
            return Ok(Some(found));
        }
        if size > left {
            return Err(segment.corrupt(position, "a batch extends past the end of the segment"));
        }
        if size > max_bytes && !min_one_batch {
            found.too_large_bytes = Some(size);
            return Ok(Some(found));
        }
        if probes || size > buffer.as_ref().len() {
            let Some(whole) = fetch(size.max(max_read))? else {
                return Ok(None);
            };
            buffer = whole;
        }
        let mut end = 0;
        let bytes = buffer.as_ref();
        while let Some(header) = bytes.get(end..).and_then(|rest| BatchHeader::parse(rest).ok()) {
            let next = end + header.size_bytes();
            let falls = end > 0 && header.base_offset < found.next_offset;
            if falls || next > bytes.len() || header.last_offset() >= upper {
                break;
            }
            end = next;
            found.next_offset = header.next_offset();
            if end >= max_bytes {
                break;
            }
        }
        if verifies {
            let Some(intact) = self.intact_prefix(segment, (position, offset), bytes, end, from)?
            else {
                return Ok(None);
            };
            (end, found.next_offset) = intact;
        }
        let next_position = position + end as u64;
        self.shared.positions.put(
            generation,
            found.next_offset,
            segment.base_offset,
            next_position,
        );
        found.records = buffer.freeze_first(end);
        Ok(Some(found))
    }

    /// Runs `attempt`, and retries it if segments were truncated, replaced or removed meanwhile. Fails unless `offset`
    /// is in the local log.
    pub(crate) fn steadily<T>(
        &self,
        offset: Option<Offset>,
        attempt: impl Fn(u64) -> Result<T>,
    ) -> Result<T> {
        let shared = &*self.shared;
        for _ in 0..RETRIES {
            shared.check_usable()?;
            let generation = shared.generation.load(Ordering::Acquire);
            let segments = shared.segments();
            if let Some(offset) = offset {
                self.check_range(offset)?;
            }
            let outcome = attempt(generation);
            // The attempt would skip a segment that local retention has just removed.
            offset.map_or(Ok(()), |offset| self.check_local(offset))?;
            let steady = generation.is_multiple_of(2)
                && shared.generation.load(Ordering::Acquire) == generation
                // A failure may come from a segment that was removed under the read.
                && (outcome.is_ok() || Arc::ptr_eq(&segments, &shared.segments()));
            if steady {
                if outcome.is_err() {
                    shared.check_usable()?;
                }
                return shared.judge(outcome);
            }
            // Compaction and moves swap segments in memory under this lock, so one swap cannot outlast the attempts.
            drop(lock(&shared.copies));
            std::thread::yield_now();
        }
        shared.check_usable()?;
        let partition = shared.partition.clone();
        Err(LogError::Changing { partition })
    }

    fn check_range(&self, offset: Offset) -> Result<()> {
        let (log_start, log_end) = (self.view().log_start(), self.view().log_end());
        if (log_start..=log_end).contains(&offset) {
            return self.check_local(offset);
        }
        let partition = self.shared.partition.clone();
        Err(LogError::OffsetOutOfRange { partition, offset, log_start, log_end })
    }

    /// Returns a copy of the producer state, for DescribeProducers. Waits for a write in progress.
    pub fn producers(&self) -> ProducerStates {
        lock(&self.shared.core).producers.clone()
    }

    /// The epoch of the record at `offset`.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        read(&self.shared.epochs).epoch_at(offset)
    }

    /// The newest epoch and its start offset.
    pub fn latest_epoch(&self) -> Option<EpochEntry> {
        read(&self.shared.epochs).latest()
    }

    /// The largest epoch not above `epoch`, and one past its last offset; for OffsetForLeaderEpoch.
    /// `None` if `epoch` is newer than all.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        read(&self.shared.epochs).end_offset_for(epoch, self.view().log_end())
    }

    /// The size of all local segments, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.shared.segments().iter().map(|segment| segment.size()).sum()
    }

    /// All segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let info =
            |s: &Arc<Segment>| SegmentInfo { base_offset: s.base_offset, size_bytes: s.size() };
        self.shared.segments().iter().map(info).collect()
    }
}

/// The parameters of a read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub(super) offset: Offset,
    pub(super) max_bytes: usize,
    pub(super) upper: Offset,
    pub(super) min_one_batch: bool,
}

/// Whether a read may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Memory,
    Disk,
    /// As `Disk`, and the batches that this process wrote are verified too.
    Scrub,
}
