//! Simulated idempotent producers, consumers, offset committers and group members. Each retries until it succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_actors::coordinators::coordinator_for;
use odeon_kernel::spawn;
use odeon_model::{ErrorCode, NodeId};
use odeon_tests::ClusterClient;
use odeon_tests::cluster::ops::{Tried, Trouble};
use odeon_tests::records::{headers, is_intact};

mod consumers;
mod members;

use super::{OFFSETS_PARTITIONS, OFFSETS_TOPIC, Place, Suite, Working, World, entries};

/// How long a client waits for a response.
const ANSWER: Duration = Duration::from_secs(5);
/// The number of attempts after which a producer abandons its batch and gets a new id.
const ATTEMPTS: u32 = 400;
/// The groups, of the classic and of the consumer protocol.
pub const GROUPS: [&str; 2] = [members::GROUP, consumers::GROUP];
/// The number of members of each group.
pub const MEMBERS: usize = 2;
/// The number of keys in use at a time.
const KEYS: u64 = 20;

/// Starts the clients.
pub fn start(world: &World) -> Vec<Working> {
    let [producers, readers, group_members] = match world.setup.suite {
        Suite::Storage => [2, 1, 0],
        Suite::Queues => [1, 0, 0],
        _ => [3, 2, MEMBERS],
    };
    let mut clients = Vec::new();
    for number in 0..producers {
        clients.push(spawn(produce(world.clone(), number)));
    }
    for number in 0..readers {
        clients.push(spawn(consume(world.clone(), number)));
    }
    for number in 0..readers {
        clients.push(spawn(commit(world.clone(), number)));
    }
    for number in 0..group_members {
        clients.push(spawn(members::take_part(world.clone(), number)));
        clients.push(spawn(consumers::take_part(world.clone(), number)));
    }
    clients
}

/// The state of an idempotent producer with one producer id.
struct Producer {
    id: (i64, i16),
    sequences: BTreeMap<Place, i32>,
    routes: Routes,
}

/// Produces to all partitions.
async fn produce(world: World, number: usize) {
    let name = format!("producer-{number}");
    let mut client = world.cluster.client(&name).answers_within(ANSWER);
    let mut numbers: BTreeMap<Place, u64> = BTreeMap::new();
    let places = world.places();
    while !world.is_over() {
        let Some(id) = begin(&world, &mut client).await else {
            continue;
        };
        let mut producer = Producer {
            id,
            sequences: BTreeMap::new(),
            routes: Routes::new(),
        };
        while !world.is_over() {
            world
                .pause(if world.setup.suite == Suite::Queues {
                    400
                } else {
                    150
                })
                .await;
            let place = world.pick(&places).unwrap().clone();
            let first = *numbers.get(&place).unwrap_or(&0);
            let count = 1 + world.rng.below(3);
            let entry = |n| entry(&world, &place, number, n);
            let entries: Vec<String> = (first..first + count).map(entry).collect();
            numbers.insert(place.clone(), first + count);
            if !produce_one(&world, &mut client, &mut producer, &place, &entries).await {
                break;
            }
            world.known().progresses(&name);
        }
    }
}

/// Returns a producer's record with this number. A key is used for a while and then never again, so that later writes
/// do not hide a wrong value.
fn entry(world: &World, place: &Place, producer: usize, number: u64) -> String {
    if world.setup.suite == Suite::Queues {
        // Dead letters are recognized by their contents, so these are unique across partitions.
        return format!("{}={number}", place.1);
    }
    let key = (number / 3).saturating_sub(world.rng.below(KEYS));
    match world.is_compacted(place) && world.rng.below(4) == 0 {
        true => format!("{producer}-{key}="),
        false => format!("{producer}-{key}={producer}.{number}"),
    }
}

async fn begin(world: &World, client: &mut ClusterClient) -> Option<(i64, i16)> {
    let Some(via) = any_node(world) else {
        world.pause(50).await;
        return None;
    };
    world.known().counts.operations += 1;
    match client.init_producer(via).await {
        Ok(id) => {
            let mut known = world.known();
            if !known.producer_ids.insert(id.0) {
                known.wrong(format!("the producer id {} is given out twice", id.0));
            }
            Some(id)
        }
        Err(_) => {
            world.pause(50).await;
            None
        }
    }
}

fn any_node(world: &World) -> Option<NodeId> {
    let running = world.cluster.running();
    world.pick(&running).copied()
}

/// A client's cache of partition leaders. An error removes the entry.
type Routes = BTreeMap<Place, NodeId>;

/// Returns a partition's leader from the cache, or from any node's metadata.
async fn leader(
    world: &World,
    client: &mut ClusterClient,
    routes: &mut Routes,
    place: &Place,
) -> Option<NodeId> {
    if let Some(known) = routes.get(place) {
        return Some(*known);
    }
    let via = any_node(world)?;
    world.known().counts.operations += 1;
    let found = client.find_leader(via, &place.0, place.1).await.ok()?;
    routes.insert(place.clone(), found);
    Some(found)
}

/// Produces one batch. Returns `false` if the batch and the producer id were abandoned.
async fn produce_one(
    world: &World,
    client: &mut ClusterClient,
    producer: &mut Producer,
    place: &Place,
    entries: &[String],
) -> bool {
    let sequence = *producer.sequences.get(place).unwrap_or(&0);
    let batch = entries::batch((producer.id.0, producer.id.1, sequence), entries);
    for _ in 0..ATTEMPTS {
        if world.is_over() {
            return false;
        }
        let Some(leader) = leader(world, client, &mut producer.routes, place).await else {
            world.pause(50).await;
            continue;
        };
        world.known().counts.operations += 1;
        let answer = client
            .produce(leader, &place.0, place.1, batch.clone())
            .await;
        match answer {
            Ok(_) => world.promise(leader, place),
            Err(_) => drop(producer.routes.remove(place)),
        }
        if let Some(done) = heard(world, producer, place, entries, answer) {
            return done;
        }
        world.pause(60).await;
    }
    false
}

/// Records a response. Returns whether the batch was written, or `None` for a retry.
fn heard(
    world: &World,
    producer: &mut Producer,
    place: &Place,
    entries: &[String],
    answer: Tried<i64>,
) -> Option<bool> {
    let name = (producer.id, place, entries);
    world.cluster.note(|| format!("{name:?} {answer:?}"));
    let sequence = *producer.sequences.get(place).unwrap_or(&0);
    let mut known = world.known();
    match answer {
        Ok(base) => {
            for (offset, entry) in (base..).zip(entries) {
                known.lies_at(place, offset, entry, "acknowledged as");
                let acknowledged = known.acknowledged.entry(place.clone()).or_default();
                acknowledged.insert(offset);
            }
            known.counts.acknowledged += entries.len() as u64;
            let next = sequence + entries.len() as i32;
            producer.sequences.insert(place.clone(), next);
            Some(true)
        }
        Err(Trouble::Code(
            code @ (ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::DuplicateSequenceNumber
            | ErrorCode::UnknownProducerId),
        )) => {
            // The producer has one batch in flight, so the partition must have lost its state.
            let what = format!("{place:?}: {entries:?} in sequence got {}", code.name());
            known.wrong(what);
            Some(false)
        }
        Err(Trouble::Code(ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)) => {
            known.counts.stale_refused += 1;
            None
        }
        Err(_) => None,
    }
}

/// Reads all partitions from their beginning on.
async fn consume(world: World, number: usize) {
    let name = format!("consumer-{number}");
    let mut client = world.cluster.client(&name).answers_within(ANSWER);
    let mut next: BTreeMap<Place, i64> = BTreeMap::new();
    let mut routes = Routes::new();
    let places = world.places();
    while !world.is_over() {
        world.pause(100).await;
        let place = world.pick(&places).unwrap().clone();
        let from = *next.get(&place).unwrap_or(&0);
        let Some(leader) = leader(&world, &mut client, &mut routes, &place).await else {
            continue;
        };
        world.known().counts.operations += 1;
        let answer = client
            .fetch_set(leader, (&place.0, place.1), from, 200)
            .await;
        let mut known = world.known();
        match answer {
            // Like Kafka, a node leaves the checksums of fetched batches to the client.
            Ok((set, _)) if !known.storage_faults.is_empty() && !is_intact(&set) => {}
            Ok((set, _)) => {
                for (offset, entry) in entries::read(&set).range(from..) {
                    known.lies_at(&place, *offset, entry, "read as");
                    known.counts.read += 1;
                }
                // Compaction leaves batches without records.
                if let Some(last) = headers(&set).last() {
                    next.insert(place, last.next_offset());
                }
                known.progresses(&name);
            }
            Err(Trouble::Code(ErrorCode::OffsetOutOfRange)) => {
                let what =
                    format!("{place:?}: {name} had read up to {from}, which node {leader} lacks");
                world.cluster.note(|| what.clone());
                known.wrong(what);
            }
            Err(_) => drop(routes.remove(&place)),
        }
    }
}

/// Commits increasing offsets, and checks the committed offset.
async fn commit(world: World, number: usize) {
    let name = format!("committer-{number}");
    let group = format!("group-{number}");
    let mut client = world.cluster.client(&name).answers_within(ANSWER);
    let place: Place = world.places()[0].clone();
    let key = (group.clone(), place.clone());
    let home = coordinator_for(&group, OFFSETS_PARTITIONS);
    let home: Place = (OFFSETS_TOPIC.to_owned(), home);
    while !world.is_over() {
        world.pause(400).await;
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
            let found = client
                .committed(coordinator, &group, &place.0, place.1)
                .await;
            let is_it = epoch.is_some() && world.leads(coordinator, &home) == epoch;
            if let Ok(found) = found {
                let mut known = world.known();
                super::invariants::commits::check_now(&mut known, &key, before, found, is_it);
            }
            continue;
        }
        let offset = before.tried + 1;
        world.known().commits.entry(key.clone()).or_default().tried = offset;
        let committed = client
            .commit(coordinator, &group, None, (&place.0, place.1, offset))
            .await;
        if committed.is_ok() {
            world.promise(coordinator, &home);
            let mut known = world.known();
            known.commits.entry(key.clone()).or_default().acknowledged = Some(offset);
            known.counts.commits += 1;
            known.progresses(&name);
        }
    }
}
