//! The disks of one, several or all nodes are slow for long enough that the controller can isolate them.

use std::time::Duration;

use odeon_kernel::Clock;
use odeon_kernel::sim::DiskSpeed;

use crate::clustersim::World;
use crate::clustersim::random::Choose;

/// The time for eight probes, and for the hand-overs.
const DURATION: Duration = Duration::from_millis(7_500);

pub async fn run(world: &World) {
    let (cluster, rng) = (&world.cluster, &world.rng);
    let mut nodes = rng.shuffled(world.operator.brokers());
    let mut directory = rng.one_of(&["/", "/data"]);
    let are_all_slow = rng.one_in(5);
    if are_all_slow {
        (nodes, directory) = (Vec::from_iter(cluster.ids()), "/");
    } else {
        nodes.truncate(rng.one_of(&[1, 1, 2]));
    }
    let speed = DiskSpeed {
        latency: Duration::from_millis(rng.one_of(&[40, 80])),
        bytes_per_second: rng.one_of(&[1_000_000, 125_000_000]),
    };
    world.operator.record(&format!("nodes {nodes:?}: {directory} has {speed:?}"));
    for id in &nodes {
        cluster.throttle_disk(*id, Some((directory, speed)));
    }
    world.known().slower_nodes = Some(if are_all_slow { Vec::new() } else { nodes.clone() });
    world.clock.sleep(DURATION).await;
    world.known().slower_nodes = None;
    if rng.one_in(2) {
        Box::pin(super::one(world, rng.one_of(&world.setup.faults))).await;
        world.pause(2_000).await;
    }
    for id in nodes {
        cluster.throttle_disk(id, None);
    }
}
