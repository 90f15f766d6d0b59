//! The state of the page cache that a run finds: warm memory to write to, or a topic that is not in it.
//!
//! A virtual machine may return free memory to its host every few seconds. The next process to touch it pays six times
//! the cost of the write itself, which would count as a broker's time. Memory that is freed just before a run can be
//! gone in the middle of it, or go to the client's queue. Only whole blocks are returned, and Linux allocates from
//! fragmented blocks first, so one page of each block is held. Memory compaction would move these pages together within
//! minutes, but it cannot move pages that a pipe refers to.

// The benchmark runs only on Linux. Elsewhere it compiles, and says so.
#![cfg_attr(not(target_os = "linux"), expect(dead_code))]

use std::fs::{self, File};
use std::io::{PipeReader, Write};
use std::path::{Path, PathBuf};

#[cfg(target_os = "linux")]
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};
#[cfg(target_os = "linux")]
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};

use crate::sh::Result;

/// More than both clusters, a client and a run's records need. Capped at a third of the available memory.
const KEPT_BYTES: u64 = 8 << 30;
/// The smallest unit that is returned to the host.
const BLOCK_BYTES: u64 = 2 << 20;
const PAGE_BYTES: u64 = 4 << 10;
/// The capacity of the largest pipe that an unprivileged user may create.
const PIPE_PAGES: usize = 256;
/// The bytes written before each run.
const STEP_BYTES: u64 = 1 << 30;
/// The size of the largest batches, so that the warm step uses the same pages as they will.
const WRITE_BYTES: usize = 1 << 20;

/// Free memory that cannot be returned to the host until this value is dropped.
#[derive(Debug)]
pub(super) struct WarmMemory {
    _held_pages: File,
    _pins: Vec<PipeReader>,
}

impl WarmMemory {
    #[cfg(not(target_os = "linux"))]
    pub(super) fn keep() -> Result<Self> {
        Err("this benchmark runs only on Linux".into())
    }

    /// Touches the memory, and frees all but a page of each block. Takes up to half a minute.
    #[cfg(target_os = "linux")]
    pub(super) fn keep() -> Result<Self> {
        let available_bytes = crate::sh::proc_kib("meminfo", "MemAvailable:").unwrap_or(0) * 1024;
        let size_bytes = KEPT_BYTES.min(available_bytes / 3);
        let file = File::from(memfd_create("warm", MemfdFlags::CLOEXEC)?);
        fill(&file, size_bytes)?;
        let free = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let blocks: Vec<u64> = (0..size_bytes).step_by(BLOCK_BYTES as usize).collect();
        for block in &blocks {
            fallocate(&file, free, block + PAGE_BYTES, BLOCK_BYTES - PAGE_BYTES)?;
        }
        let pins = blocks.chunks(PIPE_PAGES).map(|pages| pin(&file, pages));
        Ok(Self { _pins: pins.collect::<Result<_>>()?, _held_pages: file })
    }
}

/// A pipe that refers to the pages at these positions.
#[cfg(target_os = "linux")]
fn pin(file: &File, pages: &[u64]) -> Result<PipeReader> {
    let (reader, writer) = std::io::pipe()?;
    fcntl_setpipe_size(&writer, PIPE_PAGES * PAGE_BYTES as usize)?;
    for mut position in pages.iter().copied() {
        splice(file, Some(&mut position), &writer, None, 1, SpliceFlags::NONBLOCK)?;
    }
    Ok(reader)
}

/// The warm step: writes and removes a file in `folder`, for the cold pages that may have come to lie in front.
pub(super) fn warm_step(folder: &Path) -> Result<()> {
    let path = folder.join("warm");
    let file = File::create_new(&path)?;
    fs::remove_file(path)?;
    fill(&file, STEP_BYTES)
}

fn fill(mut file: &File, size_bytes: u64) -> Result<()> {
    let piece = vec![1; WRITE_BYTES];
    for _ in (0..size_bytes).step_by(WRITE_BYTES) {
        file.write_all(&piece)?;
    }
    Ok(())
}

/// Writes the segments in these folders to the disk, and drops them from the page cache.
pub(super) fn evict(folders: &[PathBuf]) -> Result<()> {
    for folder in folders {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|suffix| suffix == "log") {
                let segment = File::open(path)?;
                segment.sync_data()?;
                #[cfg(target_os = "linux")]
                rustix::fs::fadvise(&segment, 0, None, rustix::fs::Advice::DontNeed)?;
            }
        }
    }
    Ok(())
}
