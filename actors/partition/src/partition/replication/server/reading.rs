//! Reads the bytes of a partition's part of a response.

use std::io;
use std::os::fd::BorrowedFd;

use bytes::Bytes;
use odeon_kernel::Blocking;
use odeon_log::{ColdRange, Located, LogError, LogHead, LogPart};
use odeon_mesh::{Chunk, FileRange};

use crate::partition::replication::catch_up::Reading;
use crate::partition::replication::wire::{Outcome, Part, Position};
use crate::partition::view::PartitionView;

/// The most bytes of whole batches in one partition's part.
const PART_BYTES_MAX: usize = 1 << 20;

/// The result of reading for a follower.
pub(super) enum Found {
    /// Whole batches, or a piece of a large batch and whether more pieces follow.
    Records(Chunk, bool),
    /// The records must be loaded from the disk first.
    Cold(ColdRange),
    /// The first batch does not fit.
    Nothing,
}

/// What a response can still take.
#[derive(Debug, Clone, Copy)]
pub(super) struct Space {
    pub(super) bytes: usize,
    /// Whether the response is empty. Only its first part can be a piece of a batch.
    pub(super) is_first: bool,
    pub(super) allows_files: bool,
}

#[derive(Debug)]
struct Batches(LogPart);

impl FileRange for Batches {
    fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }

    fn send(&mut self, socket: BorrowedFd<'_>) -> io::Result<()> {
        self.0.send(socket)
    }
}

/// Reads from the follower's log end.
pub(super) async fn read(
    view: &PartitionView,
    at: Position,
    space: Space,
    reading: Reading,
    blocking: Blocking,
) -> Result<Found, LogError> {
    let (reader, from, bound) = (&view.reader, at.log_end, view.log_end_offset());
    if at.has_bytes == 0 {
        let max_bytes = space.bytes.min(PART_BYTES_MAX);
        // The follower can verify only batches of this epoch against a concurrent truncation.
        if space.allows_files
            && reader.epoch_at(from) == Some(view.leader_epoch)
            && let Some(part) = reader.part(from, max_bytes, bound)?
        {
            return Ok(Found::Records(Chunk::File(Box::new(Batches(part))), false));
        }
        let read = if reading == Reading::Now {
            reader.read_aside(blocking, (from, max_bytes), bound, false).await?
        } else if let Some(read) = reader.read_cached(from, max_bytes, bound, false)? {
            read
        } else {
            match reader.read_unless_cold(blocking, (from, max_bytes), bound).await? {
                Located::Read(read) => read,
                Located::Cold(range) => return Ok(Found::Cold(range)),
            }
        };
        if !read.records.is_empty() {
            return Ok(Found::Records(Chunk::Memory(read.records), false));
        }
        if read.too_large_bytes.is_none() {
            return Ok(Found::Nothing);
        }
    }
    if !space.is_first {
        return Ok(Found::Nothing);
    }
    let reader = reader.clone();
    let piece =
        blocking.run(move || reader.read_piece(from, at.has_bytes as usize, space.bytes, bound));
    Ok(piece
        .await?
        .map_or(Found::Nothing, |one| Found::Records(Chunk::Memory(one.bytes), one.has_more)))
}

/// Puts up to `max_bytes` of a head into a part, after the bytes that the follower has. If the head changes between
/// two pieces, its checksum fails and the follower starts again.
pub(super) fn put_head(part: &mut Part<Chunk>, head: Result<LogHead, LogError>, max_bytes: usize) {
    match head {
        Ok(head) => {
            let bytes = Bytes::from(head.encode());
            let from = bytes.len().min(part.after.1 as usize);
            let to = bytes.len().min(from + max_bytes);
            part.outcome = Outcome::Tiered;
            part.records = Chunk::Memory(bytes.slice(from..to));
            part.is_piece = to < bytes.len();
        }
        Err(error) => {
            tracing::warn!(partition = ?part.key, %error, "failed to read the producer state for a new replica");
            part.outcome = Outcome::Failed;
        }
    }
}
