//! Tells the controller in which log directories this broker's replicas are.
//!
//! It runs in a task of its own beside the session.

use std::time::Duration;

use odeon_kernel::Waiter;
use odeon_metadata::directory;
use odeon_model::{BrokerEpoch, TopicPartition, Uuid};

use super::actor::BrokerArguments;
use crate::controller::AssignDirectories;

/// Until the next attempt when the controller did not listen, or does not know a partition yet.
const RETRY: Duration = Duration::from_millis(500);
/// The same when it has listened: the metadata says so soon, or once a partition has a leader.
const LATER: Duration = Duration::from_secs(5);

/// Tells what is news, as long as there are any.
pub(super) async fn tell(arguments: BrokerArguments) {
    let mut waiter = Waiter::new();
    waiter.register(arguments.logs.homes_change());
    loop {
        let news = arguments.logs.new_homes();
        if news.is_empty() {
            waiter.wait().await;
            continue;
        }
        let pause = tell_once(&arguments, &news).await;
        tokio::select! {
            biased;
            () = waiter.wait() => {}
            () = arguments.clock.sleep(pause) => {}
        }
    }
}

/// How long to wait before what is news then is told again.
async fn tell_once(arguments: &BrokerArguments, news: &[(TopicPartition, Uuid)]) -> Duration {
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
        match (
            topic,
            partition.and_then(|partition| partition.directory(node)),
        ) {
            (Some(topic), Some(noted)) if noted != *directory => {
                replicas.push((topic.id, name.partition, *directory));
            }
            // Nobody counts on it, or the metadata says so already.
            _ => known.push((name.clone(), *directory)),
        }
    }
    arguments.logs.homes_told(&known);
    if replicas.is_empty() {
        return Duration::ZERO;
    }
    let request = AssignDirectories {
        broker_id: node,
        broker_epoch: own.epoch,
        replicas,
    };
    match arguments.controller.assign_directories(request).await {
        Ok(()) => LATER,
        Err(refusal) => {
            tracing::debug!(%refusal, "failed to report the log directories of replicas to the controller; retrying");
            RETRY
        }
    }
}

/// Tells which replicas lack records that they had on disk, as if their directories were lost: nobody counts on
/// them until a leader has filled them. Where they are is news again then. False if the controller did not listen.
pub(super) async fn tell_losses(arguments: &BrokerArguments, broker_epoch: BrokerEpoch) -> bool {
    let losses = arguments.logs.losses();
    if losses.is_empty() {
        return true;
    }
    let lost = losses.iter();
    let lost = lost.map(|(name, topic_id)| (*topic_id, name.partition, directory::LOST));
    let request = AssignDirectories {
        broker_id: arguments.node_id,
        broker_epoch,
        replicas: lost.collect(),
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
