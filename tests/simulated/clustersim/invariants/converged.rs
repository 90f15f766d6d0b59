//! After the faults, the cluster restores full redundancy and comes to rest: every replica is in sync and has the
//! committed records, every voter has the committed metadata, and nothing moves.
//!
//! The operator helps only as the manual says: by lifting throttles, restarting a node whose disk had failed, and
//! giving up the records that a topic's settings did not protect. A repaired disk stays isolated for longer than a
//! round lasts, so in most runs the operator also turns isolation off.

use std::time::Duration;

use odeon_actors::impaired_disks;
use odeon_client::ProblemKind;
use odeon_kernel::Clock;

use super::{at_rest, changes, replicas};
use crate::clustersim::{World, commands, faults};

const TIMEOUT: Duration = Duration::from_secs(45);
/// How long a disk that was slow stays isolated.
const RECOVERY: Duration = Duration::from_secs(35);
/// Longer than the Balancer's interval.
const INTERVAL: Duration = Duration::from_millis(700);

pub async fn check(world: &World) -> Result<(), String> {
    let recovery = if world.setup.awaits_disks { RECOVERY } else { Duration::ZERO };
    let deadline = world.clock.monotonic() + TIMEOUT + recovery;
    for attempt in 1.. {
        faults::heal_and_restart(world).await?;
        for topic in &world.setup.topics {
            let id = world.image().topic(topic.name).map(|found| found.id);
            if id.is_some_and(|id| world.known().written_off.contains(&id)) {
                let _ = world.operator.delete(topic).await;
            }
        }
        world.operator.finish().await;
        if !world.setup.awaits_disks && impaired_disks::exist(&world.image()) {
            world.operator.set_isolation(false).await;
        }
        let before = check_metadata(world);
        world.clock.sleep(INTERVAL).await;
        let mut result =
            before.and_then(|()| check_metadata(world)).and_then(|()| check_copies(world));
        result = result.and_then(|()| at_rest::check_goals(world));
        result = result.and_then(|()| at_rest::check_racks(world));
        if result.is_ok() || attempt % 8 == 0 {
            result = result.and(check_reports(world).await);
        }
        match result {
            Ok(()) => break,
            Err(_) if world.clock.monotonic() < deadline => {}
            Err(problem) => {
                let health = commands::health(&world.cluster).await;
                let messages = health.map(|health| {
                    Vec::from_iter(health.problems.into_iter().map(|one| one.message))
                });
                return Err(format!(
                    "the cluster does not converge: {problem}; health: {messages:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Health must report no loss, except where one is allowed. That one is accepted.
async fn check_reports(world: &World) -> Result<(), String> {
    let health = commands::health(&world.cluster).await.map_err(|error| error.to_string())?;
    let is_loss = |kind| {
        matches!(
            kind,
            ProblemKind::DataLoss | ProblemKind::ReplicaConflict | ProblemKind::CorruptReplica
        )
    };
    let Some(problem) = health.problems.iter().find(|one| is_loss(one.kind)) else {
        return Ok(());
    };
    for one in &problem.partitions {
        let place = (one.topic.to_string(), one.partition);
        if world.known().may_have_lost(&place) {
            let _ = world
                .operator
                .run(&format!("partition accept-loss {}:{} --execute", place.0, place.1))
                .await;
        }
    }
    Err("a loss is reported".to_owned())
}

fn check_metadata(world: &World) -> Result<(), String> {
    let image = world.image();
    if let Some(id) = world.operator.brokers().into_iter().find(|id| !image.is_active(*id)) {
        return Err(format!("node {id} is not active"));
    }
    if impaired_disks::exist(&image) {
        return Err("a disk is still isolated".to_owned());
    }
    for topic in image.topics() {
        for (index, one) in &topic.partitions {
            if !one.has_leader() || one.isr.len() < one.replicas.len() || one.is_reassigning() {
                return Err(format!(
                    "{}-{index} lacks replicas: {}",
                    topic.name,
                    changes::describe(one)
                ));
            }
        }
    }
    for spec in &world.setup.topics {
        let topic =
            image.topic(spec.name).filter(|topic| !world.known().written_off.contains(&topic.id));
        for (index, one) in &topic.ok_or(format!("{} is not recreated", spec.name))?.partitions {
            if !world.operator.intent().factors.contains(&(spec.name, one.replicas.len())) {
                let problem = format!(
                    "{}-{index} has a number of replicas that was never requested: {:?}",
                    spec.name, one.replicas
                );
                world.known().wrong(problem);
            }
        }
    }
    match odeon_actors::balancer_moves::recorded(&image).is_empty() {
        true => Ok(()),
        false => Err("the Balancer keeps moving replicas".to_owned()),
    }
}

fn check_copies(world: &World) -> Result<(), String> {
    let cluster = &world.cluster;
    if world.operator.members() != cluster.running() {
        return Err(format!("{:?} are running", cluster.running()));
    }
    let status = |id| cluster.with_node(id, |node| node.handle().quorum.status());
    let quorum = cluster.controller().and_then(status).ok_or("there is no controller")?;
    let current =
        quorum.voters.iter().filter(|voter| voter.log_end_offset >= quorum.high_watermark);
    if current.count() != world.setup.voters as usize {
        return Err(format!("a voter is missing or behind: {quorum:?}"));
    }
    world.all_places().iter().try_for_each(|place| replicas::check_committed(world, place))
}
