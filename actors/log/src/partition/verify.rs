//! Verifies batches as they are read: always those that an earlier process wrote, and all of them for the scrubber.
//!
//! A batch is intact if its CRC holds, it overlaps no neighbour, and it has the leader epoch of its offset. A read
//! returns the intact batches before a corrupt one. The next read fails and sets [`Log::damage`](crate::Log::damage).

use std::ops::Range;
use std::sync::atomic::Ordering;

use odeon_kernel::locks::{read, write};
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{LeaderEpoch, Offset};
use odeon_records::{BatchHeader, check_crc};

use crate::error::{LogError, Result, UnlessCorrupt};
use crate::format::salvage::is_displaced;
use crate::partition::reader::{LogReader, Source, Wanted};
use crate::partition::segment::Segment;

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
            let wanted = Wanted {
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
    pub(super) fn is_missing(&self, gap: Range<Offset>) -> bool {
        self.shared.damage().is_some() && !self.shared.losses.gaps.allow(gap.start, gap.end)
    }

    /// Verifies the first `len` of the `bytes` that were read at `position` for `offset`. Returns the size of the
    /// leading intact batches and the offset after them, or `None` if that needs a read that `from` does not allow.
    ///
    /// # Errors
    /// `Corrupt` if the first batch is not intact.
    pub(super) fn intact_prefix(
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
