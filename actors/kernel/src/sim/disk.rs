//! An in-memory disk that can lose unsynced data, as a real disk does on power loss.
//!
//! # The model
//! - A file's bytes change in sectors of 512 bytes. After a power loss, a sector that was written since the file's last
//!   successful `sync_data` holds any of its versions since that sync.
//! - After a power loss, a file has any of its lengths since the last sync, independently of its bytes. Bytes within
//!   that length that did not survive are zeros or old data.
//! - Creations, removals and renames change directory entries. Each one since its directory's last `sync_dir` survives
//!   or is lost atomically, and survives only if the earlier ones on the same file do. A rename across directories is
//!   durable once either directory is synced. A synced file without a durable directory entry is lost.
//! - As on Linux, a failed `sync_data` abandons its writes permanently. They stay readable, and later syncs succeed
//!   without writing them to the device. They become durable only if they are written again.
//! - Synced data is never lost, except through [`SimDisk::ignore_sync`], which injects that bug, and
//!   [`SimDisk::corrupt`], which simulates bit rot.
//! - After a power loss or a process kill, files that were open return errors, and locks are released.
//!
//! Used space is the total length of the files that have a name. `allocate` only checks that there is enough space.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::clock::SharedClock;
use crate::disk::{DirEntry, DirLock, Disk, DiskFile, OpenMode};
use crate::locks;
use crate::rng::Rng;

mod content;
mod file;
#[cfg(test)]
mod tests;
mod tree;

use file::{SimFile, SimLock};
use tree::{InodeId, Tree};

/// A kind of disk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "they are the methods of Disk and DiskFile")]
pub enum DiskOp {
    Open,
    CreateDir,
    ReadDir,
    Rename,
    Remove,
    SyncDir,
    Lock,
    Read,
    Write,
    SyncData,
    SetLen,
    Allocate,
}

/// Called before each operation, on its thread and outside all locks: it may count, block, or
/// make the operation fail.
pub type DiskHook = Arc<dyn Fn(DiskOp, &Path) -> io::Result<()> + Send + Sync>;

/// Makes operations fail. A failing write still writes some of its bytes.
#[derive(Debug, Clone)]
pub struct DiskFault {
    /// Which operation.
    pub op: DiskOp,
    /// Only paths that contain this string are affected. An empty string matches all.
    pub path_contains: String,
    /// The number of matching operations that succeed before the first failure.
    pub skip: u64,
    /// The number of matching operations that fail. The fault is then removed.
    pub times: u64,
    /// The error that they fail with.
    pub error: io::ErrorKind,
}

impl DiskFault {
    /// Makes the next `op` on any path fail once, with `ErrorKind::Other`.
    pub fn next(op: DiskOp) -> Self {
        let error = io::ErrorKind::Other;
        Self { op, path_contains: String::new(), skip: 0, times: 1, error }
    }
}

/// A kind of sync that the disk silently skips, to check that a test detects the loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IgnoredSync {
    /// `sync_data` does nothing.
    Files,
    /// `sync_dir` does nothing.
    Dirs,
    /// `sync_dir` does not make renames durable.
    Renames,
}

/// Selects the paths that a planted bug affects.
pub type PathFilter = Arc<dyn Fn(&Path) -> bool + Send + Sync>;

/// A kind of sync that is skipped, and the paths for which it is.
#[derive(Clone)]
struct Ignored {
    what: IgnoredSync,
    of: PathFilter,
}

/// A simulated disk; see the module documentation. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    shared: Arc<Shared>,
}

struct Shared {
    clock: SharedClock,
    state: Mutex<State>,
}

#[derive(Clone)]
struct State {
    tree: Tree,
    /// Counts power losses and process kills. Files that were opened in an earlier epoch return errors.
    epoch: u64,
    locks: HashSet<InodeId>,
    capacity_bytes: u64,
    limits: Limits,
    faults: Vec<DiskFault>,
    ignored: Vec<Ignored>,
    hook: Option<DiskHook>,
    counts: HashMap<DiskOp, u64>,
}

impl SimDisk {
    /// An empty disk of 1 TiB. `clock` provides modification times.
    pub fn new(clock: SharedClock) -> Self {
        let state = State {
            tree: Tree::new(),
            epoch: 0,
            locks: HashSet::new(),
            capacity_bytes: 1 << 40,
            limits: Limits::default(),
            faults: Vec::new(),
            ignored: Vec::new(),
            hook: None,
            counts: HashMap::new(),
        };
        Self { shared: Arc::new(Shared { clock, state: Mutex::new(state) }) }
    }

    /// An independent copy with the same content and unsynced changes, to test several power losses on one state.
    #[must_use]
    pub fn fork(&self) -> Self {
        let state = Mutex::new(self.shared.lock().clone());
        Self { shared: Arc::new(Shared { clock: Arc::clone(&self.shared.clock), state }) }
    }

    /// Simulates a power loss. A random part of the unsynced changes survives. Open files and locks become invalid.
    pub fn power_cut(&self, seed: u64) {
        let rng = Rng::from_seed(seed);
        // Bias some seeds towards the old data and some towards the new, so that not every run is an even mix.
        let bias = rng.below(4);
        self.cut(&mut |n| {
            let pick = rng.below(n as u64) as usize;
            match (bias, rng.below(4)) {
                (0, 1..) => 0,
                (1, 1..) => n - 1,
                _ => pick,
            }
        });
    }

    /// Simulates a power loss in which no unsynced change survives.
    pub fn power_cut_losing_all(&self) {
        self.cut(&mut |_| 0);
    }

    fn cut(&self, choose: &mut dyn FnMut(usize) -> usize) {
        let mut state = self.shared.lock();
        state.end_epoch();
        state.tree.cut(choose);
    }

    /// Simulates a process kill without a power loss. Open files and locks become invalid, and no change is lost.
    pub fn kill_process(&self) {
        self.shared.lock().end_epoch();
    }

    /// Adds a fault.
    pub fn fail(&self, fault: DiskFault) {
        self.shared.lock().faults.push(fault);
    }

    /// Removes all faults; the hook stays.
    pub fn clear_faults_only(&self) {
        self.shared.lock().faults.clear();
    }

    /// Removes all faults and the hook.
    pub fn clear_faults(&self) {
        let mut state = self.shared.lock();
        state.faults.clear();
        state.hook = None;
    }

    /// Calls `hook` before each operation.
    pub fn set_hook(&self, hook: DiskHook) {
        self.shared.lock().hook = Some(hook);
    }

    /// Plants a bug: from now on, this kind of sync is skipped.
    pub fn ignore_sync(&self, what: IgnoredSync) {
        self.ignore_sync_of(what, Arc::new(|_| true));
    }

    /// Plants a bug: from now on, this kind of sync is skipped for the paths that `of` selects. The filter receives the
    /// synced file, the synced directory, or the old and the new path of a rename.
    pub fn ignore_sync_of(&self, what: IgnoredSync, of: PathFilter) {
        self.shared.lock().ignored.push(Ignored { what, of });
    }

    /// Sets the size of the disk. A write that exceeds it is partial and fails.
    pub fn set_capacity_bytes(&self, capacity_bytes: u64) {
        self.shared.lock().capacity_bytes = capacity_bytes;
    }

    /// Flips the bits of `mask` in one byte of a file, durably.
    ///
    /// # Errors
    /// When there is no such file.
    pub fn corrupt(&self, path: &Path, offset: u64, mask: u8) -> io::Result<()> {
        let mut state = self.shared.lock();
        let inode = state.tree.find(path)?;
        state.tree.file(inode)?.content.corrupt(to_usize(offset)?, mask);
        Ok(())
    }

    /// The number of operations of one kind that were attempted, including those that failed.
    pub fn count(&self, op: DiskOp) -> u64 {
        self.shared.lock().counts.get(&op).copied().unwrap_or(0)
    }

    /// Whether a power loss now would lose nothing.
    pub fn is_synced(&self) -> bool {
        self.shared.lock().tree.is_synced()
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimDisk")
            .field("used_bytes", &self.shared.lock().tree.used_bytes)
            .finish_non_exhaustive()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        locks::lock(&self.state)
    }

    /// Counts an operation, calls the hook and applies any matching fault.
    fn begin(&self, op: DiskOp, path: &Path) -> io::Result<()> {
        super::pace::note_access(path);
        let hook = {
            let mut state = self.lock();
            *state.counts.entry(op).or_default() += 1;
            state.hook.clone()
        };
        if let Some(hook) = hook {
            hook(op, path)?;
        }
        self.lock().check_faults(op, path)
    }
}

impl State {
    fn end_epoch(&mut self) {
        self.epoch += 1;
        self.locks.clear();
    }

    fn check_faults(&mut self, op: DiskOp, path: &Path) -> io::Result<()> {
        let path = path.to_string_lossy();
        let fits = |fault: &DiskFault| fault.op == op && path.contains(&fault.path_contains);
        for fault in self.faults.iter_mut().filter(|fault| fits(fault)) {
            if fault.skip > 0 {
                fault.skip -= 1;
            } else if fault.times > 0 {
                fault.times -= 1;
                return Err(io::Error::new(
                    fault.error,
                    format!("{op:?} of {path}: injected fault"),
                ));
            }
        }
        self.faults.retain(|fault| fault.times > 0);
        Ok(())
    }

    fn ignores(&self, what: IgnoredSync, path: &Path) -> bool {
        let mut ignored = self.ignored.iter();
        ignored.any(|ignored| ignored.what == what && (ignored.of)(path))
    }
}

fn to_usize(offset: u64) -> io::Result<usize> {
    const MAX_FILE_BYTES: u64 = 1 << 40;
    if offset > MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    usize::try_from(offset).map_err(io::Error::other)
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.shared.begin(DiskOp::Open, path)?;
        let now_ms = self.shared.clock.now_ms();
        let mut state = self.shared.lock();
        let inode = match (state.tree.find(path), mode) {
            (Ok(_), OpenMode::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Ok(inode), _) => inode,
            (Err(_), OpenMode::Create | OpenMode::CreateNew) => {
                state.check_free_inode()?;
                state.tree.create_file(path, now_ms)?
            }
            (Err(error), OpenMode::Read | OpenMode::ReadWrite) => return Err(error),
        };
        if state.tree.is_dir(inode) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        Ok(Arc::new(SimFile {
            shared: Arc::clone(&self.shared),
            path: path.to_owned(),
            inode,
            epoch: state.epoch,
            writable: mode != OpenMode::Read,
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.shared.begin(DiskOp::CreateDir, path)?;
        let mut state = self.shared.lock();
        if state.tree.find(path).is_err() {
            state.check_free_inode()?;
        }
        state.tree.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.shared.begin(DiskOp::ReadDir, path)?;
        let entries = self.shared.lock().tree.list(path)?;
        Ok(entries.into_iter().map(|(name, is_dir)| DirEntry { name, is_dir }).collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.shared.begin(DiskOp::Rename, from)?;
        self.shared.lock().tree.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.shared.begin(DiskOp::Remove, path)?;
        self.shared.lock().tree.remove(path, false)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.shared.begin(DiskOp::Remove, path)?;
        self.shared.lock().tree.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.shared.begin(DiskOp::SyncDir, path)?;
        super::pace::note_sync(path, 0);
        let mut state = self.shared.lock();
        if state.ignores(IgnoredSync::Dirs, path) {
            return Ok(());
        }
        let State { tree, ignored, .. } = &mut *state;
        let renames = ignored.iter().filter(|ignored| ignored.what == IgnoredSync::Renames);
        let filters: Vec<_> = renames.map(|ignored| &*ignored.of).collect();
        tree.sync_dir(path, &|name| filters.iter().any(|of| of(&path.join(name))))
    }

    fn exists(&self, path: &Path) -> bool {
        self.shared.lock().tree.find(path).is_ok()
    }

    fn space_bytes(&self, _path: &Path) -> io::Result<(u64, u64)> {
        let state = self.shared.lock();
        Ok((state.free_bytes(), state.capacity_bytes))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.shared.begin(DiskOp::Lock, path)?;
        let now_ms = self.shared.clock.now_ms();
        let mut state = self.shared.lock();
        let inode = match state.tree.find(path) {
            Ok(inode) => inode,
            Err(_) => state.tree.create_file(path, now_ms)?,
        };
        if !state.locks.insert(inode) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let (shared, epoch) = (Arc::clone(&self.shared), state.epoch);
        Ok(Box::new(SimLock { shared, inode, epoch }))
    }
}

// The ways in which a simulated disk runs out of space.

/// A resource that a disk can run out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceLimit {
    /// Blocks: files cannot grow (`ENOSPC`), and the disk reports no free space.
    Blocks,
    /// A quota: files cannot grow (`EDQUOT`), although the disk reports free space.
    Quota,
    /// Inodes: files and directories cannot be created (`ENOSPC`), although the disk reports free space.
    Inodes,
}

impl SpaceLimit {
    /// Every limit.
    pub const ALL: [Self; 3] = [Self::Blocks, Self::Quota, Self::Inodes];
}

/// The limits in force, in addition to the capacity.
#[derive(Debug, Clone, Default)]
struct Limits {
    /// Bytes that another process has taken.
    foreign_bytes: u64,
    quota_bytes: Option<u64>,
    inodes: Option<usize>,
}

impl SimDisk {
    /// Takes all that is left of a resource, as another process would. Space that is freed later can be used again.
    pub fn exhaust(&self, limit: SpaceLimit) {
        let mut state = self.shared.lock();
        match limit {
            SpaceLimit::Blocks => state.limits.foreign_bytes += state.free_bytes(),
            SpaceLimit::Quota => state.limits.quota_bytes = Some(state.tree.used_bytes),
            SpaceLimit::Inodes => state.limits.inodes = Some(state.tree.names()),
        }
    }

    /// Gives back what [`SimDisk::exhaust`] took.
    pub fn lift_limits(&self) {
        self.shared.lock().limits = Limits::default();
    }
}

impl State {
    /// The free space that the disk reports.
    fn free_bytes(&self) -> u64 {
        let taken = self.tree.used_bytes + self.limits.foreign_bytes;
        self.capacity_bytes.saturating_sub(taken)
    }

    /// The number of bytes by which files can grow, and the error beyond that.
    fn writable_bytes(&self) -> (u64, io::ErrorKind) {
        let quota = self.limits.quota_bytes;
        match quota.map(|quota| quota.saturating_sub(self.tree.used_bytes)) {
            Some(left) if left < self.free_bytes() => (left, io::ErrorKind::QuotaExceeded),
            _ => (self.free_bytes(), io::ErrorKind::StorageFull),
        }
    }

    /// Fails if no file or directory can be created.
    fn check_free_inode(&self) -> io::Result<()> {
        match self.limits.inodes {
            Some(inodes) if self.tree.names() >= inodes => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }
}
