//! Commands and repairs leave nothing behind: no goal or throttle remains, and the racks are spread.

use std::collections::BTreeSet;

use odeon_actors::goals;
use odeon_model::NodeId;

use crate::clustersim::World;
use crate::clustersim::faults::Fault;
use crate::clustersim::rounds::Round;
use crate::clustersim::setup::Racks;

pub fn check_goals(world: &World) -> Result<(), String> {
    let image = world.image();
    if let Some(one) = goals::list(&image).pending.first() {
        return Err(format!("the goal {} remains", one.goal.name()));
    }
    match goals::moves(&image).first() {
        Some(key) => Err(format!("the rate or the goal of the move of {key:?} remains")),
        None => Ok(()),
    }
}

/// The operator never sets Kafka's throttles directly, so any that exists comes from a command.
pub fn check_throttles(world: &World) -> Result<(), String> {
    let image = world.image();
    for (resource, configs) in image.configs() {
        if let Some(key) = configs.keys().find(|key| key.contains("replication.throttled")) {
            return Err(format!("at rest, a throttle remains: {key} of {resource:?}"));
        }
    }
    Ok(())
}

/// Checks that no move between the Balancer's nodes would give a partition another rack.
pub fn check_racks(world: &World) -> Result<(), String> {
    let setup = &world.setup;
    // The limits may leave no room for a copy.
    if setup.racks != Racks::All || setup.has_limits {
        return Ok(());
    }
    let status_of = |id| world.cluster.with_node(id, |node| node.handle().balancer.get());
    let status = world.cluster.controller().and_then(status_of).ok_or("there is no controller")?;
    // For an hour, `balance` adds nothing to a node that was full.
    let was_full = setup.rounds.contains(&Round::FullDirectory)
        || world.known().faults.contains(&Fault::NoSpace);
    let has_postponed = status.problems.iter().any(|text| text.contains("has postponed"));
    if status.mode == "off" || status.mode == "balance" && was_full || has_postponed {
        return Ok(());
    }
    let mut nodes = world.operator.targets();
    nodes.retain(|id| !status.excluded.contains(id));
    let racks = BTreeSet::from_iter(nodes.iter().map(|id| setup.rack(*id)));
    let image = world.image();
    for place in world.all_places() {
        let replicas = &image.partition(&place.0, place.1).ok_or("a partition is gone")?.replicas;
        let count =
            |rack: Option<&str>| replicas.iter().filter(|id| setup.rack(**id) == rack).count();
        let can_leave = |id: &NodeId| nodes.contains(id) && count(setup.rack(*id)) > 1;
        if replicas.iter().any(can_leave)
            && racks.iter().any(|rack| count(*rack) == 0)
            && !world.operator.intent().may_have_placed(&place)
        {
            return Err(format!("at rest, {place:?} lacks a rack: {replicas:?}; {status:?}"));
        }
    }
    Ok(())
}
