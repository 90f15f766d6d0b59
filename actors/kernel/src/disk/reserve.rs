//! Disk space set aside for the writes that let a node recover from a full disk.
//!
//! Checking the free space does not protect against another process that fills the disk, a quota or a lack of
//! inodes. A reserve therefore owns its space, as files named `.reserve-N`. Removing one frees blocks and an inode.
//! The files hold no data, are never synced, and are recreated when they are missing.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::{OpenMode, SharedDisk};
use crate::Rng;

#[cfg(test)]
mod tests;

/// The number of files. Rolling a segment and saving its checkpoints creates six.
const FILES: usize = 8;
/// The size of each file on a large disk.
const FILE_BYTES: u64 = 128 << 10;
/// On a small disk, each file takes this fraction.
const FILE_FRACTION: u64 = 2048;

/// Returns whether an operation failed for lack of blocks, inodes or quota (`ENOSPC` or `EDQUOT`).
pub fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns content for a file that a file system can neither compress nor share with another file.
fn noise(path: &Path, size_bytes: u64) -> Vec<u8> {
    let rng = Rng::from_seed(BuildHasherDefault::<DefaultHasher>::default().hash_one(path));
    let blocks = std::iter::repeat_with(|| rng.bytes16());
    blocks.flatten().take(size_bytes as usize).collect()
}

/// The reserved space of one directory. All calls block.
#[derive(Debug)]
pub struct SpaceReserve {
    disk: SharedDisk,
    dir: PathBuf,
    is_complete: AtomicBool,
    /// The number of operations that are using released space, which must not be taken back yet.
    users: AtomicUsize,
}

impl SpaceReserve {
    /// The most space that a reserve holds.
    pub const MAX_BYTES: u64 = FILES as u64 * FILE_BYTES;

    /// Returns the reserve in `dir`, which consists of the files that are already there until it is filled.
    pub fn new(disk: SharedDisk, dir: PathBuf) -> Self {
        Self {
            is_complete: AtomicBool::new(!disk.needs_reserve()),
            disk,
            dir,
            users: AtomicUsize::new(0),
        }
    }

    fn path(&self, index: usize) -> PathBuf {
        self.dir.join(format!(".reserve-{index}"))
    }

    /// Returns whether the reserve was filled and has not been used since. Does no I/O.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Returns whether a new file of a reserve's size would not fit. The free space that a disk reports does not show
    /// a quota or a lack of inodes. A smaller file could fit into what another reserve has just released.
    pub fn is_disk_full(&self) -> bool {
        let path = self.dir.join(".reserve-probe");
        let file = self.disk.open(&path, OpenMode::Create);
        let written = file.and_then(|file| match file.allocate(0, Self::MAX_BYTES) {
            // The file system cannot preallocate.
            Err(error) if !is_out_of_space(&error) => file.write_all_at(&[IoSlice::new(&[0])], 0),
            allocated => allocated,
        });
        let _ = self.disk.remove_file(&path);
        written.is_err_and(|error| is_out_of_space(&error))
    }

    /// Takes as much of the missing space as the disk has. Returns whether the reserve is complete.
    pub fn fill(&self) -> bool {
        if self.is_complete() || self.users.load(Ordering::Acquire) > 0 {
            return self.is_complete();
        }
        let Ok((_, total_bytes)) = self.disk.space_bytes(&self.dir) else {
            return false;
        };
        let size_bytes = FILE_BYTES.min(total_bytes / FILE_FRACTION);
        // Set first, so that a concurrent release is not overwritten.
        self.is_complete.store(true, Ordering::Release);
        for index in 0..FILES {
            // Continue after a failure: an empty file still reserves an inode.
            if self.fill_file(index, size_bytes).is_err() {
                self.is_complete.store(false, Ordering::Release);
            }
        }
        self.is_complete()
    }

    fn fill_file(&self, index: usize, size_bytes: u64) -> io::Result<()> {
        let path = self.path(index);
        let file = self.disk.open(&path, OpenMode::Create)?;
        let write = || file.write_all_at(&[IoSlice::new(&noise(&path, size_bytes))], 0);
        if file.len()? < size_bytes {
            let filled = match file.allocate(0, size_bytes) {
                Ok(()) => file.set_len(size_bytes),
                Err(error) if is_out_of_space(&error) => Err(error),
                // The file system cannot preallocate.
                Err(_) => write(),
            };
            if filled.is_err() {
                file.set_len(0)?;
                return filled;
            }
        }
        // On ZFS, preallocation only checks the free space.
        if file.is_sparse()? {
            write()?;
        }
        Ok(())
    }

    /// Runs `operation`. While it fails with an error for which `is_full` holds, releases one file and runs it
    /// again. Afterwards takes back the space that the operation left.
    ///
    /// # Errors
    /// The operation's last error.
    pub fn retry<T, E>(
        &self,
        is_full: impl Fn(&E) -> bool,
        mut operation: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let mut result = operation();
        if !result.as_ref().is_err_and(&is_full) || !self.disk.needs_reserve() {
            return result;
        }
        self.users.fetch_add(1, Ordering::AcqRel);
        let mut has_released = false;
        for index in (0..FILES).rev() {
            if self.disk.remove_file(&self.path(index)).is_ok() {
                has_released = true;
                self.is_complete.store(false, Ordering::Release);
                result = operation();
                if !result.as_ref().is_err_and(&is_full) {
                    break;
                }
            }
        }
        self.users.fetch_sub(1, Ordering::AcqRel);
        if has_released {
            self.fill();
        }
        result
    }
}
