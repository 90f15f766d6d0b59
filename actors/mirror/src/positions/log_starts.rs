//! Frees what the source has deleted, without waiting for a round of positions.
//!
//! A log start does not pass an outdated position, because the group's output for those records may not be copied yet.
//! The exception is a full disk, with which that output would never arrive. `failover` names such a position.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::{ClientError, Isolation, LogDir, OffsetSpec};
use odeon_model::mirror::{MirrorAppend, MirrorState};
use odeon_model::{ErrorCode, TopicId, disk_headroom_bytes};

use super::INTERVAL;
use super::coordinators::{Group, Positions};
use super::groups::Groups;
use crate::copier::{Assignment, Assignments, Copier};
use crate::endpoint::{EARLIEST, Endpoint};
use crate::progress::{Area, Progress, request_problem};
use crate::target::{Append, partitions};
use crate::{Mirror, Offsets};

const LOG_DIRS_TIMEOUT: Duration = Duration::from_secs(5);

/// Raises the log starts every five seconds, except those of position topics. Never returns.
pub(super) async fn run(mirror: Mirror, copier: Copier, progress: Progress) {
    let groups = Groups::new(&mirror);
    loop {
        mirror.clock().sleep(INTERVAL).await;
        if let Some(assigned) = copier.assignments() {
            let error = Box::pin(follow(&mirror, &groups, &assigned, &progress)).await.err();
            let action = "free the records that the source has deleted";
            let problem = error.map(|error| request_problem(None, action, &error));
            progress.set_problems(Area::LogStarts, Vec::from_iter(problem));
        }
    }
}

async fn follow(
    mirror: &Mirror,
    groups: &Groups,
    assigned: &Assignments,
    progress: &Progress,
) -> Result<(), ClientError> {
    let (mut assigned, held) = (assigned.clone(), progress.position_topics());
    assigned.topics.retain(|name, topic| !topic.keeps_records && !held.contains(name));
    let mut starts = read(&mirror.source, &assigned, |topic| topic.source.topic_id).await?;
    starts.retain(|_, start| *start > 0);
    if starts.is_empty() {
        return Ok(());
    }
    let current = read(&mirror.target.endpoint, &assigned, |topic| topic.copy_id).await?;
    starts.retain(|one, start| current.get(one).is_some_and(|own| *own < *start));
    if starts.is_empty() {
        return Ok(());
    }
    let is_stuck = progress.has_problems(Area::Copier) && is_full(mirror).await?;
    if !is_stuck {
        let mut mirrored = mirror.target.groups(&mirror.config).await?;
        mirrored.retain(|one| one.state.is_read_only() && one.source == mirror.source.id);
        let mut at_source = groups.read(&mirrored, false).await?;
        at_source.retain(|one| mirrored.binary_search_by(|copy| copy.id.cmp(&one.id)).is_ok());
        for copy in groups.pair(at_source, &mirrored).await? {
            if let Some(error) = copy.existing.group.as_ref().and_then(|one| one.error.clone()) {
                return Err(error);
            }
            hold_back(&mut starts, &copy.source, copy.existing.positions());
        }
        starts.retain(|one, start| current[one] < *start);
    }
    raise(mirror, &assigned, starts).await
}

/// Reads log starts. It leaves out the partitions that are offline or recreated, which the copier reports.
async fn read(
    cluster: &Endpoint,
    assigned: &Assignments,
    id: fn(&Assignment) -> TopicId,
) -> Result<Offsets, ClientError> {
    let names = Vec::from_iter(assigned.topics.keys().map(String::as_str));
    let (metadata, mut leaders) = (cluster.metadata(names).await?, BTreeMap::new());
    for (name, topic) in &assigned.topics {
        for one in partitions(name, topic.partition_count) {
            let leader = metadata.leader(&one).ok().filter(|leader| leader.topic_id == id(topic));
            leaders.extend(leader.map(|leader| (one, leader)));
        }
    }
    let starts = cluster.offsets_once(&leaders, EARLIEST).await.into_iter();
    Ok(starts.filter_map(|(one, start)| Some((one, start.ok()?))).collect())
}

/// Lowers `starts` to the `copied` positions that the `source`'s group has passed, or may have.
fn hold_back(starts: &mut Offsets, source: &Group, copied: &Positions) {
    for (one, position) in copied {
        let has_moved = source.positions.get(one).is_some_and(|now| now.offset > position.offset);
        if let Some(start) = starts.get_mut(one).filter(|_| has_moved || source.error.is_some()) {
            *start = position.offset.min(*start);
        }
    }
}

async fn is_full(mirror: &Mirror) -> Result<bool, ClientError> {
    let (target, append_bytes) = (&mirror.target.endpoint, mirror.config.buffer_bytes as u64);
    let dirs = Box::pin(target.admin().log_dirs(None, LOG_DIRS_TIMEOUT)).await?;
    let sizes = |dir: LogDir| dir.usable_bytes.zip(dir.total_bytes);
    let mut sizes = dirs.into_values().flatten().flatten().filter_map(sizes);
    Ok(sizes.any(|(free, total)| lacks_space(free, total, append_bytes)))
}

/// A node rejects an append that would reach its headroom, so a full disk has more free space than that.
fn lacks_space(free: u64, total: u64, append_bytes: u64) -> bool {
    free.saturating_sub(append_bytes) < disk_headroom_bytes(total)
}

/// Raises the log starts of the copies that do not keep their records.
pub(super) async fn raise(
    mirror: &Mirror,
    assigned: &Assignments,
    starts: Offsets,
) -> Result<(), ClientError> {
    let appends = Vec::from_iter(starts.iter().filter_map(|(one, start)| {
        let topic =
            assigned.topics.get(&*one.topic).filter(|topic| !topic.keeps_records && *start > 0)?;
        let probe = MirrorAppend::probe(MirrorState::Copying, topic.source.clone());
        let tag = MirrorAppend { log_start: *start, ..probe };
        Some(Append { partition: one.clone(), tag, batches: bytes::Bytes::new() })
    }));
    if appends.is_empty() {
        return Ok(());
    }
    let (mut outcome, mut unwritable) = (Ok(()), Vec::new());
    for (one, result) in mirror.target.append_once(&appends).await? {
        match result.as_ref().err().and_then(ClientError::code) {
            // It was sealed or promoted meanwhile.
            Some(odeon_model::mirror::WRONG_STATE) => {}
            // Full followers leave the ISR. The leader has checked the topic's state before it found that.
            Some(ErrorCode::NotEnoughReplicas) => unwritable.push(one),
            _ => outcome = outcome.and(result.map(drop)),
        }
    }
    if !unwritable.is_empty() {
        let target = &mirror.target.endpoint;
        let mut before =
            target.offsets(&unwritable, OffsetSpec::Latest, Isolation::ReadUncommitted).await?;
        before.iter_mut().for_each(|(one, end)| *end = starts[one].min(*end));
        Box::pin(target.admin().delete_records(&before)).await?;
    }
    outcome
}

#[cfg(test)]
mod tests {
    use odeon_client::CommittedOffset;
    use odeon_model::TopicPartition;

    use super::*;

    #[test]
    fn a_disk_is_full_if_an_append_does_not_fit_whatever_its_size() {
        assert!(lacks_space(6_144_000, 100 << 20, 1 << 20));
        assert!(!lacks_space(10 << 30, 1 << 40, 32 << 20));
    }

    #[test]
    fn only_an_outdated_position_holds_a_log_start_back() {
        let one = TopicPartition::new("t", 0);
        let at = |offset| Positions::from([(one.clone(), CommittedOffset::at(offset))]);
        let start = |copied, positions, error| {
            let mut starts = Offsets::from([(one.clone(), 50)]);
            hold_back(&mut starts, &Group { positions, error, ..Group::default() }, &at(copied));
            starts[&one]
        };
        assert_eq!(start(10, at(70), None), 10);
        assert_eq!(start(60, at(70), None), 50);
        assert_eq!(start(10, at(10), None), 50);
        assert_eq!(start(10, Positions::new(), None), 50);
        assert_eq!(start(10, Positions::new(), Some(ClientError::Closed)), 10);
    }
}
