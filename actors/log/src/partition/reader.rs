//! Reads a log concurrently with its writer.
//!
//! A read uses a snapshot of the list of segments. Segments that retention removes stay readable through open files. A
//! read that overlaps a truncation is repeated, and fails with `Changing` if every attempt overlaps one.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use odeon_kernel::Blocking;
use odeon_kernel::locks::{lock, read, write};
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{LeaderEpoch, Offset, TopicPartition};
use odeon_records::{BatchHeader, HEADER_BYTES, check_crc};

use crate::error::{At, LogError, Result, UnlessCorrupt};
use crate::file_io::buffers::Buffer;
use crate::format::epoch_cache::EpochEntry;
use crate::format::producer_state::ProducerStates;
use crate::format::salvage::is_displaced;
use crate::format::txn_index::AbortedTxn;
use crate::partition::cold_reads::is_cached;
use crate::partition::log::LogView;
use crate::partition::positions::Access;
use crate::partition::segment::Segment;
use crate::partition::shared::Shared;

/// The maximum number of attempts of a read that overlaps a change of the segments.
const RETRIES: usize = 8;
/// From this size on, a read costs far more than the system call for a header.
const PROBE_FROM_BYTES: usize = 64 << 10;
/// Copying more would delay the other tasks of an async thread.
const CACHED_BYTES_MAX: usize = 2 << 20;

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
        let wanted = ReadRequest { offset, max_bytes, upper: upper_bound, min_one_batch };
        self.read_from(wanted, Source::Disk).map(Option::unwrap_or_default)
    }

    /// As [`LogReader::read`], but returns `None` instead of waiting for the disk: if the position of `offset` needs an
    /// index lookup, or the bytes are not in the page cache. It also declines to copy more than 2 MiB.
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
        let wanted = ReadRequest { offset, max_bytes, upper: upper_bound, min_one_batch };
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
        blocking.run(move || reader.read(offset, max_bytes, upper_bound, min_one_batch)).await
    }

    pub(super) fn read_from(&self, wanted: ReadRequest, from: Source) -> Result<Option<LogRead>> {
        let offset = wanted.offset;
        let attempt = |generation| {
            let wanted = ReadRequest { upper: wanted.upper.min(self.view().log_end()), ..wanted };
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
        self.read_consistently(Some(offset), |generation| {
            self.report(attempt(generation), offset, generation)
        })
    }

    /// Returns the cached position of the first batch at or after `offset`. The inner `None` means a later segment.
    pub(super) fn known_position(&self, segment: &Segment, offset: Offset) -> Option<Option<u64>> {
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

    /// Reads batches of one segment. A large read from memory samples the page cache first, because a miss could make
    /// Linux load its whole range outside the read window.
    fn read_part(
        &self,
        segment: &Segment,
        position: u64,
        wanted: ReadRequest,
        from: Source,
        generation: u64,
    ) -> Result<Option<LogRead>> {
        let ReadRequest { offset, max_bytes, upper, min_one_batch } = wanted;
        let left = usize::try_from(segment.size() - position).unwrap_or(usize::MAX);
        let verifies = from == Source::Scrub || self.must_verify(segment, position);
        // Verification also looks at the batch after the last one.
        let below = self.bytes_below(segment, position, upper);
        let max_read = max_bytes.min(if verifies { left } else { below });
        let file = segment.log.get()?;
        let fetch = |bytes: usize| -> Result<Option<Buffer>> {
            let bytes = bytes.min(left);
            let is_cold =
                || matches!(is_cached(&*file, position..position + bytes as u64), Ok(false));
            if from == Source::Memory
                && bytes > PROBE_FROM_BYTES
                && (bytes > CACHED_BYTES_MAX || is_cold())
            {
                return Ok(None);
            }
            let mut buffer = Buffer::of(bytes);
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
            Access::Read,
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
    pub(crate) fn read_consistently<T>(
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
                return shared.check_io(outcome);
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
pub(super) struct ReadRequest {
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

// Reads a single batch, whole or in pieces. A short read is reported as corruption.

/// A range of the bytes of one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchPiece {
    /// The bytes.
    pub bytes: Bytes,
    /// Whether the batch continues after them.
    pub has_more: bool,
}

impl LogReader {
    /// Reads at most `max_bytes` of the first batch that contains `offset` or a later one, after skipping `skip_bytes`
    /// of it. Returns `None` if no such batch ends before `upper_bound`.
    ///
    /// Compaction can rewrite the batch between two calls, so check the CRC of the assembled pieces.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn read_piece(
        &self,
        offset: Offset,
        skip_bytes: usize,
        max_bytes: usize,
        upper_bound: Offset,
    ) -> Result<Option<BatchPiece>> {
        let piece = self.read_consistently(Some(offset), |_| {
            let segments = self.shared.segments();
            let first = segments.partition_point(|segment| segment.base_offset <= offset);
            for segment in segments.iter().skip(first.saturating_sub(1)) {
                let Some((position, header)) = segment.find(offset)? else {
                    continue;
                };
                if header.last_offset() >= upper_bound.min(self.view().log_end()) {
                    break;
                }
                if skip_bytes == 0 && self.must_verify(segment, position) {
                    self.read(offset, 1, upper_bound, true)?;
                }
                let start = skip_bytes.min(header.size_bytes());
                let left = header.size_bytes() - start;
                return Ok(Some(BatchPiece {
                    bytes: read_exactly(segment, position + start as u64, left.min(max_bytes))?,
                    has_more: left > max_bytes,
                }));
            }
            Ok(None)
        });
        if let Err(LogError::Corrupt { .. }) = &piece {
            self.note_damage(offset);
        }
        piece
    }
}

/// Reads a whole batch from the published part of a segment.
pub(crate) fn read_batch(segment: &Segment, position: u64, header: &BatchHeader) -> Result<Bytes> {
    read_exactly(segment, position, header.size_bytes())
}

fn read_exactly(segment: &Segment, position: u64, bytes: usize) -> Result<Bytes> {
    let (path, mut buffer) = (segment.log.path(), Buffer::of(bytes));
    let read = segment.log.get()?.read_at(buffer.as_mut(), position);
    if read.at("reading", &path)? < bytes {
        let detail = format!("at byte {position}: a batch extends past the end of the file");
        return Err(LogError::Corrupt { path, detail });
    }
    Ok(buffer.freeze())
}

// Looks up the aborted transactions that a `read_committed` consumer must skip. It fails instead of returning a list
// that may be incomplete.

impl LogReader {
    /// Returns the aborted transactions with records in `range`, in the order of their markers. `range.end` must not
    /// exceed the last stable offset.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn aborted(&self, range: Range<Offset>) -> Result<Vec<AbortedTxn>> {
        self.aborted_from(&range, Source::Disk).map(Option::unwrap_or_default)
    }

    /// As [`LogReader::aborted`], but uses the blocking pool unless the entries are in memory. Cancel safe.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub async fn aborted_aside(
        &self,
        blocking: Blocking,
        range: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>> {
        if let Some(aborted) = self.aborted_from(&range, Source::Memory)? {
            return Ok(aborted);
        }
        let reader = self.clone();
        blocking.run(move || reader.aborted(range)).await
    }

    fn aborted_from(&self, range: &Range<Offset>, from: Source) -> Result<Option<Vec<AbortedTxn>>> {
        self.read_consistently(Some(range.start), |generation| {
            let segments = self.shared.segments();
            let first =
                segments.partition_point(|s| s.base_offset <= range.start).saturating_sub(1);
            let mut found = Vec::new();
            for segment in segments.iter().skip(first) {
                // An odd generation means that the indexes are being rebuilt.
                if (segment.is_damaged() || !generation.is_multiple_of(2))
                    && self.shared.damage().is_some()
                {
                    return Err(segment
                        .corrupt(0, "the aborted transactions of a damaged segment are unknown"));
                }
                let is_before = |txn: &AbortedTxn| txn.last_offset < range.start;
                let visit = |txn: &AbortedTxn| {
                    // A transaction that ended before the range would hide its producer's later commits.
                    if !is_before(txn) && txn.first_offset < range.end {
                        found.push(*txn);
                    }
                    // Transactions that end later start at that offset or after it.
                    txn.last_stable_offset >= range.end
                };
                let in_memory = from == Source::Memory;
                match segment.txn_index.scan(in_memory, is_before, visit)? {
                    None => return Ok(None),
                    Some(true) => break,
                    Some(false) => {}
                }
            }
            Ok(Some(found))
        })
    }
}

// Verifies batches as they are read: always those that an earlier process wrote, and all of them for the scrubber.
//
// A batch is intact if its CRC holds, it overlaps no neighbour, and it has the leader epoch of its offset. A read
// returns the intact batches before a corrupt one. The next read fails and sets `Log::damage`.

/// The result of [`LogReader::verify`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verified {
    /// The offset after the last intact batch, or the local start once the end is reached.
    pub next: Offset,
    /// The number of bytes that were verified.
    pub bytes: usize,
    /// The first corrupt offset, if this call found one.
    pub damage: Option<Offset>,
}

impl LogReader {
    /// Verifies about `max_bytes` of batches from `offset` on, and at least one batch. Blocks on the disk.
    ///
    /// # Errors
    /// `OffsetOutOfRange`, `Tiered`, `Io`, `Closed`, `Offline`. Corruption is reported in the result instead.
    pub fn verify(&self, offset: Offset, max_bytes: usize) -> Result<Verified> {
        let mut found = Verified { next: offset, bytes: 0, damage: None };
        // A read stops before a corrupt batch, so only the next one reports it.
        while found.bytes < max_bytes.max(1) {
            let wanted = ReadRequest {
                offset: found.next,
                max_bytes: max_bytes - found.bytes,
                upper: self.view().flushed(),
                min_one_batch: found.bytes == 0,
            };
            match self.read_from(wanted, Source::Scrub).unless_corrupt()?.flatten() {
                None => {
                    return Ok(Verified { damage: Some(found.next), ..found });
                }
                Some(read) if read.records.is_empty() => break,
                Some(read) => {
                    (found.next, found.bytes) = (read.next_offset, found.bytes + read.records.len())
                }
            }
        }
        if found.bytes == 0 {
            found.next = self.view().local_start();
        }
        Ok(found)
    }

    pub(super) fn must_verify(&self, segment: &Segment, position: u64) -> bool {
        (segment.is_inherited(position) || self.shared.damage().is_some())
            && !is_planted(Bug::UnreportedLoss)
    }

    /// Returns whether offsets before a segment, which no other segment has, are lost.
    fn is_missing(&self, gap: Range<Offset>) -> bool {
        self.shared.damage().is_some() && !self.shared.losses.gaps.allow(gap.start, gap.end)
    }

    /// Verifies the first `len` of the `bytes` that were read at `position` for `offset`. Returns the size of the
    /// leading intact batches and the offset after them, or `None` if that needs a read that `from` does not allow.
    ///
    /// # Errors
    /// `Corrupt` if the first batch is not intact.
    fn intact_prefix(
        &self,
        segment: &Segment,
        (position, offset): (u64, Offset),
        bytes: &[u8],
        len: usize,
        from: Source,
    ) -> Result<Option<(usize, Offset)>> {
        let (mut size, mut next) = (0, offset);
        // Only a search returns a batch that starts before the offset, and it has checked the previous batch.
        let is_boundary =
            self.shared.positions.get(offset) == Some((segment.base_offset, position));
        while let Ok(header) = BatchHeader::parse(&bytes[size..len]) {
            let end = size + header.size_bytes();
            let epoch = read(&self.shared.epochs).epoch_at(header.last_offset());
            if check_crc(&bytes[size..end]).is_err()
                || epoch.is_some_and(|epoch| ![epoch, -1].contains(&header.partition_leader_epoch))
                || (is_boundary && header.base_offset < offset)
            {
                break;
            }
            if header.base_offset != next || (size == 0 && !is_boundary) {
                let next_base = match BatchHeader::parse(&bytes[end..]) {
                    Ok(following) => following.base_offset,
                    Err(_) if from == Source::Memory => {
                        return Ok((size > 0).then_some((size, next)));
                    }
                    Err(_) => self.offset_at(segment, position + end as u64)?,
                };
                let is_wrong = match size > 0 || is_boundary {
                    true => is_displaced(&header, next, next_base),
                    false => {
                        next_base < header.next_offset()
                            && is_displaced(&header, segment.offset_before(position)?, next_base)
                    }
                };
                if is_wrong {
                    break;
                }
            }
            (size, next) = (end, header.next_offset());
        }
        match size {
            0 => {
                Err(segment
                    .corrupt(position, "the batch's checksum, offset or leader epoch is wrong"))
            }
            _ => Ok(Some((size, next))),
        }
    }

    /// Checks that the consecutive batches at `position` overlap neither each other nor the next one.
    pub(super) fn check_order<'a>(
        &self,
        segment: &Segment,
        mut position: u64,
        headers: impl Iterator<Item = &'a BatchHeader>,
    ) -> Result<()> {
        let (mut next, mut is_ordered) = (segment.base_offset, true);
        for header in headers {
            is_ordered &= header.base_offset >= next;
            (next, position) = (header.next_offset(), position + header.size_bytes() as u64);
        }
        if is_ordered && next <= self.offset_at(segment, position)? {
            return Ok(());
        }
        self.note_damage(segment.base_offset);
        Err(segment.corrupt(position, "an earlier batch has a wrong base offset"))
    }

    /// Notes damage if only the last batch has an epoch above the partition's `current` one, and an earlier process
    /// wrote it. Recovery has nothing to compare that epoch with.
    pub(super) fn check_last_epoch(&self, current: LeaderEpoch) -> Result<()> {
        let latest = self.latest_epoch().filter(|latest| latest.epoch > current);
        if let Some(start) = latest.map(|latest| latest.start_offset)
            && self.epoch_at(start - 1) <= Some(current)
            && let Some(segment) =
                self.shared.segments().iter().rfind(|segment| segment.base_offset <= start)
            && let Some((position, header)) = segment.find(start)?
            && segment.is_inherited(position)
            && header.next_offset() == self.view().log_end()
        {
            write(&self.shared.epochs).truncate_end(start);
            self.note_damage(start);
        }
        Ok(())
    }

    /// Returns the base offset of the batch at `position`, or else that of the next segment.
    fn offset_at(&self, segment: &Segment, position: u64) -> Result<Offset> {
        let batch = segment.walk(&*segment.log.get()?, position).next().unless_corrupt()?.flatten();
        let segments = self.shared.segments();
        let after = segments.partition_point(|other| other.base_offset <= segment.base_offset);
        let end = segments.get(after).map_or(Offset::MAX, |next| next.base_offset);
        Ok(batch.map_or(end, |(_, header)| header.base_offset))
    }

    /// Notes damage at `offset` if a read found corruption, unless the log was truncated or compacted meanwhile.
    pub(super) fn report<T>(
        &self,
        result: Result<T>,
        offset: Offset,
        generation: u64,
    ) -> Result<T> {
        if let Err(LogError::Corrupt { .. }) = &result
            && generation.is_multiple_of(2)
            && self.shared.generation.load(Ordering::Acquire) == generation
        {
            self.note_damage(offset);
        }
        result
    }

    /// Notes that the log is corrupt at `from`.
    pub(crate) fn note_damage(&self, from: Offset) {
        let earlier = self.shared.damaged_from.fetch_min(from, Ordering::AcqRel);
        if from < earlier {
            let partition = self.partition();
            tracing::error!(%partition, from, "found corrupt records in a partition's log");
            self.shared.dir().damage_found().notify();
        }
    }
}

/// The segment and position at which a batch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPlace {
    base_offset: Offset,
    position: u64,
}

impl LogPlace {
    /// The number of bytes from here to a later position, if both are in one segment.
    pub fn bytes_to(self, later: Self) -> Option<u64> {
        let is_same = self.base_offset == later.base_offset;
        is_same.then(|| later.position.saturating_sub(self.position))
    }
}

impl LogReader {
    /// Returns the position of the batch that begins, or will begin, at `offset`. Only the positions of the latest
    /// writes and reads are known.
    pub fn place(&self, offset: Offset) -> Option<LogPlace> {
        let (base_offset, position) = self.shared.positions.get(offset)?;
        Some(LogPlace { base_offset, position })
    }
}
