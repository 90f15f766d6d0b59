//! Decompresses a batch piece by piece, into memory that a thread reuses from batch to batch.

use std::cell::Cell;
use std::io::{self, Read};

use super::Compression;
use super::zstd_context::ZstdContext;
use crate::RecordsError;

/// The size of a piece of a gzip or zstd stream, and the smallest size of the buffer.
const STREAM_PIECE_BYTES: usize = 64 * 1024;
/// A thread keeps a buffer up to the size of the largest lz4 block. Only a raw snappy block can need more.
const MAX_KEPT_BYTES: usize = 4 << 20;

thread_local! {
    /// Allocating and zeroing a buffer for each batch costs as much as decompressing into it.
    static KEPT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The reusable memory of a [`Window`]. It goes back to the thread when it is dropped.
#[derive(Default)]
pub(crate) struct Scratch {
    pub(super) buffer: Buffer,
    pub(super) zstd: ZstdContext,
}

/// Holds one decompressed piece. It grows to the largest block that it has held.
#[derive(Default)]
pub(super) struct Buffer(Vec<u8>);

impl Buffer {
    /// How many bytes [`Buffer::space`] provides without allocating.
    pub(super) fn capacity(&mut self) -> usize {
        if self.0.is_empty() {
            self.0 = KEPT.take();
        }
        self.0.len()
    }

    /// The first `bytes` bytes, with unspecified content.
    pub(super) fn space(&mut self, bytes: usize) -> &mut [u8] {
        if self.capacity() < bytes {
            let grown = match bytes <= MAX_KEPT_BYTES {
                true => bytes.next_power_of_two().max(STREAM_PIECE_BYTES),
                false => bytes,
            };
            self.0 = vec![0; grown];
        }
        &mut self.0[..bytes]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if (1..=MAX_KEPT_BYTES).contains(&self.0.len()) {
            KEPT.set(std::mem::take(&mut self.0));
        }
    }
}

/// A decompressor that produces its output in pieces.
pub(super) trait Pieces {
    /// Writes the next piece to the start of `buffer` and returns its size, which is 0 only at the end.
    fn next_piece(&mut self, buffer: &mut Buffer) -> io::Result<usize>;
}

/// The pieces of a codec that has no blocks of its own.
pub(super) struct Stream<R>(pub(super) R);

impl<R: Read> Pieces for Stream<R> {
    fn next_piece(&mut self, buffer: &mut Buffer) -> io::Result<usize> {
        self.0.read(buffer.space(STREAM_PIECE_BYTES))
    }
}

/// The decompressed bytes of one batch, one piece at a time. It fails beyond a limit, which guards against
/// decompression bombs.
pub(crate) struct Window<'a> {
    decoder: Box<dyn Pieces + 'a>,
    compression: Compression,
    buffer: &'a mut Buffer,
    opened_bytes: u64,
    max_bytes: usize,
}

impl<'a> Window<'a> {
    pub(super) fn new(
        decoder: Box<dyn Pieces + 'a>,
        buffer: &'a mut Buffer,
        compression: Compression,
        max_bytes: usize,
    ) -> Self {
        Self { decoder, compression, buffer, opened_bytes: 0, max_bytes }
    }

    /// Replaces the piece with the next one, and returns its size: 0 at the end.
    ///
    /// # Errors
    /// [`RecordsError::Compression`] and [`RecordsError::DecompressedTooLarge`].
    pub(crate) fn advance(&mut self) -> Result<usize, RecordsError> {
        let count = self.decoder.next_piece(self.buffer);
        let count = count.map_err(|error| self.compression.failed(&error))?;
        self.opened_bytes += count as u64;
        if self.opened_bytes > self.max_bytes as u64 {
            let limit = self.max_bytes;
            return Err(RecordsError::DecompressedTooLarge { limit });
        }
        Ok(count)
    }

    /// The piece, followed by unspecified bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer.0
    }

    /// How many bytes were decompressed so far, including the current piece.
    #[inline]
    pub(crate) fn opened_bytes(&self) -> u64 {
        self.opened_bytes
    }
}
