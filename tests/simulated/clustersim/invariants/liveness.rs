//! Partitions serve without a fault, after the faults, and whenever health says so.

use std::time::Duration;

use odeon_client::ProblemKind;
use odeon_kernel::Clock;

use super::changes;
use crate::clustersim::topics::TIERED;
use crate::clustersim::{Place, World, commands};

/// The longest time between two writes without a fault: a producer's pause, a change of leader and the retries.
const LEADER_CHANGE: Duration = Duration::from_secs(4);
/// How long health may overlook a partition that does not serve, and a client may take to recover.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Describes a partition that has acknowledged no write since a time.
fn unwritten(world: &World, since: Duration) -> Option<String> {
    let (image, places) = (world.image(), world.places());
    let known = world.known();
    let place = places.iter().find(|place| known.written_at[*place] < since)?;
    let state = changes::describe(image.partition(&place.0, place.1)?);
    Some(format!("{place:?} accepts no write ({:?}): {state}", known.write_errors.get(place)))
}

/// Without a fault, no action of the operator or the Balancer interrupts a partition for long.
pub fn check_calm(world: &World) {
    let since = world.clock.monotonic().saturating_sub(LEADER_CHANGE);
    let is_calm = world.known().calm_since.is_some_and(|calm| calm <= since);
    if is_calm && let Some(problem) = unwritten(world, since) {
        world.known().wrong(format!("without a fault, {problem}"));
    }
}

/// Waits until every partition serves, or health reports a problem.
pub async fn check_health(world: &World) -> Result<(), String> {
    let since = world.clock.monotonic();
    loop {
        let is_written = || unwritten(world, since).map_or(Ok(()), Err);
        let mut result = world.eventually(Duration::from_secs(1), is_written).await;
        for place in world.places() {
            if result.is_ok()
                && world.ever(&place, TIERED)
                && read_oldest(world, &place).await.is_none()
            {
                result = Err(format!("the history of {place:?} is unreadable"));
                world.clock.sleep(Duration::from_secs(1)).await;
            }
        }
        let Err(problem) = result else { return Ok(()) };
        if !is_healthy(world).await && world.known().calm_since.is_none() {
            return Ok(());
        }
        if world.clock.monotonic() > since + TIMEOUT {
            return Err(format!("health reports nothing, and {problem}"));
        }
    }
}

/// Checks throughout a run that no partition rejects writes for [`TIMEOUT`] while health reports nothing.
pub async fn watch_health(world: World) {
    let mut reported_at = world.clock.monotonic();
    while !world.is_over() {
        let now = world.clock.monotonic();
        // A health check is expensive, so it runs only while a partition is suspect.
        if unwritten(&world, now.saturating_sub(LEADER_CHANGE)).is_some() {
            if !Box::pin(is_healthy(&world)).await {
                reported_at = world.clock.monotonic();
            } else if now >= reported_at + TIMEOUT
                && let Some(problem) = unwritten(&world, now - TIMEOUT)
            {
                world.known().wrong(format!("health reports nothing, and {problem}"));
            }
        }
        world.clock.sleep(LEADER_CHANGE).await;
    }
}

async fn is_healthy(world: &World) -> bool {
    let health = commands::health(&world.cluster).await;
    health.is_ok_and(|health| {
        health
            .problems
            .iter()
            .all(|one| matches!(one.kind, ProblemKind::NearLimit | ProblemKind::RackSpread))
    })
}

async fn read_oldest(world: &World, (topic, index): &Place) -> Option<()> {
    let (leader, _) = world.cluster.leader_of(topic, *index).filter(|(id, _)| *id > 0)?;
    let mut client = world.cluster.client("checker");
    let start = client.offset(leader, topic, *index, -2).await.ok()?;
    let (set, end) = client.fetch_set(leader, (topic, *index), start, 500).await.ok()?;
    (!set.is_empty() || start == end).then_some(())
}

/// Waits until every client has made progress.
pub async fn check(world: &World) -> Result<(), String> {
    let (before, since) = (world.known().progress.clone(), world.clock.monotonic());
    let has_progressed = || {
        let stuck = before.iter().find(|(name, count)| world.known().progress[*name] == **count);
        let stuck = stuck.map(|(name, _)| format!("{name} makes no progress"));
        unwritten(world, since)
            .or(stuck)
            .map_or(Ok(()), |problem| Err(format!("after the faults, {problem}")))
    };
    world.eventually(TIMEOUT, has_progressed).await
}
