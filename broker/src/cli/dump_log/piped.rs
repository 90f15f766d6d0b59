//! Copies a log file that comes through a pipe into memory, because log files are read at offsets.

use std::io::{IoSlice, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odeon_kernel::{MemoryDisk, OpenMode, SharedDisk, SystemClock};

use crate::cli::{Failure, text_file};

/// The largest segment, whose positions have 31 bits.
const MAX_BYTES: u64 = 1 << 31;
const CHUNK_BYTES: u64 = 1 << 20;

/// Returns a disk that holds the content of a pipe or device, and its path there; `None` for any other path.
/// The name gives a file's type, so a pipe without an extension, such as `/dev/stdin`, is taken for a segment.
pub(super) fn load(path: &Path) -> Result<Option<(SharedDisk, PathBuf)>, Failure> {
    let is_stream = path == Path::new("-") || path.exists() && !path.is_file() && !path.is_dir();
    if !is_stream {
        return Ok(None);
    }
    let (mut input, _) = text_file::open(path)?;
    let mut next = || {
        let mut chunk = Vec::new();
        input.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        Ok::<_, Failure>(chunk)
    };
    let mut chunk = next()?;
    let copy = match path.file_name() {
        Some(name) if path.extension().is_some() => Path::new("/").join(name),
        _ => {
            // A segment starts with the offset of its first batch.
            let base = chunk.first_chunk().map_or(0, |bytes| i64::from_be_bytes(*bytes));
            PathBuf::from(format!("/{:020}.log", base.max(0)))
        }
    };
    let disk: SharedDisk = Arc::new(MemoryDisk::new(Arc::new(SystemClock::new()), 2 * MAX_BYTES));
    let file = disk.open(&copy, OpenMode::CreateNew)?;
    let mut size = 0;
    while !chunk.is_empty() {
        file.write_all_at(&[IoSlice::new(&chunk)], size)?;
        size += chunk.len() as u64;
        if size > MAX_BYTES {
            let path = path.display();
            return Err(Failure::usage(format!(
                "{path} is larger than the limit of {MAX_BYTES} bytes"
            )));
        }
        chunk = next()?;
    }
    Ok(Some((disk, copy)))
}
