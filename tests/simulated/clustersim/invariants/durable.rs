//! The bytes that a replica counts as synced survive a power loss.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use odeon_kernel::Rng;
use odeon_kernel::disk::{Disk, OpenMode};
use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_log::{LogConfig, LogManager, ManagerConfig};
use odeon_model::NodeId;

use super::replicas::{local_start, read};
use crate::clustersim::World;
use crate::clustersim::topics::PAGE_CACHE;

/// Returns the directory and the synced bytes of each replica of a node.
pub fn flushed(world: &World, id: NodeId) -> Vec<(PathBuf, Vec<u8>)> {
    let held = world.all_places().into_iter().filter_map(|place| {
        let log = world.cluster.log(id, &place.0, place.1)?;
        let end = match world.ever(&place, PAGE_CACHE) {
            true => log.view().durable_end(),
            false => log.view().flushed(),
        };
        let bytes = read(&log, local_start(&log), end).ok()?;
        Some((log.folder(), bytes))
    });
    held.collect()
}

/// Compares the result of [`flushed`] with the disk after a power loss.
pub fn check(world: &World, id: NodeId, before: &[(PathBuf, Vec<u8>)]) {
    if before.is_empty() {
        return;
    }
    let disk = replayed(world, id);
    for (directory, bytes) in before {
        let there = on_disk(&disk, directory);
        // The files may begin with records that are deleted.
        if !(0..=there.len()).any(|at| there[at..].starts_with(bytes)) {
            let same = there.iter().zip(bytes).take_while(|(a, b)| a == b).count();
            let what = format!(
                "node {id} had {} bytes of {} on its disk, and {same} are there",
                bytes.len(),
                directory.display()
            );
            world.known().wrong(what);
        }
    }
}

/// Returns a copy of a node's disk whose segments have the records of its journal, if it has one.
fn replayed(world: &World, id: NodeId) -> SimDisk {
    let disk = world.cluster.disk(id).fork();
    disk.clear_faults();
    disk.lift_limits();
    let dirs: Vec<PathBuf> = world.setup.log_dirs.split(',').map(PathBuf::from).collect();
    let mut journals =
        dirs.iter().flat_map(|dir| [dir.join("odeon-journal-0"), dir.join("odeon-journal-1")]);
    if !journals.any(|path| disk.exists(&path)) {
        return disk;
    }
    let config = ManagerConfig {
        dirs,
        node_id: id,
        cluster_id: None,
        defaults: LogConfig::default(),
        max_open_files: 100,
        recovery_threads: 1,
        sync_later_bytes: 0,
        journal_bytes: 0,
    };
    let (clock, rng) = (Arc::new(SimClock::new(0)), Arc::new(Rng::from_seed(0)));
    let manager = LogManager::open(config, Arc::new(disk.clone()), clock, rng);
    if let Err(error) = manager.and_then(|manager| manager.load_all()) {
        let what = format!("node {id} cannot load its logs after a power loss: {error}");
        world.known().wrong(what);
    }
    disk
}

/// The concatenated segments of a partition.
fn on_disk(disk: &SimDisk, directory: &Path) -> Vec<u8> {
    let mut names: Vec<String> = match disk.read_dir(directory) {
        Ok(entries) => entries.into_iter().map(|entry| entry.name).collect(),
        Err(_) => return Vec::new(),
    };
    names.retain(|name| name.ends_with(".log"));
    names.sort_unstable();
    let mut all = Vec::new();
    for name in names {
        let file = disk.open(&directory.join(name), OpenMode::Read);
        let file = file.expect("a file that is listed");
        let from = all.len();
        all.resize(from + file.len().unwrap_or(0) as usize, 0);
        let read = file.read_at(&mut all[from..], 0).unwrap_or(0);
        all.truncate(from + read);
    }
    all
}
