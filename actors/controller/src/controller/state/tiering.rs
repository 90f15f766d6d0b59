//! The owners of tiered topics, and the record of the objects that must be deleted.
//!
//! A topic has an owner exactly while it is tiered, and only a restore chooses it. The metadata entry that removes an
//! owner also records the deletion of its objects. The topic id cannot be tiered again until that has finished.
//!
//! The owner is also the *writer token*, which the topic's manifests must have, until the cluster is recovered or takes
//! the topic over. A recovered cluster is a copy with the same owners, so it has no token and only reads.

use odeon_metadata::{ConfigResource, MetadataImage, TIERING_VERSION_FEATURE};
use odeon_model::config::{ConfigMap, REMOTE_OWNER};
use odeon_model::{ErrorCode, LeaderEpoch, TopicId, Uuid};
use odeon_schema::metadata::{ConfigRecord, PartitionChangeRecord};

use super::{Decisions, Draft};
use crate::controller::message::Refusal;
use crate::table::Table;

const READ_ONLY: &str = "none";

/// Returns the ids and writer tokens of the topics whose objects in the remote store must be deleted.
pub fn remote_deletions(image: &MetadataImage) -> Vec<(TopicId, Uuid)> {
    let pending = Table::RemoteDeletions.rows(image);
    let parse = |(id, owner): (String, String)| Some((id.parse().ok()?, owner.parse().ok()?));
    pending.into_iter().filter_map(parse).collect()
}

/// Returns a topic's owner, or `None` if it is not tiered. The controller stores only valid ids.
pub fn owner_of(image: &MetadataImage, topic: &str) -> Option<Uuid> {
    let owner = image.config_value(&ConfigResource::topic(topic), REMOTE_OWNER)?;
    owner.parse().ok()
}

/// Returns the writer token of the topic with this owner, or `None` if the cluster must not change its objects.
pub fn writer_of(image: &MetadataImage, owner: Uuid) -> Option<Uuid> {
    let token = Table::RemoteWriters.get(image, &owner.to_string());
    token.map_or(Some(owner), |token| token.parse().ok())
}

/// Returns a topic's writer token, or `None` if it is not tiered or the cluster must not change its objects.
pub fn topic_writer(image: &MetadataImage, topic: &str) -> Option<Uuid> {
    writer_of(image, owner_of(image, topic)?)
}

/// Returns the records that keep a recovered cluster from changing the store, also by a pending deletion.
pub(in crate::controller) fn give_up_writing(image: &MetadataImage) -> Vec<ConfigRecord> {
    // The original may enable tiering for any topic, whose id then names its objects.
    let has_store = image.feature(TIERING_VERSION_FEATURE) > 0;
    let topics = image.topics().filter(|_| has_store);
    let owners = topics.map(|topic| owner_of(image, &topic.name).unwrap_or(topic.id));
    let deletions = remote_deletions(image).into_iter();
    owners
        .map(|owner| Table::RemoteWriters.record(owner, Some(READ_ONLY.to_owned())))
        .chain(deletions.map(|(topic_id, _)| Table::RemoteDeletions.record(topic_id, None)))
        .collect()
}

/// Records that a topic's objects must be deleted, if it is tiered and not read-only. Call it before the topic or its
/// owner is removed.
pub(super) fn delete_objects(draft: &mut Draft, topic: &str) {
    let Some(topic_id) = draft.image.topic(topic).map(|topic| topic.id) else {
        return;
    };
    let owner = owner_of(&draft.image, topic).unwrap_or(topic_id);
    let writer = writer_of(&draft.image, owner);
    if let Some(writer) = writer.filter(|_| owner != topic_id) {
        draft.push(Table::RemoteDeletions.record(topic_id, Some(writer.to_string())));
    }
    if writer != Some(owner) {
        draft.push(Table::RemoteWriters.record(owner, None));
    }
}

/// Handles a change of a topic's settings. A recovered topic is read-only whenever its tiering is enabled, because its
/// id names the original's objects.
pub(super) fn change_owner(draft: &mut Draft, topic: &str, proposed: &ConfigMap) {
    let Some(topic_id) = draft.image.topic(topic).map(|topic| topic.id) else {
        return;
    };
    let read_only = || Some(READ_ONLY.to_owned());
    match proposed.get(REMOTE_OWNER).and_then(|owner| owner.parse::<Uuid>().ok()) {
        Some(owner) if writer_of(&draft.image, topic_id).is_none() => {
            draft.push(Table::RemoteWriters.record(topic_id, None));
            draft.push(Table::RemoteWriters.record(owner, read_only()));
        }
        Some(_) => {}
        None => {
            let Some(owner) = owner_of(&draft.image, topic) else {
                return;
            };
            if writer_of(&draft.image, owner).is_none() {
                draft.push(Table::RemoteWriters.record(topic_id, read_only()));
            }
            delete_objects(draft, topic);
        }
    }
}

/// Returns whether a topic is tiered, or objects are still to be deleted.
pub(super) fn is_in_use(image: &MetadataImage) -> bool {
    !remote_deletions(image).is_empty()
        || image.topics().any(|topic| owner_of(image, &topic.name).is_some())
}

impl Decisions {
    /// Sets or removes the owner in a topic's `proposed` settings. `owner` is the one to keep, if there is one.
    pub(super) fn assign_owner(
        &self,
        image: &MetadataImage,
        topic_id: Option<TopicId>,
        owner: Option<String>,
        proposed: &mut ConfigMap,
    ) -> Result<(), Refusal> {
        proposed.remove(REMOTE_OWNER);
        let enable = proposed.get("remote.storage.enable");
        if !enable.is_some_and(|text| text.trim().eq_ignore_ascii_case("true")) {
            return Ok(());
        }
        let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidConfig, message));
        if image.feature(TIERING_VERSION_FEATURE) < 1 {
            return invalid(
                "Tiered storage needs odeon.tiering.version=1: configure the remote store on all brokers, and then \
                 run `odeon cluster upgrade`",
            );
        }
        if remote_deletions(image).iter().any(|(id, _)| Some(*id) == topic_id) {
            return invalid(
                "The topic's earlier objects in remote storage are still being deleted; try again later",
            );
        }
        let owner = owner.unwrap_or_else(|| Uuid::from_random(self.rng.bytes16()).to_string());
        if owner.parse::<Uuid>().is_err() {
            return invalid("odeon.remote.owner is not a valid id");
        }
        proposed.insert(REMOTE_OWNER.to_owned(), owner);
        Ok(())
    }

    /// Gives a tiered topic a new writer token, and its leaders new epochs, so that they compare their logs again.
    pub(in crate::controller) fn set_remote_writer(
        draft: &mut Draft,
        topic_id: TopicId,
        writer: Uuid,
        stored_epoch: LeaderEpoch,
    ) -> Result<(), Refusal> {
        let topic = draft.image.topic_by_id(topic_id).cloned();
        let topic = topic.ok_or(ErrorCode::UnknownTopicId)?;
        let owner = owner_of(&draft.image, &topic.name);
        let owner = owner
            .ok_or_else(|| Refusal::new(ErrorCode::InvalidConfig, "The topic is not tiered."))?;
        if writer_of(&draft.image, owner) == Some(writer) {
            return Ok(());
        }
        draft.push(Table::RemoteWriters.record(owner, Some(writer.to_string())));
        for (index, partition) in &topic.partitions {
            if partition.leader_epoch < stored_epoch {
                let mut raised = partition.to_record(topic_id, *index);
                raised.leader_epoch = stored_epoch;
                raised.partition_epoch = raised.partition_epoch.saturating_add(1);
                draft.push(raised);
            }
            if partition.has_leader() {
                draft.push(PartitionChangeRecord {
                    topic_id,
                    partition_id: *index,
                    leader: partition.leader,
                    ..Default::default()
                });
            }
        }
        Ok(())
    }

    /// Removes the record of a deletion whose objects are gone.
    pub(in crate::controller) fn finish_remote_deletion(
        draft: &mut Draft,
        topic_id: TopicId,
        owner: Uuid,
    ) {
        if remote_deletions(&draft.image).contains(&(topic_id, owner)) {
            draft.push(Table::RemoteDeletions.record(topic_id, None));
        }
    }
}
