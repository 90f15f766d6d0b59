//! Records the last synced entry outside the segments, so that a lost or corrupt end of the log is not taken for a
//! torn write.
//!
//! ```text
//! raft-end := term u64 LE | index u64 LE | crc32 of both u32 LE
//! ```
//!
//! Invariant: the file never names an entry after the durable end of the log. It is overwritten after each sync of
//! the log and is itself synced only when the replica stops, so it can be outdated, torn or missing after a power loss.

use std::io::{self, IoSlice};
use std::path::Path;

use odeon_kernel::disk::{OpenMode, SharedDisk};

use crate::types::{LogId, log_id};

pub(super) const FILE_NAME: &str = "raft-end";

fn encode(last: LogId) -> Vec<u8> {
    let mut bytes = [last.leader_id.term, last.index].map(u64::to_le_bytes).concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<LogId> {
    let (term, rest) = bytes.split_first_chunk()?;
    let last = log_id(u64::from_le_bytes(*term), u64::from_le_bytes(*rest.first_chunk()?));
    bytes.starts_with(&encode(last)).then_some(last)
}

/// Returns the recorded entry, or `None` if the file is missing or invalid.
pub(super) fn read(disk: &SharedDisk, dir: &Path) -> io::Result<Option<LogId>> {
    match disk.read(&dir.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Ok(decode(&bytes?)),
    }
}

/// Records that `last` is durable. A failure is not fatal, because it keeps the invariant.
pub(super) fn write(disk: &SharedDisk, dir: &Path, last: LogId) {
    let file = disk.open(&dir.join(FILE_NAME), OpenMode::Create);
    if let Err(error) = file.and_then(|file| file.write_all_at(&[IoSlice::new(&encode(last))], 0)) {
        tracing::debug!(dir = %dir.display(), %error, "failed to record the end of the metadata log");
    }
}

/// Makes the file durable, if it exists.
pub(super) fn sync(disk: &SharedDisk, dir: &Path) -> io::Result<()> {
    match disk.open(&dir.join(FILE_NAME), OpenMode::ReadWrite) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => file?.sync_data().and_then(|()| disk.sync_dir(dir)),
    }
}

/// Durably removes the file. This must precede a truncation of the log.
pub(super) fn remove(disk: &SharedDisk, dir: &Path) -> io::Result<()> {
    match disk.remove_file(&dir.join(FILE_NAME)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => disk.sync_dir(dir),
    }
}
