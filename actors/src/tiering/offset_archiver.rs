//! OffsetArchiver: writes the committed offsets of tiered topics to the store, for a later restore.
//!
//! - **Supervised by** `Tiering`; permanent.
//! - **Owns** the checksums of the objects that it has written, so that unchanged offsets cause no request.
//! - **Receives** no messages. It reads this node's group coordinators every `odeon.remote.offsets.interval.ms`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use odeon_kernel::StallKind;
use odeon_kernel::supervisor::{Backoff, ChildSpec};
use odeon_metadata::MetadataImage;
use odeon_model::PartitionId;

use super::group_offsets::GroupOffsets;
use super::{SharedStore, TieringError, envelope};
use crate::controller::{owner_of, topic_writer};
use crate::group::GroupProgress;
use crate::tiering::TieringContext;

static SAVING: StallKind = StallKind {
    symptom: "cannot save committed offsets to tiered storage, so a restore would have older ones",
    remedy: "Repair the store or the access to it. The node retries by itself. \
             To restart nodes with new keys, add `--ignore stalled` to the health check.",
};

/// The checksum of each object of one coordinator, by key. It is `None` if the last write has an unknown outcome.
type Written = BTreeMap<String, Option<u64>>;

/// The actor.
#[derive(Debug, Clone)]
pub struct OffsetArchiver {
    node: TieringContext,
    store: SharedStore,
}

impl OffsetArchiver {
    /// Describes the actor to its supervisor.
    pub fn child_spec(node: &TieringContext, store: &SharedStore) -> ChildSpec {
        let actor = Self { node: node.clone(), store: store.clone() };
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        ChildSpec::task("OffsetArchiver", move || actor.clone().run().map(Ok)).backoff(backoff)
    }

    async fn run(self) {
        let interval = self.node.duration("odeon.remote.offsets.interval.ms");
        let mut written = BTreeMap::<PartitionId, Written>::new();
        let mut stall = self.node.stalls.track(&SAVING);
        loop {
            self.node.clock.sleep(interval).await;
            let coordinators = self.node.groups.all();
            written.retain(|known, _| coordinators.iter().any(|(partition, _)| partition == known));
            // Objects that were written for the last tiered topic must still be deleted.
            if written.values().all(Written::is_empty) && !has_tiered_topic(&self.node.image.get())
            {
                stall.clear();
                continue;
            }
            let mut outcome = Ok(());
            for (partition, coordinator) in coordinators {
                // Taken first, so that a deleted topic's offsets are not stored for a new topic of the same name.
                let image = self.node.image.get();
                let Some(groups) = coordinator.progress().await else {
                    continue;
                };
                let objects = objects(&image, partition, groups);
                if let Err(error) = self.write(objects, written.entry(partition).or_default()).await
                {
                    tracing::warn!(%error, "failed to write committed offsets to tiered storage; will retry");
                    outcome = Err(error);
                }
            }
            stall.record("group offsets", &outcome);
        }
    }

    async fn write(
        &self,
        objects: BTreeMap<String, GroupOffsets>,
        written: &mut Written,
    ) -> Result<(), TieringError> {
        let mut obsolete: Vec<String> = written.keys().cloned().collect();
        obsolete.retain(|key| !objects.contains_key(key));
        for (key, offsets) in objects {
            let bytes = offsets.encode()?;
            let checksum = Some(envelope::checksum(&bytes));
            if written.insert(key.clone(), None) != Some(checksum) {
                self.store.put(&key, bytes).await?;
            }
            written.insert(key, checksum);
        }
        for key in obsolete {
            written.insert(key.clone(), None);
            self.store.delete(&key).await?;
            written.remove(&key);
        }
        Ok(())
    }
}

fn has_tiered_topic(image: &MetadataImage) -> bool {
    image.topics().any(|topic| owner_of(image, &topic.name).is_some())
}

/// Returns a coordinator's objects by key: one for each writable tiered topic in which it has offsets.
fn objects(
    image: &MetadataImage,
    coordinator: PartitionId,
    groups: Vec<GroupProgress>,
) -> BTreeMap<String, GroupOffsets> {
    let mut objects = BTreeMap::<String, GroupOffsets>::new();
    for group in groups {
        for (name, offsets) in group.offsets {
            if let Some((topic, owner)) = image.topic(&name).zip(topic_writer(image, &name)) {
                let object =
                    objects.entry(GroupOffsets::key(topic.id, owner, coordinator)).or_default();
                object.owner = owner;
                object.groups.insert(group.id.to_string(), offsets.into_iter().collect());
            }
        }
    }
    objects
}
