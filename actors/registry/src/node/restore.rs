//! Imports the schemas that another cluster has [saved](super::archive) in tiered storage.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_actors::schemas_topic::NAME;
use odeon_actors::tiering::{RemotePartition, SharedStore, TieringError};
use odeon_model::TopicId;

use super::archive::{LINK_PREFIX, MAX_BYTES, MAX_COPIES, ROOT, copies, download};
use super::{Registry, Snapshot};
use crate::saved::{self, Import, Rejection, Union};

/// How often the copies are listed again, because a running cluster has replaced one.
const ATTEMPTS: usize = 5;

/// The registries whose ids the records of a topic in the store have.
#[derive(Debug)]
pub struct SavedSchemas {
    store: SharedStore,
    topic: TopicId,
    is_written_here: bool,
    registries: BTreeSet<String>,
}

/// The notes on an import, for the operator.
#[derive(Debug, Default)]
pub struct ImportNotes {
    /// What was imported.
    pub imported: Vec<String>,
    /// What the registry still lacks, and the remedy.
    pub missing: Vec<String>,
    /// Whether that includes ids with several schemas, among which only the operator can choose.
    pub is_ambiguous: bool,
}

impl SavedSchemas {
    /// Follows the links of the cluster that owns the topic's manifests. It has imported the schemas of the earlier
    /// owners. If it is unknown or has no link, all links count. `is_written_here` means that this cluster has the
    /// topic and is not a read-only copy, so that the records which it serves have its own ids.
    ///
    /// # Errors
    /// A request to the store fails.
    pub async fn find(
        store: &SharedStore,
        topic: TopicId,
        is_written_here: bool,
    ) -> Result<Self, String> {
        let names = store.list(&topic.to_string()).await;
        let names = names.map_err(|error| error.to_string())?;
        let mut links: Vec<(&str, &str)> = names
            .iter()
            .filter_map(|name| name.strip_prefix(LINK_PREFIX)?.split_once('.'))
            .filter(|(_, registry)| u128::from_str_radix(registry, 16).is_ok())
            .collect();
        if links.len() > 1 {
            let owners = owners(store, topic, &names).await?;
            let has_link = |owner: &String| links.iter().any(|link| link.0 == owner);
            if !owners.is_empty() && owners.iter().all(has_link) {
                links.retain(|(owner, _)| owners.contains(*owner));
            }
        }
        Ok(Self {
            store: store.clone(),
            topic,
            is_written_here,
            registries: links.iter().map(|link| link.1.to_owned()).collect(),
        })
    }

    async fn keys(&self) -> Result<Vec<String>, String> {
        let mut keys = Vec::new();
        for registry in &self.registries {
            let names = copies(&*self.store, registry).await?;
            keys.extend(names.iter().map(|name| format!("{ROOT}/{registry}/{name}")));
            if keys.len() > 2 * MAX_COPIES {
                return Err(format!(
                    "the store has too many copies of the schemas; delete those under {ROOT}/{registry} that no \
                     records need"
                ));
            }
        }
        Ok(keys)
    }

    /// Describes a link whose registry has none of the copies `keys`.
    fn without_copies(&self, keys: &[String]) -> Option<String> {
        let has_copy = |registry: &&String| {
            let directory = format!("{ROOT}/{registry}/");
            keys.iter().any(|key| key.starts_with(&directory))
        };
        let registry = self.registries.iter().find(|one| !has_copy(one))?;
        Some(format!(
            "the store has no schemas under {ROOT}/{registry}. Put that directory back from a backup. Or import the \
             schemas under their ids, and delete the objects */{LINK_PREFIX}*.{registry} from the store"
        ))
    }

    fn explain(&self, rejection: Rejection, keys: &[String]) -> String {
        match rejection {
            Rejection::Ambiguous(ids) => format!(
                "this cluster's registry uses ids that clones or rollbacks gave to different schemas, so records may \
                 be decoded wrongly: {ids}. {}",
                keep_one_history(keys)
            ),
            Rejection::Other(reason) => format!("the schemas cannot be restored: {reason}"),
            Rejection::Conflict(ids) => format!(
                "this cluster's registry and the store have different schemas with the same id, so records would be \
                 decoded wrongly: {ids}. Restore into a cluster with an empty registry. Or, if nothing uses these \
                 versions, remove them with `odeon schema delete`, and again with --permanent. Or, if the topic's \
                 records have no schema ids, delete the objects {}/{LINK_PREFIX}* from the store",
                self.topic
            ),
        }
    }
}

fn keep_one_history(keys: &[String]) -> String {
    format!(
        "Stop the clusters that did not write the topic's records, move their copies of the schemas out of the store \
         until the topic is taken over, and try again. The copies are {}",
        keys.join(", ")
    )
}

/// Returns the owners of a topic's manifests, or none if one is corrupt. `names` lists the topic's directory.
async fn owners(
    store: &SharedStore,
    topic: TopicId,
    names: &[String],
) -> Result<BTreeSet<String>, String> {
    let mut owners = BTreeSet::new();
    for index in names.iter().filter_map(|name| name.parse().ok()) {
        match RemotePartition::new(store.clone(), topic, index).load().await {
            Ok(manifest) => owners.extend(manifest.map(|manifest| manifest.owner.to_string())),
            Err(TieringError::Corrupt { .. }) => return Ok(BTreeSet::new()),
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(owners)
}

impl Registry {
    /// Imports the schemas under their ids, or with `is_dry_run` only checks that it could. Returns notes for the
    /// operator, or `None` if the topic has no link. It can be repeated.
    ///
    /// # Errors
    /// The registry has one of the ids for another schema, is full or unavailable; or the store cannot be read.
    pub async fn restore(
        &self,
        schemas: &SavedSchemas,
        is_dry_run: bool,
    ) -> Result<Option<ImportNotes>, String> {
        if schemas.registries.is_empty() {
            return Ok(None);
        }
        let (keys, union) = self.load(schemas).await?;
        let plan = |snapshot: Arc<Snapshot>| {
            let (union, skip) = (union.clone(), self.skip(&snapshot, None));
            let max_bytes = self.max_bytes();
            let is_written_here = schemas.is_written_here;
            let planned = self.offload(true, move || {
                union.import(&snapshot.state, is_written_here, &skip, max_bytes)
            });
            async { planned.await.map_err(|rejection| schemas.explain(rejection, &keys)) }
        };
        let import = plan(self.current().await?).await?;
        let mut notes = ImportNotes::default();
        if !self.has_foreign_topic() {
            if !is_dry_run && !import.records.is_empty() {
                self.change(|snapshot| async { Ok(plan(snapshot).await?.records) }).await?;
                tracing::info!(versions = import.versions, "imported schemas from tiered storage");
            }
            notes.imported = describe(&import, is_dry_run);
        } else if import.versions > 0 {
            notes.missing.push(format!(
                "another registry owns {NAME} and lacks {} of the schema versions in {}; import them under their ids \
                 before it accepts new schemas",
                import.versions,
                keys.join(", ")
            ));
        }
        notes.is_ambiguous = union.ambiguous_ids().is_some();
        notes.missing.extend(union.ambiguous_ids().map(|ids| {
            format!(
                "these schema ids are not restored, because clones or rollbacks of the cluster gave them to different \
                 schemas: {ids}. {}",
                keep_one_history(&keys)
            )
        }));
        notes.missing.extend(schemas.without_copies(&keys));
        Ok(Some(notes))
    }

    /// Imports the schemas of read-only topics, whose newest records the original cluster has written. `imported` has
    /// the sources that need not be read again. Returns the first error, after it has imported all that it can.
    pub(super) async fn import_for(
        &self,
        store: &SharedStore,
        topics: &[TopicId],
        imported: &mut BTreeSet<Vec<String>>,
    ) -> Result<(), String> {
        let (mut seen, mut current) = (BTreeSet::new(), BTreeSet::new());
        let mut errors = Vec::new();
        for topic in topics {
            let schemas = SavedSchemas::find(store, *topic, false).await?;
            if seen.insert(schemas.registries.clone()) {
                match self.import_whole(&schemas, imported).await {
                    Ok(source) => current.extend([source]),
                    Err(reason) => errors.push(reason),
                }
            }
        }
        *imported = current;
        errors.into_iter().next().map_or(Ok(()), Err)
    }

    /// Fails if a schema is left out. Returns the source, which is the keys of the copies and the linked registries.
    async fn import_whole(
        &self,
        schemas: &SavedSchemas,
        imported: &BTreeSet<Vec<String>>,
    ) -> Result<Vec<String>, String> {
        let mut source = schemas.keys().await?;
        source.extend(schemas.registries.iter().cloned());
        if !imported.contains(&source)
            && let Some(mut notes) = self.restore(schemas, false).await?
            && let Some(reason) = notes.missing.pop()
        {
            return Err(reason);
        }
        Ok(source)
    }

    /// Returns the keys of the copies and their union.
    async fn load(&self, schemas: &SavedSchemas) -> Result<(Vec<String>, Arc<Union>), String> {
        'listing: for _ in 0..ATTEMPTS {
            let keys = schemas.keys().await?;
            let (mut states, mut total_bytes) = (Vec::new(), 0);
            for key in &keys {
                let Some(bytes) = download(&*schemas.store, key).await? else {
                    continue 'listing;
                };
                total_bytes += bytes.len();
                if total_bytes > MAX_BYTES {
                    return Err(format!(
                        "the schemas in {} exceed {MAX_BYTES} bytes",
                        keys.join(", ")
                    ));
                }
                let name = key.rsplit('/').next().unwrap_or(key).to_owned();
                let state = self.offload(true, move || saved::decode(&name, &bytes));
                states.push(state.await.map_err(|reason| {
                    format!(
                        "the schemas in {key} are unreadable: {reason}. Replace the object from a backup, or delete it \
                         to continue without its schemas"
                    )
                })?);
            }
            let union = self.offload(true, move || Union::of(states)).await;
            return Ok((keys, Arc::new(union)));
        }
        Err("the schemas in the store keep changing; stop the cluster that writes them".to_owned())
    }
}

fn describe(import: &Import, is_dry_run: bool) -> Vec<String> {
    let verb = if is_dry_run { "to restore" } else { "restored" };
    let mut notes = Vec::new();
    if import.versions > 0 {
        notes.push(format!("schema versions {verb} under their ids: {}", import.versions));
    }
    if import.set_aside > 0 {
        notes.push(format!(
            "schema versions {verb} as soft-deleted, because their subjects have other versions here: {}",
            import.set_aside
        ));
    }
    notes
}
