//! Saves the schemas in tiered storage, so that the store is enough to decode its records.
//!
//! | Key | Contents |
//! |---|---|
//! | `schemas/REGISTRY/MD5.json` | A [copy](crate::saved) of the schemas |
//! | `TOPIC_ID/schemas.OWNER.REGISTRY` | A link: the records of this owner have the ids of this registry |
//!
//! `REGISTRY` is derived from the ids of the cluster and of `_schemas`, so only an exact clone shares it. A node
//! deletes a copy only if its own has all of that copy's schemas, or if that copy was its own state before.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_actors::controller::{owner_of, writer_of};
use odeon_actors::schemas_topic::{self, NAME};
use odeon_actors::tiering::{RemoteStorage, Store, StoreError};
use odeon_kernel::Backoff;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_mesh::is_recovered;
use odeon_metadata::{MetadataImage, NO_LEADER};
use odeon_model::{NodeId, TopicId, Uuid};

use super::changes::local_loss;
use super::{Registry, Snapshot};
use crate::saved;
use crate::state::State;

pub(super) const ROOT: &str = "schemas";
pub(super) const LINK_PREFIX: &str = "schemas.";
/// The largest copy, and the most that is read of several.
pub(super) const MAX_BYTES: usize = 1 << 30;
/// How much of a copy one request reads. The size of a store's response is limited.
const RANGE_BYTES: usize = 1 << 20;
/// The most copies of one registry. There is one, unless the cluster was cloned or rolled back.
pub(super) const MAX_COPIES: usize = 16;
/// How often the store is listed without a change, to notice a deleted copy or the copy of a clone.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How often the local replica's losses are polled, because nothing signals those of a follower.
const LOSS_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two passes, and the rate that a large, busy registry does not exceed.
const PAUSE: Duration = Duration::from_millis(100);
const BYTES_PER_MS: usize = 8 << 10;
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// A failure is logged once it has lasted this long.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// Why the schemas in the store are out of date.
#[derive(Debug)]
pub(super) struct Failure {
    since: Duration,
    logged_at: Option<Duration>,
    reason: String,
}

/// What a node remembers between two passes.
#[derive(Default)]
struct Progress {
    /// The state that was saved last, and the copies that its directory had afterwards.
    saved: Option<(Arc<Snapshot>, BTreeSet<String>)>,
    /// The names of this node's states within one load of `_schemas`. What a later one lacks was deleted, not lost.
    earlier: BTreeSet<String>,
    load: u64,
    links: BTreeSet<String>,
    /// Whether a topic is not in the store yet, and therefore has no link.
    awaits_topic: bool,
    /// The sources that were imported whole for read-only topics.
    imported: BTreeSet<Vec<String>>,
    has_imported: bool,
    saved_bytes: usize,
}

/// The cluster's tiered topics.
#[derive(Default)]
struct Topics {
    writable: Vec<(TopicId, Uuid)>,
    read_only: Vec<TopicId>,
    /// The node that saves. It leads a tiered partition, so it is running and should have the store.
    saver: Option<NodeId>,
}

impl Topics {
    fn of(image: &MetadataImage) -> Self {
        let mut topics = Self::default();
        for topic in image.topics() {
            let Some(owner) = owner_of(image, &topic.name) else {
                continue;
            };
            match writer_of(image, owner) {
                Some(owner) => topics.writable.push((topic.id, owner)),
                None => topics.read_only.push(topic.id),
            }
            let mut leaders = topic.partitions.values().map(|one| one.leader);
            topics.saver = topics.saver.or_else(|| leaders.find(|id| *id != NO_LEADER));
        }
        topics
    }
}

/// Lists the copies of a registry.
pub(super) async fn copies(store: &dyn Store, registry: &str) -> Result<BTreeSet<String>, String> {
    let names = store.list(&format!("{ROOT}/{registry}")).await;
    let names = names.map_err(|error| error.to_string())?.into_iter();
    Ok(names.filter(|name| name.ends_with(".json")).collect())
}

/// Returns `None` if the object has been deleted.
pub(super) async fn download(store: &dyn Store, key: &str) -> Result<Option<Bytes>, String> {
    let mut bytes = Vec::new();
    loop {
        // The ranges overlap by one byte, because S3 rejects a range that starts at the object's end.
        bytes.pop();
        let start = bytes.len() as u64;
        let part = match store.get(key, start..start + RANGE_BYTES as u64).await {
            Ok(part) => part,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        bytes.extend_from_slice(&part);
        if part.len() < RANGE_BYTES || bytes.len() > MAX_BYTES {
            return Ok(Some(bytes.into()));
        }
    }
}

impl Registry {
    /// Returns why this node has failed to save or load the schemas in tiered storage, if it has for `at_least`.
    pub fn store_failure(&self, at_least: Duration) -> Option<String> {
        let (now, failure) = (self.0.node.clock.monotonic(), lock(&self.0.failure));
        let lasting = failure.as_ref().filter(|one| now >= one.since + at_least);
        lasting.map(|one| one.reason.clone())
    }

    /// Skips lost ids, saves the schemas, and imports those of read-only topics. Runs until the node stops.
    pub(super) async fn archive(&self) {
        let node = &self.0.node;
        let (mut image, mut view) = (node.image.clone(), self.0.view.watch());
        let may_import = node.tiering.is_some() && is_recovered(&node.cluster_id);
        let has_work = |image: &MetadataImage| {
            node.config.roles.broker && (may_import || schemas_topic::is_owned(image, NAME))
        };
        let (mut progress, mut check_at, mut retries) = (Progress::default(), Duration::ZERO, 0);
        let loss = local_loss(node);
        while image.wait_for(has_work).await.is_ok() {
            view.see();
            let known_loss = loss();
            let is_due = node.clock.monotonic() >= check_at;
            // A failure leaves the loss in the cluster's health.
            let _ = self.skip_lost_ids().await;
            let result = self.pass(&mut progress, is_due).await;
            if result.is_err() || progress.awaits_topic {
                check_at = node.clock.monotonic() + Backoff::new(PAUSE, MAX_BACKOFF).delay(retries);
                retries = retries.saturating_add(1);
            } else if is_due {
                check_at = node.clock.monotonic() + CHECK_INTERVAL;
                retries = 0;
            }
            self.note(result);
            let transfer = std::mem::take(&mut progress.saved_bytes) / BYTES_PER_MS;
            node.clock.sleep(PAUSE + Duration::from_millis(transfer as u64)).await;
            let new_loss = async {
                while loss() == known_loss {
                    node.clock.sleep(LOSS_INTERVAL).await;
                }
            };
            let changed = async {
                tokio::select! {
                    biased;
                    _ = image.changed() => {}
                    _ = view.changed() => {}
                    () = new_loss => {}
                }
            };
            let idle = check_at.saturating_sub(node.clock.monotonic());
            let _ = timeout(&*node.clock, idle, changed).await;
            if !has_work(&image.get()) {
                self.note(Ok(()));
            }
        }
    }

    fn note(&self, result: Result<(), String>) {
        let (now, mut slot) = (self.0.node.clock.monotonic(), lock(&self.0.failure));
        let Err(reason) = result else {
            *slot = None;
            return;
        };
        let failure =
            slot.get_or_insert(Failure { since: now, logged_at: None, reason: String::new() });
        let due = failure.logged_at.map(|at| at + CHECK_INTERVAL);
        if now >= due.unwrap_or(failure.since + QUIET_TIME) {
            failure.logged_at = Some(now);
            tracing::warn!("{reason}");
        }
        failure.reason = reason;
    }

    async fn pass(&self, progress: &mut Progress, is_due: bool) -> Result<(), String> {
        let (node, image) = (&self.0.node, self.0.node.image.get());
        let Some(storage) = &node.tiering else {
            return Ok(());
        };
        let topics = Topics::of(&image);
        if topics.saver != Some(node.node_id) {
            *progress = Progress::default();
            return Ok(());
        }
        let is_due = is_due || lock(&self.0.failure).is_some();
        let mut result = Ok(());
        if !topics.writable.is_empty() && schemas_topic::is_owned(&image, NAME) {
            let saved = self.save_and_link(storage, &topics.writable, progress, is_due);
            result = saved.await.map_err(|reason| {
                format!("the schemas are not saved in tiered storage, so a restore may lack some: {reason}")
            });
        }
        if !topics.read_only.is_empty() && (is_due || !progress.has_imported) {
            let imported =
                self.import_for(storage.store(), &topics.read_only, &mut progress.imported);
            result = result.and(imported.await.map_err(|reason| {
                format!("not all schemas in tiered storage are loaded, so records may not decode: {reason}")
            }));
            progress.has_imported = true;
        }
        result
    }

    async fn save_and_link(
        &self,
        storage: &RemoteStorage,
        topics: &[(TopicId, Uuid)],
        progress: &mut Progress,
        is_due: bool,
    ) -> Result<(), String> {
        if let Some(problem) = storage.problem() {
            return Err(problem);
        }
        let (store, snapshot) = (&**storage.store(), self.current().await?);
        let Some((leadership, _)) = snapshot.position else {
            return Ok(());
        };
        let identity = format!("{} {}", self.0.node.cluster_id, leadership.topic);
        let registry = saved::md5(identity.as_bytes());
        if progress.load != snapshot.load {
            progress.load = snapshot.load;
            progress.earlier.clear();
            progress.saved = None;
        }
        let is_saved = match &progress.saved {
            Some((saved, names)) if is_unchanged(&saved.state, &snapshot.state) => {
                !is_due || *names == copies(store, &registry).await?
            }
            _ => false,
        };
        if !is_saved {
            progress.saved = None;
            let names = self.save(store, &registry, &snapshot, progress).await?;
            progress.saved = Some((snapshot, names));
        }
        link(store, &registry, topics, progress).await.map_err(|error| error.to_string())
    }

    /// Returns the copies that remain.
    async fn save(
        &self,
        store: &dyn Store,
        registry: &str,
        snapshot: &Snapshot,
        progress: &mut Progress,
    ) -> Result<BTreeSet<String>, String> {
        let (blocking, state) = (self.0.node.blocking, snapshot.state.clone());
        let encode = move || {
            let bytes = saved::encode(&state);
            (saved::name(&bytes), Bytes::from(bytes))
        };
        let (own, bytes) = blocking.run(encode).await;
        if bytes.len() > MAX_BYTES {
            return Err(format!("they exceed {MAX_BYTES} bytes"));
        }
        progress.saved_bytes = bytes.len();
        let key = |name: &str| format!("{ROOT}/{registry}/{name}");
        let mut names = copies(store, registry).await?;
        progress.earlier.retain(|name| names.contains(name));
        let mut redundant = progress.earlier.clone();
        let (mut is_stored, mut others) = (false, names.difference(&progress.earlier).count());
        for name in names.iter().take(2 * MAX_COPIES) {
            if *name == own {
                is_stored |= download(store, &key(name)).await?.as_ref() == Some(&bytes);
            } else if !redundant.contains(name) {
                match self.compare(store, &key(name), &snapshot.state).await? {
                    Relation::Redundant => others -= usize::from(redundant.insert(name.clone())),
                    Relation::Later => is_stored = true,
                    Relation::Unrelated => {}
                }
            }
        }
        redundant.remove(&own);
        progress.earlier.insert(own.clone());
        if !is_stored {
            if others >= MAX_COPIES {
                return Err(format!(
                    "{ROOT}/{registry} has {others} copies from clones or rollbacks of this cluster; delete those \
                     that no records need"
                ));
            }
            let stored = store.put(&key(&own), bytes).await;
            stored.map_err(|error| error.to_string())?;
            names.insert(own);
        }
        for name in redundant {
            let deleted = store.delete(&key(&name)).await;
            deleted.map_err(|error| error.to_string())?;
            names.remove(&name);
        }
        Ok(names)
    }

    /// Also skips ids if the copy has some that this registry would give out next.
    async fn compare(&self, store: &dyn Store, key: &str, own: &State) -> Result<Relation, String> {
        let Some(bytes) = download(store, key).await? else {
            return Ok(Relation::Redundant);
        };
        let name = key.rsplit('/').next().unwrap_or(key).to_owned();
        let (event, own) = (format!("found {name}"), own.clone());
        let compare = move || {
            let other = saved::decode(&name, &bytes)?;
            let relation = if saved::covers(&other, &own) {
                Relation::Later
            } else if saved::covers(&own, &other) {
                Relation::Redundant
            } else {
                Relation::Unrelated
            };
            Ok::<_, String>((relation, other))
        };
        let (relation, other) = match self.0.node.blocking.run(compare).await {
            Ok(compared) => compared,
            Err(reason) => {
                tracing::warn!(
                    key,
                    reason,
                    "a copy of the schemas in tiered storage is unreadable; delete it"
                );
                return Ok(Relation::Unrelated);
            }
        };
        if !matches!(relation, Relation::Redundant) {
            self.change(|snapshot| {
                let (skip, other) = (self.skip(&snapshot, Some(event.clone())), other.clone());
                self.offload(false, move || {
                    let record = skip.pending(&snapshot.state);
                    let record = record.filter(|_| saved::competes(&snapshot.state, &other));
                    Ok(Vec::from_iter(record))
                })
            })
            .await?;
        }
        Ok(relation)
    }
}

/// How a copy relates to this node's state.
enum Relation {
    Redundant,
    /// It has everything that this node would save.
    Later,
    Unrelated,
}

fn is_unchanged(old: &State, new: &State) -> bool {
    old.versions.ptr_eq(&new.versions) && old.highest_ids == new.highest_ids
}

/// A link is written only next to `topic.json`, so that it is deleted with the topic.
async fn link(
    store: &dyn Store,
    registry: &str,
    topics: &[(TopicId, Uuid)],
    progress: &mut Progress,
) -> Result<(), StoreError> {
    let mut current = BTreeSet::new();
    progress.awaits_topic = false;
    for (topic, owner) in topics {
        let name = format!("{LINK_PREFIX}{owner}.{registry}");
        let key = format!("{topic}/{name}");
        if !progress.links.contains(&key) {
            let names = store.list(&topic.to_string()).await?;
            if !names.iter().any(|name| name == "topic.json") {
                progress.awaits_topic = true;
                continue;
            }
            if !names.contains(&name) {
                store.put(&key, Bytes::from_static(b"odeon\n")).await?;
            }
            progress.links.insert(key.clone());
        }
        current.insert(key);
    }
    progress.links = current;
    Ok(())
}
