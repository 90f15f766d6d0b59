//! The frames of a data connection: a length of 4 bytes, big-endian, and a request or reply in the gate's format.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, Interest};

use crate::cluster::channel::Wire;
use crate::{Chunk, FileRange};

#[cfg(test)]
mod tests;

/// A frame up to this size takes one read. The rest of a larger one is read directly into its own buffer.
const READ_BUFFER_BYTES: usize = 8 << 10;

/// One end of a data connection. It is unusable after an error, or after one of its futures was dropped.
#[derive(Debug)]
pub(super) struct Connection {
    wire: BufReader<Wire>,
    /// The allocation of the last large frame, which the next one reuses if the receiver has released it.
    buffer: BytesMut,
    /// Set whenever a part of a frame arrives.
    pub(super) has_progress: Arc<AtomicBool>,
}

impl Connection {
    pub(super) fn new(wire: Wire) -> Self {
        Self {
            wire: BufReader::with_capacity(READ_BUFFER_BYTES, wire),
            buffer: BytesMut::new(),
            has_progress: Arc::default(),
        }
    }

    pub(super) fn allows_files(&self) -> bool {
        matches!(self.wire.get_ref(), Wire::Plain(_))
    }

    /// Receives a frame of at most `max_bytes`.
    pub(super) async fn receive(&mut self, max_bytes: usize) -> io::Result<Bytes> {
        let len = self.wire.read_u32().await? as usize;
        crate::check_size(len, max_bytes).map_err(io::Error::other)?;
        if len <= READ_BUFFER_BYTES || !self.buffer.try_reclaim(len) {
            self.buffer = BytesMut::with_capacity(len.next_power_of_two());
        }
        while self.buffer.len() < len {
            self.has_progress.store(true, Ordering::Relaxed);
            let left = len - self.buffer.len();
            if self.wire.read_buf(&mut (&mut self.buffer).limit(left)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(self.buffer.split().freeze())
    }

    /// Sends `head` and `chunks` as one frame, without copying them.
    pub(super) async fn send(&mut self, head: &[u8], mut chunks: Vec<Chunk>) -> io::Result<()> {
        let len = head.len() + chunks.iter().map(Chunk::size_bytes).sum::<usize>();
        let len = u32::try_from(len).map_err(io::Error::other)?.to_be_bytes();
        let mut slices = vec![IoSlice::new(&len), IoSlice::new(head)];
        for chunk in &mut chunks {
            match chunk {
                Chunk::Memory(bytes) => slices.push(IoSlice::new(bytes)),
                Chunk::File(range) => {
                    self.write(&mut slices).await?;
                    self.send_file(&mut **range).await?;
                }
            }
        }
        self.write(&mut slices).await?;
        self.wire.flush().await
    }

    /// Writes and removes all slices.
    async fn write(&mut self, slices: &mut Vec<IoSlice<'_>>) -> io::Result<()> {
        slices.retain(|slice| !slice.is_empty());
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            match self.wire.write_vectored(rest).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut rest, written),
            }
        }
        slices.clear();
        Ok(())
    }

    async fn send_file(&mut self, range: &mut dyn FileRange) -> io::Result<()> {
        let Wire::Plain(socket) = self.wire.get_ref() else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        while range.size_bytes() > 0 {
            let send = || range.send(socket.as_fd());
            socket.async_io(Interest::WRITABLE, send).await?;
        }
        Ok(())
    }
}
