//! The operating system's files.
#![expect(clippy::disallowed_methods, reason = "this is the seam")]

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use super::{DirEntry, DirLock, Disk, DiskFile, OpenMode};
use crate::histogram::{Histogram, HistogramSnapshot};
#[cfg(target_os = "linux")]
use crate::system::uses_linux_calls;

#[cfg(target_os = "linux")]
mod java_lock;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
mod pin;
#[cfg(target_os = "linux")]
mod removal;

static SYNC_DURATIONS: Histogram = Histogram::new();

/// How long this process has waited for each sync of a real file, directory or file system.
pub fn sync_durations() -> HistogramSnapshot {
    SYNC_DURATIONS.snapshot()
}

/// Runs a sync and records its duration.
fn timed<T>(sync: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let outcome = sync();
    SYNC_DURATIONS.observe(start.elapsed());
    outcome
}

/// The operating system's file systems.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        match mode {
            OpenMode::Read => options.read(true),
            OpenMode::ReadWrite => options.read(true).write(true),
            OpenMode::Create => options.read(true).write(true).create(true).truncate(false),
            OpenMode::CreateNew => options.read(true).write(true).create_new(true),
        };
        if matches!(mode, OpenMode::Create | OpenMode::CreateNew)
            && super::private::is_in_private_dir(path)
        {
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, super::private::FILE_MODE);
        }
        Ok(Arc::new(RealFile::new(options.open(path)?)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        super::private::make_private(dir)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let kind = entry.file_type()?;
            // A symbolic link to a directory counts as a directory: operators use links to move logs to larger disks.
            let is_dir = kind.is_dir() || kind.is_symlink() && entry.path().is_dir();
            entries.push(DirEntry { name, is_dir });
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if uses_linux_calls() {
            return removal::remove_file(path);
        }
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // The parent of a bare file name is the empty path: the working directory.
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let dir = File::open(path)?;
        timed(|| sync(&dir, File::sync_all))
    }

    #[cfg(target_os = "linux")]
    fn tree(&self, path: &Path) -> io::Result<Option<Arc<dyn super::DiskTree>>> {
        match uses_linux_calls() {
            true => linux::tree(path),
            false => Ok(None),
        }
    }

    #[cfg(target_os = "linux")]
    fn spare(&self, folder: &Path, size_bytes: u64) -> io::Result<Box<dyn super::SpareFile>> {
        match uses_linux_calls() {
            true => linux::spare(folder, size_bytes),
            false => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn space_bytes(&self, path: &Path) -> io::Result<(u64, u64)> {
        let stat = rustix::fs::statvfs(path)?;
        Ok((stat.f_bavail * stat.f_frsize, stat.f_blocks * stat.f_frsize))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
        rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
        #[cfg(target_os = "linux")]
        java_lock::add(&file)?;
        Ok(Box::new(RealLock(file)))
    }
}

#[derive(Debug)]
struct RealLock(#[expect(dead_code, reason = "held open: closing it releases the lock")] File);

impl DirLock for RealLock {}

/// On macOS `fsync` leaves data in the drive's cache, and only `F_FULLFSYNC` survives a power loss.
#[cfg(target_vendor = "apple")]
fn sync(file: &File, _: fn(&File) -> io::Result<()>) -> io::Result<()> {
    use rustix::io::{Errno, retry_on_intr};

    Ok(match retry_on_intr(|| rustix::fs::fcntl_fullfsync(file)) {
        // Network file systems have only `fsync`.
        Err(Errno::NOTSUP | Errno::NOTTY) => retry_on_intr(|| rustix::fs::fsync(file)),
        synced => synced,
    }?)
}

#[cfg(not(target_vendor = "apple"))]
fn sync(file: &File, call: fn(&File) -> io::Result<()>) -> io::Result<()> {
    call(file)
}

#[derive(Debug)]
struct RealFile {
    file: File,
    /// Whether the file system keeps its files in memory. Looked up only where it rejects `RWF_NOWAIT`.
    #[cfg(target_os = "linux")]
    is_in_memory: std::sync::OnceLock<bool>,
}

impl RealFile {
    fn new(file: File) -> Self {
        Self {
            file,
            #[cfg(target_os = "linux")]
            is_in_memory: std::sync::OnceLock::new(),
        }
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while let Some(rest) = buf.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(rest, offset + filled as u64) {
                Ok(0) => break,
                Ok(n) => filled += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        #[cfg(target_os = "linux")]
        if uses_linux_calls() {
            return linux::read_cached_at(self, buf, offset);
        }
        Ok(None)
    }

    #[cfg(target_os = "linux")]
    fn disable_readahead(&self) {
        if uses_linux_calls() {
            // Reads are correct without the advice.
            let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::Random);
        }
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self, offset: u64, len: u64) {
        if uses_linux_calls() {
            linux::prefetch(&self.file, offset, len);
        }
    }

    #[cfg(target_os = "linux")]
    fn can_send(&self) -> bool {
        uses_linux_calls()
    }

    #[cfg(target_os = "linux")]
    fn send_at(
        &self,
        socket: std::os::fd::BorrowedFd<'_>,
        offset: u64,
        len: usize,
    ) -> io::Result<usize> {
        linux::send_at(&self.file, socket, offset, len)
    }

    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let mut offset = offset;
        // IOV_MAX is 1024 on Linux and macOS.
        for group in slices.chunks(1024) {
            let mut written = rustix::io::pwritev(&self.file, group, offset)?;
            offset += written as u64;
            // A short write is rare (a full disk, a signal): finish slice by slice.
            for slice in group {
                if written >= slice.len() {
                    written -= slice.len();
                    continue;
                }
                let rest = slice.get(written..).unwrap_or_default();
                self.file.write_all_at(rest, offset)?;
                offset += rest.len() as u64;
                written = 0;
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        timed(|| sync(&self.file, File::sync_data))
    }

    fn write_back(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if uses_linux_calls() {
            return linux::write_back(&self.file, self.len()?);
        }
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn pin(&self) -> io::Result<Option<Box<dyn super::FilePin>>> {
        pin::pin(&self.file).map(Some)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if uses_linux_calls() {
            return linux::allocate(&self.file, offset, len);
        }
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_sparse(&self) -> io::Result<bool> {
        let metadata = self.file.metadata()?;
        Ok(metadata.blocks() * 512 < metadata.len())
    }

    fn reserved_bytes(&self) -> io::Result<u64> {
        let metadata = self.file.metadata()?;
        Ok((metadata.blocks() * 512).saturating_sub(metadata.len()))
    }

    fn modified_ms(&self) -> io::Result<i64> {
        let modified = self.file.metadata()?.modified()?;
        let since_epoch = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }

    fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        let since_epoch = Duration::from_millis(modified_ms.max(0).unsigned_abs());
        self.file.set_modified(UNIX_EPOCH + since_epoch)
    }

    fn created_ms(&self) -> io::Result<i64> {
        let created = self.file.metadata()?.created().ok();
        match created.and_then(|created| created.duration_since(UNIX_EPOCH).ok()) {
            // Some file systems report zero instead of an error.
            Some(since_epoch) if !since_epoch.is_zero() => {
                Ok(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
            }
            _ => self.modified_ms(),
        }
    }
}
