//! Reads a single batch, whole or in pieces. A short read is reported as corruption.

use bytes::Bytes;
use odeon_model::Offset;
use odeon_records::BatchHeader;

use crate::error::{At, LogError, Result};
use crate::file_io::buffers::Buffer;
use crate::partition::reader::LogReader;
use crate::partition::segment::Segment;

/// A range of the bytes of one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchPiece {
    /// The bytes.
    pub bytes: Bytes,
    /// Whether the batch continues after them.
    pub has_more: bool,
}

impl LogReader {
    /// Reads at most `max_bytes` of the first batch that contains `offset` or a later one, after skipping `skip_bytes`
    /// of it. Returns `None` if no such batch ends before `upper_bound`.
    ///
    /// Compaction can rewrite the batch between two calls, so check the CRC of the assembled pieces.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn read_piece(
        &self,
        offset: Offset,
        skip_bytes: usize,
        max_bytes: usize,
        upper_bound: Offset,
    ) -> Result<Option<BatchPiece>> {
        let piece = self.steadily(Some(offset), |_| {
            let segments = self.shared.segments();
            let first = segments.partition_point(|segment| segment.base_offset <= offset);
            for segment in segments.iter().skip(first.saturating_sub(1)) {
                let Some((position, header)) = segment.find(offset)? else {
                    continue;
                };
                if header.last_offset() >= upper_bound.min(self.view().log_end()) {
                    break;
                }
                if skip_bytes == 0 && self.must_verify(segment, position) {
                    self.read(offset, 1, upper_bound, true)?;
                }
                let start = skip_bytes.min(header.size_bytes());
                let left = header.size_bytes() - start;
                return Ok(Some(BatchPiece {
                    bytes: read_exactly(segment, position + start as u64, left.min(max_bytes))?,
                    has_more: left > max_bytes,
                }));
            }
            Ok(None)
        });
        if let Err(LogError::Corrupt { .. }) = &piece {
            self.note_damage(offset);
        }
        piece
    }
}

/// Reads a whole batch from the published part of a segment.
pub(crate) fn read_batch(segment: &Segment, position: u64, header: &BatchHeader) -> Result<Bytes> {
    read_exactly(segment, position, header.size_bytes())
}

fn read_exactly(segment: &Segment, position: u64, bytes: usize) -> Result<Bytes> {
    let (path, mut buffer) = (segment.log.path(), Buffer::of(bytes));
    let read = segment.log.get()?.read_at(buffer.as_mut(), position);
    if read.at("reading", &path)? < bytes {
        let detail = format!("at byte {position}: a batch extends past the end of the file");
        return Err(LogError::Corrupt { path, detail });
    }
    Ok(buffer.freeze())
}
