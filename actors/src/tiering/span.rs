//! A run of blocks of one remote segment: choosing it, verifying its bytes, and finding batches in them. Pure.

use std::ops::Range;

use bytes::Bytes;
use odeon_log::{AbortedTxn, LogRead};
use odeon_model::Offset;
use odeon_records::{BatchHeader, split_batches};

use super::{Block, RemoteSegment, SegmentMeta, envelope};

/// Consecutive blocks, with all that a reader needs from the `.meta` object.
#[derive(Debug)]
pub(super) struct Span {
    /// The offset after it. Compaction may have removed the last records before that offset, or all of them.
    pub(super) end: Offset,
    blocks: Vec<Block>,
    aborted: Vec<AbortedTxn>,
}

/// A span with its verified bytes.
#[derive(Debug)]
pub(super) struct Downloaded {
    pub(super) span: Span,
    pub(super) bytes: Bytes,
}

impl Span {
    /// Takes the first block that ends after `offset`, and more up to `max_bytes`.
    pub(super) fn new(
        segment: &RemoteSegment,
        meta: &SegmentMeta,
        offset: Offset,
        max_bytes: usize,
    ) -> Self {
        let rest = &meta.blocks[meta.blocks.partition_point(|block| block.end_offset <= offset)..];
        let fits = |block: &Block| {
            (block.position - rest[0].position + block.size_bytes) as usize <= max_bytes
        };
        let count = rest.partition_point(fits).max(1).min(rest.len());
        let end = match count < rest.len() {
            true => rest[count - 1].end_offset,
            false => segment.end_offset,
        };
        Self { end, blocks: rest[..count].to_vec(), aborted: meta.aborted_in(offset..end) }
    }

    /// Returns its range in the object.
    pub(super) fn range(&self) -> Range<u64> {
        let start = self.blocks.first().map_or(0, |first| first.position);
        let end = self.blocks.last().map_or(0, |last| last.position + last.size_bytes);
        u64::from(start)..u64::from(end)
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.blocks.iter().map(|block| block.size_bytes as usize).sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.size_bytes()
            + size_of_val(self.blocks.as_slice())
            + size_of_val(self.aborted.as_slice())
    }

    /// Keeps the blocks before the first corrupt one, and fails if that is the first.
    pub(super) fn verify(mut self, mut bytes: Bytes) -> Result<Downloaded, String> {
        let mut rest = bytes.clone();
        let corrupt = self.blocks.iter().position(|block| {
            let size = block.size_bytes as usize;
            size > rest.len() || !is_intact(block, rest.split_to(size))
        });
        match corrupt {
            Some(0) => {
                return Err(format!(
                    "the block at byte {} is truncated or fails its checksum",
                    self.range().start
                ));
            }
            Some(intact) => {
                self.end = self.blocks[intact - 1].end_offset;
                self.blocks.truncate(intact);
            }
            None => {}
        }
        bytes.truncate(self.size_bytes());
        Ok(Downloaded { span: self, bytes })
    }
}

fn is_intact(block: &Block, bytes: Bytes) -> bool {
    envelope::checksum(&bytes) == block.checksum
        && split_batches(bytes).last().is_some_and(|last| {
            last.is_ok_and(|(header, _)| header.next_offset() == block.end_offset)
        })
}

impl Downloaded {
    /// Returns whether any batch ends after `offset`.
    pub(super) fn has_records_from(&self, offset: Offset) -> bool {
        self.span.blocks.last().is_some_and(|last| last.end_offset > offset)
    }

    /// Returns whole batches, like [`odeon_log::LogReader::read`].
    pub(super) fn read(&self, offset: Offset, max_bytes: usize, bound: Offset) -> LogRead {
        let before = self.span.blocks.iter().take_while(|block| block.end_offset <= offset);
        let mut start: usize = before.map(|block| block.size_bytes as usize).sum();
        let mut end = start;
        let mut read = LogRead { next_offset: offset, ..LogRead::default() };
        while let Ok(header) = BatchHeader::parse(&self.bytes[end..]) {
            let size = header.size_bytes();
            if start == end && header.last_offset() < offset {
                start += size;
            } else if header.last_offset() >= bound {
                break;
            } else if end + size - start > max_bytes {
                read.too_large_bytes = (start == end).then_some(size);
                break;
            } else {
                read.next_offset = header.next_offset();
            }
            end += size;
        }
        read.records = self.bytes.slice(start..end);
        read
    }

    /// Returns the aborted transactions that overlap `range`.
    pub(super) fn aborted(&self, range: Range<Offset>) -> Vec<AbortedTxn> {
        let all = self.span.aborted.iter().copied();
        all.filter(|txn| txn.last_offset >= range.start && txn.first_offset < range.end).collect()
    }
}
