//! Finds the offsets at which a task starts to read. An offset is never applied to another topic of the same name.

use std::sync::Arc;

use odeon_client::TopicPartition;

use crate::runtime::StartFrom;
use crate::runtime::instance::Instance;
use crate::runtime::layout::log_ranges;
use crate::{Error, TaskId};

#[derive(Default)]
pub(super) struct Positions {
    /// The index, the partition and the first offset of each source that has the task's partition.
    pub(super) sources: Vec<(usize, TopicPartition, i64)>,
    /// The metadata of the committed offsets.
    pub(super) metadata: Vec<String>,
    /// Whether another instance would choose other offsets, so that they must be committed before any record.
    pub(super) must_commit: bool,
}

pub(super) async fn find(instance: &Instance, id: TaskId) -> Result<Positions, Error> {
    let (plan, layout) = (instance.context.topology.description(), &instance.layout);
    let sources = plan.sub_topologies[id.sub_topology].sources.iter().enumerate();
    let (indexes, partitions): (Vec<_>, Vec<_>) = sources
        .filter(|(_, topic)| id.partition.cast_unsigned() < layout.counts.of_topic(**topic))
        .map(|(index, topic)| {
            let name = Arc::clone(&plan.topics[*topic].name);
            (index, TopicPartition::new(name, id.partition))
        })
        .unzip();
    let group = instance.assignment.borrow().group.clone();
    let group =
        group.ok_or_else(|| Error::Runtime("the instance is not in its group".to_owned()))?;
    let committed = group.committed(&partitions).await?;

    let mut positions = Positions::default();
    for (index, partition) in indexes.into_iter().zip(partitions) {
        let commit = committed.get(&partition);
        positions.metadata.extend(commit.map(|commit| commit.metadata.clone()));
        let known = match commit {
            Some(commit) if layout.is_current(&partition, commit) => Some(commit.offset),
            // The offset may be of the newer topic, and this instance's layout of the older one.
            Some(_) if Box::pin(layout.is_outdated(&instance.context)).await? => {
                instance.recheck.notify_one();
                return Err(Error::Runtime("the topics have changed".to_owned()));
            }
            Some(_) => {
                layout.lineages.check_known(layout.topic(&partition.topic).id)?;
                let application = instance.application();
                tracing::warn!(application, %partition, "an input topic was created again; reading it from its start");
                None
            }
            None => {
                positions.must_commit |= instance.config().start_from == StartFrom::Latest;
                layout.latest.get(&partition).copied()
            }
        };
        let offset = match known {
            Some(offset) => offset,
            None => {
                log_ranges(&instance.context.client, std::slice::from_ref(&partition)).await?[0]
                    .start
            }
        };
        positions.sources.push((index, partition, offset));
    }
    Ok(positions)
}
