//! Files and directories behind a seam, so that a simulation can tear, lose and fail them.
//!
//! Paths are absolute or relative to the process; a [`Disk`] does not interpret them. Nothing is
//! durable before it is synced: file bytes and length by [`DiskFile::sync_data`], creations,
//! renames and removals by [`Disk::sync_dir`] on the parent.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

mod gather;
mod memory;
mod private;
mod real;
mod reserve;

pub use gather::GatheringDisk;
pub use memory::MemoryDisk;
pub use real::{RealDisk, sync_durations};
pub use reserve::{SpaceReserve, is_out_of_space};

/// A shared disk, as it is passed around.
pub type SharedDisk = Arc<dyn Disk>;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// It must exist; reading only.
    Read,
    /// It must exist; reading and writing.
    ReadWrite,
    /// Created when missing, never truncated; reading and writing.
    Create,
    /// Must not exist yet; reading and writing.
    CreateNew,
}

/// A lock that holds until it is dropped.
pub trait DirLock: Send + Sync + Debug {}

/// A file system as a whole, from the moment this was opened.
pub trait DiskTree: Send + Sync + Debug {
    /// Makes everything durable that was written to the file system: bytes, lengths and names.
    /// Fails if anything since this was opened could not be written.
    fn sync_all(&self) -> io::Result<()>;
}

/// An empty file with reserved blocks and no name. Dropped like that, or with its process, it leaves nothing behind.
pub trait SpareFile: Send + Sync + Debug {
    /// Gives it a name where there is none yet: from then on it is as a file that was just created there.
    fn name(&self, path: &Path) -> io::Result<()>;
}

/// A name in a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The last component of the path.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// A file system. All calls block.
pub trait Disk: Send + Sync + Debug + 'static {
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Makes a directory and its missing parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Restricts a directory, its files and the files that are created in it later to their owner. A disk without
    /// permissions does nothing.
    fn make_private(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
    /// The names in a directory, sorted.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Moves a file or directory, replacing a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and all it holds.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in this directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// The same where a later change of names relies on it: it is never held back.
    fn sync_dir_now(&self, path: &Path) -> io::Result<()> {
        self.sync_dir(path)
    }
    /// The file system that holds `path`; `None` if it can only be synced file by file.
    fn tree(&self, _path: &Path) -> io::Result<Option<Arc<dyn DiskTree>>> {
        Ok(None)
    }
    /// A file to be named in `folder` later, with blocks for `size_bytes`; `Unsupported` where there are none such.
    fn spare(&self, _folder: &Path, _size_bytes: u64) -> io::Result<Box<dyn SpareFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether other processes can fill the disk or a later process reads it, so that a [`SpaceReserve`] is useful.
    fn needs_reserve(&self) -> bool {
        true
    }
    /// Whether something is at `path`.
    fn exists(&self, path: &Path) -> bool;
    /// Bytes free and bytes in all on the file system that holds `path`.
    fn space_bytes(&self, path: &Path) -> io::Result<(u64, u64)>;
    /// Takes an exclusive lock by a file at `path`; `WouldBlock` when another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.open(path, OpenMode::Read)?.read()
    }

    /// Replaces a file's content so that after a crash either the old or the new content is there:
    /// writes `path.tmp`, syncs it, renames it, syncs the directory.
    fn write_atomic(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.write_aside(path, bytes)?;
        self.put_in_place(path)
    }

    /// The first half of [`Disk::write_atomic`], for who replaces many files with few syncs.
    fn write_aside(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = aside(path);
        if self.exists(&temporary) {
            self.remove_file(&temporary)?;
        }
        let file = self.open(&temporary, OpenMode::CreateNew)?;
        file.write_all_at(&[IoSlice::new(bytes)], 0)?;
        file.sync_data()
    }

    /// The second half, once what the first wrote is durable.
    fn put_in_place(&self, path: &Path) -> io::Result<()> {
        self.rename(&aside(path), path)?;
        match path.parent() {
            Some(parent) => self.sync_dir(parent),
            None => Ok(()),
        }
    }
}

fn aside(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    temporary.into()
}

/// An open file. Positions are explicit, so that readers and the writer share it freely.
pub trait DiskFile: Send + Sync + Debug {
    /// Fills `buf` from `offset` on; returns less only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Reads all there is.
    fn read(&self) -> io::Result<Vec<u8>> {
        let len = usize::try_from(self.len()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; len];
        let read = self.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }
    /// As [`DiskFile::read_at`] if all of it is in memory, and `None` if the read might wait for a device. Async
    /// threads call this. The default suits disks that never wait.
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.read_at(buf, offset).map(Some)
    }
    /// Whether [`DiskFile::send_at`] works.
    fn can_send(&self) -> bool {
        false
    }
    /// Has a socket take up to `len` bytes from `offset` on, past this process. Returns how many it took,
    /// 0 only at the end of the file; a socket that does not block and has no room is `WouldBlock`.
    fn send_at(&self, _socket: BorrowedFd<'_>, _offset: u64, _len: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Writes all slices one behind the other from `offset` on.
    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Makes the bytes and the length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Writes the dirty pages at the end of the file in small steps, so that another file's sync waits for one step
    /// at most. Nothing is durable before [`DiskFile::sync_data`], but an error is a failed sync. A disk may ignore it.
    fn write_back(&self) -> io::Result<()> {
        Ok(())
    }
    /// Cuts or extends (with zeros) the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Reserves blocks behind `offset` without changing the length. A disk may ignore it.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Roughly how much is reserved behind the end; [`DiskFile::set_len`] gives it back.
    fn reserved_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
    /// Last modification, milliseconds since the Unix epoch.
    fn modified_ms(&self) -> io::Result<i64>;
    /// Sets the time of the last modification. A disk may ignore it.
    fn set_modified_ms(&self, _modified_ms: i64) -> io::Result<()> {
        Ok(())
    }
    /// Creation, milliseconds since the Unix epoch; the last modification if the file system does not record it.
    fn created_ms(&self) -> io::Result<i64> {
        self.modified_ms()
    }
}
