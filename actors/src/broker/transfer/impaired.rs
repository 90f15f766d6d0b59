//! Hands over the leaderships on this node's [impaired disks](crate::impaired_disks).
//!
//! No step waits for a sync on this node, or for the BrokerActor, which may be creating or deleting logs on that disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use odeon_kernel::clock::timeout;
use odeon_metadata::{MetadataImage, NO_LEADER, PartitionImage};
use odeon_model::{ErrorCode, TopicPartition, Uuid};

use super::Key;
use crate::broker::BrokerArguments;
use crate::impaired_disks::{self, Impairment};
use crate::partition::Route;
use crate::restrictions::drained;

/// How long a leader waits for its followers. The rest of the hold is for the election.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);
/// The time between two rounds of hand-overs.
const BACKOFF: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub(in crate::broker) async fn leave_impaired_disks(arguments: BrokerArguments) {
    join(resign_leaders(&arguments), close_replaced_leaders(&arguments)).await;
}

/// Sends the clients of replaced leaders to the new ones, before the BrokerActor stops the old ones.
async fn close_replaced_leaders(arguments: &BrokerArguments) {
    let mut images = arguments.image.clone();
    while images.wait_for(impaired_disks::exist).await.is_ok() {
        let image = images.see();
        for Route { leader, view } in arguments.routing.all() {
            let current = image.partition_by_id(view.topic_id, view.partition);
            let is_replaced = current.is_some_and(|one| {
                one.leader_epoch > view.leader_epoch
                    && ![NO_LEADER, arguments.node_id].contains(&one.leader)
            });
            if is_replaced && !view.is_closed() {
                view.close();
                leader.notify_closed();
            }
        }
        drop(image);
        // A BrokerActor that lags can still start a leader whose epoch has ended.
        if matches!(timeout(&*arguments.clock, BACKOFF, images.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

async fn resign_leaders(arguments: &BrokerArguments) {
    let mut images = arguments.image.clone();
    let mut impaired = BTreeMap::new();
    loop {
        let image = images.see();
        update(&mut impaired, arguments, &image);
        let due = if impaired.is_empty() { Vec::new() } else { leaderships(arguments, &image) };
        drop(image);
        if !due.is_empty() {
            let mut hand_overs = Vec::new();
            for (key, partition) in due {
                hand_overs.push(hand_over(arguments, key, partition));
            }
            join_all(hand_overs).await;
            arguments.clock.sleep(BACKOFF).await;
        } else if images.changed().await.is_err() {
            return;
        }
    }
}

/// Brings the list of this node's impaired directories up to date, and logs the changes.
fn update(
    impaired: &mut BTreeMap<Uuid, Impairment>,
    arguments: &BrokerArguments,
    image: &MetadataImage,
) {
    for directory in arguments.logs.directories() {
        let (id, dir) = (directory.id(), directory.path().display());
        let found = impaired_disks::of_directory(image, arguments.node_id, id);
        directory.set_impaired(found.is_some());
        match (impaired.remove(&id), found) {
            (before, Some(now)) if before != found => tracing::warn!(
                %dir,
                cause = now.name(),
                "log directory is impaired; its replicas give up their leaderships and leave the ISRs where possible"
            ),
            (Some(_), None) => {
                tracing::info!(%dir, "log directory is no longer isolated; its replicas may rejoin the ISRs");
            }
            _ => {}
        }
        impaired.extend(found.map(|now| (id, now)));
    }
}

/// The partitions that this process leads, and that a replica on a better disk can lead.
fn leaderships(
    arguments: &BrokerArguments,
    image: &MetadataImage,
) -> Vec<(Key, Arc<PartitionImage>)> {
    let (node, mut due) = (arguments.node_id, Vec::new());
    if image.broker(node).is_none_or(|own| own.incarnation_id != arguments.incarnation_id) {
        return due;
    }
    let drained = drained(image, &arguments.properties);
    for topic in image.topics() {
        for (index, one) in topic.partitions.iter().filter(|(_, one)| one.leader == node) {
            if impaired_disks::substitute(image, &topic.name, one, node, &drained).is_some() {
                due.push(((topic.id, *index), one.clone()));
            }
        }
    }
    due
}

async fn hand_over(arguments: &BrokerArguments, key: Key, partition: Arc<PartitionImage>) {
    let (routing, epoch) = (&arguments.routing, partition.leader_epoch);
    let Some(route) = routing.get(key.0, key.1).filter(|one| one.view.leader_epoch == epoch) else {
        // An existing log may have `acks=1` records of an earlier epoch. A leader that starts now holds its writes.
        if lacks_log(arguments, key) {
            let _ = arguments.changer.resign(key.0, key.1, &partition).await;
        }
        return;
    };
    route.leader.begin_hand_over();
    let caught_up = timeout(&*arguments.clock, CATCH_UP_TIME, route.leader.await_followers()).await;
    if !matches!(caught_up, Ok(true)) {
        route.leader.cancel_hand_over();
        return;
    }
    // If a follower has joined the ISR during the wait, `partition` is stale, and the controller rejects this.
    let outcome = arguments.changer.resign(key.0, key.1, &partition).await;
    // After any other outcome the leader may have been replaced, so the hold has to expire.
    if matches!(outcome, Err(ErrorCode::InvalidUpdateVersion)) {
        route.leader.cancel_hand_over();
    }
}

fn lacks_log(arguments: &BrokerArguments, (topic_id, index): Key) -> bool {
    let image = arguments.image.get();
    let name = image.topic_by_id(topic_id).map(|one| TopicPartition::new(one.name.clone(), index));
    name.and_then(|name| arguments.logs.get(&name)).is_none_or(|log| log.topic_id() != topic_id)
}

/// Whether a leader that starts now may have resigned already, so that it must hold its writes.
pub(in crate::broker) fn may_have_resigned(arguments: &BrokerArguments, key: Key) -> bool {
    let image = arguments.image.get();
    let found = image.topic_by_id(key.0).zip(image.partition_by_id(key.0, key.1));
    found.filter(|_| impaired_disks::exist(&image)).is_some_and(|(topic, one)| {
        let drained = drained(&image, &arguments.properties);
        impaired_disks::substitute(&image, &topic.name, one, arguments.node_id, &drained).is_some()
    })
}
