//! Notices a file that was written again in place, with changes that its fingerprint does not cover.
//!
//! A position has a checksum of all bytes before it. After the file was modified, those bytes are read again and
//! compared, a part in each poll. A difference only marks the file: the next scan handles it like a truncation.

use std::fs::File;
use std::io;
use std::time::Duration;

use super::FileSource;
use crate::connectors::file_stream_source::read_at;

/// Beyond this position, a file that grows is taken for a log and is not compared.
pub(super) const MAX_GROWING_BYTES: u64 = 64 << 20;
/// How many bytes one poll compares.
const BYTES_PER_POLL: u64 = 4 << 20;
/// What opening a file counts towards that.
const BYTES_PER_FILE: u64 = 16 << 10;

/// What is known about the bytes before a file's cursor.
#[derive(Debug, Default)]
pub(super) struct Content {
    /// Their CRC-32. A position from an operator or from Odeon 0.1.0 gets it from its first comparison.
    pub(super) crc: Option<u32>,
    /// Whether the file was modified since the last comparison began.
    pub(super) is_modified: bool,
    pub(super) is_rewritten: bool,
    comparison: Option<Comparison>,
    /// The earliest start of the next comparison, by the monotonic clock.
    not_before: Duration,
}

#[derive(Debug)]
struct Comparison {
    length: u64,
    expected: Option<u32>,
    /// The number of bytes read so far, and their checksum.
    done: u64,
    crc: u32,
}

fn extended(crc: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(crc);
    hasher.update(bytes);
    hasher.finalize()
}

impl Content {
    pub(super) fn new(crc: Option<u32>, is_modified: bool) -> Self {
        Self { crc, is_modified, ..Self::default() }
    }

    /// Adds the bytes that the cursor has passed.
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.crc = self.crc.map(|crc| extended(crc, bytes));
    }

    /// Whether a restarted task must compare the file.
    pub(super) fn is_unverified(&self) -> bool {
        self.is_modified || self.is_rewritten || self.comparison.is_some()
    }

    /// Compares up to `budget` more of the bytes before `position`, and returns how many.
    fn compare(
        &mut self,
        file: &File,
        position: u64,
        budget: u64,
        now: Duration,
        changing_files: u64,
    ) -> io::Result<u64> {
        let mut comparison = self.comparison.take().unwrap_or_else(|| {
            self.is_modified = false;
            Comparison { length: position, expected: self.crc, done: 0, crc: 0 }
        });
        if comparison.expected.is_none() {
            comparison.length = position;
        }
        let size = budget.min(comparison.length - comparison.done);
        comparison.crc = extended(comparison.crc, &read_at(file, comparison.done, size as usize)?);
        comparison.done += size;
        if comparison.done < comparison.length {
            self.comparison = Some(comparison);
        } else if let Some(expected) = comparison.expected {
            self.is_rewritten |= comparison.crc != expected;
            // Logs change all the time. This limits the task's reads for them to 1 MB a second.
            self.not_before =
                now + Duration::from_micros(comparison.length.saturating_mul(changing_files));
        } else {
            self.crc = Some(comparison.crc);
        }
        Ok(size)
    }
}

impl FileSource {
    /// Continues the comparisons that are due.
    pub(super) fn find_rewrites(&mut self) -> io::Result<()> {
        let (now, mut budget) = (self.clock.monotonic(), BYTES_PER_POLL);
        let changing = self.files.iter().filter(|file| file.content.is_unverified()).count() as u64;
        for file in &mut self.files {
            let is_due = file.content.is_unverified() && now >= file.content.not_before;
            if !is_due || budget == 0 || file.seen.is_none() || file.is_rotated() {
                continue;
            }
            let Some(handle) = self.handles.open(&file.path, &file.stamp)? else {
                continue;
            };
            let known = file.content.crc;
            let size = file.content.compare(&handle, file.read.length, budget, now, changing)?;
            budget = budget.saturating_sub(size.max(BYTES_PER_FILE));
            if file.content.is_rewritten {
                (file.seen, self.listing) = (None, None);
            } else if file.content.crc != known {
                file.store(&self.access, &mut self.output.batch);
            }
        }
        Ok(())
    }
}
