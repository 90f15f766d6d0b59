//! The codecs of a batch's records, in the framings that Kafka's Java code reads and writes.
//!
//! | codec | written | read |
//! |---|---|---|
//! | gzip | one member | any number of members |
//! | snappy | xerial framing, blocks of 32 KiB | xerial framing with any blocks, or one raw block |
//! | lz4 | frame of independent 64 KiB blocks | one whole frame of independent blocks, any checksums |
//! | zstd | one frame | any number of frames, with or without a content size |
//!
//! Linked and legacy lz4 frames are refused although they could be read: Java's consumers cannot.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::RecordsError;

mod lz4;
mod snappy;
#[cfg(test)]
mod tests;
mod window;
mod zstd_context;

use window::{Pieces, Stream};
pub(crate) use window::{Scratch, Window};

/// A codec's number in a batch's attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[repr(u8)]
pub enum Compression {
    /// No compression.
    #[default]
    None = 0,
    /// Deflate with gzip's wrapping.
    Gzip = 1,
    /// Snappy in xerial's framing.
    Snappy = 2,
    /// LZ4 frames.
    Lz4 = 3,
    /// Zstandard, from Produce version 7 and Fetch version 10 on.
    Zstd = 4,
}

/// A compression codec and its level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Codec {
    /// The codec.
    pub compression: Compression,
    /// The compression level (`compression.gzip.level`, `compression.lz4.level`, `compression.zstd.level`): 1 to
    /// 9 for gzip, 1 to 17 for lz4, -131072 to 22 for zstd. Snappy has no levels. A value out of range is
    /// clamped. Default: `None`, which means 6 for gzip, 9 (the fastest) for lz4 and 3 for zstd.
    pub level: Option<i32>,
}

impl From<Compression> for Codec {
    fn from(compression: Compression) -> Self {
        Self { compression, level: None }
    }
}

impl Compression {
    /// All codecs.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec of that number.
    ///
    /// # Errors
    /// [`RecordsError::UnknownCompression`].
    pub fn from_id(id: u8) -> Result<Self, RecordsError> {
        Self::ALL.get(usize::from(id)).copied().ok_or(RecordsError::UnknownCompression(id))
    }

    /// The codec's number in a batch's attributes.
    pub fn id(self) -> u8 {
        self as u8
    }

    /// The codec's name in `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Returns the codec with this name. Both `uncompressed` (topics) and `none` (producers) mean no
    /// compression.
    pub fn from_name(name: &str) -> Option<Self> {
        if name == "uncompressed" {
            return Some(Self::None);
        }
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// Decompresses `data`. Without compression, returns `data` without copying it.
    ///
    /// # Errors
    /// [`RecordsError::Compression`] for invalid data, or [`RecordsError::DecompressedTooLarge`] if the result
    /// exceeds `max_bytes`. Memory is allocated as the data is decompressed, and never beyond `max_bytes`.
    pub fn decompress(self, data: &Bytes, max_bytes: usize) -> Result<Bytes, RecordsError> {
        let mut scratch = Scratch::default();
        let Some(mut window) = self.open(data, max_bytes, &mut scratch)? else {
            return Ok(data.clone());
        };
        let mut out = Vec::with_capacity(data.len().saturating_mul(4).min(max_bytes));
        loop {
            match window.advance()? {
                0 => return Ok(Bytes::from(out)),
                count => out.extend_from_slice(&window.bytes()[..count]),
            }
        }
    }

    /// A window over the decompressed bytes, or `None` for [`Compression::None`]. It holds one block at a time.
    pub(crate) fn open<'a>(
        self,
        data: &'a [u8],
        max_bytes: usize,
        scratch: &'a mut Scratch,
    ) -> Result<Option<Window<'a>>, RecordsError> {
        let Scratch { buffer, zstd } = scratch;
        let decoder: io::Result<Box<dyn Pieces + 'a>> = match self {
            Self::None => return Ok(None),
            Self::Gzip => Ok(Box::new(Stream(MultiGzDecoder::new(data)))),
            Self::Snappy => Ok(Box::new(snappy::Decoder::new(data, max_bytes))),
            Self::Lz4 => lz4::Decoder::new(data).map(|decoder| Box::new(decoder) as _),
            Self::Zstd => zstd.for_data(data).map(|context| {
                let decoder = zstd::stream::read::Decoder::with_context(data, context);
                Box::new(Stream(decoder)) as _
            }),
        };
        let decoder = decoder.map_err(|error| self.failed(&error))?;
        Ok(Some(Window::new(decoder, buffer, self, max_bytes)))
    }

    fn failed(self, error: &io::Error) -> RecordsError {
        RecordsError::Compression { codec: self.name(), reason: error.to_string() }
    }
}

impl Codec {
    /// Compresses `data` and appends it to `out`.
    ///
    /// # Errors
    /// [`RecordsError::Compression`] if the codec fails, for example because it is out of memory.
    pub fn compress_into(self, data: &[u8], out: &mut Vec<u8>) -> Result<(), RecordsError> {
        let written = match self.compression {
            Compression::None => {
                out.extend_from_slice(data);
                Ok(())
            }
            Compression::Gzip => gzip(data, self.level, out),
            Compression::Snappy => snappy::compress(data, out),
            Compression::Lz4 => {
                lz4::compress(data, self.level, out);
                Ok(())
            }
            Compression::Zstd => zstd_frame(data, self.level, out),
        };
        written.map_err(|error| self.compression.failed(&error))
    }
}

fn gzip(data: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> io::Result<()> {
    // In Kafka, -1 selects the default level.
    let level = level.filter(|level| *level != -1).unwrap_or(6).clamp(1, 9);
    let mut encoder = GzEncoder::new(out, flate2::Compression::new(level.unsigned_abs()));
    encoder.write_all(data)?;
    encoder.finish().map(drop)
}

fn zstd_frame(data: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> io::Result<()> {
    let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL).clamp(-131_072, 22);
    let mut encoder = zstd::stream::write::Encoder::new(out, level)?;
    encoder.set_pledged_src_size(Some(data.len() as u64))?;
    encoder.write_all(data)?;
    encoder.finish().map(drop)
}
