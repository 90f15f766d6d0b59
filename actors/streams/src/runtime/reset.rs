//! Resets an application, so that it processes its inputs again without its state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use odeon_client::{Client, ClientError, ErrorCode, Isolation, OffsetSpec, TopicPartition};

use super::layout::{self, partitions, unless_unknown};
use super::registry::{self, Registry};
use crate::{Error, TopicKind, Topology};

/// Where the inputs start after a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResetTo {
    /// At their first record.
    Earliest,
    /// After their last record.
    Latest,
    /// At their first record with this timestamp or a later one, in milliseconds since the Unix epoch.
    Time(i64),
    /// At this offset in each partition, or at the nearest one that the partition has.
    Offset(i64),
}

/// What a reset will do. Printing it is the dry run, and [`ResetPlan::apply`] does it. See [`Topology::plan_reset`].
#[derive(Debug, Clone)]
#[non_exhaustive]
#[must_use = "nothing is reset until the plan is applied"]
pub struct ResetPlan {
    /// The application's id.
    pub application: String,
    /// The new committed offset of each input partition.
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// The internal topics that will be deleted, including those of earlier versions of the topology.
    pub topics: Vec<String>,
}

impl Topology {
    /// Works out how to reset the application, and changes nothing. Output topics are never changed. State files need
    /// no cleaning: they name their changelogs' topic ids, so instances discard them.
    ///
    /// # Errors
    /// An input topic does not exist, or the cluster does not respond.
    pub async fn plan_reset(&self, client: &Client, to: ResetTo) -> Result<ResetPlan, Error> {
        let (description, application) = (self.description(), self.application());
        let mut inputs = Vec::new();
        for (id, source) in description.topics.iter().enumerate() {
            if source.kind != TopicKind::External
                || !description.sub_topologies.iter().any(|sub| sub.sources.contains(&id))
            {
                continue;
            }
            let count = partitions(&*client.topic(&source.name, false).await?).cast_signed();
            inputs.extend(
                (0..count)
                    .map(|partition| TopicPartition::new(Arc::clone(&source.name), partition)),
            );
        }
        let mut at_time = BTreeMap::new();
        if let ResetTo::Time(time) = to {
            let wanted = inputs
                .iter()
                .map(|partition| (partition.clone(), OffsetSpec::Timestamp(time.max(0))));
            at_time =
                client.admin().list_offsets(&wanted.collect(), Isolation::ReadCommitted).await?;
        }
        let ranges = layout::log_ranges(client, &inputs).await?;
        let offsets = inputs.into_iter().zip(ranges).map(|(partition, range)| {
            let offset = match to {
                ResetTo::Earliest => range.start,
                ResetTo::Latest => range.end,
                ResetTo::Time(_) => {
                    at_time.remove(&partition).flatten().map_or(range.end, |found| found.offset)
                }
                ResetTo::Offset(offset) => offset.min(range.end).max(range.start),
            };
            (partition, offset)
        });

        let recorded = match Registry::read(client, application).await {
            Err(Error::Incompatible(_)) => None,
            recorded => recorded?,
        };
        // Anyone who can write the registry can name a topic in it, so only this application's names count.
        let is_ours = |name: &&String| {
            name.strip_prefix(application).is_some_and(|rest| rest.starts_with('-'))
        };
        let recorded = recorded.iter().flat_map(|registry| registry.entries.keys()).filter(is_ours);
        let internal = description.topics.iter().filter(|topic| topic.kind != TopicKind::External);
        let names: BTreeSet<&str> =
            internal.map(|topic| &*topic.name).chain(recorded.map(String::as_str)).collect();
        // The registry goes last, so that an application cannot start after half a reset.
        let (torn, registry) =
            (super::torn::topic_name(application), registry::topic_name(application));
        let names: Vec<&str> = names.into_iter().chain([&*torn, &*registry]).collect();
        let existing = layout::existing(client, &names).await?;
        Ok(ResetPlan {
            application: application.to_owned(),
            offsets: offsets.collect(),
            topics: names
                .into_iter()
                .filter(|name| existing.contains_key(*name))
                .map(str::to_owned)
                .collect(),
        })
    }
}

impl ResetPlan {
    /// Sets the offsets and deletes the internal topics. If it fails, plan and apply the reset again.
    ///
    /// # Errors
    /// An instance is still in the group, or the cluster rejects a request or does not respond.
    pub async fn apply(&self, client: &Client) -> Result<(), Error> {
        let (admin, group) = (client.admin(), &self.application);
        let is_absent = |error: &ClientError| error.code() == Some(ErrorCode::GroupIdNotFound);
        match admin.describe_group(group).await {
            Ok(described) if !described.members.is_empty() => {
                let count = described.members.len();
                return Err(Error::Usage(format!(
                    "cannot reset {group}: {count} instances are still in its group"
                )));
            }
            Err(error) if !is_absent(&error) => return Err(error.into()),
            _ => {}
        }
        // The offsets of repartition topics must not outlive them.
        match admin.delete_group(group).await {
            Err(error) if !is_absent(&error) => return Err(error.into()),
            _ => admin.alter_group_offsets(group, &self.offsets).await?,
        }
        for topic in &self.topics {
            for (_, deleted) in admin.delete_topics(&[topic]).await? {
                unless_unknown(deleted)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for ResetPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "reset of {}:", self.application)?;
        for (partition, offset) in &self.offsets {
            writeln!(f, "  set {partition} to offset {offset}")?;
        }
        self.topics.iter().try_for_each(|topic| writeln!(f, "  delete topic {topic}"))
    }
}
