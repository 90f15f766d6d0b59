//! What a replica counts as on its disk is there when the power comes back.

use std::path::Path;
use std::sync::Arc;

use odeon_kernel::Rng;
use odeon_kernel::disk::{Disk, OpenMode};
use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_log::{LogConfig, LogManager, ManagerConfig};
use odeon_model::{NodeId, TopicPartition};

use super::replicas::read_to;
use crate::clustersim::{Place, World};

/// For each replica of a node, what it says it has on disk.
pub fn flushed(world: &World, id: NodeId) -> Vec<(Place, Vec<u8>)> {
    let held = world.cluster.with_node(id, |node| {
        let places = world.all_places().into_iter();
        let held = places.filter_map(|place| {
            let name = TopicPartition::new(place.0.as_str(), place.1);
            let log = node.handle().logs.get(&name)?;
            let bytes = read_to(&log, log.view().flushed()).ok()?;
            Some((place, bytes))
        });
        held.collect()
    });
    held.unwrap_or_default()
}

/// Compares that with what the disk holds after a power cut.
pub fn check(world: &World, id: NodeId, before: &[(Place, Vec<u8>)]) {
    let disk = replayed(world, id);
    for (place, bytes) in before {
        let there = on_disk(&disk, place);
        if !there.starts_with(bytes) {
            let same = there.iter().zip(bytes).take_while(|(a, b)| a == b).count();
            let what = format!(
                "node {id} had {} bytes of {place:?} on its disk, and {same} are there",
                bytes.len()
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
    if !disk.exists(Path::new("/data/odeon-journal-0"))
        && !disk.exists(Path::new("/data/odeon-journal-1"))
    {
        return disk;
    }
    let config = ManagerConfig {
        dirs: vec!["/data".into()],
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

/// The bytes of a partition's segments, one behind the other.
fn on_disk(disk: &SimDisk, place: &Place) -> Vec<u8> {
    let folder = Path::new("/data").join(format!("{}-{}", place.0, place.1));
    let mut names: Vec<String> = match disk.read_dir(&folder) {
        Ok(entries) => entries.into_iter().map(|entry| entry.name).collect(),
        Err(_) => return Vec::new(),
    };
    names.retain(|name| name.ends_with(".log"));
    names.sort_unstable();
    let mut all = Vec::new();
    for name in names {
        let file = disk.open(&folder.join(name), OpenMode::Read);
        let file = file.expect("a file that is listed");
        let from = all.len();
        all.resize(from + file.len().unwrap_or(0) as usize, 0);
        let read = file.read_at(&mut all[from..], 0).unwrap_or(0);
        all.truncate(from + read);
    }
    all
}
