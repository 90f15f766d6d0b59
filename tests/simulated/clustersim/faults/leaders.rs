//! Faults that hit the leader of a partition or of the quorum right after an acknowledgement.

use std::time::Duration;

use odeon_kernel::Clock;
use odeon_model::{NodeId, TopicPartition};

use super::super::{Place, World};
use super::machines::restart_within;
use super::{DEADLINE, heal_later, paths};

/// How long to wait for a follower to get ahead of its leader's disk.
const AHEAD: Duration = Duration::from_secs(1);
/// How long the monitor uses its short interval after the quorum's leader fails.
const FAST_CHECKS: Duration = Duration::from_secs(2);

/// Isolates a leader for longer than its session, and sometimes kills its actor meanwhile. Its stale requests reach the
/// controller after a successor was elected.
pub async fn cut_off(world: &World) {
    let Some((id, place)) = world.next_ack().await else {
        return;
    };
    world.cluster.isolate(id);
    world.cluster.note(|| format!("node {id}, which leads {place:?}, is cut off"));
    if world.rng.below(3) == 0 {
        world.pause(1_000).await;
        end_replica(world, id, &place).await;
    }
    world.clock.sleep(Duration::from_millis(1_500 + world.rng.below(3_500))).await;
    super::heal(world);
}

/// Kills a leader's actor while a follower has records that the leader has not synced.
pub async fn ends_unsynced(world: &World) {
    let Some((id, place)) = world.next_ack().await else {
        return;
    };
    let slow = Duration::from_millis(50 + world.rng.below(300));
    world.cluster.slow_disk(id, Some(slow));
    heal_later(world, 2_000);
    let until = world.clock.monotonic() + AHEAD;
    while !others_are_ahead(world, id, &place) {
        if world.clock.monotonic() > until || world.is_over() {
            return;
        }
        world.pause(5).await;
    }
    end_replica(world, id, &place).await;
}

/// Whether a follower has something that the leader does not have on its disk.
fn others_are_ahead(world: &World, leader: NodeId, place: &Place) -> bool {
    let name = TopicPartition::new(place.0.as_str(), place.1);
    let ends = |id: NodeId| {
        let ends = world.cluster.with_node(id, |node| {
            let log = node.handle().logs.get(&name)?;
            Some((log.view().flushed(), log.view().log_end()))
        });
        ends.flatten()
    };
    let Some((flushed, _)) = ends(leader) else {
        return false;
    };
    let others = world.cluster.running().into_iter();
    let mut others = others.filter(|id| *id != leader);
    others.any(|id| ends(id).is_some_and(|(_, log_end)| log_end > flushed))
}

/// Kills the actor of a replica.
async fn end_replica(world: &World, id: NodeId, place: &Place) {
    let supervisor = world.cluster.with_node(id, |node| node.supervisor().clone());
    let Some(supervisor) = supervisor else {
        return;
    };
    let Ok(tree) = supervisor.tree(1_000, DEADLINE).await else {
        return;
    };
    let (mut all, name) = (Vec::new(), format!("/{}-{}", place.0, place.1));
    paths(&tree, "", &mut all);
    if let Some(path) = all.iter().find(|path| path.ends_with(&name)) {
        world.cluster.note(|| format!("node {id}: {path} is killed"));
        let _ = supervisor.kill(path, DEADLINE).await;
    }
}

/// The quorum's leader fails or is isolated right after it has acknowledged a change.
pub async fn controller(world: &World) {
    let Some(leader) = world.cluster.controller() else {
        return;
    };
    let running = world.cluster.running();
    let others: Vec<NodeId> = running.into_iter().filter(|id| *id != leader).collect();
    if let Some(slow) = world.pick(&others).filter(|_| world.rng.below(2) == 0) {
        // This node then receives entries long before it has synced them.
        let by = Duration::from_millis(20 + world.rng.below(200));
        world.cluster.slow_disk(*slow, Some(by));
        heal_later(world, 3_000);
    }
    let topic = world.setup.topics[0].name;
    let mut client = world.cluster.client("operator").with_request_timeout(DEADLINE);
    let value = (60_000 + world.rng.below(60_000)).to_string();
    let set = client.set_topic_config(leader, topic, "max.message.bytes", &value);
    if set.await.is_err() || !world.cluster.is_on(leader) {
        return;
    }
    if let Some(image) = world.cluster.image(leader) {
        let mut known = world.known();
        known.acknowledged_index = known.acknowledged_index.max(image.position().index);
        known.fast_checks_until = world.clock.monotonic() + FAST_CHECKS;
    }
    world.cluster.note(|| format!("node {leader}, the controller, goes down"));
    match world.rng.below(4) {
        0 => {
            world.cluster.isolate(leader);
            world.clock.sleep(Duration::from_secs(5)).await;
            return super::heal(world);
        }
        1 => world.cluster.kill(leader),
        _ => world.cut_power(leader, true),
    }
    restart_within(world, leader, 600);
}
