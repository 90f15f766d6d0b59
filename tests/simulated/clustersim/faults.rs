//! Injects random faults: nodes crash, links break, disks fail or slow down, clocks jump and actors are killed.

use std::io;
use std::time::Duration;

use odeon_kernel::sim::{DiskFault, DiskOp};
use odeon_kernel::supervisor::SupervisionNode;
use odeon_kernel::{Clock, spawn};
use odeon_mesh::{Cut, LinkFault};
use odeon_model::NodeId;

use super::World;
use super::random::Choose;

mod disasters;
mod disks;
pub mod lasting;
mod leaders;
mod machines;
pub mod slow_disks;
pub mod storage;
mod store;

pub use machines::{heal, heal_and_restart, restart_within};

/// How long a supervisor or a node may take to respond.
const DEADLINE: Duration = Duration::from_secs(2);

/// A fault that ends within seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    AllNodesFail,
    SuccessorFails,
    KilledActor,
    LeaderCutOff,
    UnsyncedLeader,
    ControllerFails,
    Kill,
    PowerLoss,
    Stop,
    CutLink,
    SlowLink,
    SlowDisk,
    FailedWrite,
    FailedSync,
    NoSpace,
    ClockJump,
    DirectoryMove,
    StoreErrors,
    PausedUpload,
}

impl Fault {
    pub const ALL: [Self; 19] = [
        Self::AllNodesFail,
        Self::SuccessorFails,
        Self::KilledActor,
        Self::LeaderCutOff,
        Self::UnsyncedLeader,
        Self::ControllerFails,
        Self::Kill,
        Self::PowerLoss,
        Self::Stop,
        Self::CutLink,
        Self::SlowLink,
        Self::SlowDisk,
        Self::FailedWrite,
        Self::FailedSync,
        Self::NoSpace,
        Self::ClockJump,
        Self::DirectoryMove,
        Self::StoreErrors,
        Self::PausedUpload,
    ];
}

/// Injects the run's faults for a while.
pub async fn inject(world: &World, duration: Duration) {
    let until = world.clock.monotonic() + duration;
    while world.clock.monotonic() < until {
        world.pause(2_000).await;
        Box::pin(one(world, world.rng.one_of(&world.setup.faults))).await;
    }
}

/// Chooses a running node. It is often one that leads, or that has just acknowledged something.
async fn victim(world: &World) -> Option<NodeId> {
    let special = match world.rng.below(6) {
        0 => world.cluster.controller(),
        1 | 2 => {
            let image = world.image();
            let partitions = image.topics().flat_map(|topic| topic.partitions.values());
            let moving = partitions.filter(|one| one.is_reassigning());
            world.rng.any(&Vec::from_iter(moving.map(|one| one.leader)))
        }
        3 | 4 => world.next_ack().await.map(|(id, _)| id),
        _ => None,
    };
    let running = world.cluster.running();
    special.filter(|id| running.contains(id)).or_else(|| world.rng.any(&running))
}

async fn one(world: &World, fault: Fault) {
    let (cluster, rng) = (&world.cluster, &world.rng);
    let is_possible = match fault {
        Fault::StoreErrors | Fault::PausedUpload => world.setup.has_store,
        Fault::DirectoryMove => world.setup.log_dirs.contains(','),
        Fault::CutLink | Fault::SlowLink | Fault::LeaderCutOff => {
            world.operator.members().len() > 1
        }
        _ => true,
    };
    let Some(id) = victim(world).await.filter(|_| is_possible) else {
        return;
    };
    world.known().counts.faults += 1;
    world.known().faults.push(fault);
    world.operator.record(&format!("fault {fault:?} near node {id}"));
    // After the short time, the node returns before its session expires.
    let downtime_ms = rng.one_of(&[30, 4_000, 4_000]);
    match fault {
        Fault::AllNodesFail => disasters::all_together(world).await,
        Fault::SuccessorFails => disasters::one_after_the_other(world).await,
        Fault::KilledActor => actor(world, id).await,
        Fault::LeaderCutOff => leaders::cut_off(world).await,
        Fault::UnsyncedLeader => leaders::ends_unsynced(world).await,
        Fault::ControllerFails => leaders::controller(world).await,
        Fault::Kill => {
            cluster.kill(id);
            restart_within(world, id, downtime_ms);
        }
        Fault::PowerLoss => {
            world.cut_power(id, rng.one_in(3));
            restart_within(world, id, downtime_ms);
        }
        Fault::Stop => {
            let world = world.clone();
            spawn(async move {
                world.cluster.stop(id).await;
                restart_within(&world, id, downtime_ms);
            });
        }
        Fault::CutLink => cut_links(world, id),
        Fault::SlowLink => slow_links(world, id),
        Fault::SlowDisk => {
            cluster.slow_disk(id, Some(Duration::from_millis(20 + rng.below(600))));
            heal_later(world, 4_000);
        }
        Fault::FailedWrite => {
            cluster.disk(id).fail(DiskFault {
                path_contains: "orders-".to_owned(),
                times: 1 + rng.below(3),
                error: io::ErrorKind::StorageFull,
                ..DiskFault::next(DiskOp::Write)
            });
        }
        Fault::FailedSync => disks::failed_sync(world, id).await,
        Fault::NoSpace => disks::full(world, id).await,
        Fault::ClockJump => {
            cluster.node_clock(id).shift_wall_ms(rng.below(7_200_000) as i64 - 3_600_000)
        }
        Fault::DirectoryMove => storage::move_between_directories(world, id).await,
        Fault::StoreErrors => store::fail(world),
        Fault::PausedUpload => store::pause(world, id).await,
    }
}

/// Messages from or to a node are lost.
fn cut_links(world: &World, id: NodeId) {
    let cluster = &world.cluster;
    let others: Vec<NodeId> = cluster.ids().filter(|other| *other != id).collect();
    let silent = LinkFault { cut: Some(Cut::Silent), ..LinkFault::default() };
    let cut = match world.rng.below(2) {
        0 => Cut::Known,
        _ => Cut::Silent,
    };
    match world.rng.below(5) {
        0 => {
            cluster.isolate(id);
            heal_later(world, 5_000);
        }
        1 => {
            // Only the data connections stall or break, so heartbeats and Raft continue.
            let fault = LinkFault { cut: Some(cut), ..LinkFault::default() };
            for other in others {
                cluster.network().set_data_fault(id, other, fault);
            }
            heal_later(world, 6_000);
        }
        2 => {
            let other = *world.pick(&others).expect("there are others");
            cluster.network().cut(id, other, cut);
            heal_later(world, 5_000);
        }
        3 => {
            // The node loses its followers, but not the controller.
            let controller = cluster.controller();
            for other in others.into_iter().filter(|other| Some(*other) != controller) {
                cluster.network().cut(id, other, cut);
            }
            heal_later(world, 6_000);
        }
        _ => {
            // One direction only: the node receives, but cannot send.
            for other in others {
                cluster.set_fault(id, other, silent);
            }
            heal_later(world, 4_000);
        }
    }
}

/// Messages from a node, and perhaps to it, are late or dropped.
fn slow_links(world: &World, id: NodeId) {
    let (cluster, rng) = (&world.cluster, &world.rng);
    let fault = LinkFault {
        delay: Duration::from_millis(rng.below(60)),
        jitter: Duration::from_millis(1 + rng.below(rng.one_of(&[150, 600]))),
        drop_probability: rng.below(20) as f64 / 100.0,
        ..LinkFault::default()
    };
    let is_mutual = rng.one_in(2);
    for other in cluster.ids().filter(|other| *other != id) {
        cluster.set_fault(id, other, fault);
        if is_mutual {
            cluster.set_fault(other, id, fault);
        }
    }
    heal_later(world, 6_000);
}

fn heal_later(world: &World, within_ms: u64) {
    let world = world.clone();
    spawn(async move {
        world.pause(within_ms).await;
        world.cluster.note(|| "all is healed".to_owned());
        heal(&world);
    });
}

/// Kills an actor. Half of the time, it is the actor of a replica.
async fn actor(world: &World, id: NodeId) {
    let Some(supervisor) = world.cluster.with_node(id, |node| node.supervisor().clone()) else {
        return;
    };
    if world.rng.below(3) == 0 {
        // A slow disk leaves many writes unsynced.
        let slow = Duration::from_millis(50 + world.rng.below(300));
        world.cluster.slow_disk(id, Some(slow));
        heal_later(world, 1_000);
        world.pause(300).await;
    }
    let Ok(tree) = supervisor.tree(1_000, DEADLINE).await else {
        return;
    };
    let mut all = Vec::new();
    paths(&tree, "", &mut all);
    let places = world.all_places();
    let names: Vec<String> = places.iter().map(|(name, n)| format!("/{name}-{n}")).collect();
    if world.rng.below(2) == 0 {
        all.retain(|path| names.iter().any(|name| path.ends_with(name)));
    }
    let Some(path) = world.pick(&all) else {
        return;
    };
    world.operator.record(&format!("  {path}"));
    let _ = supervisor.kill(path, DEADLINE).await;
}

/// The paths of all actors below a supervisor.
fn paths(node: &SupervisionNode, prefix: &str, found: &mut Vec<String>) {
    for child in &node.children {
        let path = format!("{prefix}{}", child.name);
        paths(child, &format!("{path}/"), found);
        found.push(path);
    }
}
