//! The ways in which a simulated disk runs out of space.

use std::io;

use super::{SimDisk, State};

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
pub(super) struct Limits {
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
    pub(super) fn free_bytes(&self) -> u64 {
        let taken = self.tree.used_bytes + self.limits.foreign_bytes;
        self.capacity_bytes.saturating_sub(taken)
    }

    /// The number of bytes by which files can grow, and the error beyond that.
    pub(super) fn writable_bytes(&self) -> (u64, io::ErrorKind) {
        let quota = self.limits.quota_bytes;
        match quota.map(|quota| quota.saturating_sub(self.tree.used_bytes)) {
            Some(left) if left < self.free_bytes() => (left, io::ErrorKind::QuotaExceeded),
            _ => (self.free_bytes(), io::ErrorKind::StorageFull),
        }
    }

    /// Fails if no file or directory can be created.
    pub(super) fn check_free_inode(&self) -> io::Result<()> {
        match self.limits.inodes {
            Some(inodes) if self.tree.names() >= inodes => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }
}
