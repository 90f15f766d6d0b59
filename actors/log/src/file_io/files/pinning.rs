//! Ensures that a sync reports a failed write-back, even if the file was closed in between.
//!
//! Linux records the failure in the inode, which it may evict once the file is closed. A file that is closed with
//! unsynced writes is therefore [pinned](DiskFile::pin) until its next sync. If no pin is left, that sync includes the
//! whole file system, which records failures too.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odeon_kernel::disk::{DiskFile, FilePin, SharedDisk};
use odeon_kernel::locks::lock;

use super::Folder;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

/// What the successive handles of one file share.
#[derive(Debug)]
pub(super) struct PinState {
    disk: SharedDisk,
    folder: Arc<Folder>,
    /// The file was written since its last sync began.
    is_dirty: AtomicBool,
    /// A handle was closed dirty and without a pin, and no sync has succeeded since.
    missed_pin: AtomicBool,
    pin: Mutex<Option<Box<dyn FilePin>>>,
}

impl PinState {
    pub(super) fn new(disk: &SharedDisk, folder: &Arc<Folder>) -> Arc<Self> {
        Arc::new(Self {
            disk: disk.clone(),
            folder: folder.clone(),
            is_dirty: AtomicBool::new(false),
            missed_pin: AtomicBool::new(false),
            pin: Mutex::new(None),
        })
    }

    fn sync_file_system(&self) -> io::Result<()> {
        self.disk.tree(&self.folder.path())?.map_or(Ok(()), |tree| tree.sync_all())
    }
}

/// An open file that pins itself if it is closed with unsynced writes.
#[derive(Debug)]
pub(super) struct PinningFile {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) state: Arc<PinState>,
}

impl Drop for PinningFile {
    fn drop(&mut self) {
        let mut pin = lock(&self.state.pin);
        let may_be_synced = Arc::strong_count(&self.state) > 1;
        if may_be_synced && pin.is_none() && self.state.is_dirty.load(Ordering::Acquire) {
            match self.file.pin() {
                Ok(new) => *pin = new,
                Err(_) => self.state.missed_pin.store(true, Ordering::Release),
            }
        }
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the real file's method")]
impl DiskFile for PinningFile {
    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let written = self.file.write_all_at(slices, offset);
        // Set afterwards, so that a sync that clears the flag covers the write.
        self.state.is_dirty.store(true, Ordering::Release);
        written
    }

    fn sync_data(&self) -> io::Result<()> {
        let state = &self.state;
        // This handle keeps the inode in memory from here on.
        let was_dirty = state.is_dirty.swap(false, Ordering::AcqRel);
        *lock(&state.pin) = None;
        let missed_pin = state.missed_pin.swap(false, Ordering::AcqRel);
        let checked = if missed_pin { state.sync_file_system() } else { Ok(()) };
        checked.and_then(|()| self.file.sync_data()).inspect_err(|_| {
            // A sync that lacked a descriptor is repeated.
            state.is_dirty.fetch_or(was_dirty, Ordering::AcqRel);
            state.missed_pin.fetch_or(missed_pin, Ordering::AcqRel);
        })
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn read(&self) -> io::Result<Vec<u8>> {
        self.file.read()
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
    fn write_back(&self) -> io::Result<()> {
        self.file.write_back()
    }
    fn pin(&self) -> io::Result<Option<Box<dyn FilePin>>> {
        self.file.pin()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn is_empty(&self) -> io::Result<bool> {
        self.file.is_empty()
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }
    fn reserved_bytes(&self) -> io::Result<u64> {
        self.file.reserved_bytes()
    }
    fn is_sparse(&self) -> io::Result<bool> {
        self.file.is_sparse()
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
