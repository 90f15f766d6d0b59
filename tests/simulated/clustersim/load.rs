//! Simulated idempotent producers, consumers, offset committers and group members. Each retries until it succeeds.

use std::time::Duration;

use odeon_actors::coordinators::coordinator_for;
use odeon_kernel::spawn;
use odeon_model::NodeId;

mod consumers;
pub mod limits;
mod members;
mod records;

use super::{OFFSETS_PARTITIONS, OFFSETS_TOPIC, Place, Working, World};

/// How long a client waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The groups, of the classic and of the consumer protocol.
pub const GROUPS: [&str; 2] = [members::GROUP, consumers::GROUP];
/// The number of members of each group.
pub const MEMBERS: usize = 2;

/// Starts the clients.
pub fn start(world: &World) -> Vec<Working> {
    let mut clients =
        vec![spawn(records::produce(world.clone())), spawn(records::consume(world.clone()))];
    if world.setup.has_groups {
        clients.push(spawn(commit(world.clone())));
        for number in 0..MEMBERS {
            clients.push(spawn(members::run_member(world.clone(), number)));
            clients.push(spawn(consumers::run_member(world.clone(), number)));
        }
    }
    clients
}

fn any_node(world: &World) -> Option<NodeId> {
    let running = world.cluster.running_brokers();
    world.pick(&running).copied()
}

/// Commits increasing offsets, and checks the committed offset.
async fn commit(world: World) {
    let (name, group) = ("committer", "positions".to_owned());
    world.known().progresses(name);
    let mut client = world.cluster.client(name).with_request_timeout(REQUEST_TIMEOUT);
    let place: Place = world.group_places()[0].clone();
    let key = (group.clone(), place.clone());
    let home = coordinator_for(&group, OFFSETS_PARTITIONS);
    let home: Place = (OFFSETS_TOPIC.to_owned(), home);
    while !world.is_over() {
        world.pause(world.setup.pause_ms).await;
        let Some(via) = any_node(&world) else {
            continue;
        };
        world.known().counts.operations += 2;
        let Ok(coordinator) = client.find_coordinator(via, &group).await else {
            continue;
        };
        let before = world.known().commits.get(&key).copied().unwrap_or_default();
        if world.rng.below(2) == 0 {
            let epoch = world.leads(coordinator, &home);
            let found = client.committed(coordinator, &group, &place.0, place.1).await;
            let is_current = epoch.is_some() && world.leads(coordinator, &home) == epoch;
            if let Ok(found) = found {
                let mut known = world.known();
                super::invariants::commits::check_now(&mut known, &key, before, found, is_current);
            }
            continue;
        }
        let offset = before.tried + 1;
        world.known().commits.entry(key.clone()).or_default().tried = offset;
        let committed = client.commit(coordinator, &group, None, (&place.0, place.1, offset)).await;
        if committed.is_ok() {
            world.announce_ack(coordinator, &home);
            let mut known = world.known();
            known.commits.entry(key.clone()).or_default().acknowledged = Some(offset);
            known.counts.commits += 1;
            known.progresses(name);
        }
    }
}
