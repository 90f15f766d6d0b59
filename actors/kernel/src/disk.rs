//! Files and directories behind a trait, so that a simulation can inject torn writes, lost writes and I/O errors.
//!
//! Paths are absolute or relative to the working directory; a [`Disk`] does not interpret them. Nothing is durable
//! until it is synced. [`DiskFile::sync_data`] syncs a file's bytes and length. [`Disk::sync_dir`] on the parent
//! directory syncs creations, renames and removals.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

mod memory;
mod private;
mod real;
mod reserve;
mod sync_batching;

pub use memory::MemoryDisk;
pub use real::{RealDisk, sync_durations};
pub use reserve::{SpaceReserve, is_out_of_space};
pub use sync_batching::SyncBatchingDisk;

/// A shared handle to a disk.
pub type SharedDisk = Arc<dyn Disk>;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Read-only. The file must exist.
    Read,
    /// Read and write. The file must exist.
    ReadWrite,
    /// Read and write. The file is created if it is missing, and is never truncated.
    Create,
    /// Read and write. The file is created, and must not exist yet.
    CreateNew,
}

/// A lock that is held until it is dropped.
pub trait DirLock: Send + Sync + Debug {}

/// The result of [`DiskFile::pin`]. Like an open file, it keeps a removed file's space in use until it is dropped.
pub trait FilePin: Send + Sync + Debug {}

/// A handle for syncing a whole file system.
pub trait DiskTree: Send + Sync + Debug {
    /// Makes everything that was written to the file system durable: bytes, lengths and directory entries. Fails if any
    /// write-back has failed since this handle was opened.
    fn sync_all(&self) -> io::Result<()>;
}

/// An empty, unnamed file with preallocated blocks. It vanishes if it is dropped, or the process exits, while unnamed.
pub trait SpareFile: Send + Sync + Debug {
    /// Links the file at `path`, which must not exist. It then behaves like a file that was just created there.
    fn name(&self, path: &Path) -> io::Result<()>;
}

/// A directory entry.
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
    /// Creates a directory and its missing parents.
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
    /// Removes a directory and its contents.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in this directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Like [`Disk::sync_dir`], but never deferred. Use it when a later creation, rename or removal depends on the
    /// sync.
    fn sync_dir_now(&self, path: &Path) -> io::Result<()> {
        self.sync_dir(path)
    }
    /// Opens the file system that holds `path`; `None` if it can only be synced file by file.
    fn tree(&self, _path: &Path) -> io::Result<Option<Arc<dyn DiskTree>>> {
        Ok(None)
    }
    /// Preallocates `size_bytes` in an unnamed file, to be linked in `folder` later; `Unsupported` if the disk cannot.
    fn spare(&self, _folder: &Path, _size_bytes: u64) -> io::Result<Box<dyn SpareFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether other processes can fill the disk or a later process reads it, so that a [`SpaceReserve`] is useful.
    fn needs_reserve(&self) -> bool {
        true
    }
    /// Whether a file or directory exists at `path`.
    fn exists(&self, path: &Path) -> bool;
    /// The free bytes and the total bytes of the file system that holds `path`.
    fn space_bytes(&self, path: &Path) -> io::Result<(u64, u64)>;
    /// Takes an exclusive lock on the file at `path`; `WouldBlock` if another process holds it.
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

    /// The first half of [`Disk::write_atomic`]: writes and syncs `path.tmp`. Lets a caller batch many files' syncs.
    fn write_aside(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = temporary_path(path);
        if self.exists(&temporary) {
            self.remove_file(&temporary)?;
        }
        let file = self.open(&temporary, OpenMode::CreateNew)?;
        file.write_all_at(&[IoSlice::new(bytes)], 0)?;
        file.sync_data()
    }

    /// The second half: renames `path.tmp`, which must be durable by now, to `path` and syncs the directory.
    fn put_in_place(&self, path: &Path) -> io::Result<()> {
        self.rename(&temporary_path(path), path)?;
        match path.parent() {
            Some(parent) => self.sync_dir(parent),
            None => Ok(()),
        }
    }
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    temporary.into()
}

/// An open file. Reads and writes take explicit offsets, so readers and the writer can share one handle.
pub trait DiskFile: Send + Sync + Debug {
    /// Fills `buf` starting at `offset`, and returns the number of bytes read. It is short only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Reads the whole file.
    fn read(&self) -> io::Result<Vec<u8>> {
        let len = usize::try_from(self.len()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; len];
        let read = self.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }
    /// Like [`DiskFile::read_at`] if the whole range is in memory; `None` if the read might wait for a device. Async
    /// threads call this. The default suits disks that never wait.
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.read_at(buf, offset).map(Some)
    }
    /// Makes this handle read from the device only what a call asks for. A disk may ignore it.
    fn disable_readahead(&self) {}
    /// Starts to read `len` bytes at `offset` into the page cache, and does not wait for them. A disk may ignore it.
    fn prefetch(&self, _offset: u64, _len: u64) {}
    /// Whether [`DiskFile::send_at`] works.
    fn can_send(&self) -> bool {
        false
    }
    /// Sends up to `len` bytes starting at `offset` to a socket, without copying them through this process. Returns the
    /// number sent, which is 0 only at the end of the file. A full non-blocking socket gives `WouldBlock`.
    fn send_at(&self, _socket: BorrowedFd<'_>, _offset: u64, _len: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Writes all slices consecutively, starting at `offset`.
    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Makes the bytes and the length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Writes the dirty pages at the end of the file in small steps, so that another file's sync waits for one step
    /// at most. Nothing is durable before [`DiskFile::sync_data`], but an error is a failed sync. A disk may ignore it.
    fn write_back(&self) -> io::Result<()> {
        Ok(())
    }
    /// Makes the system remember a failed write-back while the file is closed, so that a later handle's sync reports
    /// it. Takes no descriptor. `None` if the disk has no pins, and an error if they are used up.
    fn pin(&self) -> io::Result<Option<Box<dyn FilePin>>> {
        Ok(None)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Preallocates blocks for `len` bytes starting at `offset`, without changing the length. A disk may ignore it.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()>;
    /// The approximate number of bytes preallocated beyond the end of the file. [`DiskFile::set_len`] releases them.
    fn reserved_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
    /// Whether the file takes less space than its length, because it has holes or is compressed.
    fn is_sparse(&self) -> io::Result<bool> {
        Ok(false)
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
