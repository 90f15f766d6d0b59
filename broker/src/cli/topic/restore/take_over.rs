//! The checks around a take-over: which topics of this cluster need one, whether their owner still writes, and whether
//! their uploads resume.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_actors::tiering::restore::{RestoreRequest, StoredTopic};
use odeon_client::Admin;
use odeon_kernel::{Clock, SystemClock};
use odeon_model::{PartitionId, TieredStats, TopicPartition};

use super::{LEADER_TIMEOUT, POLL_INTERVAL, RestoreArgs, request};
use crate::cli::printable::printable;
use crate::cli::{Failure, output};

/// An owner that writes to the store within this time is live.
const OWNER_WAIT: Duration = Duration::from_secs(8);
/// How long leaders that have just started may take to compare their logs with the store.
const COMPARISON_WAIT: Duration = Duration::from_secs(5);

/// The manifest numbers of a topic's partitions that another cluster may write.
type Watched = BTreeMap<PartitionId, u64>;

/// Returns for each topic whether its leaders need a take-over, or why it cannot be inspected. Fails if a take-over
/// would fence a live owner.
pub(super) async fn prepare(
    admin: &Admin,
    args: &RestoreArgs,
    selected: &[(&String, &String)],
) -> Result<Vec<Result<bool, Failure>>, Failure> {
    let bar = output::spinner();
    let (mut reclaimed, mut watched) = (Vec::new(), Vec::new());
    let clock = SystemClock::new();
    let deadline = clock.monotonic() + COMPARISON_WAIT;
    for &(name, id) in selected {
        bar.set_message(format!("inspecting {}", printable(name)));
        let topic = match describe(admin, args, id).await {
            Ok(topic) => topic,
            Err(failure) => {
                reclaimed.push(Err(failure));
                continue;
            }
        };
        let mut blocked = BTreeSet::new();
        if topic.existed && !topic.needs_take_over {
            let has_compared =
                |stats: &TieredStats| stats.remote_bytes.is_some() || stats.error.is_some();
            let wait = deadline.saturating_sub(clock.monotonic());
            let stats = poll(admin, args, &topic, wait, has_compared).await?;
            blocked.extend(
                stats
                    .iter()
                    .filter(|(_, one)| one.as_ref().is_some_and(|one| one.needs_take_over))
                    .map(|(index, _)| *index),
            );
        }
        reclaimed.push(Ok(!blocked.is_empty()));
        let others = topic
            .partitions
            .iter()
            .filter(|one| one.is_foreign || blocked.contains(&one.partition));
        let numbers: Watched = others.map(|one| (one.partition, one.manifest_number)).collect();
        watched.extend((!numbers.is_empty()).then_some((name, id, numbers)));
    }
    if args.take_over && !args.force && !watched.is_empty() {
        bar.set_message("checking that the previous owner has stopped writing");
        clock.sleep(OWNER_WAIT).await;
        for (name, id, before) in watched {
            let topic = describe(admin, args, id).await.map_err(|error| error.prefix(name))?;
            let mut partitions = topic.partitions.iter();
            if partitions.any(|one| {
                before.get(&one.partition).is_some_and(|number| *number != one.manifest_number)
            }) {
                bar.finish_and_clear();
                let failure = Failure::new(format!(
                    "another cluster is still writing {name} to the store; nothing was changed"
                ));
                return Err(failure.hint("Stop that cluster, or add --force to stop its uploads."));
            }
        }
    }
    bar.finish_and_clear();
    Ok(reclaimed)
}

/// Waits until the leaders of a topic that the cluster has taken over write to the store, and describes the result.
pub(super) async fn finish(
    admin: &Admin,
    args: &RestoreArgs,
    topic: &mut StoredTopic,
) -> Result<(), Failure> {
    let clock = SystemClock::new();
    let deadline = clock.monotonic() + LEADER_TIMEOUT;
    loop {
        let now = describe(admin, args, &topic.id).await?;
        let Some(waiting) =
            now.partitions.iter().find(|one| one.leader_epoch < 0 || one.is_foreign)
        else {
            topic.notes.retain(|note| !now.notes.contains(note));
            topic.notes.extend(now.notes);
            topic.partitions = now.partitions;
            let is_writing =
                |stats: &TieredStats| stats.remote_bytes.is_some() && !stats.needs_take_over;
            return poll(admin, args, topic, COMPARISON_WAIT, is_writing).await.map(drop);
        };
        let mut stats = poll(admin, args, topic, Duration::ZERO, |_| true).await?;
        let stats = stats.remove(&waiting.partition).flatten().unwrap_or_default();
        let lacks_records =
            stats.is_unreadable && !stats.needs_take_over && stats.remote_bytes.is_some();
        if lacks_records || clock.monotonic() > deadline {
            let failure = Failure::new(format!(
                "the topic is taken over, but partition {} is not uploaded yet: {}",
                waiting.partition,
                stats
                    .error
                    .as_deref()
                    .unwrap_or("its leader has not finished comparing its log with the store")
            ));
            return Err(failure.hint("Run `odeon cluster health`."));
        }
        clock.sleep(POLL_INTERVAL * 5).await;
    }
}

/// Adds a note for each partition whose newest records in the store are not this cluster's.
pub(super) async fn preview(
    admin: &Admin,
    args: &RestoreArgs,
    topic: &mut StoredTopic,
) -> Result<(), Failure> {
    let stats = poll(admin, args, topic, Duration::ZERO, |_| true).await?;
    for stored in &topic.partitions {
        let own = stats.get(&stored.partition).and_then(Option::as_ref);
        let own = own.filter(|own| own.needs_take_over && own.remote_bytes.is_some());
        let shared_end = own.map(|own| own.remote_end_offset.unwrap_or(stored.start_offset));
        if let Some(first) = shared_end.filter(|end| *end < stored.end_offset) {
            topic.notes.push(format!(
                "partition {} lacks the store's records from about offset {first} to {}; a take-over sets them aside, \
                 unless the cluster is recovered and nothing was written to the partition since",
                stored.partition,
                stored.end_offset - 1
            ));
        }
    }
    Ok(())
}

async fn describe(admin: &Admin, args: &RestoreArgs, id: &str) -> Result<StoredTopic, Failure> {
    request(admin, &RestoreRequest::Restore(args.dry_run_of(id))).await
}

/// Returns the leaders' statistics once all are `is_ready`, or after `wait`.
async fn poll(
    admin: &Admin,
    args: &RestoreArgs,
    topic: &StoredTopic,
    wait: Duration,
    is_ready: fn(&TieredStats) -> bool,
) -> Result<BTreeMap<PartitionId, Option<TieredStats>>, Failure> {
    let clock = SystemClock::new();
    let deadline = clock.monotonic() + wait;
    let partitions =
        topic.partitions.iter().map(|one| TopicPartition::new(&*topic.topic, one.partition));
    let partitions: Vec<_> = partitions.collect();
    loop {
        let stats = admin.partition_stats(&partitions, args.cluster.node_timeout()).await?;
        let stats: BTreeMap<_, _> =
            stats.into_iter().map(|(one, stats)| (one.partition, stats.tiered)).collect();
        if stats.values().all(|one| one.as_ref().is_some_and(is_ready))
            || clock.monotonic() >= deadline
        {
            return Ok(stats);
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}
