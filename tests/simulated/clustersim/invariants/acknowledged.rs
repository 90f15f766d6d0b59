//! Every record that was acknowledged or read is still at its offset. In a compacted log, each key has the newest of
//! those values.

use odeon_kernel::Clock;

use crate::clustersim::entries::{self, Entries};
use crate::clustersim::faults::Fault;
use crate::clustersim::invariants::replicas::{Logs, replicas};
use crate::clustersim::topics::{EXPIRY, RETENTION};
use crate::clustersim::{Place, World};

/// The most that a record takes in a log, apart from its value.
const RECORD_OVERHEAD_BYTES: usize = 80;

pub fn check(world: &World, logs: &Logs) -> Result<(), String> {
    let mut records = world.known().records.clone();
    for place in world.all_places() {
        let start = checked_start(world, &place)?;
        records.entry(place).or_default().retain(|offset, _| *offset >= start);
    }
    let known = world.known();
    for (place, records) in &records {
        let log = logs.get(place).ok_or(format!("{place:?} is gone"))?;
        for (offset, value) in records {
            let acknowledged =
                known.acknowledged.get(place).is_some_and(|offsets| offsets.contains(offset));
            let how = match acknowledged {
                true => "acknowledged",
                false => "read",
            };
            match log.get(offset) {
                Some(found) if found == value => {}
                Some(found) => {
                    return Err(format!("{place:?} at {offset}: {found}, and {value} was {how}"));
                }
                None if world.is_compacted(place) => {}
                None => {
                    return Err(format!("{place:?} at {offset}: {value} was {how}, and is lost"));
                }
            }
        }
        if world.is_compacted(place) {
            check_keys(place, log, records)?;
        }
    }
    Ok(())
}

/// Returns a partition's log start, if the operator's deletions or the topic's retention explain it.
fn checked_start(world: &World, place: &Place) -> Result<i64, String> {
    let logs = replicas(world, place)?;
    let log = logs.values().max_by_key(|log| log.view().log_start()).ok_or("no replica runs")?;
    let (start, end) = (log.view().log_start(), log.view().log_end());
    let retained_bytes = (end - start) as usize * (world.setup.value_bytes + RECORD_OVERHEAD_BYTES);
    let has_expired = world.ever(place, RETENTION)
        && retained_bytes >= RETENTION.1.parse::<usize>().unwrap()
        || world.ever(place, EXPIRY) && is_older_than_retention(world, place, start);
    if world.known().may_have_lost(place) {
        return Ok(start);
    }
    let intent = world.operator.intent();
    if start > intent.deleted_before.get(place).copied().unwrap_or(0) && !has_expired {
        return Err(format!(
            "{place:?} has only {start}..{end}; the rest was not deleted, and is lost"
        ));
    }
    match intent.confirmed_starts.get(&(log.topic_id(), place.1)) {
        Some(deleted) if start < *deleted => {
            Err(format!("{place:?}: the deleted records {start}..{deleted} have returned"))
        }
        _ => Ok(start),
    }
}

/// Whether some node's clock may have shown that the acknowledged records before `start` have expired.
fn is_older_than_retention(world: &World, place: &Place, start: i64) -> bool {
    let limit_ms = world.cluster.node_clock(1).now_ms() - EXPIRY.1.parse::<i64>().unwrap();
    let known = world.known();
    let mut removed = known.timestamps_ms.get(place).into_iter().flat_map(|all| all.range(..start));
    known.faults.contains(&Fault::ClockJump) || removed.all(|(_, at_ms)| *at_ms <= limit_ms)
}

/// Checks that no known record is newer than its key's value in the log.
fn check_keys(place: &Place, log: &Entries, known: &Entries) -> Result<(), String> {
    let mut all = log.clone();
    all.extend(known.clone());
    match entries::difference(log, &all) {
        None => Ok(()),
        Some(difference) => Err(format!("{place:?}: {difference}")),
    }
}
