//! The state of the page cache that a run finds: warm memory to write to, or a topic that is not in it.
//!
//! A virtual machine may give free memory back to its host every few seconds. Whoever touches it next pays for
//! getting it again, four times what the write itself costs, and that would be counted as a broker's time.
//! Memory that is freed just before a run can be gone in the middle of it. So it is held, and freed piece by
//! piece, a little ahead of the page cache.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use memmap2::MmapMut;

use crate::sh::{self, Result};

/// More than a run writes; a quarter of the machine's memory where that is less.
const HELD_BYTES: usize = 4 << 30;
const PIECE_BYTES: usize = 16 << 20;
/// More than is written between two looks.
const AHEAD_BYTES: usize = 128 << 20;
const LOOK_PAUSE: Duration = Duration::from_millis(25);
const PAGE_BYTES: usize = 4 << 10;

/// Memory that the host has given, kept for the next run.
#[derive(Debug, Default)]
pub(super) struct WarmMemory {
    pieces: Mutex<Vec<MmapMut>>,
}

impl WarmMemory {
    /// Does `run`, while the page cache grows into warm memory.
    pub(super) fn during<T>(&self, run: impl FnOnce() -> Result<T>) -> Result<T> {
        let mut pieces = self.pieces.lock().unwrap_or_else(PoisonError::into_inner);
        let pieces = &mut *pieces;
        let held = HELD_BYTES.min(meminfo_bytes("MemTotal:") / 4) / PIECE_BYTES;
        while pieces.len() < held {
            pieces.push(touched_piece()?);
        }
        let cached = meminfo_bytes("Cached:");
        let mut free = move || {
            let grown = meminfo_bytes("Cached:").saturating_sub(cached);
            pieces.truncate(held.saturating_sub((grown + AHEAD_BYTES) / PIECE_BYTES));
        };
        free();
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(LOOK_PAUSE) == Err(RecvTimeoutError::Timeout) {
                    free();
                }
            });
            run()
        })
    }
}

fn touched_piece() -> Result<MmapMut> {
    let mut piece = MmapMut::map_anon(PIECE_BYTES)?;
    // Huge pages are freed in no time; without them the table shows more of "others".
    let _ = piece.advise(memmap2::Advice::HugePage);
    for page in piece.chunks_mut(PAGE_BYTES) {
        page[0] = 1;
    }
    Ok(piece)
}

/// 0 where the kernel does not tell.
fn meminfo_bytes(name: &str) -> usize {
    sh::proc_kib("meminfo", name).unwrap_or(0) as usize * 1024
}

/// Writes the segments in these folders to the disk, and drops them from the page cache.
pub(super) fn evict(folders: &[PathBuf]) -> Result<()> {
    for folder in folders {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|suffix| suffix == "log") {
                let segment = File::open(path)?;
                segment.sync_data()?;
                rustix::fs::fadvise(&segment, 0, None, rustix::fs::Advice::DontNeed)?;
            }
        }
    }
    Ok(())
}
