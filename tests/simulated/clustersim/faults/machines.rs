//! Restarts nodes and ends faults.

use std::time::Duration;

use odeon_kernel::{Clock, spawn};
use odeon_model::NodeId;

use super::super::World;
use super::super::rounds::Round;

/// How long a healed cluster may take to have all its nodes up.
const BOOTING: Duration = Duration::from_secs(60);

/// Starts a node again after a while, unless it has been started by then.
pub fn restart_within(world: &World, id: NodeId, within_ms: u64) {
    restart_after(world, id, 0, within_ms);
}

/// Starts a node again after `at_least_ms` and up to `within_ms` more.
pub fn restart_after(world: &World, id: NodeId, at_least_ms: u64, within_ms: u64) {
    let world = world.clone();
    spawn(async move {
        world.clock.sleep(Duration::from_millis(at_least_ms)).await;
        world.pause(within_ms).await;
        boot(&world, id).await;
    });
}

async fn boot(world: &World, id: NodeId) {
    let cluster = &world.cluster;
    let is_lost = || {
        world.known().lasting.is_some_and(|fault| (fault.kind, fault.node) == (Round::LostNode, id))
    };
    while !cluster.is_on(id) && !is_lost() && world.operator.members().contains(&id) {
        world.known().counts.restarts += 1;
        cluster.note(|| format!("node {id} boots"));
        match cluster.clone().boot(id).await {
            Ok(()) => return,
            Err(error) => {
                cluster.note(|| format!("node {id} does not start: {error}"));
                world.known().start_error = Some(error);
            }
        }
        world.pause(300).await;
    }
}

/// Ends all faults, and waits until all nodes are up.
pub async fn heal_and_restart(world: &World) -> Result<(), String> {
    let cluster = &world.cluster;
    let until = world.clock.monotonic() + BOOTING;
    loop {
        // A delayed fault may still come.
        heal(world);
        for id in cluster.running() {
            // Only a restart brings a failed directory back.
            if cluster
                .with_node(id, |node| node.handle().logs.directories().any(|dir| dir.is_offline()))
                == Some(true)
            {
                cluster.stop(id).await;
            }
        }
        let mut down = world.operator.members();
        down.retain(|id| !cluster.running().contains(id));
        if down.is_empty() {
            return Ok(());
        }
        for id in &down {
            if !cluster.is_on(*id) {
                restart_within(world, *id, 1);
            }
        }
        if world.clock.monotonic() > until || world.is_over() {
            let error = world.known().start_error.take();
            return Err(format!("nodes {down:?} do not start; the last error is {error:?}"));
        }
        world.pause(200).await;
    }
}

/// Repairs links, disks and the store, except during a lasting fault.
pub fn heal(world: &World) {
    if world.known().lasting.is_some() {
        return;
    }
    world.reset_links();
    for id in world.cluster.ids() {
        world.cluster.disk(id).clear_faults_only();
        world.cluster.disk(id).lift_limits();
        world.cluster.slow_disk(id, None);
        if world.setup.has_store {
            world.cluster.store(id).set_faults(Default::default());
        }
    }
}
