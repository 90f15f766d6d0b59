//! While a node is lost, or a disk has failed or is full, the Balancer moves every replica that another node can take.

use std::time::Duration;

use odeon_kernel::Clock;
use odeon_model::NodeId;

use super::changes;
use crate::clustersim::World;
use crate::clustersim::faults::lasting::Lasting;
use crate::clustersim::rounds::Round;

const TIMEOUT: Duration = Duration::from_secs(20);

pub async fn check(world: &World) -> Result<(), String> {
    // The limits may leave no room for a copy.
    let Some(fault) = world.known().lasting.filter(|_| !world.setup.has_limits) else {
        return Ok(());
    };
    let deadline = world.clock.monotonic() + TIMEOUT;
    while let Some(problem) = remaining(world, fault) {
        if world.clock.monotonic() > deadline {
            return Err(format!(
                "{:?} on node {} is not repaired: {problem}",
                fault.kind, fault.node
            ));
        }
        world.operator.lift_throttles().await;
        world.clock.sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

/// Describes a replica that should still move.
fn remaining(world: &World, fault: Lasting) -> Option<String> {
    let (cluster, image, node) = (&world.cluster, world.image(), fault.node);
    let status = cluster.with_node(cluster.controller()?, |node| node.handle().balancer.get())?;
    if status.mode == "off" || status.excluded.contains(&node) {
        return None;
    }
    let mut targets = world.operator.targets();
    targets.retain(|id| image.is_active(*id) && !status.excluded.contains(id));
    world.all_places().into_iter().find_map(|place| {
        let partition = image.partition(&place.0, place.1)?;
        let directory = partition.directory(node)?;
        let is_affected = match fault.kind {
            Round::LostNode => true,
            Round::FailedDirectory => !image.broker(node)?.is_online(directory),
            Round::FullDirectory if status.mode == "balance" => {
                let log = cluster.log(node, &place.0, place.1)?;
                log.folder().starts_with(fault.directory) && log.reader().size_bytes() > 0
            }
            _ => false,
        };
        let keeps_racks = |id: NodeId| {
            let rack = world.setup.rack(id);
            let is_new = rack.is_some()
                && partition.replicas.iter().all(|other| world.setup.rack(*other) != rack);
            is_new || rack == world.setup.rack(node)
        };
        let is_target = |id: &NodeId| {
            !partition.replicas.contains(id)
                && (fault.kind != Round::FullDirectory || keeps_racks(*id))
        };
        let is_ours =
            odeon_actors::balancer_moves::in_progress(&image, (image.topic(&place.0)?.id, place.1))
                .is_some();
        let can_start = !partition.is_reassigning()
            && targets.iter().any(is_target)
            && !world.known().may_have_lost(&place);
        let should_move = is_affected && partition.has_leader() && (is_ours || can_start);
        should_move.then(|| format!("{place:?} is {}; {status:?}", changes::describe(partition)))
    })
}
