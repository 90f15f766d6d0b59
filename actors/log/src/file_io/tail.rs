//! Keeps the latest small appends to a segment in memory, so that its file is written in larger steps. The
//! [journal](super::journal) makes them durable meanwhile.
//!
//! Every handle of a segment's file is a [`TailedFile`]. Its reads include the tail, and its changes write the tail
//! first. A failed write keeps the tail. Syncs and zero-copy sends cover only what the file has.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::{Arc, Mutex, RwLock};

use odeon_kernel::disk::DiskFile;
use odeon_kernel::locks::{lock, read, write};
use odeon_kernel::{Permit, Signal};

/// The maximum size of a tail.
pub(crate) const TAIL_BYTES: usize = 64 << 10;
/// The maximum number of tails on a node, which thus take at most 32 MiB.
pub(crate) const MAX_TAILS: usize = 512;

/// The end of a segment that its file lacks.
#[derive(Debug, Default)]
pub(crate) struct Tail(RwLock<Option<Box<Buffer>>>);

#[derive(Debug)]
struct Buffer {
    /// Stays open, because its path may name another file by the time of the write.
    file: Arc<dyn DiskFile>,
    position: u64,
    bytes: Vec<u8>,
    _permit: Permit,
}

impl Buffer {
    fn flush(&mut self) -> io::Result<()> {
        if !self.bytes.is_empty() {
            self.file.write_all_at(&[IoSlice::new(&self.bytes)], self.position)?;
            self.bytes.clear();
        }
        Ok(())
    }

    /// Copies its part of the range at `offset` to `buf`. Returns where that part starts in `buf`, and its length.
    fn copy_to(&self, buf: &mut [u8], offset: u64) -> Option<(usize, usize)> {
        let start = self.position.max(offset);
        let end = (self.position + self.bytes.len() as u64).min(offset + buf.len() as u64);
        (start < end).then(|| {
            let (at, len) = ((start - offset) as usize, (end - start) as usize);
            buf[at..][..len]
                .copy_from_slice(&self.bytes[(start - self.position) as usize..][..len]);
            (at, len)
        })
    }
}

impl Tail {
    /// Writes the tail to its file.
    pub(crate) fn flush(&self) -> io::Result<()> {
        write(&self.0).as_mut().map_or(Ok(()), |buffer| buffer.flush())
    }

    /// Returns a position up to which the file has all that was appended. Does not wait for a write in progress.
    pub(crate) fn written_to(&self) -> u64 {
        self.0.try_read().map_or(0, |held| {
            let deferred = held.as_ref().filter(|buffer| !buffer.bytes.is_empty());
            deferred.map_or(u64::MAX, |buffer| buffer.position)
        })
    }

    /// Writes the tail to its file, and frees its memory.
    fn release(&self) -> io::Result<()> {
        let mut held = write(&self.0);
        held.as_mut().map_or(Ok(()), |buffer| buffer.flush())?;
        *held = None;
        Ok(())
    }
}

/// The tails of one log directory that hold memory, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Tails {
    queue: Mutex<VecDeque<Arc<Tail>>>,
    pub(crate) added: Signal,
}

impl Tails {
    /// Writes and frees up to `count` of the oldest tails. Blocks.
    pub(crate) fn release(&self, count: usize) -> io::Result<()> {
        let count = count.min(lock(&self.queue).len());
        for _ in 0..count {
            let Some(tail) = lock(&self.queue).pop_front() else {
                break;
            };
            if let Err(error) = tail.release() {
                // If its segment was deleted, the open file must not keep a full disk's space in use.
                if Arc::strong_count(&tail) > 1 {
                    lock(&self.queue).push_back(tail);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.queue).is_empty()
    }
}

/// An open segment file, with its tail.
#[derive(Debug)]
pub(crate) struct TailedFile {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) tail: Arc<Tail>,
}

impl TailedFile {
    /// Appends at most [`TAIL_BYTES`] at `position`, which is the segment's end. Returns false if the tail has no
    /// memory and `admit` grants none. After that or an error, nothing was appended.
    pub(super) fn defer(
        &self,
        slices: &[IoSlice<'_>],
        position: u64,
        tails: &Tails,
        admit: impl FnOnce() -> Option<Permit>,
    ) -> io::Result<bool> {
        let mut held = write(&self.tail.0);
        let buffer = match &mut *held {
            Some(buffer) => buffer,
            vacant => {
                let Some(_permit) = admit() else {
                    return Ok(false);
                };
                lock(&tails.queue).push_back(self.tail.clone());
                tails.added.notify();
                vacant.insert(Box::new(Buffer {
                    file: self.file.clone(),
                    position,
                    bytes: Vec::new(),
                    _permit,
                }))
            }
        };
        let more: usize = slices.iter().map(|slice| slice.len()).sum();
        if buffer.bytes.len() + more > TAIL_BYTES {
            buffer.flush()?;
        }
        let len = buffer.bytes.len();
        if len == 0 {
            buffer.position = position;
        }
        assert_eq!(buffer.position + len as u64, position, "an append must continue the tail");
        buffer.bytes.reserve_exact((len + more).next_power_of_two() - len);
        slices.iter().for_each(|slice| buffer.bytes.extend_from_slice(slice));
        Ok(true)
    }

    fn flushed(&self) -> io::Result<&dyn DiskFile> {
        self.tail.flush().map(|()| &*self.file)
    }
}

impl DiskFile for TailedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let copied = read(&self.tail.0).as_ref().and_then(|tail| tail.copy_to(buf, offset));
        let (before, copied) = copied.unwrap_or((buf.len(), 0));
        let read = self.file.read_at(&mut buf[..before], offset)?;
        Ok(if read == before { read + copied } else { read })
    }

    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        // The lock's holder may be waiting for the disk.
        let copied = match self.tail.0.try_read() {
            Ok(held) => held.as_ref().and_then(|tail| tail.copy_to(buf, offset)),
            Err(_) => return Ok(None),
        };
        let (before, copied) = copied.unwrap_or((buf.len(), 0));
        if before == 0 {
            return Ok(Some(copied));
        }
        let read = self.file.read_cached_at(&mut buf[..before], offset)?;
        Ok(read.map(|read| if read == before { read + copied } else { read }))
    }

    fn prefetch(&self, offset: u64, len: u64) {
        self.file.prefetch(offset, len);
    }

    fn can_send(&self) -> bool {
        self.file.can_send()
    }

    fn send_at(&self, socket: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        self.file.send_at(socket, offset, len)
    }

    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.flushed()?.write_all_at(slices, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write_back(&self) -> io::Result<()> {
        self.file.write_back()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.flushed()?.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.flushed()?.len()
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }

    fn reserved_bytes(&self) -> io::Result<u64> {
        self.file.reserved_bytes()
    }

    fn is_sparse(&self) -> io::Result<bool> {
        self.file.is_sparse()
    }

    fn modified_ms(&self) -> io::Result<i64> {
        self.file.modified_ms()
    }

    fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        self.file.set_modified_ms(modified_ms)
    }

    fn created_ms(&self) -> io::Result<i64> {
        self.file.created_ms()
    }
}
