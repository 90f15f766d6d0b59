//! Limits the number of open files.
//!
//! A [`FileSlot`] is a file that is opened on demand. The [`FileCache`] closes those that were not used recently
//! (second chance), so that the number of descriptors depends on the setting and not on the number of segments. A
//! handle that is in use stays valid after its file is evicted, renamed or removed.

use std::collections::{HashSet, VecDeque};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock, TryLockError, Weak};

use odeon_kernel::ByteBudget;
use odeon_kernel::disk::{DiskFile, OpenMode, SharedDisk};
use odeon_kernel::locks::{lock, read, write};

use crate::error::{At, Result};
use crate::file_io::tail::{MAX_TAILS, Tail, TailedFile, Tails};

mod descriptor_retry;
mod pinning;

pub(crate) use descriptor_retry::DescriptorRetryDisk;
use pinning::{PinState, PinningFile};

/// A directory whose path may change while its files are open.
#[derive(Debug)]
pub(crate) struct Folder {
    path: RwLock<PathBuf>,
}

impl Folder {
    pub(crate) fn new(path: PathBuf) -> Arc<Self> {
        Arc::new(Self { path: RwLock::new(path) })
    }

    pub(crate) fn path(&self) -> PathBuf {
        read(&self.path).clone()
    }

    /// The path of an entry in the directory.
    pub(crate) fn join(&self, name: &str) -> PathBuf {
        read(&self.path).join(name)
    }

    pub(crate) fn moved_to(&self, path: PathBuf) {
        *write(&self.path) = path;
    }
}

/// Bounds the open files of all logs.
#[derive(Debug)]
pub(crate) struct FileCache {
    capacity: usize,
    open: AtomicUsize,
    queue: Mutex<VecDeque<Weak<FileSlot>>>,
    /// A permit for each tail, which also keeps a file open.
    tails: ByteBudget,
}

impl FileCache {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity: capacity.max(8),
            open: AtomicUsize::new(0),
            queue: Mutex::new(VecDeque::new()),
            tails: ByteBudget::new((capacity / 4).clamp(1, MAX_TAILS) as u64),
        })
    }

    /// The number of open files.
    pub(crate) fn open_files(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    fn admit(&self, slot: &Arc<FileSlot>) {
        let mut queue = lock(&self.queue);
        queue.push_back(Arc::downgrade(slot));
        if self.open_files() > self.capacity {
            self.shrink(&mut queue, self.capacity, Some(slot));
        }
        if queue.len() > self.capacity.saturating_mul(4) {
            // Remove closed files and duplicates, or the next open would have to prune the queue again.
            let mut seen = HashSet::new();
            let is_open = |slot: &Weak<FileSlot>| slot.upgrade().is_some_and(|slot| slot.is_open());
            queue.retain(|slot| is_open(slot) && seen.insert(slot.as_ptr()));
        }
    }

    /// Closes some of the least recently used files, and returns their number.
    pub(crate) fn close_idle(&self) -> usize {
        let before = self.open_files();
        let fewer = before.saturating_sub((before / 8).max(16));
        self.shrink(&mut lock(&self.queue), fewer, None);
        before.saturating_sub(self.open_files())
    }

    /// Closes files until only `most` are open. Skips a file that another thread is opening, because that thread may be
    /// waiting for the queue's lock.
    fn shrink(
        &self,
        queue: &mut VecDeque<Weak<FileSlot>>,
        most: usize,
        newest: Option<&Arc<FileSlot>>,
    ) {
        // Each slot gets one second chance, hence at most two rounds.
        for _ in 0..queue.len() * 2 {
            if self.open_files() <= most {
                break;
            }
            let Some(oldest) = queue.pop_front() else {
                break;
            };
            let Some(victim) = oldest.upgrade() else {
                continue;
            };
            let is_new = newest.is_some_and(|newest| Arc::ptr_eq(&victim, newest));
            if is_new || victim.used.swap(false, Ordering::Relaxed) || !victim.try_close() {
                queue.push_back(oldest);
            }
        }
    }
}

/// A file that is opened on demand.
#[derive(Debug)]
pub(crate) struct FileSlot {
    folder: Arc<Folder>,
    name: Mutex<String>,
    disk: SharedDisk,
    cache: Arc<FileCache>,
    handle: Mutex<Option<Arc<dyn DiskFile>>>,
    /// Outlasts an eviction, but not [`FileSlot::close`].
    pin_state: Mutex<Option<Arc<PinState>>>,
    used: AtomicBool,
    /// Only the file of a segment's batches has one.
    tail: OnceLock<Arc<Tail>>,
}

impl FileSlot {
    pub(crate) fn new(
        folder: &Arc<Folder>,
        name: String,
        disk: &SharedDisk,
        cache: &Arc<FileCache>,
    ) -> Arc<Self> {
        Arc::new(Self {
            folder: folder.clone(),
            name: Mutex::new(name),
            disk: disk.clone(),
            cache: cache.clone(),
            handle: Mutex::new(None),
            pin_state: Mutex::new(None),
            used: AtomicBool::new(false),
            tail: OnceLock::new(),
        })
    }

    /// Allows [`FileSlot::defer`]. Call it before the file is opened.
    pub(crate) fn with_tail(self: Arc<Self>) -> Arc<Self> {
        self.tail.get_or_init(Arc::default);
        self
    }

    /// Appends at `position` in memory, unless the node has too many tails. Returns whether it did.
    pub(crate) fn defer(
        self: &Arc<Self>,
        slices: &[IoSlice<'_>],
        position: u64,
        tails: &Tails,
    ) -> Result<bool> {
        let Some(tail) = self.tail.get().cloned() else {
            return Ok(false);
        };
        let file = TailedFile { file: self.open_file(OpenMode::ReadWrite)?, tail };
        let deferred = file.defer(slices, position, tails, || self.cache.tails.try_acquire(1));
        deferred.or_else(|error| Err(error).at("writing", &self.path()))
    }

    /// See [`Tail::written_to`].
    pub(crate) fn written_to(&self) -> u64 {
        self.tail.get().map_or(u64::MAX, |tail| tail.written_to())
    }

    /// Writes the deferred appends to the file.
    pub(crate) fn flush(&self) -> Result<()> {
        let flushed = self.tail.get().map_or(Ok(()), |tail| tail.flush());
        flushed.or_else(|error| Err(error).at("writing", &self.path()))
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.folder.join(&lock(&self.name))
    }

    /// The open file.
    pub(crate) fn get(self: &Arc<Self>) -> Result<Arc<dyn DiskFile>> {
        self.open(OpenMode::ReadWrite)
    }

    /// The open file, created if it is missing.
    pub(crate) fn create(self: &Arc<Self>) -> Result<Arc<dyn DiskFile>> {
        self.open(OpenMode::Create)
    }

    /// Whether there is such a file.
    pub(crate) fn exists(&self) -> bool {
        lock(&self.handle).is_some() || self.disk.exists(&self.path())
    }

    fn open(self: &Arc<Self>, mode: OpenMode) -> Result<Arc<dyn DiskFile>> {
        let file = self.open_file(mode)?;
        Ok(match self.tail.get().cloned() {
            Some(tail) => Arc::new(TailedFile { file, tail }),
            None => file,
        })
    }

    fn open_file(self: &Arc<Self>, mode: OpenMode) -> Result<Arc<dyn DiskFile>> {
        self.used.store(true, Ordering::Relaxed);
        let opened = {
            let mut handle = lock(&self.handle);
            if let Some(file) = &*handle {
                return Ok(file.clone());
            }
            let path = self.path();
            let file = self.disk.open(&path, mode).at("opening", &path)?;
            if self.tail.get().is_some() {
                // The directory decides how much of a segment is read ahead.
                file.disable_readahead();
            }
            let new_state = || PinState::new(&self.disk, &self.folder);
            let state = lock(&self.pin_state).get_or_insert_with(new_state).clone();
            let file: Arc<dyn DiskFile> = Arc::new(PinningFile { file, state });
            self.cache.open.fetch_add(1, Ordering::Relaxed);
            *handle = Some(file.clone());
            file
        };
        self.cache.admit(self);
        Ok(opened)
    }

    /// Closes and unpins a file that is synced, or whose writes are not needed.
    pub(crate) fn close(&self) {
        let mut handle = lock(&self.handle);
        *lock(&self.pin_state) = None;
        self.forget(&mut handle);
    }

    /// Does not block, so it also returns true while another thread may be opening the file.
    fn is_open(&self) -> bool {
        !self.handle.try_lock().is_ok_and(|handle| handle.is_none())
    }

    /// Evicts the file. Returns false if another thread is opening it.
    fn try_close(&self) -> bool {
        match self.handle.try_lock() {
            Ok(mut handle) => self.forget(&mut handle),
            Err(TryLockError::Poisoned(poisoned)) => self.forget(&mut poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => return false,
        }
        true
    }

    fn forget(&self, handle: &mut Option<Arc<dyn DiskFile>>) {
        if handle.take().is_some() {
            self.cache.open.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Renames the file within its directory. A missing file stays missing.
    pub(crate) fn rename(&self, new_name: String) -> Result<()> {
        // Without this lock, a concurrent open could get another file that has taken the old name.
        let _not_opened = lock(&self.handle);
        let mut name = lock(&self.name);
        let (from, to) = (self.folder.join(&name), self.folder.join(&new_name));
        ignore_missing(self.disk.rename(&from, &to)).at("renaming", &from)?;
        *name = new_name;
        Ok(())
    }

    /// Closes and removes the file; a missing one is fine.
    pub(crate) fn remove(&self) -> Result<()> {
        self.close();
        let path = self.path();
        ignore_missing(self.disk.remove_file(&path)).at("removing", &path)
    }
}

impl Drop for FileSlot {
    fn drop(&mut self) {
        self.close();
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Empties a file, and returns whether it had content. An empty file is not truncated, because ext4 writes out a file
/// that was truncated to zero as soon as it is closed, even a new one.
pub(crate) fn empty(file: &dyn DiskFile, path: &Path) -> Result<bool> {
    let is_filled = file.len().at("reading the size of", path)? > 0;
    if is_filled {
        file.set_len(0).at("truncating", path)?;
    }
    Ok(is_filled)
}

/// Writes a small file's content over itself, so that its next sync writes all of it. After a failed fsync, Linux
/// keeps the pages readable but marks them clean, and later syncs skip them. Returns `None` if there is no such file.
pub(crate) fn rewrite(disk: &SharedDisk, path: &Path) -> Result<Option<Arc<dyn DiskFile>>> {
    let file = match disk.open(path, OpenMode::ReadWrite) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.at("opening", path)?,
    };
    let bytes = file.read().at("reading", path)?;
    overwrite(&*file, path, &bytes)?;
    Ok(Some(file))
}

/// Replaces a file's content in place, which needs no free space unless the file grows.
pub(crate) fn overwrite(file: &dyn DiskFile, path: &Path, bytes: &[u8]) -> Result<()> {
    if !bytes.is_empty() {
        file.write_all_at(&[IoSlice::new(bytes)], 0).at("writing", path)?;
    }
    let len = bytes.len() as u64;
    if file.len().at("reading the size of", path)? > len {
        file.set_len(len).at("truncating", path)?;
    }
    Ok(())
}

/// Runs `change`, which alters no record, and restores the file's modification time. Retention uses that time for
/// records without a timestamp.
pub(crate) fn keep_modified<T>(file: &dyn DiskFile, change: impl FnOnce() -> T) -> T {
    let modified_ms = file.modified_ms();
    let result = change();
    // Only a file's owner may set its times. A failure merely postpones retention.
    let _ = modified_ms.and_then(|modified_ms| file.set_modified_ms(modified_ms));
    result
}

/// Removes a file that may be missing.
pub(crate) fn remove_if_there(disk: &SharedDisk, path: &Path) -> Result<()> {
    ignore_missing(disk.remove_file(path)).at("removing", path)
}

#[cfg(test)]
mod tests {
    use odeon_kernel::RealDisk;

    use super::*;

    #[test]
    fn files_that_their_owners_close_are_forgotten_and_open_ones_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let disk: SharedDisk = Arc::new(RealDisk);
        let (cache, folder) = (FileCache::new(8), Folder::new(dir.path().to_owned()));
        let slot = |number: u32| FileSlot::new(&folder, number.to_string(), &disk, &cache);
        let slots: Vec<_> = (0..100).map(slot).collect();
        slots[0].create().unwrap();
        // Visit all files as a shutdown does, and then one file repeatedly.
        for slot in slots[1..].iter().chain([&slots[1]; 100]) {
            slot.create().unwrap();
            slot.close();
            assert!(lock(&cache.queue).len() <= 32);
        }
        assert_eq!(cache.close_idle(), 1);
    }

    #[test]
    fn open_files_stay_below_the_bound_and_reopen_on_demand() {
        let dir = tempfile::tempdir().unwrap();
        let disk: SharedDisk = Arc::new(RealDisk);
        let cache = FileCache::new(8);
        let folder = Folder::new(dir.path().to_owned());
        let slots: Vec<_> =
            (0..40).map(|i| FileSlot::new(&folder, format!("f{i}"), &disk, &cache)).collect();
        for slot in &slots {
            slot.create().unwrap();
        }
        for slot in slots.iter().rev() {
            slot.get().unwrap();
            assert!(cache.open_files() <= 8, "{}", cache.open_files());
        }
        drop(slots);
        assert_eq!(cache.open_files(), 0);
    }
}
