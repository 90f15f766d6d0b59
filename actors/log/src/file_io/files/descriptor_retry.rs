//! Retries disk operations that fail for lack of file descriptors.

use std::io;
use std::path::Path;
use std::sync::Arc;

use odeon_kernel::disk::{
    DirEntry, DirLock, Disk, DiskFile, DiskTree, OpenMode, SharedDisk, SpareFile,
};
use odeon_kernel::system::is_out_of_descriptors;

use super::FileCache;

/// The number of attempts. Other threads may take the descriptors that were freed for a retry.
const ATTEMPTS: usize = 4;

/// A disk that closes idle files and retries when the process or the machine is out of file descriptors.
#[derive(Debug)]
pub(crate) struct DescriptorRetryDisk {
    disk: SharedDisk,
    cache: Arc<FileCache>,
}

impl DescriptorRetryDisk {
    pub(crate) fn new(disk: SharedDisk, cache: Arc<FileCache>) -> Self {
        Self { disk, cache }
    }

    fn attempt<T>(&self, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut result = call();
        for _ in 1..ATTEMPTS {
            let is_short = matches!(&result, Err(error) if is_out_of_descriptors(error));
            if !is_short || self.cache.close_idle() == 0 {
                break;
            }
            result = call();
        }
        result
    }
}

impl Disk for DescriptorRetryDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.attempt(|| self.disk.open(path, mode))
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.attempt(|| self.disk.read_dir(path))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.attempt(|| self.disk.remove_dir_all(path))
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.attempt(|| self.disk.sync_dir(path))
    }
    fn tree(&self, path: &Path) -> io::Result<Option<Arc<dyn DiskTree>>> {
        self.attempt(|| self.disk.tree(path))
    }
    fn spare(&self, folder: &Path, size_bytes: u64) -> io::Result<Box<dyn SpareFile>> {
        // Preallocation is optional, so no file is closed for it.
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
        self.attempt(|| self.disk.lock(path))
    }
}
