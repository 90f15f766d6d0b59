//! Restores a topic from the store alone.
//!
//! 1. The objects are inspected, and the controller validates the topic. A dry run ends here.
//! 2. Each partition gets a manifest with a new owner, which fences the previous cluster.
//! 3. The groups' offsets are capped at the restored ends, and stored.
//! 4. The topic is created. Its empty leaders start at the ends of their manifests.
//!
//! Every step can be repeated. No segment is downloaded, changed or deleted.

use futures_util::future::{BoxFuture, FutureExt, try_join_all};
use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::config::REMOTE_OWNER;
use odeon_model::{PartitionId, TopicId, Uuid};

use super::group_offsets::GroupOffsets;
use super::{SharedStore, StoreError, TieringError, TopicFile, envelope};
use crate::controller::{NewTopic, TopicOrigin, owner_of, writer_of};
use crate::tiering::TieringContext;

mod configs;
mod message;
mod reclaim;
mod source;

pub use message::{Listing, RestoreOptions, RestoreRequest, StoredPartition, StoredTopic};
use source::Source;

const CONCURRENT_REQUESTS: usize = 16;
const MAX_PARTITIONS: PartitionId = 100_000;
const DEFAULT_REPLICATION_FACTOR: i16 = 3;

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
        let next: Vec<_> = (results.len()..count).take(CONCURRENT_REQUESTS).map(&request).collect();
        results.extend(try_join_all(next).await?);
    }
    Ok(results)
}

async fn topic_file(store: &SharedStore, id: TopicId) -> Result<TopicFile> {
    let file = TopicFile::load(&**store, id).await?;
    file.ok_or_else(|| StoreError::NotFound(TopicFile::key(id)).into())
}

/// Lists the topics in the store, and the read-only ones of this cluster, which the store may lack.
///
/// # Errors
/// A request to the store fails.
pub async fn list(image: &MetadataImage, store: &SharedStore) -> Result<Listing> {
    let names = store.list("").await?;
    let ids: Vec<TopicId> = names.iter().filter_map(|name| name.parse().ok()).collect();
    let entries = concurrently(ids.len(), |index| listed(store, ids[index]).boxed()).await?;
    let is_read_only =
        |name: &str| owner_of(image, name).is_some_and(|owner| writer_of(image, owner).is_none());
    let own = image.topics().filter(|topic| is_read_only(&topic.name));
    let own = own.map(|topic| (topic.id.to_string(), Ok(topic.name.to_string())));
    Ok(entries.into_iter().flatten().chain(own).collect())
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
    let last = names.iter().filter_map(|name| name.parse::<PartitionId>().ok()).max();
    Ok(last.map_or(0, |last| last.saturating_add(1)))
}

/// Restores a topic, or only describes the result.
///
/// # Errors
/// An object that the leaders need is missing or corrupt, a request fails, or the controller rejects the topic.
pub async fn restore(
    node: &TieringContext,
    store: &SharedStore,
    options: &RestoreOptions,
) -> Result<StoredTopic> {
    let id = options.id.parse::<TopicId>().map_err(other)?;
    let image = node.image.get();
    let existing = image.topic_by_id(id);
    let file = match topic_file(store, id).await {
        Err(error) if error.is_bad_object() && (existing.is_some() || options.name.is_some()) => {
            None
        }
        Err(error) if error.is_bad_object() => {
            return Err(other(format!(
                "{error}; to restore the topic with default settings, name it with --as"
            )));
        }
        file => Some(file?),
    };
    let described = match existing {
        Some(topic) => topic.partition_count(),
        None => file.as_ref().map_or(0, |file| file.partitions),
    };
    let count = described.max(partition_count(store, id).await?);
    if count > MAX_PARTITIONS {
        return Err(other(format!(
            "the topic has {count} partitions, and the limit is {MAX_PARTITIONS}"
        )));
    }
    let stored = file.as_ref().map(|file| file.settings.clone());
    let topic = plan(&image, id, file, options);
    let mut source = Source {
        store,
        id,
        count,
        exists: topic.existed,
        wants_set_aside: options.set_aside,
        writer: None,
    };
    if topic.existed && options.set_aside {
        return Err(other("--set-aside needs a cluster that does not have the topic"));
    }
    if topic.existed {
        let owner = owner_of(&image, &topic.topic);
        let owner = owner.ok_or_else(|| {
            other("the topic is not tiered in this cluster; set remote.storage.enable=true first")
        })?;
        source.writer = writer_of(&image, owner);
        return reclaim::run(node, source, topic, stored.as_ref(), options).await;
    }
    if image.topic(&topic.topic).is_some() {
        return Err(other(
            "another topic of this name already exists, which a running client may have created; delete it, or \
             restore under another name with --as",
        ));
    }
    restore_new(node, source, topic, options.take_over).await
}

async fn restore_new(
    node: &TieringContext,
    mut source: Source<'_>,
    mut topic: StoredTopic,
    take_over: bool,
) -> Result<StoredTopic> {
    let (id, owner) = (source.id, new_owner(node, source.id));
    source.writer = Some(owner);
    let (origin, notes) = source.read(false, &mut topic).await?;
    topic.notes.extend(notes);
    create(node, &topic, origin, owner, true).await?;
    if take_over {
        let (origin, _) = source.read(true, &mut topic).await?;
        save_offsets(&source, owner, &topic).await?;
        create(node, &topic, origin, owner, false).await?;
        tracing::info!(topic = topic.topic, %id, "restored a topic from tiered storage");
    }
    Ok(topic)
}

async fn save_offsets(source: &Source<'_>, owner: Uuid, topic: &StoredTopic) -> Result<()> {
    let groups = topic.groups.clone();
    let bytes = GroupOffsets { owner, groups }.encode()?;
    Ok(source.store.put(&GroupOffsets::restored_key(source.id), bytes).await?)
}

/// Decides the topic's name, replication factor and settings.
fn plan(
    image: &MetadataImage,
    id: TopicId,
    file: Option<TopicFile>,
    options: &RestoreOptions,
) -> StoredTopic {
    let mut topic = StoredTopic { id: id.to_string(), ..StoredTopic::default() };
    let factor = |count: usize| i16::try_from(count).unwrap_or(i16::MAX);
    if let Some(existing) = image.topic_by_id(id) {
        topic.existed = true;
        topic.topic = existing.name.to_string();
        topic.replication_factor =
            factor(existing.partition(0).map_or(0, |first| first.replicas.len()));
        topic.configs = image.config_map(&ConfigResource::topic(&*topic.topic));
    } else {
        let file = file.unwrap_or_else(|| {
            topic.notes.push(format!(
                "{} is missing or corrupt, so the topic has default settings",
                TopicFile::key(id)
            ));
            TopicFile {
                replication_factor: DEFAULT_REPLICATION_FACTOR.min(factor(image.brokers().count())),
                ..TopicFile::default()
            }
        });
        let (before, brokers) = (file.replication_factor, factor(image.brokers().count()));
        topic.topic = options.name.clone().unwrap_or(file.name);
        topic.replication_factor = options.replication_factor.unwrap_or(before.min(brokers));
        if topic.replication_factor < before {
            topic.notes.push(format!("the replication factor was {before}"));
        }
        topic.configs = configs::restored(file.settings, &options.configs, &mut topic.notes);
    }
    topic.configs.remove(REMOTE_OWNER);
    topic
}

/// All brokers of a cluster choose the same owner, so that concurrent restores agree. Two clusters may have the same
/// id, but the ids of their voters' directories are random.
fn new_owner(node: &TieringContext, id: TopicId) -> Uuid {
    let directory = node.quorum.status().voters.iter().map(|voter| voter.directory_id).max();
    let seed = format!("{} {} {id}", node.cluster_id, directory.unwrap_or(node.incarnation_id));
    token(&seed)
}

fn token(seed: &str) -> Uuid {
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
        configs: configs.into_iter().map(|(key, value)| (key, Some(value))).collect(),
        origin: Some(origin),
        ..NewTopic::default()
    };
    let created = node.controller.create_topics(vec![new], validate_only).await;
    match created.map_err(other)?.pop() {
        Some(created) if !created.error.is_error() => Ok(()),
        Some(created) => Err(other(created.message.as_deref().unwrap_or(created.error.message()))),
        None => Err(other("the controller returned no result")),
    }
}
