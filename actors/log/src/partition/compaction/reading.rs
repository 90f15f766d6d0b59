//! Reads the batches and aborted transactions for a compaction pass. Every batch is verified first, so that a rewrite
//! never gives corrupt data a valid checksum.

use bytes::Bytes;
use odeon_model::Offset;
use odeon_records::{BatchHeader, HEADER_BYTES, RecordsError, check_crc, split_batches};

use super::{Cleaning, Source};
use crate::error::{At, LogError, Result};
use crate::file_io::buffers::Buffer;

impl Cleaning {
    /// Passes the aborted transactions of a source, from offset `from` on, to the filter.
    pub(super) fn enter(&mut self, source: &Source, from: Offset) -> Result<()> {
        let log_start = self.log.view().log_start();
        let from = source.segment.base_offset.max(from).max(log_start);
        let aborted = match from < source.end {
            true => self.log.reader().aborted(from..source.end)?,
            false => Vec::new(),
        };
        self.filter.txns.enter(aborted);
        Ok(())
    }

    /// Reads the next batches of a source: at least one, unless it is at its end. A corrupt one marks the log as
    /// damaged.
    pub(super) fn read(&self, source: &Source) -> Result<Vec<(BatchHeader, Bytes)>> {
        let left = usize::try_from(source.size - self.position).unwrap_or(usize::MAX);
        let (file, path) = (source.segment.log.get()?, source.segment.log.path());
        let mut wanted = self.buffer_bytes.max(HEADER_BYTES).min(left);
        let mut found = Vec::new();
        while found.is_empty() && left > 0 {
            let mut buffer = Buffer::of(wanted);
            let read = file.read_at(buffer.as_mut(), self.position);
            buffer.truncate(read.at("reading", &path)?);
            for batch in split_batches(buffer.freeze()) {
                let checked = batch.and_then(|(header, batch)| {
                    check_crc(&batch)?;
                    Ok((header, batch))
                });
                match checked {
                    Ok(batch) => found.push(batch),
                    Err(RecordsError::Truncated { needed, .. })
                        if !found.is_empty() || (wanted < needed && needed <= left) =>
                    {
                        wanted = needed;
                    }
                    Err(error) => {
                        let next = found.last().map(|(header, _)| header.next_offset());
                        let damaged = next.unwrap_or(source.segment.base_offset);
                        self.log.reader().note_damage(damaged);
                        let detail = format!("after byte {}: {error}", self.position);
                        return Err(LogError::Corrupt { path, detail });
                    }
                }
            }
        }
        let headers = found.iter().map(|(header, _)| header);
        self.log.reader().check_order(&source.segment, self.position, headers)?;
        Ok(found)
    }
}
