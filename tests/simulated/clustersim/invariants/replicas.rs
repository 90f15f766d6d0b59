//! The replicas of a partition become byte-identical. Each node compacts its own log, so compacted replicas only
//! have to agree on the record at each offset, and on the latest value of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::Clock;
use odeon_log::Log;
use odeon_model::NodeId;
use odeon_tests::records::{headers, is_intact};

use crate::clustersim::entries::{self, Entries};
use crate::clustersim::topics::{EXPIRY, RETENTION, TIERED};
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
        let (start, mut entries) =
            world.eventually(TIMEOUT, || compare(world, &place, i64::MAX)).await?;
        if start > 0 {
            entries.extend(fetch_before(world, &place, start).await?);
        }
        logs.insert(place, entries);
    }
    Ok(logs)
}

/// Reads the records before `end` as a consumer does, because some are only in the store.
async fn fetch_before(world: &World, place: &Place, end: i64) -> Result<Entries, String> {
    let (mut client, deadline) =
        (world.cluster.client("checker"), world.clock.monotonic() + TIMEOUT);
    let (mut next, mut all) = (0, Entries::new());
    loop {
        let leader = world.cluster.topic(&place.0).leader(place.1).await;
        next = next.max(client.offset(leader, &place.0, place.1, -2).await.unwrap_or(0));
        if next >= end {
            return Ok(all);
        }
        match client.fetch_set(leader, (&place.0, place.1), next, 200).await {
            Ok((set, _)) if !set.is_empty() => {
                all.extend(entries::read(&set).split_off(&next));
                next = headers(&set).last().map_or(next, |last| last.next_offset());
            }
            _ if world.clock.monotonic() < deadline => world.pause(500).await,
            result => return Err(format!("{place:?} is unreadable at {next}: {result:?}")),
        }
    }
}

/// Checks that the replicas agree up to the high watermark. Clients may still be writing.
pub fn check_committed(world: &World, place: &Place) -> Result<(), String> {
    let logs = replicas(world, place)?;
    let end = logs.values().map(|log| log.view().high_watermark()).max();
    let (start, log) = compare(world, place, end.unwrap_or(0))?;
    if world.setup.has_short_retention {
        return Ok(());
    }
    // Until a tombstone expires, only a later record with its key replaces it.
    let known = world.known();
    let records = known.records.get(place).into_iter().flat_map(|records| records.range(start..));
    for (offset, tombstone) in records.filter(|(_, entry)| entry.ends_with('=')) {
        if !log.range(*offset..).any(|(_, entry)| entry.starts_with(tombstone.as_str())) {
            return Err(format!("{place:?}: the tombstone at {offset} is removed early"));
        }
    }
    Ok(())
}

/// Returns the offset from which all replicas have the log on their disks, and the records from there to `end`.
fn compare(world: &World, place: &Place, end: i64) -> Result<(i64, Entries), String> {
    let (logs, mut held) = (replicas(world, place)?, BTreeMap::new());
    let start = logs.values().map(local_start).max().unwrap_or(0);
    if !world.ever(place, TIERED)
        && !world.ever(place, RETENTION)
        && !world.ever(place, EXPIRY)
        && logs.values().any(|log| {
            local_start(log) < start && !missed_failed_deletion(world, place, log, start)
        })
    {
        return Err(format!("{place:?}: replicas differ: only some start at {start}"));
    }
    for (id, log) in logs {
        let read = read(&log, start, end.min(log.view().log_end()));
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
    let mut entries = agreed.map_err(|problem| format!("{place:?}: {problem}"))?;
    Ok((start, entries.split_off(&start)))
}

/// Whether a replica may have records before `start` because their deletion failed, and reached only a former leader.
fn missed_failed_deletion(world: &World, place: &Place, log: &Log, start: i64) -> bool {
    let intent = world.operator.intent();
    let requested = intent.deleted_before.get(place).copied().unwrap_or(0);
    let confirmed = intent.confirmed_starts.get(&(log.topic_id(), place.1));
    start <= requested && confirmed.is_none_or(|offset| local_start(log) >= *offset)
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

/// The logs of the nodes to which the partition is assigned.
pub fn replicas(world: &World, place: &Place) -> Result<BTreeMap<NodeId, Log>, String> {
    let image = world.image();
    let partition = image.partition(&place.0, place.1).ok_or(format!("{place:?} is gone"))?;
    let log_of = |id: &NodeId| match world.cluster.log(*id, &place.0, place.1) {
        Some(log) => Ok((*id, log)),
        None => Err(format!("{place:?} has no log on node {id}")),
    };
    partition.replicas.iter().map(log_of).collect()
}

/// The first offset that can be read from a replica's disk.
pub fn local_start(log: &Log) -> i64 {
    log.view().log_start().max(log.view().local_start())
}

/// Reads the batches from `start` to `end`.
pub fn read(log: &Log, start: i64, end: i64) -> Result<Vec<u8>, String> {
    let (reader, mut next, mut all) = (log.reader(), start, Vec::new());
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
