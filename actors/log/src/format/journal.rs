//! The files of a log directory's write-ahead journal. The format is Odeon's own; integers are big-endian.
//!
//! ```text
//! odeon-journal-0, odeon-journal-1
//!   header   "ODEONJNL"  version: u32 = 2  salt: u32  first sequence: u64  CRC-32C of these: u32
//!            All zeros in a file that has no live entries.
//!   length   a length that the file has durably reached: u32  its complement: u32
//!   entry    length of the body: u32  CRC-32C of the body, XOR the salt: u32
//!            The checksum is complemented in the first entry of each commit.
//!     body   sequence: u64  topic id: [u8; 16]  partition: u32  base offset of the segment: u64
//!            position in the segment: u32  end offset: u64  topic length: u8  topic  record batches
//!
//! odeon-journal-fences    an offset checkpoint; the entries of a partition up to its number are invalid
//!                         Its entry `#journal 0` is each file's salt minus its first sequence.
//! odeon-journal-removed   present only while an obsolete journal is being removed
//! ```
//!
//! Version 1 has no length, no complemented checksums and no `#journal` entry.
//!
//! The files are overwritten in place, so zeros, a torn entry or entries of an earlier use follow the last entry.
//! Each use has another salt, which clients cannot know. Neither an old entry nor a record's content therefore
//! passes as a live entry.

use bytes::{Buf, BufMut, Bytes};
use crc_fast::crc32_iscsi as crc32c;
use odeon_model::{Offset, TopicPartition, Uuid};
use odeon_records::crc_of_both;

use crate::format::index_entry::{be_i64, be_u32};
use crate::format::names::is_legal_topic;

pub(crate) const FILES: [&str; 2] = ["odeon-journal-0", "odeon-journal-1"];
pub(crate) const FENCES: &str = "odeon-journal-fences";
pub(crate) const REMOVED: &str = "odeon-journal-removed";
pub(crate) const HEADER_BYTES: usize = 28;

const MAGIC: &[u8; 8] = b"ODEONJNL";
pub(crate) const LENGTH_BYTES: usize = 8;
/// How far the next valid entry is searched for after an invalid one: twice the size of the largest entry.
const SEARCH_BYTES: usize = 257 << 10;
const FRAME_BYTES: usize = 8;
/// The size of a body without its topic and batches.
const FIXED_BYTES: usize = 49;

/// Numbers a journal's entries in the order of their submission, from 1.
pub(crate) type Sequence = i64;

/// The start of a file with live entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) salt: u32,
    pub(crate) first_sequence: Sequence,
    /// A length that the file has durably reached; `None` in version 1.
    pub(crate) synced_len: Option<u32>,
}

/// Why a file's entries cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoHeader {
    /// The file is new or retired.
    Unused,
    /// The header is incomplete or corrupt.
    Invalid,
    /// A later release wrote the file.
    Version(u32),
}

/// The key of the entry that ties the fences to the journal's files.
pub(crate) fn secret_key() -> TopicPartition {
    TopicPartition::new("#journal", 0)
}

impl Header {
    /// Returns the value that the fences must have under [`secret_key`].
    pub(crate) fn secret(self) -> Option<i64> {
        self.synced_len.map(|_| i64::from(self.salt.wrapping_sub(self.first_sequence as u32)))
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_slice(MAGIC);
        out.put_u32(if self.synced_len.is_some() { 2 } else { 1 });
        out.put_u32(self.salt);
        out.put_i64(self.first_sequence);
        let crc = crc32c(&out[start..]);
        out.put_u32(crc);
        if let Some(len) = self.synced_len {
            out.put_u32(len);
            out.put_u32(!len);
        }
    }

    /// Parses the start of a file.
    pub(crate) fn parse(file: &[u8]) -> Result<Self, NoHeader> {
        if file.iter().take(MAGIC.len()).all(|byte| *byte == 0) {
            return Err(NoHeader::Unused);
        }
        let header = file.get(..HEADER_BYTES).ok_or(NoHeader::Invalid)?;
        let (checked, mut crc) = header.split_at(HEADER_BYTES - 4);
        let fields = checked.strip_prefix(MAGIC);
        let fields = fields.filter(|_| crc.get_u32() == crc32c(checked));
        let mut fields = fields.ok_or(NoHeader::Invalid)?;
        let len =
            Some(be_u32(file, HEADER_BYTES)).filter(|len| !len == be_u32(file, HEADER_BYTES + 4));
        match fields.get_u32() {
            version @ (1 | 2) => Ok(Self {
                salt: fields.get_u32(),
                first_sequence: fields.get_i64(),
                synced_len: (version == 2).then_some(len.unwrap_or(0)),
            }),
            other => Err(NoHeader::Version(other)),
        }
    }
}

/// A copy of bytes that were appended to a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) sequence: Sequence,
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: Uuid,
    /// The base offset that names the segment.
    pub(crate) segment: Offset,
    /// Where `batches` start in the segment.
    pub(crate) position: u32,
    /// The offset after the last batch.
    pub(crate) end_offset: Offset,
    pub(crate) batches: Bytes,
}

impl Entry {
    /// Returns the size in a journal file.
    pub(crate) fn size_bytes(&self) -> usize {
        self.head_bytes() + self.batches.len()
    }

    /// Returns the size of what precedes the batches.
    pub(crate) fn head_bytes(&self) -> usize {
        FRAME_BYTES + FIXED_BYTES + self.partition.topic.len()
    }

    /// Appends what precedes the batches to `out`. Topic names have at most 249 bytes, and entries are far smaller
    /// than 4 GiB.
    pub(crate) fn encode_head(&self, salt: u32, out: &mut Vec<u8>) {
        out.put_u32((self.size_bytes() - FRAME_BYTES) as u32);
        out.put_u32(0);
        let body = out.len();
        out.put_i64(self.sequence);
        out.put_slice(&self.topic_id.0);
        out.put_i32(self.partition.partition);
        out.put_i64(self.segment);
        out.put_u32(self.position);
        out.put_i64(self.end_offset);
        out.put_u8(self.partition.topic.len() as u8);
        out.put_slice(self.partition.topic.as_bytes());
        let crc = crc_of_both(&out[body..], &self.batches) ^ salt;
        out[body - 4..body].copy_from_slice(&crc.to_be_bytes());
    }

    /// Takes one entry from the start of `rest`, and returns whether it starts a commit.
    fn parse(mut rest: Bytes, salt: u32) -> Option<(Self, bool)> {
        let length = rest.try_get_u32().ok()? as usize;
        let crc = rest.try_get_u32().ok()?;
        if !(FIXED_BYTES..=rest.len()).contains(&length) {
            return None;
        }
        let mut body = rest.split_to(length);
        let found_salt = crc32c(&body) ^ crc;
        if found_salt != salt && found_salt != !salt {
            return None;
        }
        let sequence = body.get_i64();
        let topic_id = Uuid(body.get_u128().to_be_bytes());
        let (index, segment) = (body.get_i32(), body.get_i64());
        let (position, end_offset) = (body.get_u32(), body.get_i64());
        let topic_bytes = usize::from(body.get_u8());
        let topic = std::str::from_utf8(body.get(..topic_bytes)?).ok()?;
        if !is_legal_topic(topic) || index < 0 || !(0..end_offset).contains(&segment) {
            return None;
        }
        let entry = Self {
            sequence,
            partition: TopicPartition::new(topic, index),
            topic_id,
            segment,
            position,
            end_offset,
            batches: body.slice(topic_bytes..),
        };
        Some((entry, found_salt != salt))
    }
}

/// Returns the live entries of a file that starts with `header`, and whether committed entries are missing.
///
/// A crash can tear only the last commit, but in any order. An invalid entry is therefore corruption if a later commit
/// follows it. Otherwise the live entries end there.
pub(crate) fn entries(header: Header, file: &Bytes) -> (Vec<Entry>, bool) {
    let mut position = HEADER_BYTES + header.synced_len.map_or(0, |_| LENGTH_BYTES);
    let mut next = header.first_sequence.max(1);
    let (mut entries, mut torn_from, mut is_damaged) = (Vec::new(), None, false);
    let bytes: &[u8] = file;
    let parse_at = |at: usize, next: Sequence| {
        // Nearly all positions fail these tests, which cost less than a checksum.
        let is_plausible = bytes[at] == 0
            && (bytes[at + 1] | bytes[at + 2] | bytes[at + 3]) != 0
            && be_u32(bytes, at) as usize <= SEARCH_BYTES
            && (next..next.saturating_add(1 << 32)).contains(&be_i64(bytes, at + FRAME_BYTES));
        Some((at, is_plausible.then(|| Entry::parse(file.slice(at..), header.salt))??))
    };
    let last = file.len().saturating_sub(FIXED_BYTES);
    while let Some((at, (entry, starts_commit))) =
        (position..last.min(position + SEARCH_BYTES)).find_map(|at| parse_at(at, next))
    {
        if at > position {
            torn_from.get_or_insert(entries.len());
        }
        if starts_commit {
            is_damaged |= torn_from.take().is_some();
        }
        (position, next) = (at + entry.size_bytes(), entry.sequence + 1);
        entries.push(entry);
    }
    entries.truncate(torn_from.unwrap_or(entries.len()));
    let is_short = header.synced_len.is_some_and(|len| file.len() < (len as usize).max(position));
    let ends_in_zeros = bytes.get(position..position + FRAME_BYTES) == Some(&[0; FRAME_BYTES]);
    (entries, is_damaged || (is_short && !ends_in_zeros))
}

#[cfg(test)]
mod tests;
