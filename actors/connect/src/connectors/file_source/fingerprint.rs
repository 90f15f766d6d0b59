//! Recognises a file by its content.

use std::fs::File;
use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::connectors::file_stream_source::read_at;

/// How many bytes each checksum covers.
const SPAN: u64 = 1024;

/// Checksums of the start and the end of a file's first `length` bytes. Appending to the file does not change them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub(super) length: u64,
    pub(super) head: u32,
    pub(super) tail: u32,
}

/// Bytes of a file, with the context to compute the fingerprint of any position in them.
pub(super) struct Chunk {
    head: Vec<u8>,
    /// The file from `offset` on.
    bytes: Bytes,
    offset: u64,
    /// Where the requested bytes begin in `bytes`.
    skip: usize,
}

impl Fingerprint {
    /// Returns `None` if the file is shorter than `length`.
    pub(crate) fn of(file: &File, length: u64) -> io::Result<Option<Self>> {
        let span = length.min(SPAN);
        let head = checksum(file, 0, span)?;
        let tail = checksum(file, length - span, span)?;
        Ok(head.zip(tail).map(|(head, tail)| Self { length, head, tail }))
    }

    /// Whether `file` begins with the bytes that this fingerprint was taken of.
    pub(crate) fn holds(&self, file: &File) -> io::Result<bool> {
        Ok(Self::of(file, self.length)? == Some(*self))
    }

    /// Whether `file` begins like those bytes, even if it is shorter.
    pub(super) fn head_holds(&self, file: &File) -> io::Result<bool> {
        Ok(checksum(file, 0, self.length.min(SPAN))? == Some(self.head))
    }

    /// Whether there are bytes between those that the two checksums cover.
    pub(super) fn has_gap(&self) -> bool {
        self.length > 2 * SPAN
    }

    /// Whether the bytes are too many to be a header that different files share.
    pub(super) fn is_distinctive(&self) -> bool {
        self.length >= 4 * SPAN
    }

    /// Reads up to `size` of the fingerprinted bytes from `start`. Returns `None` if the file no longer has them.
    pub(super) fn read(&self, file: &File, start: u64, size: usize) -> io::Result<Option<Chunk>> {
        let offset = start.saturating_sub(SPAN);
        let size = (self.length.min(start + size as u64) - offset) as usize;
        let head_size = self.length.min(SPAN) as usize;
        let chunk = Chunk {
            head: read_at(file, 0, head_size)?,
            bytes: read_at(file, offset, size)?.into(),
            offset,
            skip: (start - offset) as usize,
        };
        let is_whole = chunk.bytes.len() == size && chunk.head.len() == head_size;
        Ok((is_whole && self.holds(file)?).then_some(chunk))
    }
}

impl Chunk {
    pub(super) fn text(&self) -> Bytes {
        self.bytes.slice(self.skip..)
    }

    /// The fingerprint of the file up to `length`, which lies in the text.
    pub(super) fn fingerprint(&self, length: u64) -> Fingerprint {
        let (span, end) = (length.min(SPAN) as usize, (length - self.offset) as usize);
        Fingerprint {
            length,
            head: crc32fast::hash(&self.head[..span]),
            tail: crc32fast::hash(&self.bytes[end - span..end]),
        }
    }
}

fn checksum(file: &File, start: u64, size: u64) -> io::Result<Option<u32>> {
    let bytes = read_at(file, start, size as usize)?;
    Ok((bytes.len() as u64 == size).then(|| crc32fast::hash(&bytes)))
}
