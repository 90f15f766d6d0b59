//! Finds ranges of a segment's file for zero-copy sends.
//!
//! Copying records through this process costs up to three times as much. A part consists of whole batches of one
//! leader epoch, of which only the headers are parsed. They must be in the page cache, so that the send does not wait
//! for the disk.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use odeon_kernel::disk::DiskFile;
use odeon_model::{LeaderEpoch, Offset};
use odeon_records::{BatchHeader, HEADER_BYTES};

use crate::error::{At, Result};
use crate::partition::cold_reads::{has_page, is_cached};
use crate::partition::positions::Access;
use crate::partition::reader::LogReader;

/// Fewer bytes are cheaper to copy.
const PART_BYTES_MIN: u64 = 64 << 10;
/// Batches that are smaller on average would need too many header reads.
const BATCH_BYTES_MIN: u64 = 8 << 10;
/// More header reads would delay the other tasks of an async thread.
const BATCHES_MAX: u64 = 1_024;

/// Whole batches in a segment's file. Keeps the file open.
#[derive(Debug)]
pub struct LogPart {
    file: Arc<dyn DiskFile>,
    position: u64,
    size_bytes: usize,
    next_offset: Offset,
}

impl LogPart {
    /// Bytes not sent yet.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The offset after the last batch.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Sends as much as a non-blocking socket accepts.
    ///
    /// # Errors
    /// The socket's error, which is `WouldBlock` if its buffer is full; `UnexpectedEof` if the log was truncated.
    pub fn send(&mut self, socket: BorrowedFd<'_>) -> io::Result<()> {
        let sent = self.file.send_at(socket, self.position, self.size_bytes)?;
        if sent == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.position += sent as u64;
        self.size_bytes -= sent;
        Ok(())
    }
}

impl LogReader {
    /// Returns all the batches that [`LogReader::read`] would, for a zero-copy send. Returns `None` if they are few or
    /// small, must be verified, have several epochs, are not all in the page cache, or are on a simulated disk.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn part(
        &self,
        offset: Offset,
        max_bytes: usize,
        upper_bound: Offset,
    ) -> Result<Option<LogPart>> {
        self.read_consistently(Some(offset), |generation| {
            let Some((base_offset, position)) = self.shared.positions.get(offset) else {
                return Ok(None);
            };
            let segments = self.shared.segments();
            let found = segments.binary_search_by_key(&base_offset, |segment| segment.base_offset);
            let Some(segment) = found.ok().and_then(|at| segments.get(at)) else {
                return Ok(None);
            };
            let below = self.bytes_below(segment, position, upper_bound);
            let limit = position + max_bytes.min(below) as u64;
            if limit < position + PART_BYTES_MIN
                || limit > segment.log.written_to()
                || self.must_verify(segment, position)
            {
                return Ok(None);
            }
            let file = segment.log.get()?;
            if !file.can_send() {
                return Ok(None);
            }
            let offsets = offset..upper_bound.min(self.view().log_end());
            let found = whole_batches(&*file, position..limit, offsets, self.epoch_at(offset));
            let found = found.at("reading", &segment.log.path())?;
            let Some((end, next_offset)) =
                found.filter(|(end, _)| *end >= position + PART_BYTES_MIN)
            else {
                return Ok(None);
            };
            self.shared.positions.put(Access::Read, generation, next_offset, base_offset, end);
            Ok(Some(LogPart {
                file,
                position,
                size_bytes: usize::try_from(end - position).unwrap_or(0),
                next_offset,
            }))
        })
    }
}

/// Returns the position and the offset after the last batch that is within both ranges. Returns `None` unless all
/// of those batches suit a part, because a client must not get fewer for its sake.
fn whole_batches(
    file: &dyn DiskFile,
    places: Range<u64>,
    offsets: Range<Offset>,
    epoch: Option<LeaderEpoch>,
) -> io::Result<Option<(u64, Offset)>> {
    let (mut end, mut next_offset, mut batches) = (places.start, offsets.start, 0);
    let mut head = [0; HEADER_BYTES];
    while end < places.end {
        let is_read = file.read_cached_at(&mut head, end)?.is_some();
        let Some(header) = BatchHeader::parse(&head).ok().filter(|_| is_read) else {
            return Ok(None);
        };
        let behind = end + header.size_bytes() as u64;
        if behind > places.end || header.last_offset() >= offsets.end {
            break;
        }
        let suits = batches < BATCHES_MAX
            && behind - places.start >= batches * BATCH_BYTES_MIN
            && epoch.is_none_or(|epoch| header.partition_leader_epoch == epoch)
            && header.base_offset >= next_offset;
        if !suits || !is_cached(file, end..behind)? {
            return Ok(None);
        }
        (end, next_offset, batches) = (behind, header.next_offset(), batches + 1);
    }
    // A cached header indicates that the end of the previous batch is cached too. The last batch may still be loading
    // from the disk, which would block the send.
    Ok((batches > 0 && has_page(file, end - 1)?).then_some((end, next_offset)))
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use odeon_records::BatchBuilder;

    use super::*;

    /// A file of which only the first bytes are in memory.
    #[derive(Debug)]
    struct PartlyCached {
        bytes: Vec<u8>,
        warm: u64,
    }

    impl DiskFile for PartlyCached {
        fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
            let rest = self.bytes.get(offset as usize..).unwrap_or_default();
            let read = rest.len().min(buf.len());
            buf[..read].copy_from_slice(&rest[..read]);
            Ok(read)
        }
        fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
            let is_warm = offset + buf.len() as u64 <= self.warm;
            is_warm.then(|| self.read_at(buf, offset)).transpose()
        }
        fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn len(&self) -> io::Result<u64> {
            Ok(self.bytes.len() as u64)
        }
        fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
            Ok(())
        }
        fn modified_ms(&self) -> io::Result<i64> {
            Ok(0)
        }
    }

    #[test]
    fn a_socket_never_has_to_wait_for_the_end_of_a_batch() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new().base_offset(offset);
            builder.push(1, None, Some(&[b'x'; 10_000]), &[]).unwrap();
            builder.build().unwrap()
        };
        let bytes: Vec<u8> = (0..3).flat_map(batch).collect();
        let (all, one) = (bytes.len() as u64, bytes.len() as u64 / 3);
        let mut file = PartlyCached { bytes, warm: 0 };
        for warm in [all, all - 1, one * 2 + 100, one + 100, 50] {
            file.warm = warm;
            let found = whole_batches(&file, 0..all, 0..3, None).unwrap();
            assert_eq!(found, (warm == all).then_some((all, 3)), "{warm}");
        }
        file.warm = all;
        for (batch, epoch) in [5_i32, 5, 6].into_iter().enumerate() {
            file.bytes[batch * one as usize + 12..][..4].copy_from_slice(&epoch.to_be_bytes());
        }
        let found = [2, 3].map(|end| whole_batches(&file, 0..all, 0..end, Some(5)).unwrap());
        assert_eq!(found, [Some((one * 2, 2)), None], "a part has one epoch");
    }
}
