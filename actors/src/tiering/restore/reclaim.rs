//! Takes over the objects of a topic that the cluster has, if its leaders cannot write them.
//!
//! The manifests and then the metadata get a new writer token. Each leader then sets aside the segments that are not
//! its log's.

use odeon_model::PartitionId;

use super::source::Source;
use super::{RestoreOptions, Result, StoredTopic, other, save_offsets, token};
use crate::controller::NewPartitions;
use crate::tiering::TieringContext;

/// Describes the topic, and takes it over if that is needed and requested.
pub(super) async fn run(
    node: &TieringContext,
    mut source: Source<'_>,
    mut topic: StoredTopic,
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
    let own_count = image
        .topic_by_id(source.id)
        .map_or(0, |own| own.partition_count());
    let count = if is_recovered {
        source.count
    } else {
        own_count
    };
    if own_count < source.count {
        let outcome = if is_recovered {
            "a take-over adds them"
        } else {
            "they are left out"
        };
        topic.notes.push(format!(
            "the store has {} more partitions than this cluster; {outcome}",
            source.count - own_count
        ));
    }
    if topic.needs_take_over && options.take_over {
        let seed = format!(
            "{} {:?} {}",
            node.incarnation_id,
            node.clock.monotonic(),
            source.id
        );
        let writer = token(&seed);
        source.writer = Some(writer);
        let (origin, _) = source.read(true, &mut topic).await?;
        // The stored offsets may be another history's. The coordinators write this cluster's again.
        topic.groups.clear();
        save_offsets(&source, writer, &topic).await?;
        if own_count < count {
            add_partitions(node, &topic.topic, count).await?;
        }
        let stored_epoch = origin
            .latest_epochs
            .into_iter()
            .max()
            .filter(|_| is_recovered);
        let set = node
            .controller
            .set_remote_writer(source.id, writer, stored_epoch.unwrap_or(0));
        set.await.map_err(other)?;
        tracing::info!(topic = topic.topic, id = %source.id, "took a topic's objects in tiered storage over");
    }
    if topic.needs_take_over {
        topic.groups.clear();
    }
    topic.partitions.retain(|one| one.partition < count);
    Ok(topic)
}

async fn add_partitions(node: &TieringContext, name: &str, count: PartitionId) -> Result<()> {
    let new = NewPartitions {
        name: name.to_owned(),
        count,
        assignments: None,
    };
    let results = node.controller.create_partitions(vec![new], false).await;
    match results
        .map_err(other)?
        .pop()
        .filter(|result| result.error.is_error())
    {
        Some(failed) => Err(other(format!(
            "failed to add the partitions that the store has: {}",
            failed.message.as_deref().unwrap_or(failed.error.message())
        ))),
        None => Ok(()),
    }
}
