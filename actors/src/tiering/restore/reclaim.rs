//! Takes over the objects of a topic that the cluster has, if its leaders cannot write them.
//!
//! The manifests and then the metadata get a new writer token. Each leader then sets aside the segments that are not
//! its log's.

use std::ops::Range;

use odeon_metadata::ConfigResource;
use odeon_model::PartitionId;
use odeon_model::config::{AlterOp, ConfigMap};

use super::source::Source;
use super::{RestoreOptions, Result, StoredTopic, configs, other, save_offsets, token};
use crate::controller::{AlterConfigs, ConfigAlteration, ConfigOperation, NewPartitions};
use crate::tiering::{TieringContext, TopicFile};

/// Describes the topic, and takes it over if that is needed and requested. `stored` are its settings in the store.
pub(super) async fn run(
    node: &TieringContext,
    source: Source<'_>,
    mut topic: StoredTopic,
    stored: Option<&ConfigMap>,
    options: &RestoreOptions,
) -> Result<StoredTopic> {
    let (_, notes) = source.read(false, &mut topic).await?;
    topic.notes.extend(notes);
    let image = node.image.get();
    for stored in &mut topic.partitions {
        let partition = image.partition_by_id(source.id, stored.partition);
        // A leader with a lower epoch may be unable to start, and then reports nothing.
        stored.is_foreign |= partition.is_some_and(|own| own.leader_epoch < stored.leader_epoch);
    }
    let is_recovered = source.writer.is_none();
    topic.needs_take_over =
        options.reclaim || is_recovered || topic.partitions.iter().any(|one| one.is_foreign);
    let own_count = image.topic_by_id(source.id).map_or(0, |own| own.partition_count());
    let count = if is_recovered { source.count } else { own_count };
    if own_count < source.count {
        let outcome = if is_recovered { "a take-over adds them" } else { "they are left out" };
        topic.notes.push(format!(
            "the store has {} more partitions than this cluster; {outcome}",
            source.count - own_count
        ));
    }
    if topic.needs_take_over {
        let is_other = options.name.as_ref().is_some_and(|name| *name != topic.topic)
            || options.replication_factor.is_some_and(|factor| factor != topic.replication_factor);
        if is_other {
            return Err(other(
                "this cluster has the topic, so its take-over cannot change its name or its replication factor",
            ));
        }
        // The stored offsets may be another history's. The coordinators write this cluster's again.
        topic.groups.clear();
        let changes = changed_settings(node, &source, &mut topic, stored, options);
        alter(node, &topic.topic, &changes, !options.take_over).await?;
        topic.configs.extend(changes);
        if options.take_over {
            take_over(node, source, &mut topic, own_count..count).await?;
        }
    } else if options.configs.iter().any(|(key, value)| topic.configs.get(key) != Some(value)) {
        topic.notes.push("--config is not applied; use `odeon topic alter`".to_owned());
    }
    topic.partitions.retain(|one| one.partition < count);
    Ok(topic)
}

/// Returns the settings that the take-over changes. A backup's retention must not delete the store's history.
fn changed_settings(
    node: &TieringContext,
    source: &Source<'_>,
    topic: &mut StoredTopic,
    stored: Option<&ConfigMap>,
    options: &RestoreOptions,
) -> ConfigMap {
    let own = TopicFile::describe(node, source.id).unwrap_or_default().settings;
    if source.writer.is_some()
        || !configs::loses_history(&own, stored, &topic.partitions, node.clock.now_ms())
    {
        return options.configs.clone();
    }
    let mut notes = Vec::new();
    let mut changes = configs::restored(own.clone(), &options.configs, &mut notes);
    changes.retain(|key, value| {
        options.configs.contains_key(key)
            || (key.contains("retention.") && own.get(key) != Some(value))
    });
    topic.notes.extend(notes.into_iter().filter(|note| note.starts_with("retention.")));
    changes
}

/// `added` are the partitions that only the store has.
async fn take_over(
    node: &TieringContext,
    mut source: Source<'_>,
    topic: &mut StoredTopic,
    added: Range<PartitionId>,
) -> Result<()> {
    let writer =
        token(&format!("{} {:?} {}", node.incarnation_id, node.clock.monotonic(), source.id));
    let is_recovered = source.writer.replace(writer).is_none();
    let (origin, _) = source.read(true, topic).await?;
    topic.groups.clear();
    save_offsets(&source, writer, topic).await?;
    if !added.is_empty() {
        add_partitions(node, &topic.topic, added.end).await?;
    }
    let stored_epoch = origin.latest_epochs.into_iter().max().filter(|_| is_recovered);
    let set = node.controller.set_remote_writer(source.id, writer, stored_epoch.unwrap_or(0));
    set.await.map_err(other)?;
    tracing::info!(topic = topic.topic, id = %source.id, "took a topic's objects in tiered storage over");
    Ok(())
}

async fn alter(
    node: &TieringContext,
    name: &str,
    changes: &ConfigMap,
    validate_only: bool,
) -> Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    let set = |(name, value): (&String, &String)| ConfigOperation {
        op: AlterOp::Set,
        name: name.clone(),
        value: Some(value.clone()),
    };
    let request = AlterConfigs {
        resources: vec![ConfigAlteration {
            resource: ConfigResource::topic(name),
            operations: changes.iter().map(set).collect(),
        }],
        replace_all: false,
        validate_only,
    };
    let results = node.controller.alter_configs(request).await;
    match results.map_err(other)?.pop().filter(|result| result.error.is_error()) {
        Some(failed) => Err(other(failed.message.as_deref().unwrap_or(failed.error.message()))),
        None => Ok(()),
    }
}

async fn add_partitions(node: &TieringContext, name: &str, count: PartitionId) -> Result<()> {
    let new = NewPartitions { name: name.to_owned(), count, assignments: None };
    let results = node.controller.create_partitions(vec![new], false).await;
    match results.map_err(other)?.pop().filter(|result| result.error.is_error()) {
        Some(failed) => Err(other(format!(
            "failed to add the partitions that the store has: {}",
            failed.message.as_deref().unwrap_or(failed.error.message())
        ))),
        None => Ok(()),
    }
}
