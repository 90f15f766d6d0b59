//! Finds the intact batches of a segment that may be corrupt, and tells corruption from an interrupted write.
//!
//! A batch's CRC covers neither its base offset nor its length. A wrong length makes the CRC fail, and a wrong base
//! offset makes the batch overlap a neighbour. Nothing here changes a file.

use std::ops::Range;
use std::path::Path;

use crc_fast::crc32_iscsi as crc32c;
use odeon_kernel::disk::DiskFile;
use odeon_model::Offset;
use odeon_records::{BatchHeader, HEADER_BYTES, check_crc};

use crate::error::{At, LogError, Result, UnlessCorrupt};
use crate::format::index_entry::{be_i64, be_u32};
use crate::format::scan::scan;

/// A device writes this number of bytes completely or not at all.
const SECTOR_BYTES: u64 = 512;
/// The number of bytes that are read at a time to examine or skip an invalid batch.
const WINDOW_BYTES: u64 = 4 << 20;
/// The positions of a batch's length, of the bytes that it counts, and of the same for the CRC.
const LENGTH_AT: usize = 8;
const LENGTH_FROM: usize = 12;
const CRC_AT: usize = 17;
const CRC_FROM: usize = 21;

/// What follows the last intact batch of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tail {
    None,
    /// A write that a crash interrupted.
    Torn,
    Corrupt,
}

/// The result of [`Salvage::scan`].
#[derive(Debug)]
pub(crate) struct Intact {
    /// The position after the last intact batch.
    pub(crate) end_position: u64,
    /// The offset after the last intact batch.
    pub(crate) next_offset: Offset,
    /// The offsets that corruption has removed before that batch.
    pub(crate) holes: Vec<Range<Offset>>,
    pub(crate) tail: Tail,
}

/// A segment's file and what is known about it.
pub(crate) struct Salvage<'a> {
    pub(crate) file: &'a dyn DiskFile,
    pub(crate) path: &'a Path,
    /// The offsets that its batches can have.
    pub(crate) offsets: Range<Offset>,
    /// The log was synced up to here, so no earlier batch is torn.
    pub(crate) synced_end: Offset,
}

/// Returns whether a batch's base offset is too high: it leaves a gap after `expected` and overlaps the batch at
/// `next_base`, although it would fit between them.
pub(crate) fn is_displaced(header: &BatchHeader, expected: Offset, next_base: Offset) -> bool {
    (end_from(header, expected)..header.next_offset()).contains(&next_base)
}

fn end_from(header: &BatchHeader, base_offset: Offset) -> Offset {
    base_offset.saturating_add(i64::from(header.last_offset_delta) + 1)
}

impl Salvage<'_> {
    /// Visits every intact batch with its position, up to the end of the file or a torn write.
    pub(crate) fn scan(
        &self,
        mut visit: impl FnMut(u64, &BatchHeader, &[u8]) -> Result<()>,
    ) -> Result<Intact> {
        let len = self.file.len().at("reading the size of", self.path)?;
        let mut found = Intact {
            end_position: 0,
            next_offset: self.offsets.start,
            holes: Vec::new(),
            tail: Tail::None,
        };
        let mut start = 0;
        loop {
            let offsets = found.next_offset..=self.offsets.end - 1;
            scan(self.file, self.path, start, offsets, |position, header, batch| {
                let end = position + batch.len() as u64;
                self.check_base_offset(header, found.next_offset, end..len)?;
                if position > found.end_position {
                    found.holes.push(found.next_offset..header.base_offset);
                }
                visit(position, header, batch)?;
                (found.end_position, found.next_offset) = (end, header.next_offset());
                Ok(())
            })
            .unless_corrupt()?;
            let invalid = start.max(found.end_position)..len;
            if invalid.is_empty() {
                return Ok(found);
            }
            let window = self.read(invalid.clone(), WINDOW_BYTES)?;
            let corrected = corrected_size(&window);
            let size =
                corrected.unwrap_or(u64::from(be_u32(&window, LENGTH_AT)) + LENGTH_FROM as u64);
            let may_be_torn = found.next_offset >= self.synced_end;
            if may_be_torn && self.is_torn(invalid.clone(), size, found.next_offset)? {
                return Ok(Intact { tail: Tail::Torn, ..found });
            }
            match self.next_intact(invalid, size, found.next_offset)? {
                Some(position) => start = position,
                None => {
                    return Ok(Intact { tail: Tail::Corrupt, ..found });
                }
            }
        }
    }

    fn read(&self, range: Range<u64>, max_bytes: u64) -> Result<Vec<u8>> {
        let mut bytes = vec![0; range.end.saturating_sub(range.start).min(max_bytes) as usize];
        let read = self.file.read_at(&mut bytes, range.start);
        bytes.truncate(read.at("reading", self.path)?);
        Ok(bytes)
    }

    /// Checks that a gap before a batch can be the work of compaction. `rest` is the part of the file after it.
    fn check_base_offset(
        &self,
        header: &BatchHeader,
        expected: Offset,
        rest: Range<u64>,
    ) -> Result<()> {
        let is_wrong = header.base_offset > expected
            && match BatchHeader::parse(&self.read(rest, HEADER_BYTES as u64)?) {
                Ok(next) => is_displaced(header, expected, next.base_offset),
                Err(_) => end_from(header, expected) == self.synced_end,
            };
        match is_wrong {
            true => Err(LogError::Corrupt {
                path: self.path.to_owned(),
                detail: "a batch has a wrong base offset".to_owned(),
            }),
            false => Ok(()),
        }
    }

    /// Returns whether the batch of `size` bytes at the start of `rest` was not written completely: the file ends
    /// inside it, or one of its sectors has only zeros from where a write began.
    fn is_torn(&self, rest: Range<u64>, size: u64, expected: Offset) -> Result<bool> {
        let end = rest.start + size.max(HEADER_BYTES as u64);
        if end > rest.end {
            return Ok(true);
        }
        let second_sector = (rest.start + 1).next_multiple_of(SECTOR_BYTES);
        // The leading zeros of a correct base offset prove nothing.
        let is_first_correct =
            second_sector - rest.start <= 8 && be_i64(&self.read(rest.clone(), 8)?, 0) == expected;
        let first = (!is_first_correct).then_some(rest.start);
        for start in first.into_iter().chain((second_sector..end).step_by(SECTOR_BYTES as usize)) {
            let sector = self.read(start..rest.end, SECTOR_BYTES - start % SECTOR_BYTES)?;
            if sector.iter().all(|byte| *byte == 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds the first intact batch after the invalid one at the start of `rest`. It tries that batch's `size` first,
    /// because a record's value can look like a batch.
    fn next_intact(&self, rest: Range<u64>, size: u64, min_offset: Offset) -> Result<Option<u64>> {
        let is_intact = |position: u64, head: &[u8]| -> Result<bool> {
            let Ok(header) = BatchHeader::parse(head) else {
                return Ok(false);
            };
            let size = header.size_bytes() as u64;
            Ok((min_offset..self.offsets.end).contains(&header.base_offset)
                && position + size <= rest.end
                && check_crc(&self.read(position..rest.end, size)?).is_ok())
        };
        let after = rest.start + size;
        if after == rest.end {
            return Ok(None);
        }
        if is_intact(after, &self.read(after..rest.end, HEADER_BYTES as u64)?)? {
            return Ok(Some(after));
        }
        for start in (rest.start + 1..rest.end).step_by(WINDOW_BYTES as usize) {
            let window = self.read(start..rest.end, WINDOW_BYTES + HEADER_BYTES as u64)?;
            for (position, head) in (start..).zip(window.windows(HEADER_BYTES)) {
                if is_intact(position, head)? {
                    return Ok(Some(position));
                }
            }
        }
        Ok(None)
    }
}

/// Returns the size of the batch at the start of `bytes` if its CRC holds with one bit of its length flipped.
fn corrected_size(bytes: &[u8]) -> Option<u64> {
    let (length, crc) = (be_u32(bytes, LENGTH_AT), be_u32(bytes, CRC_AT));
    let mut sizes = (0..u32::BITS).map(|bit| (length ^ (1 << bit)) as usize + LENGTH_FROM);
    let matches =
        |size: &usize| *size >= HEADER_BYTES && bytes.get(CRC_FROM..*size).map(crc32c) == Some(crc);
    sizes.find(matches).map(|size| size as u64)
}
