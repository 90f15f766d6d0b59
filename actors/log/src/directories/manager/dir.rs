//! Opens a log directory. Before any of its logs is loaded, the directory is locked, its owner is checked and its
//! clean-shutdown marker is durably removed.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex};

use odeon_kernel::disk::{DirLock, DiskTree, SharedDisk};
use odeon_kernel::locks::lock;
use odeon_kernel::rng::Rng;
use odeon_model::{NodeId, TopicPartition, Uuid};

use super::ManagerConfig;
use crate::error::{At, LogError, Result};
use crate::file_io::dir::DirState;
use crate::file_io::files::remove_if_there;
use crate::format::journal::Entry;
use crate::format::meta::{CLEAN_SHUTDOWN, LOCK, MetaProperties};

/// Why a log is not loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoadFailure {
    /// Its files are unusable.
    Corrupt,
    /// Another topic's log of the same name was loaded instead.
    Displaced,
    /// Its recovery needs disk space.
    OutOfSpace,
    /// Its directory is a symbolic link whose target is missing.
    Unreachable,
}

#[derive(Debug)]
pub(super) struct Dir {
    pub(super) state: Arc<DirState>,
    pub(super) clean: bool,
    /// The broker epoch under which it was closed cleanly; -1 if it was not.
    pub(super) previous_epoch: i64,
    /// Logs that could not be loaded. What is known of them is kept.
    pub(super) failed: Mutex<HashMap<TopicPartition, LoadFailure>>,
    /// Logs whose directory is missing, with their topic ids or zero, until they are created again.
    pub(super) missing: Mutex<BTreeMap<TopicPartition, Uuid>>,
    /// The journal entries of an earlier process that have not been written to their segments yet.
    pub(super) unreplayed: Mutex<BTreeMap<TopicPartition, Vec<Entry>>>,
    #[expect(dead_code, reason = "held until the manager is dropped")]
    pub(super) lock: Option<Box<dyn DirLock>>,
    /// Syncs the whole file system with one call.
    pub(super) tree: Option<Arc<dyn DiskTree>>,
}

impl Dir {
    pub(super) fn new(
        state: Arc<DirState>,
        (clean, previous_epoch): (bool, i64),
        lock: Option<Box<dyn DirLock>>,
        tree: Option<Arc<dyn DiskTree>>,
    ) -> Self {
        Self {
            state,
            clean,
            previous_epoch,
            lock,
            tree,
            failed: Mutex::default(),
            missing: Mutex::default(),
            unreplayed: Mutex::default(),
        }
    }

    /// Returns the topic id that the summaries or the journal have for a partition.
    pub(super) fn known_topic_id(&self, partition: &TopicPartition) -> Option<Uuid> {
        let summary = self.state.checkpoints.topic_id(partition);
        let journaled = || Some(lock(&self.unreplayed).get(partition)?.last()?.topic_id);
        summary.or_else(journaled).filter(|id| !id.is_zero())
    }
}

/// Takes the lock, checks the owner and reads the checkpoints.
pub(super) fn open_dir(
    disk: &SharedDisk,
    rng: &Rng,
    config: &ManagerConfig,
    cluster_id: Option<&str>,
    path: &Path,
) -> Result<Dir> {
    make_durably(disk, path)?;
    let lock_path = path.join(LOCK);
    let lock = match disk.lock(&lock_path) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            return Err(LogError::Locked { dir: path.to_owned() });
        }
        other => other.at("locking", &lock_path)?,
    };
    let directory_id = claim(disk, rng, config.node_id, cluster_id, path)?;
    // The marker is durably removed before anything is written.
    let mark = path.join(CLEAN_SHUTDOWN);
    let clean = disk.exists(&mark);
    let mut previous_epoch = -1;
    if clean {
        let text = disk.read(&mark).at("reading", &mark)?;
        previous_epoch = closed_in_epoch(&String::from_utf8_lossy(&text)).unwrap_or(-1);
        remove_if_there(disk, &mark)?;
    }
    // Even without a marker: an earlier process may have failed to sync its removal, or a checkpoint's rename.
    disk.sync_dir(path).at("syncing", path)?;
    let state = Arc::new(DirState::new(disk.clone(), path.to_owned(), directory_id));
    // If a checkpoint is corrupt, the logs are recovered despite the marker.
    let clean = state.checkpoints.load()? && clean;
    let tree = disk.tree(path).at("opening", path)?;
    let previous_epoch = if clean { previous_epoch } else { -1 };
    Ok(Dir::new(state, (clean, previous_epoch), Some(lock), tree))
}

/// Returns the broker epoch in a clean-shutdown marker, if it has one.
fn closed_in_epoch(mark: &str) -> Option<i64> {
    let (_, rest) = mark.split_once("\"brokerEpoch\"")?;
    let digits = rest.trim_start().strip_prefix(':')?.trim_start();
    let end = digits.find(|c: char| c != '-' && !c.is_ascii_digit());
    digits.get(..end.unwrap_or(digits.len()))?.parse().ok()
}

/// Checks or durably sets a directory's owner and id, and returns the id. The id is permanent even before the node
/// joins a cluster, because the other voters may already know it.
///
/// # Errors
/// `WrongOwner` if it belongs to another node or cluster; `Corrupt`; `Io`.
pub fn claim(
    disk: &SharedDisk,
    rng: &Rng,
    node_id: NodeId,
    cluster_id: Option<&str>,
    path: &Path,
) -> Result<Uuid> {
    make_durably(disk, path)?;
    let found = MetaProperties::read(disk, path)?;
    if found.is_none() {
        // An earlier process may have ended between creating the directory and syncing its parents. Errors are
        // ignored, because the parents may be unreadable if another user created the directory.
        for parent in path.ancestors().skip(1) {
            let _ = disk.sync_dir(parent);
        }
    }
    let mut meta = found.clone().unwrap_or(MetaProperties {
        cluster_id: None,
        node_id,
        directory_id: Uuid::ZERO,
    });
    meta.check(path, cluster_id, node_id)?;
    if meta.cluster_id.is_none() {
        meta.cluster_id = cluster_id.map(str::to_owned);
    }
    if meta.directory_id.is_zero() {
        meta.directory_id = Uuid::from_random(rng.bytes16());
    }
    if found.as_ref() != Some(&meta) {
        meta.write(disk, path)?;
    }
    Ok(meta.directory_id)
}

/// Durably writes the cluster id to a directory that has none.
///
/// # Errors
/// `WrongOwner` if the directory belongs to another cluster; `Corrupt`; `Io`.
pub fn join(disk: &SharedDisk, path: &Path, cluster_id: &str) -> Result<()> {
    let Some(mut meta) = MetaProperties::read(disk, path)? else {
        return Ok(());
    };
    meta.check(path, Some(cluster_id), meta.node_id)?;
    if meta.cluster_id.is_none() {
        meta.cluster_id = Some(cluster_id.to_owned());
        meta.write(disk, path)?;
    }
    Ok(())
}

/// Durably creates a directory and its missing parents.
fn make_durably(disk: &SharedDisk, path: &Path) -> Result<()> {
    let missing: Vec<&Path> = path
        .ancestors()
        .take_while(|path| !path.as_os_str().is_empty() && !disk.exists(path))
        .collect();
    disk.create_dir_all(path).at("creating", path)?;
    for parent in missing.iter().filter_map(|made| made.parent()) {
        disk.sync_dir(parent).at("syncing", parent)?;
    }
    Ok(())
}
