//! Faults of one node that last for a whole round, so that the cluster must work around them.

use std::time::Duration;

use odeon_actors::tiering::StoreFaults;
use odeon_kernel::Clock;
use odeon_kernel::sim::{DiskFault, DiskOp};
use odeon_model::NodeId;

use super::{heal, restart_within};
use crate::clustersim::World;
use crate::clustersim::random::Choose;
use crate::clustersim::rounds::Round;

const VOLUME_BYTES: u64 = 1 << 30;

#[derive(Debug, Clone, Copy)]
pub struct Lasting {
    pub kind: Round,
    pub node: NodeId,
    pub directory: &'static str,
    pub since: Duration,
}

pub async fn begin(world: &World, kind: Round) {
    let (cluster, mut nodes) = (&world.cluster, world.cluster.running());
    nodes.retain(|id| kind != Round::LostNode || world.setup.voters > 1 || *id > 1);
    if kind == Round::LostNode
        && let Some(lost) = world.setup.lost_node
    {
        nodes.retain(|id| *id == lost);
    }
    let Some(node) = world.rng.any(&nodes) else {
        return;
    };
    let directory = world.setup.log_dirs.rsplit(',').next().unwrap();
    let fault = Lasting { kind, node, directory, since: world.clock.monotonic() };
    world.operator.record(&format!("{fault:?}"));
    world.known().lasting = Some(fault);
    match kind {
        Round::LostNode => world.cut_power(node, false),
        Round::FailedDirectory => {
            for op in [DiskOp::Write, DiskOp::SyncData] {
                cluster.disk(node).fail(DiskFault {
                    path_contains: directory.to_owned(),
                    times: u64::MAX,
                    ..DiskFault::next(op)
                });
            }
        }
        // Records are rejected from 95 % on.
        Round::FullDirectory => {
            cluster.set_volume(node, directory, VOLUME_BYTES, world.rng.one_of(&[85, 96]))
        }
        _ => {
            cluster
                .store(node)
                .set_faults(StoreFaults { failure_percent: 100, ..StoreFaults::default() });
            cluster.stop(node).await;
            restart_within(world, node, 100);
        }
    }
}

pub fn end(world: &World) {
    let fault = world.known().lasting.take();
    if let Some(fault) = fault {
        world.cluster.set_volume(fault.node, fault.directory, VOLUME_BYTES, 0);
    }
    heal(world);
}
