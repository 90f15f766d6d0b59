//! Imports topics from the partition directories of Apache Kafka.
//!
//! The files are imported before the topic is created. A crash in between leaves logs without a topic, which are kept
//! as strays. The controller starts each partition above the newest leader epoch of its log, and the node then leads it
//! like any other partition.
//!
//! Imported batches keep their producer ids, which Kafka allocates from 0. Each Odeon cluster allocates its ids from a
//! random multiple of 2^32 between 2^40 and 2^53, so a new producer is not taken for an imported one.

use std::path::PathBuf;
use std::sync::Arc;

use odeon_actors::controller::{NewTopic, Refusal, TopicOrigin};
use odeon_actors::node::{NodeHandle, OFFSETS_TOPIC};
use odeon_kernel::SharedDisk;
use odeon_log::{Adopted, Adoption, LogError, LogManager, LogSource, SourceLock, SourceReport};
use odeon_metadata::ConfigResource;
use odeon_model::config::BrokerLayers;
use odeon_model::{ErrorCode, Offset, PartitionId, TopicId, TopicPartition, Uuid};

use super::Node;

mod configs;
mod kafka_log;
mod share_state;
#[cfg(test)]
mod tests;

use configs::{Candidate, oldest_timestamp_ms};
pub use configs::{SourceCluster, TopicSettings};
pub use share_state::SHARE_STATE_TOPIC;

/// Receives the number of bytes processed since the last call.
type Progress = Arc<dyn Fn(u64) + Send + Sync>;

/// A topic to import from the partition directories of a stopped Kafka broker or Odeon node. `odeon topic adopt`
/// does the same from the command line.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use odeon_node::{Node, TopicAdoption};
/// use odeon_kernel::{RealDisk, SharedDisk};
/// use odeon_log::LogSource;
///
/// # let (kafka, own) = (tempfile::tempdir()?, tempfile::tempdir()?);
/// # let kafka_logs = kafka.path();
/// # let old = Node::builder().data(kafka_logs).start().await?;
/// # old.client().await?.topic("orders", true).await?;
/// # old.stop().await;
/// let node = Node::builder().data(own.path()).start().await?;
/// let disk: SharedDisk = Arc::new(RealDisk);
/// let orders = TopicAdoption {
///     name: "orders".to_owned(),
///     sources: LogSource::find(&disk, &kafka_logs.join("orders-0"))?,
///     configs: Vec::new(),
///     moves: false,
///     validate_only: false,
/// };
/// let adopted = node.adopt(orders, Arc::new(|_bytes| {})).await?;
/// assert_eq!(adopted.partitions.len(), 1);
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TopicAdoption {
    /// The name of the new topic.
    pub name: String,
    /// The source of every partition of the topic.
    pub sources: Vec<LogSource>,
    /// Configuration properties of the new topic, which override those that it had in Kafka.
    pub configs: Vec<(String, String)>,
    /// Whether to move the directories instead of copying them.
    pub moves: bool,
    /// Whether to verify the sources without importing them.
    pub validate_only: bool,
}

/// The result of importing a topic.
#[derive(Debug)]
pub struct AdoptedTopic {
    /// The topic id. It is the id in the source directories, unless another topic already has that id.
    pub topic_id: TopicId,
    /// What was found in each partition.
    pub partitions: Vec<SourceReport>,
    /// Whether the source's offsets have gaps although the new topic's `cleanup.policy` does not compact. Compaction
    /// leaves gaps, but so do lost records.
    pub was_compacted: bool,
    /// The number of closed segments that retention will delete at its next check.
    pub expired_segments: usize,
    /// The errors for source directories that could not be removed after a move.
    pub left_behind: Vec<LogError>,
}

/// Why a topic was not imported. Nothing has changed in that case.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// The directories do not form one complete topic.
    #[error("{0}")]
    Sources(String),
    /// A directory is unreadable, corrupt or in use.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The controller rejected the topic.
    #[error("the topic cannot be created: {0}")]
    Refused(#[from] Refusal),
    /// The topic was created, but its leader does not serve all imported records.
    #[error(
        "{partition} was imported up to offset {wanted} but is served only up to offset {served}"
    )]
    NotServed {
        /// The partition.
        partition: TopicPartition,
        /// The end offset of the imported log.
        wanted: Offset,
        /// The end offset that the leader reports.
        served: Offset,
    },
}

impl Node {
    /// Imports a topic: verifies every batch, copies or moves the directories, and creates the topic. The
    /// sources are locked during the import. `progress` counts each source byte three times. Not cancel safe:
    /// partly imported partitions are left as stray directories.
    ///
    /// The topic keeps the configuration that Kafka's metadata log beside the sources has for it. Without such a
    /// log, it gets unlimited retention, and a warning is logged.
    ///
    /// `__share_group_state` creates no topic. Import it last, to give share groups their start offsets.
    ///
    /// # Errors
    /// See [`AdoptError`].
    pub async fn adopt(
        &self,
        topic: TopicAdoption,
        progress: Progress,
    ) -> Result<AdoptedTopic, AdoptError> {
        let roots = topic.sources.iter().map(|source| source.root().to_owned()).collect();
        let disk = self.disk.clone();
        let read = move || SourceCluster::read(&disk, roots, None);
        let cluster = self.handle.blocking.run(read).await;
        let name = topic.name.clone();
        let (adopted, settings) = self.adopt_from(&cluster, topic, progress).await?;
        for note in settings.notes {
            tracing::warn!(topic = name, "an imported topic differs from its source: {note}");
        }
        Ok(adopted)
    }

    /// Like [`Node::adopt`], for several topics of one cluster. Also returns the settings that the topic got.
    #[doc(hidden)]
    pub async fn adopt_from(
        &self,
        cluster: &SourceCluster,
        mut topic: TopicAdoption,
        progress: Progress,
    ) -> Result<(AdoptedTopic, TopicSettings), AdoptError> {
        let handle = self.handle().clone();
        let sources = in_order(&topic.sources)?;
        create(&handle, new_topic(&handle, &topic, &sources), true).await?;
        let disk = self.disk.clone();
        let own = handle.logs.clone();
        let checking = {
            let progress = progress.clone();
            move || check(&disk, &own, sources, &progress)
        };
        let (checked, locks) = handle.blocking.run(checking).await?;
        if topic.name == SHARE_STATE_TOPIC {
            return Box::pin(self.adopt_share_state(cluster, checked, topic.validate_only)).await;
        }
        let reports: Vec<SourceReport> = checked.iter().map(|(_, report)| report.clone()).collect();
        let mut settings = self.settings_of(cluster, &topic, &reports).await?;
        for (source, report) in &checked {
            if source.has_damaged_journal() {
                settings.notes.push(format!(
                    "the journal in {} is damaged, so {} may lack acknowledged records from offset {} on",
                    source.root().display(),
                    source.partition,
                    report.log_end
                ));
            }
            if source.has_remote_records(report) {
                settings.notes.push(format!(
                    "records of {} before offset {} are only in remote storage and are not imported",
                    source.partition, report.log_start
                ));
            }
        }
        topic.configs = settings.configs.clone().into_iter().collect();
        let new = new_topic(&handle, &topic, &topic.sources);
        create(&handle, new.clone(), true).await?;
        let topic_id = free_id(&handle, &checked, &self.rng);
        let mut left_behind = Vec::new();
        if !topic.validate_only {
            let placing = {
                let (logs, topic) = (handle.logs.clone(), topic.clone());
                move || place(&logs, &topic, topic_id, checked, &progress)
            };
            let adopted = handle.blocking.run(placing).await?;
            let origin = TopicOrigin {
                topic_id,
                latest_epochs: reports
                    .iter()
                    .map(|report| report.latest_epoch.unwrap_or(-1))
                    .collect(),
            };
            let origin = Some(origin);
            let created = create(&handle, NewTopic { origin, ..new }, false).await;
            left_behind = finish(&handle, adopted, created.is_ok()).await;
            created?;
            handle.until_led(&[topic_id]).await;
            served(&handle, &topic.name, topic_id, &reports)?;
        }
        drop(locks);
        let compacts = handle.topic_config(&topic.name).cleanup_policy.compact;
        let was_compacted = reports.iter().any(|report| report.compacted);
        let adopted = AdoptedTopic {
            topic_id,
            was_compacted: was_compacted && !compacts && !topic.validate_only,
            expired_segments: expired(&handle, &topic, &reports),
            partitions: reports,
            left_behind,
        };
        Ok((adopted, settings))
    }

    async fn settings_of(
        &self,
        cluster: &SourceCluster,
        topic: &TopicAdoption,
        reports: &[SourceReport],
    ) -> Result<TopicSettings, LogError> {
        let handle = &self.handle;
        // A coordinator's topic has the settings that this node's coordinator needs.
        if handle.internal_topic(&topic.name).is_some() {
            return Ok(TopicSettings {
                configs: topic.configs.iter().cloned().collect(),
                ..TopicSettings::default()
            });
        }
        let disk = self.disk.clone();
        let sources = topic.sources.clone();
        let oldest = move || -> Result<Option<i64>, LogError> {
            let mut times = Vec::new();
            for source in &sources {
                let disk = source.journal(&disk)?.overlay(&disk, &source.folder)?;
                let path = source.folder.clone();
                let failed = |source| LogError::Io { doing: "reading", path, source };
                times.extend(oldest_timestamp_ms(&disk, &source.folder).map_err(failed)?);
            }
            Ok(times.into_iter().min())
        };
        let oldest_ms = handle.blocking.run(oldest).await?;
        let candidate = Candidate {
            sources: &topic.sources,
            given: &topic.configs,
            age_ms: oldest_ms.map_or(0, |oldest| handle.clock.now_ms().saturating_sub(oldest)),
            has_gaps: reports.iter().any(|report| report.compacted),
        };
        let dynamic_default = handle.image.get().config_map(&ConfigResource::default_broker());
        let node = BrokerLayers {
            dynamic_default: &dynamic_default,
            ..BrokerLayers::of_statics(&handle.properties)
        };
        Ok(cluster.settings(candidate, node))
    }
}

/// Sorts the sources by partition. Fails unless they are all partitions of one topic, each exactly once.
fn in_order(sources: &[LogSource]) -> Result<Vec<LogSource>, AdoptError> {
    let mut sources = sources.to_vec();
    sources.sort_by_key(|source| source.partition.partition);
    for (index, source) in (0..).zip(&sources) {
        let found = source.partition.partition;
        if found < index {
            let shown = source.folder.display();
            let text = format!("partition {found} was found twice, once at {shown}");
            return Err(AdoptError::Sources(text));
        }
        if found > index {
            let text = format!("partition {index} is missing, although partition {found} exists");
            return Err(AdoptError::Sources(text));
        }
    }
    let mut ids = sources.iter().filter_map(|source| source.topic_id);
    let first = ids.next();
    if ids.any(|id| Some(id) != first) {
        let text = "the directories belong to different topics: their topic ids differ".to_owned();
        return Err(AdoptError::Sources(text));
    }
    if sources.is_empty() {
        return Err(AdoptError::Sources("no partition was found".to_owned()));
    }
    Ok(sources)
}

fn new_topic(handle: &NodeHandle, topic: &TopicAdoption, sources: &[LogSource]) -> NewTopic {
    let internal = handle.internal_topic(&topic.name);
    let mut new = NewTopic::automatic(&topic.name, internal);
    new.num_partitions = i32::try_from(sources.len()).unwrap_or(i32::MAX);
    new.replication_factor = 1;
    let given = topic.configs.iter();
    for (key, value) in given {
        new.configs.retain(|(known, _)| known != key);
        new.configs.push((key.clone(), Some(value.clone())));
    }
    new
}

async fn create(
    handle: &NodeHandle,
    topic: NewTopic,
    validate_only: bool,
) -> Result<(), AdoptError> {
    let created = handle.controller.create_topics(vec![topic], validate_only).await?;
    match created.into_iter().next() {
        Some(created) if created.error == ErrorCode::None => Ok(()),
        Some(created) => {
            Err(AdoptError::Refused(Refusal { code: created.error, message: created.message }))
        }
        None => Err(AdoptError::Refused(ErrorCode::UnknownServerError.into())),
    }
}

type Checked = Vec<(LogSource, SourceReport)>;

/// Locks the sources' directories, except the node's own, and validates all their contents.
fn check(
    disk: &SharedDisk,
    logs: &LogManager,
    sources: Vec<LogSource>,
    progress: &Progress,
) -> Result<(Checked, Vec<SourceLock>), LogError> {
    let own: Vec<PathBuf> =
        logs.directories().filter_map(|dir| std::path::absolute(dir.path()).ok()).collect();
    let (mut roots, mut locks) = (own, Vec::new());
    for source in &sources {
        if !roots.iter().any(|root| root == source.root()) {
            locks.push(source.lock(disk)?);
            roots.push(source.root().to_owned());
        }
    }
    let checked = sources.into_iter().map(|source| {
        let report = source.check(disk, &mut |bytes| progress(bytes))?;
        Ok((source, report))
    });
    Ok((checked.collect::<Result<_, LogError>>()?, locks))
}

/// Returns the sources' topic id if no other topic has it, or else a new one.
fn free_id(handle: &NodeHandle, checked: &Checked, rng: &odeon_kernel::Rng) -> TopicId {
    let image = handle.image.get();
    let found = checked.iter().find_map(|(source, _)| source.topic_id);
    let is_free = |id: &TopicId| !id.is_zero() && image.topic_by_id(*id).is_none();
    found.filter(is_free).unwrap_or_else(|| Uuid::from_random(rng.bytes16()))
}

/// Imports all partitions, or none.
fn place(
    logs: &LogManager,
    topic: &TopicAdoption,
    topic_id: TopicId,
    checked: Checked,
    progress: &Progress,
) -> Result<Vec<Adopted>, LogError> {
    let mut adopted = Vec::with_capacity(checked.len());
    for (source, report) in checked {
        let partition = TopicPartition::new(&*topic.name, source.partition.partition);
        let adoption = Adoption { source, report, partition, topic_id, moves: topic.moves };
        match logs.adopt(&adoption, &mut |bytes| progress(bytes)) {
            Ok(one) => adopted.push(one),
            Err(error) => {
                give_back(logs, adopted);
                return Err(error);
            }
        }
    }
    Ok(adopted)
}

fn give_back(logs: &LogManager, adopted: Vec<Adopted>) {
    for one in adopted {
        if let Err(error) = logs.give_back(one) {
            tracing::error!(%error, "failed to roll back an imported partition; it is kept as a stray directory");
        }
    }
}

/// Removes what is left of moved sources, or undoes the adoption.
async fn finish(handle: &NodeHandle, adopted: Vec<Adopted>, created: bool) -> Vec<LogError> {
    let logs = handle.logs.clone();
    let work = move || {
        if created {
            let kept = adopted.into_iter().map(|one| logs.keep(one));
            kept.filter_map(Result::err).collect()
        } else {
            give_back(&logs, adopted);
            Vec::new()
        }
    };
    handle.blocking.run(work).await
}

fn served(
    handle: &NodeHandle,
    name: &str,
    topic_id: TopicId,
    reports: &[SourceReport],
) -> Result<(), AdoptError> {
    for (partition, report) in (0..).zip(reports) {
        let index: PartitionId = partition;
        let route = handle.routing.get(topic_id, index);
        let served = route.map_or(-1, |route| route.view.log_end_offset());
        // A coordinator may have written to its log by now.
        if served < report.log_end {
            return Err(AdoptError::NotServed {
                partition: TopicPartition::new(name, index),
                wanted: report.log_end,
                served,
            });
        }
    }
    Ok(())
}

/// Counts the closed segments that are older than the topic's retention.
fn expired(handle: &NodeHandle, topic: &TopicAdoption, reports: &[SourceReport]) -> usize {
    if topic.name == OFFSETS_TOPIC || topic.validate_only {
        return 0;
    }
    let config = handle.topic_config(&topic.name);
    if !config.cleanup_policy.delete || config.retention_ms < 0 {
        return 0;
    }
    let oldest = handle.clock.now_ms().saturating_sub(config.retention_ms);
    let segments = reports.iter().flat_map(|report| &report.closed_segments_ms);
    segments.filter(|newest| (0..oldest).contains(*newest)).count()
}
