//! LZ4 frames of independent blocks, as Kafka's Java code writes and reads them.
//!
//! ```text
//! 04 22 4d 18 | flags u8 | block size u8 | [content size u64] | header checksum u8
//! { length u32, its top bit: the block is not compressed | block | [block checksum u32] }..
//! 00 00 00 00 | [content checksum u32]
//! ```
//! Numbers are little-endian. What Java refuses is refused: linked blocks, dictionaries, frames
//! without their end. Java ignores a wrong content size or checksum; other clients do not, so
//! those are refused too. What follows the frame is ignored, as Java ignores it.

use std::hash::Hasher;
use std::io;

use lz4::block::{CompressionMode, compress_to_buffer, decompress_to_buffer};
use twox_hash::XxHash32;

use super::window::{Buffer, Pieces};

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const VERSION_1: u8 = 1 << 6;
const INDEPENDENT_BLOCKS: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
/// The optional flags of a frame. All other flags have fixed values.
const CHOICES: u8 = BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM;

const BLOCKS_OF_64_KIB: u8 = 4 << 4;
const BLOCK_BYTES: usize = 64 * 1024;
const NOT_COMPRESSED: u32 = 1 << 31;
/// The largest expansion of a block: one byte adds at most 255 to the length of a match.
const MAX_GROWTH: usize = 255;
/// Few blocks grow by more than this factor.
const USUAL_GROWTH: usize = 4;

/// The level that stands for the fast compressor, as in Kafka; all others compress harder.
const FAST_LEVEL: i32 = 9;

/// Appends `data` as one frame.
pub(super) fn compress(data: &[u8], level: Option<i32>, out: &mut Vec<u8>) {
    let mode = match level.unwrap_or(FAST_LEVEL) {
        FAST_LEVEL => CompressionMode::DEFAULT,
        level => CompressionMode::HIGHCOMPRESSION(level.max(1)),
    };
    let header = [VERSION_1 | INDEPENDENT_BLOCKS, BLOCKS_OF_64_KIB];
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&header);
    out.push(header_checksum(&header));
    let mut packed = vec![0; data.len().min(BLOCK_BYTES)];
    for block in data.chunks(BLOCK_BYTES) {
        // The output is limited to less than the input, so that compression fails if it saves nothing.
        let room = &mut packed[..block.len() - 1];
        let (length, bytes) = match compress_to_buffer(block, Some(mode), false, room) {
            Ok(size) => (size as u32, &room[..size]),
            Err(_) => (block.len() as u32 | NOT_COMPRESSED, block),
        };
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(bytes);
    }
    out.extend_from_slice(&[0; 4]);
}

/// Reads one frame, a block at a time.
pub(super) struct Decoder<'a> {
    rest: &'a [u8],
    max_block_bytes: usize,
    has_block_checksums: bool,
    content_bytes: Option<u64>,
    content_checksum: Option<XxHash32>,
    read_bytes: u64,
    ended: bool,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(data: &'a [u8]) -> io::Result<Self> {
        let mut rest = data;
        if take(&mut rest)? != MAGIC {
            return Err(invalid("not an lz4 frame"));
        }
        let header = rest;
        let [flags, block_size] = take(&mut rest)?;
        if flags & !CHOICES != VERSION_1 | INDEPENDENT_BLOCKS {
            return Err(invalid("not a frame of independent blocks"));
        }
        let max_block_bytes = match block_size {
            BLOCKS_OF_64_KIB => BLOCK_BYTES,
            0x50 => 4 * BLOCK_BYTES,
            0x60 => 16 * BLOCK_BYTES,
            0x70 => 64 * BLOCK_BYTES,
            _ => return Err(invalid("invalid block size in the frame header")),
        };
        let content_bytes = match flags & CONTENT_SIZE {
            0 => None,
            _ => Some(u64::from_le_bytes(take(&mut rest)?)),
        };
        let header = &header[..header.len() - rest.len()];
        if take(&mut rest)? != [header_checksum(header)] {
            return Err(invalid("frame header checksum mismatch"));
        }
        Ok(Self {
            rest,
            max_block_bytes,
            has_block_checksums: flags & BLOCK_CHECKSUMS != 0,
            content_bytes,
            content_checksum: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
            read_bytes: 0,
            ended: false,
        })
    }

    /// Decompresses the next block into `buffer`, and returns its size: 0 at the frame's end.
    fn next_block(&mut self, buffer: &mut Buffer) -> io::Result<usize> {
        let length = u32::from_le_bytes(take(&mut self.rest)?);
        let size = (length & !NOT_COMPRESSED) as usize;
        if size == 0 {
            self.ended = true;
            return self.check_content().map(|()| 0);
        }
        if size > self.max_block_bytes {
            return Err(invalid("a block is larger than its frame allows"));
        }
        let (block, rest) = self.rest.split_at_checked(size).ok_or_else(cut)?;
        self.rest = rest;
        if self.has_block_checksums && take(&mut self.rest)? != checksum(block).to_le_bytes() {
            return Err(invalid("block checksum mismatch"));
        }
        if length & NOT_COMPRESSED != 0 {
            buffer.space(size).copy_from_slice(block);
            return Ok(size);
        }
        match self.decompress(block, buffer)? {
            // Java would treat such a block as the end of the frame.
            0 => Err(invalid("a block decompresses to zero bytes")),
            count => Ok(count),
        }
    }

    /// A frame declares how large its blocks may be, up to 4 MiB, but not how large they are, and most are small.
    /// So the buffer grows only when a block does not fit, which is rare once it has held a few.
    fn decompress(&self, block: &[u8], buffer: &mut Buffer) -> io::Result<usize> {
        let max_bytes = self.max_block_bytes.min(block.len() * MAX_GROWTH);
        let mut bytes = buffer.capacity().max(block.len() * USUAL_GROWTH);
        loop {
            let space = buffer.space(bytes.min(max_bytes));
            let size = decompress_to_buffer(block, Some(space.len() as i32), space);
            if size.is_ok() || bytes >= max_bytes {
                return size;
            }
            bytes = buffer.capacity().max(bytes * 2);
        }
    }

    fn check_content(&mut self) -> io::Result<()> {
        if self.content_bytes.is_some_and(|size| size != self.read_bytes) {
            return Err(invalid("the frame's content size does not match its header"));
        }
        let Some(content) = &self.content_checksum else {
            return Ok(());
        };
        if take(&mut self.rest)? != content.finish_32().to_le_bytes() {
            return Err(invalid("frame content checksum mismatch"));
        }
        Ok(())
    }
}

impl Pieces for Decoder<'_> {
    fn next_piece(&mut self, buffer: &mut Buffer) -> io::Result<usize> {
        if self.ended {
            return Ok(0);
        }
        let count = self.next_block(buffer)?;
        self.read_bytes += count as u64;
        if let Some(content) = &mut self.content_checksum {
            content.write(buffer.space(count));
        }
        Ok(count)
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
    let (bytes, after) = rest.split_first_chunk().ok_or_else(cut)?;
    *rest = after;
    Ok(*bytes)
}

fn checksum(bytes: &[u8]) -> u32 {
    XxHash32::oneshot(0, bytes)
}

fn header_checksum(header: &[u8]) -> u8 {
    (checksum(header) >> 8) as u8
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn cut() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the frame is truncated")
}
