//! Deletes the objects of topics that were deleted, or whose tiering was disabled.
//!
//! Only a deletion that the controller has recorded counts. A topic's absence from the metadata deletes nothing, or an
//! empty cluster would erase its own backup. The lowest unfenced broker does the work.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::{StallKind, Waiter};
use odeon_model::{LeaderEpoch, Offset, PartitionId, TopicId, Uuid};

use super::{Manifest, RemotePartition, RemoteStorage, SharedStore, TieringError};
use crate::controller::remote_deletions;
use crate::tiering::TieringContext;

/// The time between two passes over a topic, and before a retry.
const PAUSE: Duration = Duration::from_secs(2);
const CONCURRENT_TOPICS: usize = 8;

static DELETING: StallKind = StallKind {
    symptom: "cannot delete a topic's objects from tiered storage",
    remedy: "Repair the store, or allow the node to list and delete objects. The node retries by itself. \
             To restart nodes with new keys, add `--ignore stalled` to the health check.",
};

/// Performs the recorded deletions, indefinitely.
pub(super) async fn run(node: TieringContext, storage: RemoteStorage) {
    let mut changed = Waiter::new();
    changed.register(node.image.signal());
    let mut stalls = BTreeMap::new();
    loop {
        let pending = assigned(&node);
        stalls.retain(|topic, _| pending.contains(topic));
        if pending.is_empty() {
            changed.wait().await;
            continue;
        }
        for topics in pending.chunks(CONCURRENT_TOPICS) {
            let deletions: Vec<_> =
                topics.iter().map(|topic| complete(&node, &storage, *topic)).collect();
            let results = join_all(deletions).await;
            for (topic @ (topic_id, _), result) in topics.iter().zip(results) {
                let stall = stalls.entry(*topic).or_insert_with(|| node.stalls.track(&DELETING));
                stall.record(format_args!("topic id {topic_id}"), &result);
                if let Err(error) = result {
                    storage.counters().upload_errors.fetch_add(1, Ordering::Relaxed);
                    tracing::warn!(%topic_id, %error, "failed to delete a topic from remote storage; retrying");
                }
            }
        }
        node.clock.sleep(PAUSE).await;
    }
}

fn assigned(node: &TieringContext) -> Vec<(TopicId, Uuid)> {
    let image = node.image.get();
    let lowest = image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).min();
    match lowest == Some(node.node_id) {
        true => remote_deletions(&image),
        false => Vec::new(),
    }
}

/// Deletes a topic's objects and reports that to the controller. While another cluster may use the topic, it returns
/// `Ok` and leaves the deletion pending.
async fn complete(
    node: &TieringContext,
    storage: &RemoteStorage,
    topic: (TopicId, Uuid),
) -> Result<(), TieringError> {
    let (topic_id, owner) = topic;
    storage.checked()?;
    let deleted = async {
        if !storage.confirm_deletion(node, topic_id).await? {
            // A running clone has the same owner, so only its heartbeats protect its records. A cluster that has
            // restored the topic has another owner, and this check ends what would be an endless wait for it.
            let first = RemotePartition::new(storage.store().clone(), topic_id, 0);
            let manifest = first.load_or_rebuild().await?;
            return manifest.check_writer(owner, LeaderEpoch::MAX).map(|()| false);
        }
        delete_topic(storage.store(), topic_id, owner).await?;
        // The second pass finds what the topic's last leaders had in flight.
        node.clock.sleep(PAUSE).await;
        delete_topic(storage.store(), topic_id, owner).await.map(|()| true)
    };
    match deleted.await {
        Ok(false) => return Ok(()),
        Ok(true) => tracing::info!(%topic_id, "deleted a topic from remote storage"),
        Err(TieringError::OtherOwner(_)) => {
            // The objects now belong to that cluster, so a retry could never delete them.
            tracing::warn!(%topic_id, "kept a deleted topic in remote storage: another cluster has restored it");
        }
        Err(error) => return Err(error),
    }
    let finished = node.controller.finish_remote_deletion(topic_id, owner).await;
    finished.map_err(|refusal| {
        TieringError::Other(format!("the controller did not record the deletion: {refusal}"))
    })
}

/// Deletes a topic's objects, unless any of its partitions has another owner. Objects are listed before the owner is
/// checked, so a broker that was paused does not delete those of a later owner.
pub(super) async fn delete_topic(
    store: &SharedStore,
    topic_id: TopicId,
    owner: Uuid,
) -> Result<(), TieringError> {
    let (mut partitions, mut files) = (Vec::new(), Vec::new());
    let mut names = store.list(&topic_id.to_string()).await?;
    names.sort();
    for name in names {
        let key = format!("{topic_id}/{name}");
        match name.parse::<PartitionId>() {
            Ok(index) => partitions.push(RemotePartition::new(store.clone(), topic_id, index)),
            Err(_) if name == "groups" => {
                let groups = store.list(&key).await?;
                files.extend(groups.iter().map(|name| format!("{key}/{name}")));
            }
            Err(_) => files.push(key),
        }
    }
    for partition in &partitions {
        let manifest = partition.load_or_rebuild().await?;
        manifest.check_writer(owner, LeaderEpoch::MAX)?;
    }
    let nothing = Manifest { log_start: Offset::MAX, ..Manifest::default() };
    // The files go before the last manifest that marks the deletion, so that a restore never sees half a topic.
    for partition in &partitions {
        let mut objects = partition.unlisted(&nothing).await?;
        let mut manifests = partition.manifest_numbers().await?;
        if !manifests.is_empty() {
            // No leader can commit after the largest epoch, and a restore takes it as the mark of a deletion.
            manifests.push(partition.fence(owner, LeaderEpoch::MAX).await?.number);
        }
        objects.append(&mut files);
        partition.delete(&objects).await?;
        // Oldest first, so that the fence is the last to go.
        for number in manifests {
            store.delete(&partition.manifest_key(number)).await?;
        }
    }
    for key in files {
        store.delete(&key).await?;
    }
    Ok(())
}
