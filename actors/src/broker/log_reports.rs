//! Reports the logs that an election depends on to the controller: those of partitions without a leader, and those of
//! eligible replicas that cannot follow their leader.
//!
//! The task follows the images that the broker actor has acted on, so a log without a leader no longer changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Watch;
use odeon_metadata::{MetadataDelta, MetadataImage};
use odeon_model::{NodeId, TopicPartition};

use super::actor::BrokerArguments;
use crate::controller::{AssignDirectories, LogReport};
use crate::partition::replication::Key;

/// How often reports are repeated.
const INTERVAL: Duration = Duration::from_millis(500);
/// Reports in one request, so that it stays below the controller's size limit.
const MAX_REPORTS: usize = 128;
/// Leader epochs in one report.
const MAX_EPOCHS: usize = 8;

/// The local replicas that matter to elections. Pure.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    /// Replicas that have no leader or are in the ELR.
    pub(super) watched: BTreeSet<Key>,
    /// Replicas that are eligible only because an earlier process was in sync.
    pub(super) inherited: BTreeSet<Key>,
}

impl Replicas {
    /// Returns the watched replicas to report now: those whose partition has changed, or all if a broker has. An ISR
    /// change of one partition must not cost a pass over all of them.
    pub(super) fn update(
        &mut self,
        node: NodeId,
        before: &MetadataImage,
        image: &MetadataImage,
    ) -> Vec<Key> {
        let is_first = before.broker(node).is_none();
        let delta = MetadataDelta::between(before, image);
        for topic in &delta.deleted_topics {
            for index in topic.partitions.keys() {
                self.watched.remove(&(topic.id, *index));
                self.inherited.remove(&(topic.id, *index));
            }
        }
        let mut due = Vec::new();
        for changed in &delta.topics {
            for index in &changed.partitions {
                let key = (changed.topic.id, *index);
                let watched = changed.topic.partition(*index).filter(|one| {
                    let is_local = one.replicas.len() > 1 && one.replicas.contains(&node);
                    is_local && (!one.has_leader() || one.elr.contains(&node))
                });
                if watched.is_some() {
                    self.watched.insert(key);
                    due.push(key);
                } else {
                    self.watched.remove(&key);
                }
                if !watched.is_some_and(|one| one.is_eligible(node)) {
                    self.inherited.remove(&key);
                } else if is_first {
                    self.inherited.insert(key);
                }
            }
        }
        if delta.brokers.is_empty() && delta.removed_brokers.is_empty() {
            return due;
        }
        self.watched.iter().copied().collect()
    }
}

/// Runs until `acted_on` is closed.
pub(super) async fn run(arguments: BrokerArguments, mut acted_on: Watch<MetadataImage>) {
    let mut before = Arc::new(MetadataImage::new(arguments.cluster_id.clone()));
    let mut replicas = Replicas::default();
    let clock = &arguments.clock;
    let mut repeat_at = Duration::ZERO;
    loop {
        let image = acted_on.see();
        let mut due = replicas.update(arguments.node_id, &before, &image);
        if clock.monotonic() >= repeat_at {
            due = replicas.watched.iter().copied().collect();
        }
        send(&arguments, &image, &replicas, &due).await;
        if due.len() == replicas.watched.len() {
            repeat_at = clock.monotonic() + INTERVAL;
        }
        before = image;
        let wait = repeat_at.saturating_sub(clock.monotonic());
        tokio::select! {
            biased;
            changed = acted_on.changed() => if changed.is_err() { return },
            () = clock.sleep(wait), if !replicas.watched.is_empty() => {}
        }
    }
}

async fn send(
    arguments: &BrokerArguments,
    image: &MetadataImage,
    replicas: &Replicas,
    due: &[Key],
) {
    let Some(own) = image.broker(arguments.node_id).filter(|own| own.is_active()) else {
        return;
    };
    let describe = |key: &Key| report(arguments, image, *key, !replicas.inherited.contains(key));
    let reports: Vec<_> = due.iter().filter_map(describe).collect();
    for logs in reports.chunks(MAX_REPORTS) {
        let request = AssignDirectories {
            broker_id: own.id,
            broker_epoch: own.epoch,
            replicas: Vec::new(),
            logs: logs.to_vec(),
        };
        if let Err(refusal) = arguments.controller.assign_directories(request).await {
            tracing::debug!(%refusal, "failed to report logs to the controller; retrying");
            return;
        }
    }
}

/// Describes a log, unless it is offline or the controller has no use for the report.
fn report(
    arguments: &BrokerArguments,
    image: &MetadataImage,
    key: Key,
    is_verified: bool,
) -> Option<LogReport> {
    let (topic_id, partition) = key;
    let followed = arguments.routing.follower(topic_id, partition)?;
    let log = arguments.logs.get(&TopicPartition::new(followed.view.topic.clone(), partition));
    let log = log.filter(|log| !log.directory().is_offline())?;
    let (offsets, reader) = (log.view(), log.reader());
    let (start, end) = (offsets.log_start(), offsets.log_end());
    let last = reader.epoch_at(end - 1).map(|epoch| (epoch, end));
    let epochs = std::iter::successors(last, |(epoch, _)| reader.end_offset_for_epoch(epoch - 1));
    let report = LogReport {
        topic_id,
        partition,
        leader_epoch: followed.leader_epoch,
        start,
        high_watermark: offsets.high_watermark(),
        end,
        epochs: epochs.take_while(|(_, end)| *end > start).take(MAX_EPOCHS).collect(),
        lost_tail: log.lost_tail(),
        is_corrupt: log.damage().is_some(),
        is_verified,
        has_conflict: followed.view.has_conflict(),
    };
    let has_leader = image.partition_by_id(topic_id, partition)?.has_leader();
    (!has_leader || report.has_conflict || !report.is_whole()).then_some(report)
}
