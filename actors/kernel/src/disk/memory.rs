//! An in-memory disk, for nodes that persist nothing.
//!
//! Syncs do nothing, because no data outlives the process. For power loss and I/O faults, use
//! [`SimDisk`](crate::sim::SimDisk). As on Unix, a removed file remains usable while it is open.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use super::{DirEntry, DirLock, Disk, DiskFile, OpenMode};
use crate::clock::SharedClock;
use crate::locks;

mod content;
#[cfg(test)]
mod tests;

use content::{Capacity, Content};

/// A file system in this process's memory. Clones share the same files.
#[derive(Clone)]
pub struct MemoryDisk {
    clock: SharedClock,
    room: Arc<Capacity>,
    names: Arc<Mutex<Names>>,
}

#[derive(Default)]
struct Names {
    /// Keyed by full path, so a directory's contents sort directly after it.
    entries: BTreeMap<PathBuf, Entry>,
    locks: HashSet<PathBuf>,
}

#[derive(Clone)]
enum Entry {
    Directory,
    File(Arc<File>),
}

struct File {
    content: RwLock<Content>,
    modified_ms: AtomicI64,
}

impl MemoryDisk {
    /// An empty disk that stores at most `capacity_bytes`. Further writes fail as on a full disk. `clock` provides
    /// modification times.
    pub fn new(clock: SharedClock, capacity_bytes: u64) -> Self {
        Self { clock, room: Arc::new(Capacity::new(capacity_bytes)), names: Arc::default() }
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        locks::lock(&self.names)
    }
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryDisk").field("room", &self.room).finish_non_exhaustive()
    }
}

impl Names {
    fn find(&self, path: &Path) -> io::Result<&Entry> {
        let found = self.entries.get(path);
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Checks that the parent of `path` exists and is a directory.
    fn check_parent(&self, path: &Path) -> io::Result<()> {
        match path.parent() {
            Some(parent) if !is_root(parent) => match self.find(parent)? {
                Entry::Directory => Ok(()),
                Entry::File(_) => Err(io::ErrorKind::NotADirectory.into()),
            },
            _ => Ok(()),
        }
    }

    fn create(&mut self, path: &Path, room: &Arc<Capacity>, now_ms: i64) -> io::Result<Arc<File>> {
        self.check_parent(path)?;
        let file = Arc::new(File {
            content: RwLock::new(Content::new(Arc::clone(room))),
            modified_ms: AtomicI64::new(now_ms),
        });
        let entry = Entry::File(Arc::clone(&file));
        self.entries.insert(path.to_owned(), entry);
        Ok(file)
    }

    /// Everything below a directory.
    fn below(&self, path: &Path) -> impl Iterator<Item = (&PathBuf, &Entry)> {
        let behind = (Bound::Excluded(path), Bound::Unbounded);
        let entries = self.entries.range::<Path, _>(behind);
        entries.take_while(move |(other, _)| other.starts_with(path))
    }
}

/// Whether a path is the root or the working directory, both of which always exist.
fn is_root(path: &Path) -> bool {
    path.as_os_str().is_empty() || path.parent().is_none()
}

impl Disk for MemoryDisk {
    fn needs_reserve(&self) -> bool {
        false
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let now_ms = self.clock.now_ms();
        let mut names = self.names();
        let file = match (names.find(path), mode) {
            (Ok(_), OpenMode::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Ok(Entry::Directory), _) => return Err(io::ErrorKind::IsADirectory.into()),
            (Ok(Entry::File(file)), _) => Arc::clone(file),
            (Err(_), OpenMode::Create | OpenMode::CreateNew) => {
                names.create(path, &self.room, now_ms)?
            }
            (Err(error), OpenMode::Read | OpenMode::ReadWrite) => return Err(error),
        };
        Ok(Arc::new(MemoryFile {
            file,
            clock: SharedClock::clone(&self.clock),
            is_writable: mode != OpenMode::Read,
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut names = self.names();
        for directory in path.ancestors().filter(|path| !is_root(path)) {
            match names.entries.get(directory) {
                Some(Entry::Directory) => {}
                Some(Entry::File(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
                None => drop(names.entries.insert(directory.into(), Entry::Directory)),
            }
        }
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let names = self.names();
        if !is_root(path) && !matches!(names.find(path)?, Entry::Directory) {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let entries = names.below(path);
        let held = entries.filter(|(other, _)| other.parent() == Some(path));
        let listed = held.filter_map(|(other, entry)| {
            Some(DirEntry {
                name: other.file_name()?.to_string_lossy().into_owned(),
                is_dir: matches!(entry, Entry::Directory),
            })
        });
        Ok(listed.collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut names = self.names();
        let moved = names.find(from)?.clone();
        names.check_parent(to)?;
        if from == to {
            return Ok(());
        }
        match (&moved, names.entries.get(to)) {
            (_, None) | (Entry::File(_), Some(Entry::File(_))) => {}
            _ => return Err(io::ErrorKind::AlreadyExists.into()),
        }
        if to.starts_with(from) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let held: Vec<PathBuf> = names.below(from).map(|(path, _)| path.clone()).collect();
        for path in held {
            let Some((rest, entry)) = path.strip_prefix(from).ok().zip(names.entries.remove(&path))
            else {
                continue;
            };
            names.entries.insert(to.join(rest), entry);
        }
        names.entries.remove(from);
        names.entries.insert(to.to_owned(), moved);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut names = self.names();
        match names.find(path)? {
            Entry::Directory => Err(io::ErrorKind::IsADirectory.into()),
            Entry::File(_) => {
                names.entries.remove(path);
                Ok(())
            }
        }
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut names = self.names();
        names.find(path)?;
        let held: Vec<PathBuf> = names.below(path).map(|(path, _)| path.clone()).collect();
        for path in held.iter().map(PathBuf::as_path).chain([path]) {
            names.entries.remove(path);
        }
        Ok(())
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        is_root(path) || self.names().find(path).is_ok()
    }

    fn space_bytes(&self, _path: &Path) -> io::Result<(u64, u64)> {
        Ok((self.room.free_bytes(), self.room.capacity_bytes()))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut names = self.names();
        if names.find(path).is_err() {
            names.create(path, &self.room, self.clock.now_ms())?;
        }
        if !names.locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(MemoryLock { disk: self.clone(), path: path.to_owned() }))
    }
}

#[derive(Debug)]
struct MemoryLock {
    disk: MemoryDisk,
    path: PathBuf,
}

impl DirLock for MemoryLock {}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        self.disk.names().locks.remove(&self.path);
    }
}

struct MemoryFile {
    file: Arc<File>,
    clock: SharedClock,
    is_writable: bool,
}

impl MemoryFile {
    fn change<T>(&self, change: impl FnOnce(&mut Content) -> io::Result<T>) -> io::Result<T> {
        if !self.is_writable {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let changed = change(&mut locks::write(&self.file.content));
        let now_ms = self.clock.now_ms();
        self.file.modified_ms.store(now_ms, Ordering::Relaxed);
        changed
    }

    fn look<T>(&self, look: impl FnOnce(&Content) -> T) -> T {
        look(&locks::read(&self.file.content))
    }
}

impl fmt::Debug for MemoryFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size_bytes = self.look(Content::size_bytes);
        f.debug_struct("MemoryFile").field("size_bytes", &size_bytes).finish_non_exhaustive()
    }
}

impl DiskFile for MemoryFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        Ok(self.look(|content| content.read(buf, offset)))
    }

    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.change(|content| {
            let mut offset = offset;
            for slice in slices {
                content.write(slice, offset)?;
                offset += slice.len() as u64;
            }
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(|content| {
            content.set_size(len);
            Ok(())
        })
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.look(Content::size_bytes))
    }

    fn allocate(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Ok(self.file.modified_ms.load(Ordering::Relaxed))
    }
}
