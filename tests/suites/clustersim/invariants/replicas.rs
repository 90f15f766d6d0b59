//! The replicas of a partition become byte-identical. Each node compacts its own log, so compacted replicas only
//! have to agree on the record at each offset, and on the latest value of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::Clock;
use odeon_log::Log;
use odeon_model::{NodeId, TopicPartition};
use odeon_tests::records::{headers, is_intact};

use crate::clustersim::entries::{self, Entries};
use crate::clustersim::{Place, World, money};

/// How long followers may take to catch up.
const TIMEOUT: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 1 << 20;

/// The union of the replicas of each partition.
pub type Logs = BTreeMap<Place, Entries>;

/// Waits until all replicas agree, and returns their records. The clients must have stopped.
pub async fn check(world: &World) -> Result<Logs, String> {
    let mut logs = Logs::new();
    for place in world.all_places() {
        let deadline = world.clock.monotonic() + TIMEOUT;
        let entries = loop {
            match compare(world, &place, i64::MAX) {
                Err(_) if world.clock.monotonic() < deadline => world.pause(200).await,
                result => break result?,
            }
        };
        logs.insert(place, entries);
    }
    Ok(logs)
}

/// Checks that the replicas agree up to the high watermark. Clients may still be writing.
pub fn check_committed(world: &World, place: &Place) -> Result<(), String> {
    let logs = replicas(world, place)?;
    let end = logs.values().map(|log| log.view().high_watermark()).max();
    compare(world, place, end.unwrap_or(0)).map(drop)
}

fn compare(world: &World, place: &Place, end: i64) -> Result<Entries, String> {
    let mut held = BTreeMap::new();
    for (id, log) in replicas(world, place)? {
        let read = read_to(&log, end.min(log.view().log_end()));
        let bytes = Bytes::from(
            read.map_err(|error| format!("{place:?} is unreadable on node {id}: {error}"))?,
        );
        if !is_intact(&bytes) {
            return Err(format!("{place:?} is corrupt on node {id}"));
        }
        held.insert(id, bytes);
    }
    let agreed = match world.is_compacted(place) {
        true => alike(&held, place.0 != money::TOPIC),
        false => identical(&held),
    };
    agreed.map_err(|problem| format!("{place:?}: {problem}"))
}

fn identical(held: &BTreeMap<NodeId, Bytes>) -> Result<Entries, String> {
    let first = held.values().next().ok_or("it has no replica")?;
    if held.values().any(|bytes| bytes != first) {
        let ends: Vec<_> = held.iter().map(|(id, bytes)| (id, bytes.len())).collect();
        return Err(format!("replicas differ: {ends:?} bytes"));
    }
    Ok(entries::read(first))
}

/// Compares compacted replicas, and their keys if `has_table` is set. The keys of a transactional topic can differ,
/// because aborted records stay until they are compacted.
fn alike(held: &BTreeMap<NodeId, Bytes>, has_table: bool) -> Result<Entries, String> {
    let end = |bytes| headers(bytes).last().map_or(0, |last| last.next_offset());
    let ends: BTreeSet<i64> = held.values().map(end).collect();
    if ends.len() != 1 {
        return Err(format!("replicas end at {ends:?}"));
    }
    let logs = held.iter().map(|(id, bytes)| (id, entries::read(bytes)));
    let logs: Vec<(&NodeId, Entries)> = logs.collect();
    let mut all = Entries::new();
    for (id, log) in &logs {
        for (offset, entry) in log {
            let other = all.insert(*offset, entry.clone());
            if let Some(other) = other.filter(|other| other != entry) {
                return Err(format!("{offset} is {entry} on node {id}, and {other}"));
            }
        }
    }
    for (id, log) in logs.iter().filter(|_| has_table) {
        if let Some(difference) = entries::difference(log, &all) {
            return Err(format!("on node {id} {difference}"));
        }
    }
    Ok(all)
}

/// The logs of the running nodes to which the partition is assigned.
fn replicas(world: &World, place: &Place) -> Result<BTreeMap<NodeId, Log>, String> {
    let name = TopicPartition::new(place.0.as_str(), place.1);
    let logs = world.cluster.running().into_iter().filter_map(|id| {
        let image = world.cluster.image(id)?;
        let is_replica = image.partition(&place.0, place.1)?.replicas.contains(&id);
        let log = world
            .cluster
            .with_node(id, |node| node.handle().logs.get(&name))?;
        let log = log.ok_or_else(|| format!("{place:?} has no log on node {id}"));
        is_replica.then(|| Ok((id, log?)))
    });
    logs.collect()
}

/// Reads a log from its start to `end`.
pub fn read_to(log: &Log, end: i64) -> Result<Vec<u8>, String> {
    let (view, reader) = (log.view(), log.reader());
    let (mut next, mut all) = (view.log_start(), Vec::new());
    while next < end {
        let read = reader.read(next, READ_BYTES, end, true);
        let read = read.map_err(|error| error.to_string())?;
        if read.next_offset <= next {
            return Err(format!("a read at offset {next} makes no progress"));
        }
        all.extend_from_slice(&read.records);
        next = read.next_offset;
    }
    Ok(all)
}
