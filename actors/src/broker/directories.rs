//! Reports the log directory of each replica to the controller, and the replicas that lost records.
//!
//! Losses are reported before the first heartbeat, so that such a replica is never elected as if it were whole.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Waiter;
use odeon_metadata::{MetadataDelta, MetadataImage, directory};
use odeon_model::{BrokerEpoch, NodeId, TopicPartition, Uuid};

use super::actor::BrokerArguments;
use crate::controller::AssignDirectories;

/// The backoff after a failed request, or before the broker is registered.
const RETRY: Duration = Duration::from_millis(500);
/// The backoff after an accepted request. The controller may defer it until a partition has a leader.
const LATER: Duration = Duration::from_secs(5);

/// Keeps the directories in the metadata equal to those of the logs.
pub(super) async fn report_directories(arguments: BrokerArguments) {
    // In one task, so that no correction falls between a report's reading of the image and its `homes_told`.
    tokio::join!(biased; report_news(&arguments), correct(&arguments));
}

/// Reports a log again when the metadata gets another directory for it. A report can commit after its request has timed
/// out, and after the log has moved back.
async fn correct(arguments: &BrokerArguments) {
    let own: Vec<Uuid> = arguments.logs.directories().map(|dir| dir.id()).collect();
    if own.len() < 2 {
        return;
    }
    let mut image = arguments.image.clone();
    let mut before = Arc::new(MetadataImage::new(arguments.cluster_id.clone()));
    loop {
        let after = image.see();
        for (name, noted) in changed_directories(arguments.node_id, &before, &after) {
            let log = arguments.logs.get(&name).filter(|_| own.contains(&noted));
            if let Some(log) = log.filter(|log| log.directory().id() != noted) {
                arguments.logs.note_home(&log);
            }
        }
        before = after;
        if image.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the directories that `after` has for the replicas of `node` whose partitions have changed.
fn changed_directories(
    node: NodeId,
    before: &MetadataImage,
    after: &MetadataImage,
) -> Vec<(TopicPartition, Uuid)> {
    let mut directories = Vec::new();
    for changed in MetadataDelta::between(before, after).topics {
        directories.extend(changed.partitions.iter().filter_map(|index| {
            let noted = changed.topic.partition(*index)?.directory(node)?;
            Some((TopicPartition::new(changed.topic.name.clone(), *index), noted))
        }));
    }
    directories
}

/// Reports new and moved logs until the metadata shows their directories.
async fn report_news(arguments: &BrokerArguments) {
    let mut waiter = Waiter::new();
    waiter.register(arguments.logs.homes_change());
    loop {
        let news = arguments.logs.new_homes();
        if news.is_empty() {
            waiter.wait().await;
            continue;
        }
        let pause = report_once(arguments, &news).await;
        tokio::select! {
            biased;
            () = waiter.wait() => {}
            () = arguments.clock.sleep(pause) => {}
        }
    }
}

/// Sends one report, and returns the time until the next one.
async fn report_once(arguments: &BrokerArguments, news: &[(TopicPartition, Uuid)]) -> Duration {
    let image = arguments.image.get();
    let node = arguments.node_id;
    let own = image.broker(node);
    let Some(own) = own.filter(|own| own.incarnation_id == arguments.incarnation_id) else {
        return RETRY;
    };
    let (mut known, mut replicas) = (Vec::new(), Vec::new());
    for (name, directory) in news {
        let topic = image.topic(&name.topic);
        let partition = topic.and_then(|topic| topic.partition(name.partition));
        match (topic, partition.and_then(|partition| partition.directory(node))) {
            (Some(topic), Some(noted)) if noted != *directory => {
                replicas.push((topic.id, name.partition, *directory));
            }
            // The replica is not assigned here, or the metadata is up to date.
            _ => known.push((name.clone(), *directory)),
        }
    }
    arguments.logs.homes_told(&known);
    if replicas.is_empty() {
        return Duration::ZERO;
    }
    let request =
        AssignDirectories { broker_id: node, broker_epoch: own.epoch, replicas, logs: Vec::new() };
    match arguments.controller.assign_directories(request).await {
        Ok(()) => LATER,
        Err(refusal) => {
            tracing::debug!(%refusal, "failed to report the log directories of replicas to the controller; retrying");
            RETRY
        }
    }
}

/// Reports the replicas that lack synced records as if their directories were lost, which makes them ineligible until
/// they have caught up. Returns false if the report has to be retried.
pub(super) async fn report_losses(arguments: &BrokerArguments, broker_epoch: BrokerEpoch) -> bool {
    let losses = arguments.logs.losses();
    if losses.is_empty() {
        return true;
    }
    // A log without a directory has no topic id. The image has it once it shows this registration.
    let image = arguments.image.get();
    if image.broker(arguments.node_id).is_none_or(|own| own.epoch < broker_epoch) {
        return false;
    }
    let lost = losses.iter().filter_map(|(name, topic_id)| {
        let topic = image.topic(&name.topic)?;
        (topic_id.is_zero() || *topic_id == topic.id).then_some((
            topic.id,
            name.partition,
            directory::LOST,
        ))
    });
    let request = AssignDirectories {
        broker_id: arguments.node_id,
        broker_epoch,
        replicas: lost.collect(),
        logs: Vec::new(),
    };
    if let Err(refusal) = arguments.controller.assign_directories(request).await {
        tracing::debug!(%refusal, "failed to report replicas with lost records to the controller; retrying");
        return false;
    }
    let replicas = losses.len();
    tracing::warn!(
        replicas,
        "reported replicas with lost records to the controller; replicas with complete logs will lead"
    );
    let logs = arguments.logs.clone();
    let told = move || logs.losses_told(&losses);
    arguments.blocking.run(told).await;
    true
}
