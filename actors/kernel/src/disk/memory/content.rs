//! A file's bytes, stored in blocks, so that the file grows without being copied and sparse ranges use no memory.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A power of two.
const BLOCK_BYTES: usize = 64 * 1024;

/// The capacity that all files of a disk share.
#[derive(Debug)]
pub(super) struct Capacity {
    capacity_bytes: u64,
    used_bytes: AtomicU64,
}

impl Capacity {
    pub(super) fn new(capacity_bytes: u64) -> Self {
        Self { capacity_bytes, used_bytes: AtomicU64::new(0) }
    }

    pub(super) fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes
    }

    pub(super) fn free_bytes(&self) -> u64 {
        let used_bytes = self.used_bytes.load(Ordering::Relaxed);
        self.capacity_bytes.saturating_sub(used_bytes)
    }

    fn take(&self, bytes: usize) -> io::Result<()> {
        let taken = |used: u64| {
            let used = used.saturating_add(bytes as u64);
            (used <= self.capacity_bytes).then_some(used)
        };
        let updated = self.used_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, taken);
        let full = |_| io::Error::from(io::ErrorKind::StorageFull);
        updated.map(drop).map_err(full)
    }

    fn release(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }
}

pub(super) struct Content {
    room: Arc<Capacity>,
    size_bytes: u64,
    /// Bytes that are missing from a block read as zeros.
    blocks: Vec<Vec<u8>>,
}

impl Content {
    pub(super) fn new(room: Arc<Capacity>) -> Self {
        Self { room, size_bytes: 0, blocks: Vec::new() }
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Fills `buf` starting at `offset`, up to the end of the file. Returns the number of bytes read.
    pub(super) fn read(&self, buf: &mut [u8], offset: u64) -> usize {
        let left = self.size_bytes.saturating_sub(offset);
        let wanted = usize::try_from(left).map_or(buf.len(), |left| left.min(buf.len()));
        let mut rest = &mut buf[..wanted];
        let mut offset = offset;
        while !rest.is_empty() {
            let (index, start) = place(offset);
            let (piece, behind) = rest.split_at_mut(rest.len().min(BLOCK_BYTES - start));
            let block = self.blocks.get(index).map_or(&[][..], Vec::as_slice);
            let there = block.get(start..).unwrap_or_default();
            let there = &there[..there.len().min(piece.len())];
            piece[..there.len()].copy_from_slice(there);
            piece[there.len()..].fill(0);
            offset += piece.len() as u64;
            rest = behind;
        }
        wanted
    }

    /// Writes `bytes` at `offset`. If the disk fills up, the write is partial and fails.
    pub(super) fn write(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (mut rest, mut offset) = (bytes, offset);
        while !rest.is_empty() {
            let (index, start) = place(offset);
            let (piece, behind) = rest.split_at(rest.len().min(BLOCK_BYTES - start));
            if index >= self.blocks.len() {
                self.blocks.resize_with(index + 1, Vec::new);
            }
            let block = &mut self.blocks[index];
            let end = start + piece.len();
            let grows = end.saturating_sub(block.len());
            if grows > 0 {
                self.room.take(grows)?;
                let capacity = end.next_power_of_two().min(BLOCK_BYTES);
                block.reserve_exact(capacity.saturating_sub(block.len()));
                block.resize(end, 0);
            }
            block[start..end].copy_from_slice(piece);
            offset += piece.len() as u64;
            self.size_bytes = self.size_bytes.max(offset);
            rest = behind;
        }
        Ok(())
    }

    pub(super) fn set_size(&mut self, size_bytes: u64) {
        if size_bytes < self.size_bytes {
            let (index, start) = place(size_bytes);
            let behind = self.blocks.iter().skip(index + 1).map(Vec::len);
            let mut cut: usize = behind.sum();
            self.blocks.truncate(index + 1);
            if let Some(last) = self.blocks.get_mut(index) {
                cut += last.len().saturating_sub(start);
                last.truncate(start);
            }
            self.room.release(cut);
        }
        self.size_bytes = size_bytes;
    }
}

impl Drop for Content {
    fn drop(&mut self) {
        self.set_size(0);
    }
}

/// The index of the block that contains `offset`, and the position within that block.
fn place(offset: u64) -> (usize, usize) {
    let block = BLOCK_BYTES as u64;
    // The index fits for any file that fits in memory.
    let index = usize::try_from(offset / block).unwrap_or(usize::MAX);
    (index, (offset % block) as usize)
}
