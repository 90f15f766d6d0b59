//! What the metadata log and its snapshots do on a full disk.
//!
//! A storage error ends the Raft engine, and with it the node. A write that lacks space therefore first uses a
//! reserve, which lets the node start and delete topics, and then waits until there is space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_kernel::disk::{SharedDisk, SpaceReserve, is_out_of_space};

/// The disk space of one replica.
#[derive(Debug)]
pub(crate) struct Space {
    pub(crate) reserve: SpaceReserve,
    dir: PathBuf,
    is_waiting: AtomicBool,
    is_stopping: AtomicBool,
}

impl Space {
    pub(crate) fn new(disk: SharedDisk, dir: &Path) -> Self {
        Self {
            reserve: SpaceReserve::new(disk, dir.to_owned()),
            dir: dir.to_owned(),
            is_waiting: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Returns whether a write that failed with `error` should be retried later.
    pub(crate) fn may_wait(&self, error: &io::Error) -> bool {
        is_out_of_space(error) && !self.is_stopping.load(Ordering::Acquire)
    }

    /// Makes waiting writes fail, so that the replica can stop.
    pub(crate) fn stop_waiting(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// Returns whether the log is waiting for space.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Acquire)
    }

    /// Notes that the log waits because of `error`.
    pub(crate) fn note_waiting(&self, error: &io::Error) {
        if !self.is_waiting.swap(true, Ordering::AcqRel) {
            tracing::error!(
                dir = %self.dir.display(),
                %error,
                "metadata log is out of disk space; this node cannot vote or store metadata changes until space \
                 is freed"
            );
        }
    }

    /// Notes that a write succeeded.
    pub(crate) fn note_written(&self) {
        if self.is_waiting.swap(false, Ordering::AcqRel) {
            tracing::info!(dir = %self.dir.display(), "metadata log accepts writes again");
        }
    }
}
