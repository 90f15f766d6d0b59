//! After a storage fault, the cluster restores full redundancy without help: every replica is in sync and has the
//! committed records, and every node is a voter with the committed metadata.

use std::time::Duration;

use odeon_kernel::Clock;

use super::{liveness, replicas};
use crate::clustersim::World;

const TIMEOUT: Duration = Duration::from_secs(45);

pub async fn check(world: &World) -> Result<(), String> {
    let deadline = world.clock.monotonic() + TIMEOUT;
    loop {
        world.clock.sleep(Duration::from_millis(400)).await;
        match check_now(world) {
            Err(_) if world.clock.monotonic() < deadline && !world.is_over() => {}
            result => return result.map_err(|problem| format!("not repaired: {problem}")),
        }
    }
}

fn check_now(world: &World) -> Result<(), String> {
    let cluster = &world.cluster;
    if !cluster.ids().eq(cluster.running()) {
        return Err(format!("only {:?} are running", cluster.running()));
    }
    let status = |id| cluster.with_node(id, |node| node.handle().quorum.status());
    let quorum = cluster
        .controller()
        .and_then(status)
        .ok_or("there is no controller")?;
    let voters = quorum.voters.iter();
    let current = voters.filter(|voter| voter.log_end_offset >= quorum.high_watermark);
    if current.count() != cluster.ids().count() {
        return Err(format!("a voter is missing or behind: {quorum:?}"));
    }
    if let Some(partition) = liveness::out_of_sync(world).first() {
        return Err(format!("replicas are out of sync in {partition}"));
    }
    let places = world.all_places();
    places
        .iter()
        .try_for_each(|place| replicas::check_committed(world, place))
}
