//! Copies batches between two topics of the target, at the same offsets, and verifies the result.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, MirrorAppend, MirrorSource, MirrorState};
use odeon_model::{Offset, TopicId, TopicPartition};

use crate::MirrorError;
use crate::copier::tail::Comparison;
use crate::endpoint::group;
use crate::known_stop::KnownStop;
use crate::positions::transitions::{Release, release};
use crate::target::abort_markers;
use crate::topics::take_over::fork::compare;
use crate::topics::take_over::log::{FETCH_BYTES, Log};
use topic::Topic;

pub(super) mod acls;
pub(super) mod topic;

pub(super) const DURABILITY: &str = "odeon.acks.durability";
/// The start of the names of the topics with saved records.
pub(crate) const SAVED_PREFIX: &str = "__saved.";
/// The start of the names of a replacement's temporary topics.
pub(crate) const HISTORY_PREFIX: &str = "__odeon_history.";
/// Precedes the replaced topic's name in the [`mirror::OVERRIDES`] of a temporary topic, whose own name may shorten it.
pub(super) const OF_TOPIC: &str = "failback.topic.";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) type Report<'a> = &'a (dyn Fn(String) + Sync);

/// No mirror selects this name. It is unique, because a topic's id is replaced only once.
pub(super) fn saved_name(topic: &str, id: TopicId) -> String {
    format!("{SAVED_PREFIX}{topic:.200}.{id}")
}

/// The settings with which a new topic accepts batches from a failback only, and syncs them.
pub(super) fn marks(cluster_id: &str, topic_id: TopicId) -> [(String, String); 4] {
    let source = MirrorSource { cluster_id: cluster_id.to_owned(), topic_id };
    [
        (mirror::STATE, MirrorState::Copying.to_string()),
        (mirror::SOURCE, source.to_string()),
        (mirror::ERROR, KnownStop::Saving.encode()),
        (DURABILITY, "fsync".to_owned()),
    ]
    .map(|(key, value)| (key.to_owned(), value))
}

/// Saves each of a fenced topic's `logs` from its offset in `firsts`, in an ordinary topic that removes nothing.
/// Without a record, it creates no topic.
pub(super) async fn save(
    original: &Topic,
    logs: &[Log],
    firsts: &[Offset],
    name: String,
    report: Report<'_>,
) -> Result<(), MirrorError> {
    let (target, side) = (&original.target, &original.side);
    let (mut ranges, mut has_records) = (Vec::new(), false);
    for (index, log) in logs.iter().enumerate() {
        let range = firsts.get(index).copied().unwrap_or(0)..log.offsets.end;
        let mut tail = log.read(range.clone());
        while !has_records && let Some((header, _)) = tail.next().await? {
            has_records = !header.is_control() && header.record_count > 0;
        }
        ranges.push(range);
    }
    if !has_records {
        return Ok(());
    }
    let mut settings = ConfigMap::from(marks(&target.endpoint.id, side.id));
    for key in ["min.insync.replicas", "max.message.bytes"] {
        settings.extend(side.own.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    for (key, value) in [
        ("cleanup.policy", "delete"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        ("unclean.leader.election.enable", "false"),
    ] {
        settings.insert(key.to_owned(), value.to_owned());
    }
    if name.starts_with(HISTORY_PREFIX) {
        settings.insert(mirror::OVERRIDES.to_owned(), format!("{OF_TOPIC}{}", original.name));
    }
    acls::copy(target, &original.name, &name).await?;
    original.create_like(&name, side.partition_count, settings).await?;
    let saved = Topic::wait_for(target, &name, &|_| true).await?;
    let state = MirrorState::of(&saved.side.own);
    if state == Some(MirrorState::Copying) {
        transfer(logs, &saved, &ranges, report).await?;
        abort_hanging(&saved).boxed().await?;
    }
    release(&target.endpoint, &[name.as_str()], state, Release::Plain).await?;
    verify(logs, &saved, &ranges, report).await
}

/// A transaction without a coordinator would hide all later records from a `read_committed` consumer.
async fn abort_hanging(saved: &Topic) -> Result<(), MirrorError> {
    let open = saved.target.endpoint.admin().open_transactions(&saved.partitions()).await?;
    let by_partition = group(open, |one| one.partition.clone());
    for (partition, open) in by_partition {
        let end = saved.append(&partition, saved.probe()?, Vec::new()).await?;
        let markers = abort_markers(&open, end, saved.target.endpoint.clock().now_ms())?;
        saved
            .append(&partition, MirrorAppend { expected_end: Some(end), ..saved.probe()? }, markers)
            .await?;
    }
    Ok(())
}

/// Continues each partition of `to` until it has its range of `from`.
pub(super) async fn transfer(
    from: &[Log],
    to: &Topic,
    ranges: &[Range<Offset>],
    report: Report<'_>,
) -> Result<(), MirrorError> {
    report(format!("writing topic '{}'", to.name));
    let copies = to.partitions().into_iter().zip(to.logs().await?);
    for (((partition, copy), log), range) in copies.zip(from).zip(ranges) {
        let first = range.start.max(log.offsets.start).min(range.end);
        let has_earlier = copy.read(0..first).next().await?.is_some();
        let log_start = if has_earlier { copy.offsets.start } else { first };
        let mut reached = None;
        loop {
            let end = to.append(&partition, to.probe()?, Vec::new()).await?;
            match extend(log, to, &partition, range, log_start, end, report).await {
                // A response was lost, or another command writes the same batches.
                Err(MirrorError::Client(error))
                    if error.code() == Some(mirror::WRONG_END) && reached < Some(end) =>
                {
                    reached = Some(end);
                }
                result => break result?,
            }
        }
    }
    Ok(())
}

async fn extend(
    from: &Log,
    to: &Topic,
    partition: &TopicPartition,
    range: &Range<Offset>,
    log_start: Offset,
    mut end: Offset,
    report: Report<'_>,
) -> Result<(), MirrorError> {
    if end.max(from.offsets.end) < range.end {
        return Err(topic::changed(&to.name).into());
    }
    let mut cursor = from.read(end.max(range.start)..range.end);
    let (mut next, mut reported) = (cursor.next().await?, to.target.endpoint.clock().monotonic());
    while end < range.end {
        let mut batches: Vec<u8> = Vec::new();
        while let Some((_, batch)) =
            next.take_if(|one| batches.is_empty() || batches.len() + one.1.len() <= FETCH_BYTES)
        {
            batches.extend_from_slice(&batch);
            next = cursor.next().await?;
        }
        let advance_to = if next.is_none() { range.end } else { 0 };
        let tag = MirrorAppend { expected_end: Some(end), advance_to, log_start, ..to.probe()? };
        end = to.append(partition, tag, batches).await?;
        if to.target.endpoint.clock().monotonic() >= reported + PROGRESS_INTERVAL {
            reported = to.target.endpoint.clock().monotonic();
            report(format!("{partition} is at offset {end} of {}", range.end));
        }
    }
    Ok(())
}

/// Reads `to` back, and fails unless it has each batch in the ranges of `from`.
pub(super) async fn verify(
    from: &[Log],
    to: &Topic,
    ranges: &[Range<Offset>],
    report: Report<'_>,
) -> Result<(), MirrorError> {
    report(format!("verifying topic '{}'", to.name));
    let copies = to.logs().await?;
    for (index, (log, range)) in from.iter().zip(ranges).enumerate() {
        // A fresh copy lacks the partitions that its source lacks. They have no history.
        if range.is_empty() {
            continue;
        }
        let copy = copies.get(index).ok_or_else(|| topic::changed(&to.name))?;
        if let Some(offset) = first_missing(log, copy, range.clone()).await? {
            return Err(MirrorError::Rejected(format!(
                "partition {index} of topic '{0}' lacks offset {offset}, so the original is kept; delete '{0}', and \
                 run the command again",
                to.name
            )));
        }
    }
    Ok(())
}

/// The offset of the first batch in a range of `log` that `copy` lacks.
pub(super) async fn first_missing(
    log: &Log,
    copy: &Log,
    range: Range<Offset>,
) -> Result<Option<Offset>, MirrorError> {
    let (mut originals, mut copied) = (log.read(range.clone()), copy.read(range));
    while let Some(batch) = originals.next().await? {
        let mut is_found = batch.0.record_count == 0;
        while !is_found && let Some(other) = copied.next().await? {
            // The original may have been compacted since.
            is_found = other.0.base_offset == batch.0.base_offset
                && other.0.record_count >= batch.0.record_count
                && compare(&batch, &other)? != Comparison::Different;
        }
        if !is_found {
            return Ok(Some(batch.0.base_offset));
        }
    }
    Ok(None)
}
