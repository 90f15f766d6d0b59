//! Hands over the leaderships on this node's [impaired disks](crate::impaired_disks).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_metadata::{MetadataImage, PartitionImage};
use odeon_model::{ErrorCode, Uuid};

use super::Key;
use super::leaders::Leaders;
use crate::broker::BrokerArguments;
use crate::impaired_disks::{self, Impairment};
use crate::restrictions::drained;

/// How long a leader waits for its ISR, and so for its own disk. The rest of the hold is for the election.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);
/// The time between two rounds of hand-overs.
const BACKOFF: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub(in crate::broker) async fn leave_impaired_disks(arguments: BrokerArguments) {
    let mut images = arguments.image.clone();
    let mut impaired = BTreeMap::new();
    loop {
        let image = images.see();
        update(&mut impaired, &arguments, &image);
        let due = if impaired.is_empty() { Vec::new() } else { leaderships(&arguments, &image) };
        drop(image);
        if !due.is_empty() {
            let mut hand_overs = Vec::new();
            for (key, partition) in due {
                hand_overs.push(hand_over(&arguments, key, partition));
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
    // A leader that starts later would not hold its writes.
    let Some(route) = routing.get(key.0, key.1).filter(|one| one.view.leader_epoch == epoch) else {
        return;
    };
    let leaders = Leaders::new(arguments);
    if let Some(behind) = leaders.hold(routing, (key, epoch), CATCH_UP_TIME).await {
        behind.leader.cancel_hand_over();
        return;
    }
    let outcome = arguments.changer.resign(key.0, key.1, &partition).await;
    // After any other outcome the leader may have been replaced, so the hold has to expire.
    if matches!(outcome, Err(ErrorCode::InvalidUpdateVersion)) {
        route.leader.cancel_hand_over();
    }
}
