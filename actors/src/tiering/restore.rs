//! Restores a topic from the store alone.
//!
//! 1. The objects are inspected, and the controller validates the topic. A dry run ends here.
//! 2. Each partition gets a manifest with a new owner, which fences the previous cluster.
//! 3. The groups' offsets are capped at the restored ends, and stored.
//! 4. The topic is created. Its empty leaders start at the ends of their manifests.
//!
//! Every step can be repeated. No segment is downloaded, changed or deleted.

use std::collections::BTreeSet;

use futures_util::future::{BoxFuture, FutureExt, try_join_all};
use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::config::REMOTE_OWNER;
use odeon_model::{LeaderEpoch, PartitionId, TopicId, Uuid};

use super::group_offsets::{GroupOffsets, Offsets};
use super::{
    Manifest, RemotePartition, RemoteSegment, SharedStore, TieringError, TopicFile, envelope,
};
use crate::controller::{NewTopic, TopicOrigin, owner_of};
use crate::tiering::TieringContext;

mod configs;
mod message;

pub use message::{Listing, RestoreOptions, RestoreRequest, StoredPartition, StoredTopic};

const CONCURRENT_REQUESTS: usize = 16;
const MAX_PARTITIONS: PartitionId = 100_000;

type Result<T> = std::result::Result<T, TieringError>;

fn other(reason: impl ToString) -> TieringError {
    TieringError::Other(reason.to_string())
}

/// Makes `count` requests, a few at a time, and returns their results in order.
async fn concurrently<'a, T>(
    count: usize,
    request: impl Fn(usize) -> BoxFuture<'a, Result<T>>,
) -> Result<Vec<T>> {
    let mut results = Vec::new();
    while results.len() < count {
        let next: Vec<_> = (results.len()..count)
            .take(CONCURRENT_REQUESTS)
            .map(&request)
            .collect();
        results.extend(try_join_all(next).await?);
    }
    Ok(results)
}

async fn topic_file(store: &SharedStore, id: TopicId) -> Result<TopicFile> {
    let file = TopicFile::load(&**store, id).await?;
    file.ok_or_else(|| other(format!("the store lacks {}", TopicFile::key(id))))
}

/// Lists the topics in the store.
///
/// # Errors
/// A request to the store fails.
pub async fn list(store: &SharedStore) -> Result<Listing> {
    let names = store.list("").await?;
    let ids: Vec<TopicId> = names.iter().filter_map(|name| name.parse().ok()).collect();
    let entries = concurrently(ids.len(), |index| listed(store, ids[index]).boxed()).await?;
    Ok(entries.into_iter().flatten().collect())
}

/// Returns the topic's entry, or none if only its groups' offsets are in the store.
async fn listed(store: &SharedStore, id: TopicId) -> Result<Listing> {
    let name = topic_file(store, id).await.map(|file| file.name);
    if name.is_err() && store.list(&id.to_string()).await? == ["groups"] {
        return Ok(Listing::new());
    }
    Ok([(id.to_string(), name.map_err(|error| error.to_string()))].into())
}

/// The count that the partitions' directories imply. `topic.json` may predate the last ones.
async fn partition_count(store: &SharedStore, id: TopicId) -> Result<PartitionId> {
    let names = store.list(&id.to_string()).await?;
    let last = names
        .iter()
        .filter_map(|name| name.parse::<PartitionId>().ok())
        .max();
    Ok(last.map_or(0, |last| last.saturating_add(1)))
}

/// Restores a topic, or only describes the result. A topic that the cluster has is not changed.
///
/// # Errors
/// An object that the leaders need is missing or corrupt, a request fails, or the controller rejects the topic.
pub async fn restore(
    node: &TieringContext,
    store: &SharedStore,
    options: &RestoreOptions,
) -> Result<StoredTopic> {
    let id = options.id.parse::<TopicId>().map_err(other)?;
    let file = topic_file(store, id).await?;
    let count = file.partitions.max(partition_count(store, id).await?);
    if count > MAX_PARTITIONS {
        return Err(other(format!(
            "the topic has {count} partitions, and the limit is {MAX_PARTITIONS}"
        )));
    }
    let source = Source { store, id, count };
    let image = node.image.get();
    let mut topic = plan(&image, id, file, options);
    if topic.existed {
        let owner = owner_of(&image, &topic.topic).unwrap_or_default();
        source.read(Claim::Expect(owner), &mut topic).await?;
        return Ok(topic);
    }
    if image.topic(&topic.topic).is_some() {
        return Err(other(
            "another topic of this name already exists, which a running client may have created; delete it, or \
             restore under another name with --as",
        ));
    }
    let owner = new_owner(node, id);
    let origin = source.read(Claim::None, &mut topic).await?;
    create(node, &topic, origin, owner, true).await?;
    if options.take_over {
        let origin = source.read(Claim::TakeOver(owner), &mut topic).await?;
        let offsets = GroupOffsets {
            owner,
            groups: topic.groups.clone(),
        };
        store
            .put(&GroupOffsets::restored_key(id), offsets.encode()?)
            .await?;
        create(node, &topic, origin, owner, false).await?;
        tracing::info!(topic = topic.topic, %id, "restored a topic from tiered storage");
    }
    Ok(topic)
}

/// Decides the topic's name, replication factor and settings.
fn plan(
    image: &MetadataImage,
    id: TopicId,
    file: TopicFile,
    options: &RestoreOptions,
) -> StoredTopic {
    let mut topic = StoredTopic {
        id: id.to_string(),
        ..StoredTopic::default()
    };
    let factor = |count: usize| i16::try_from(count).unwrap_or(i16::MAX);
    if let Some(existing) = image.topic_by_id(id) {
        topic.existed = true;
        topic.topic = existing.name.to_string();
        topic.replication_factor = factor(
            existing
                .partition(0)
                .map_or(0, |first| first.replicas.len()),
        );
        topic.configs = image.config_map(&ConfigResource::topic(&*topic.topic));
    } else {
        let (before, brokers) = (file.replication_factor, factor(image.brokers().count()));
        topic.topic = options.name.clone().unwrap_or(file.name);
        topic.replication_factor = options.replication_factor.unwrap_or(before.min(brokers));
        if topic.replication_factor < before {
            topic
                .notes
                .push(format!("the replication factor was {before}"));
        }
        topic.configs = configs::restored(file.settings, &options.configs, &mut topic.notes);
    }
    topic.configs.remove(REMOTE_OWNER);
    topic
}

/// All brokers of a cluster choose the same owner, so that concurrent restores agree. Two clusters may have the same
/// id, but the ids of their voters' directories are random.
fn new_owner(node: &TieringContext, id: TopicId) -> Uuid {
    let directory = node
        .quorum
        .status()
        .voters
        .iter()
        .map(|voter| voter.directory_id)
        .max();
    let seed = format!(
        "{} {} {id}",
        node.cluster_id,
        directory.unwrap_or(node.incarnation_id)
    );
    let hash = u128::from(envelope::checksum(seed.as_bytes()));
    Uuid::from_random(((hash << 64) | hash).to_be_bytes())
}

async fn create(
    node: &TieringContext,
    topic: &StoredTopic,
    origin: TopicOrigin,
    owner: Uuid,
    validate_only: bool,
) -> Result<()> {
    let mut configs = topic.configs.clone();
    configs.insert(REMOTE_OWNER.to_owned(), owner.to_string());
    let new = NewTopic {
        name: topic.topic.clone(),
        num_partitions: topic.partitions.len() as PartitionId,
        replication_factor: topic.replication_factor,
        configs: configs
            .into_iter()
            .map(|(key, value)| (key, Some(value)))
            .collect(),
        origin: Some(origin),
        ..NewTopic::default()
    };
    let created = node
        .controller
        .create_topics(vec![new], validate_only)
        .await;
    match created.map_err(other)?.pop() {
        Some(created) if !created.error.is_error() => Ok(()),
        Some(created) => Err(other(
            created
                .message
                .as_deref()
                .unwrap_or(created.error.message()),
        )),
        None => Err(other("the controller returned no result")),
    }
}

/// What to do about the owner of the manifests.
#[derive(Clone, Copy)]
enum Claim {
    None,
    Expect(Uuid),
    TakeOver(Uuid),
}

/// A topic's objects.
struct Source<'a> {
    store: &'a SharedStore,
    id: TopicId,
    count: PartitionId,
}

impl Source<'_> {
    /// Fills in the topic's partitions and groups.
    async fn read(&self, claim: Claim, topic: &mut StoredTopic) -> Result<TopicOrigin> {
        let read = concurrently(self.count as usize, |index| {
            self.partition(index as PartitionId, claim).boxed()
        });
        let (partitions, latest_epochs): (Vec<_>, Vec<_>) = read.await?.into_iter().unzip();
        topic.groups = GroupOffsets::load(&**self.store, self.id, !topic.existed).await?;
        cap(&mut topic.groups, &partitions);
        topic.partitions = partitions;
        Ok(TopicOrigin {
            topic_id: self.id,
            latest_epochs,
        })
    }

    async fn partition(
        &self,
        index: PartitionId,
        claim: Claim,
    ) -> Result<(StoredPartition, LeaderEpoch)> {
        let remote = RemotePartition::new(self.store.clone(), self.id, index);
        let mut manifest = remote.load().await?.unwrap_or_default();
        check_not_deleted(&manifest)?;
        match claim {
            Claim::Expect(owner) if manifest.number > 0 && manifest.owner != owner => {
                return Err(TieringError::OtherOwner(manifest.owner));
            }
            Claim::TakeOver(owner) if manifest.owner != owner => {
                let take_over = |manifest: &mut Manifest| {
                    manifest.owner = owner;
                    check_not_deleted(manifest)
                };
                manifest = remote.update(take_over).await?;
            }
            _ => {}
        }
        let directory = format!("{}/{index}", self.id);
        let objects = BTreeSet::from_iter(self.store.list(&directory).await?);
        // A leader would delete them as the remains of failed uploads.
        if manifest.number == 0
            && objects
                .iter()
                .any(|name| RemoteSegment::parse_name(name).is_some())
        {
            return Err(other(format!(
                "the store has segments under {directory}, but lacks their manifest"
            )));
        }
        // The leader starts from its producer snapshot.
        if let Some(last) = manifest.segments.last() {
            remote.meta(last).await?;
        }
        Ok((summary(index, &manifest, &objects), manifest.leader_epoch))
    }
}

fn check_not_deleted(manifest: &Manifest) -> Result<()> {
    match manifest.leader_epoch {
        LeaderEpoch::MAX => Err(other(
            "the topic was deleted, and its objects are being removed",
        )),
        _ => Ok(()),
    }
}

fn summary(
    partition: PartitionId,
    manifest: &Manifest,
    objects: &BTreeSet<String>,
) -> StoredPartition {
    let (start_offset, segments) = (
        manifest.log_start,
        manifest.segments_from(manifest.log_start),
    );
    let mut stored = StoredPartition {
        partition,
        start_offset,
        end_offset: manifest.next_offset(),
        segments: manifest.segments.len(),
        size_bytes: manifest.size_bytes(),
        max_timestamp: segments
            .iter()
            .map(|one| one.max_timestamp)
            .filter(|ms| *ms >= 0)
            .max(),
        missing: Vec::new(),
    };
    for segment in segments {
        let has = |extension: &str| objects.contains(&format!("{}.{extension}", segment.name()));
        match stored.missing.last_mut() {
            _ if has("log") && has("meta") => {}
            Some(last) if last.end == segment.base_offset => last.end = segment.end_offset,
            _ => stored
                .missing
                .push(segment.base_offset.max(start_offset)..segment.end_offset),
        }
    }
    stored
}

/// A group that had read records which the store lacks would otherwise skip the new records at their offsets.
fn cap(groups: &mut Offsets, partitions: &[StoredPartition]) {
    for offsets in groups.values_mut() {
        offsets.retain(|index, offset| {
            let stored = usize::try_from(*index)
                .ok()
                .and_then(|index| partitions.get(index));
            *offset = stored.map_or(-1, |stored| stored.end_offset.min(*offset));
            *offset >= 0
        });
    }
}
