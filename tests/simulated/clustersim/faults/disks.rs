//! Disks whose syncs fail, and disks that another process fills.

use std::io;
use std::time::Duration;

use odeon_kernel::Clock;
use odeon_kernel::sim::{DiskFault, DiskOp, SpaceLimit};
use odeon_model::NodeId;

use super::super::World;
use super::heal_later;
use super::machines::restart_within;

/// How long a node with a failed sync may take to exit, and then to start again.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until `condition` holds, and returns whether it does.
async fn wait_for(world: &World, condition: impl Fn() -> bool) -> bool {
    let deadline = world.clock.monotonic() + TIMEOUT;
    while !condition() && world.clock.monotonic() < deadline && !world.is_over() {
        world.pause(50).await;
    }
    condition()
}

/// One sync fails, so its pages stay readable but are never written. The node exits, restarts from its page cache
/// and continues, and then loses power.
pub async fn failed_sync(world: &World, id: NodeId) {
    let (op, path) = match world.rng.below(10) {
        0 => (DiskOp::SyncDir, ""),
        1 => (DiskOp::SyncData, "index"),
        2 => (DiskOp::SyncData, ".raft"),
        3 => (DiskOp::SyncData, ""),
        4 | 5 => (DiskOp::SyncData, "odeon-journal-"),
        _ => (DiskOp::SyncData, ".log"),
    };
    let cluster = &world.cluster;
    cluster.note(|| format!("node {id}: the next {op:?} of *{path}* fails"));
    cluster.disk(id).fail(DiskFault {
        path_contains: path.to_owned(),
        error: [io::ErrorKind::Other, io::ErrorKind::StorageFull][world.rng.below(2) as usize],
        ..DiskFault::next(op)
    });
    let is_running = || cluster.running().contains(&id);
    if !wait_for(world, || !is_running()).await || !wait_for(world, is_running).await {
        return;
    }
    world.known().counts.failed_syncs += 1;
    world.pause(1_500).await;
    if is_running() {
        world.cut_power(id, world.rng.below(2) == 0);
        restart_within(world, id, 1_000);
    }
}

/// Blocks, quota or inodes run out for a while. Half of the time, the node is also killed and starts on that disk.
pub async fn full(world: &World, id: NodeId) {
    let limit = *world.pick(&SpaceLimit::ALL).expect("there are limits");
    world.cluster.note(|| format!("node {id} runs out of {limit:?}"));
    world.cluster.disk(id).exhaust(limit);
    world.known().counts.full_disks += 1;
    heal_later(world, 6_000);
    if world.rng.below(2) == 0 {
        world.pause(1_000).await;
        if world.cluster.running().contains(&id) {
            world.cluster.kill(id);
            restart_within(world, id, 500);
        }
    }
}
