//! Batches fsyncs, so that a startup or shutdown that touches thousands of files does not wait for each one.
//!
//! ```text
//! defer_syncs --> syncs are only recorded --> sync_deferred: sync each file, or the whole file system if many
//! ```
//!
//! Deferred syncs are not durable until `sync_deferred` returns. Until then, the caller must neither acknowledge the
//! data nor write a file that declares it durable.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::{DirEntry, DirLock, Disk, DiskFile, DiskTree, OpenMode, SharedDisk, SpareFile};
use crate::locks;

#[cfg(test)]
mod tests;

/// With more deferred syncs than this, the whole file system is synced in one call.
const MANY: usize = 64;

/// A disk whose syncs can be deferred and then performed as a batch.
#[derive(Debug, Clone)]
pub struct SyncBatchingDisk {
    disk: SharedDisk,
    batch: Arc<Batch>,
}

#[derive(Debug, Default)]
struct Batch {
    on: AtomicBool,
    pending: Mutex<PendingSyncs>,
}

#[derive(Debug, Default)]
struct PendingSyncs {
    files: Vec<Arc<dyn DiskFile>>,
    dirs: Vec<PathBuf>,
    /// More than [`MANY`] syncs were deferred, so they are no longer recorded individually.
    many: bool,
    /// The whole file system can be synced in one call.
    tree: bool,
}

impl PendingSyncs {
    fn tracks_each_sync(&mut self) -> bool {
        if self.tree && self.files.len() + self.dirs.len() >= MANY {
            self.many = true;
            self.files.clear();
            self.dirs.clear();
        }
        !self.many
    }
}

impl Batch {
    /// Defers a sync. Returns false if syncs are not being deferred, so that the caller must sync now.
    fn note(&self, note: impl FnOnce(&mut PendingSyncs)) -> bool {
        if !self.on.load(Ordering::Acquire) {
            return false;
        }
        let mut pending = locks::lock(&self.pending);
        if pending.tracks_each_sync() {
            note(&mut pending);
        }
        true
    }
}

impl SyncBatchingDisk {
    /// Wraps `disk`. Syncs are not deferred at first.
    pub fn new(disk: SharedDisk) -> Self {
        Self { disk, batch: Arc::default() }
    }

    /// Defers syncs until [`Self::sync_deferred`]. `tree` must cover everything that is synced in between, and must
    /// have been opened before that data was written. Without a `tree`, each deferred sync is performed individually.
    pub fn defer_syncs(&self, tree: Option<&dyn DiskTree>) {
        let mut pending = locks::lock(&self.batch.pending);
        *pending = PendingSyncs { tree: tree.is_some(), ..PendingSyncs::default() };
        self.batch.on.store(true, Ordering::Release);
    }

    /// Performs the syncs that were deferred since [`SyncBatchingDisk::defer_syncs`]. Blocks.
    ///
    /// # Errors
    /// The disk's error. It does not identify the sync that failed.
    pub fn sync_deferred(&self, tree: Option<&dyn DiskTree>) -> io::Result<()> {
        self.batch.on.store(false, Ordering::Release);
        let pending = std::mem::take(&mut *locks::lock(&self.batch.pending));
        if let (true, Some(tree)) = (pending.many, tree) {
            return tree.sync_all();
        }
        pending.files.iter().try_for_each(|file| file.sync_data())?;
        pending.dirs.iter().try_for_each(|dir| self.disk.sync_dir(dir))
    }
}

impl Disk for SyncBatchingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(path, mode)?;
        let batch = self.batch.clone();
        Ok(Arc::new(SyncBatchingFile { file, batch }))
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.read_dir(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }
    fn sync_dir_now(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir_now(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        if self.batch.note(|pending| pending.dirs.push(path.to_owned())) {
            return Ok(());
        }
        self.disk.sync_dir(path)
    }
    fn tree(&self, path: &Path) -> io::Result<Option<Arc<dyn DiskTree>>> {
        self.disk.tree(path)
    }
    fn spare(&self, folder: &Path, size_bytes: u64) -> io::Result<Box<dyn SpareFile>> {
        self.disk.spare(folder, size_bytes)
    }
    fn needs_reserve(&self) -> bool {
        self.disk.needs_reserve()
    }
    fn exists(&self, path: &Path) -> bool {
        self.disk.exists(path)
    }
    fn space_bytes(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.space_bytes(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.disk.lock(path)
    }
}

#[derive(Debug)]
struct SyncBatchingFile {
    file: Arc<dyn DiskFile>,
    batch: Arc<Batch>,
}

impl DiskFile for SyncBatchingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.file.read_cached_at(buf, offset)
    }
    fn disable_readahead(&self) {
        self.file.disable_readahead();
    }
    fn prefetch(&self, offset: u64, len: u64) {
        self.file.prefetch(offset, len);
    }
    fn can_send(&self) -> bool {
        self.file.can_send()
    }
    fn send_at(&self, socket: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        self.file.send_at(socket, offset, len)
    }
    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.file.write_all_at(slices, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        if self.batch.note(|pending| pending.files.push(self.file.clone())) {
            return Ok(());
        }
        self.file.sync_data()
    }
    fn write_back(&self) -> io::Result<()> {
        self.file.write_back()
    }
    fn pin(&self) -> io::Result<Option<Box<dyn super::FilePin>>> {
        self.file.pin()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }
    fn is_sparse(&self) -> io::Result<bool> {
        self.file.is_sparse()
    }
    fn reserved_bytes(&self) -> io::Result<u64> {
        self.file.reserved_bytes()
    }
    fn modified_ms(&self) -> io::Result<i64> {
        self.file.modified_ms()
    }
    fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        self.file.set_modified_ms(modified_ms)
    }
    fn created_ms(&self) -> io::Result<i64> {
        self.file.created_ms()
    }
}
