//! The target cluster: its mirrored topics, and the writes that only a mirror may send.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::join_all;
use odeon_client::raw::{Connections, RawConnection};
use odeon_client::{Client, ClientError, ConfigDetails, ConfigSource, OpenTransaction, Topic};
use odeon_kernel::locks;
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, MirrorAppend, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, NodeId, Offset, TopicId, TopicPartition, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::delete_topics_request::DeleteTopicState;
use odeon_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use odeon_protocol::messages::{DeleteTopicsRequest, MetadataRequest, ProduceRequest};
use odeon_records::{ControlRecord, control_batch};

use crate::endpoint::{Endpoint, PerPartition, check, complete, group};
use crate::positions::requests::{self, retry};
use crate::{MirrorConfig, MirrorError, Offsets};

/// The last version of Produce that names topics. The tag identifies the topic by its source.
const PRODUCE_VERSION: i16 = 12;

/// An Odeon cluster that supports mirroring.
#[derive(Debug, Clone)]
pub struct Target {
    pub(crate) endpoint: Endpoint,
    /// For Produce, which waits for the commit.
    connections: Connections,
    /// Those of them that are known to lead to this cluster.
    checked: Arc<Mutex<BTreeMap<NodeId, RawConnection>>>,
}

/// A topic of the target that is or was a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirroredTopic {
    /// The topic's name in both clusters.
    pub name: String,
    /// The copy's number of partitions, or 0 if it was promoted and then deleted.
    pub partition_count: i32,
    /// Who may write to it.
    pub state: MirrorState,
    /// The topic that it follows.
    pub source: MirrorSource,
    /// Why the copier stopped it.
    pub error: Option<String>,
}

impl MirroredTopic {
    /// Reads a topic's own settings. Returns `None` if it was never mirrored.
    pub(crate) fn of(topic: &Topic, settings: &ConfigMap) -> Option<Self> {
        Some(Self {
            name: topic.name.to_string(),
            partition_count: partition_count(topic),
            state: MirrorState::of(settings)?,
            source: MirrorSource::of(settings)?,
            error: settings.get(mirror::ERROR).cloned(),
        })
    }

    /// The copy's partitions.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> + use<> {
        partitions(&self.name, self.partition_count)
    }
}

/// A mirror's write to one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Append {
    pub(crate) partition: TopicPartition,
    pub(crate) tag: MirrorAppend,
    /// Whole batches, or none.
    pub(crate) batches: Bytes,
}

impl Endpoint {
    pub(crate) async fn supports_mirroring(&self) -> Result<bool, ClientError> {
        let mut features = self.admin().features().await?.into_iter();
        Ok(features.any(|one| one.name == mirror::FEATURE && one.level >= 1))
    }

    /// The sources of the topics that were promoted and then deleted.
    pub(crate) async fn deleted_topics(
        &self,
    ) -> Result<BTreeMap<String, MirrorSource>, ClientError> {
        // These are the responses of release 0.1.2, which keeps no such list.
        let unknown =
            [ErrorCode::InvalidTopicException, ErrorCode::TopicAuthorizationFailed].map(Some);
        let entries = match self.admin().topic_configs(mirror::DELETED).await {
            Err(error) if unknown.contains(&error.code()) => Vec::new(),
            entries => entries?,
        };
        let entries = entries.into_iter();
        Ok(entries.filter_map(|one| Some((one.name, MirrorSource::parse(&one.value?)?))).collect())
    }
}

impl Target {
    /// Wraps a connected client.
    ///
    /// # Errors
    /// The cluster does not support mirroring, and would take a mirror's writes for those of a producer.
    pub async fn new(client: Client) -> Result<Self, MirrorError> {
        let endpoint = Endpoint::new(client)?;
        if !endpoint.supports_mirroring().await? {
            return Err(MirrorError::Rejected(format!(
                "the target does not have the feature {}=1: it must be Odeon 0.1.2 or later on all nodes, and \
                 `odeon cluster upgrade` must have raised its feature levels",
                mirror::FEATURE
            )));
        }
        Ok(Self {
            connections: Connections::new(&endpoint.client),
            checked: Arc::default(),
            endpoint,
        })
    }

    /// Lists the topics that have a mirror's state, of all sources, sorted by name.
    ///
    /// # Errors
    /// The cluster does not respond, or the settings of a topic that `config` selects cannot be read.
    pub async fn topics(&self, config: &MirrorConfig) -> Result<Vec<MirroredTopic>, MirrorError> {
        let cluster = self.endpoint.cluster().await?;
        let topics = cluster.topics();
        let names: Vec<_> = topics.iter().map(|topic| &*topic.name).collect();
        let mut mirrored = Vec::new();
        for (name, settings) in self.endpoint.admin().mirror_settings(&names).await? {
            match (cluster.topic(&name), settings) {
                (Some(topic), Ok(settings)) => mirrored.extend(MirroredTopic::of(topic, &settings)),
                (_, Err(error)) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                (_, Err(error)) if config.selects_topic(&name) => return Err(error.into()),
                _ => {}
            }
        }
        let deleted = self.endpoint.deleted_topics().await?.into_iter();
        mirrored.extend(deleted.map(|(name, source)| MirroredTopic {
            name,
            partition_count: 0,
            state: MirrorState::Promoted,
            source,
            error: None,
        }));
        mirrored.sort_by(|a, b| a.name.cmp(&b.name));
        mirrored.dedup_by(|a, b| a.name == b.name);
        Ok(mirrored)
    }

    /// Sends writes to their leaders with [`retry`], and returns the committed log ends. A write whose response was
    /// lost can fail with [`mirror::WRONG_END`].
    pub(crate) async fn append(&self, appends: Vec<Append>) -> Result<Offsets, ClientError> {
        let ends = Mutex::new(Offsets::new());
        let attempt = || async {
            let mut pending = appends.clone();
            pending.retain(|append| !locks::lock(&ends).contains_key(&append.partition));
            let mut outcome = Ok(());
            for (partition, result) in self.append_once(&pending).await? {
                match result {
                    Ok(end) => drop(locks::lock(&ends).insert(partition, end)),
                    Err(error) => outcome = Err(error),
                }
            }
            outcome
        };
        retry(&self.endpoint, attempt).await?;
        Ok(std::mem::take(&mut locks::lock(&ends)))
    }

    /// Checks that all partitions accept writes in their topics' states, and returns their ends.
    pub(crate) async fn probe(&self, topics: &[MirroredTopic]) -> Result<Offsets, ClientError> {
        let mut probes = Vec::new();
        for topic in topics {
            probes.extend(topic.partitions().map(|partition| Append {
                partition,
                tag: MirrorAppend::probe(topic.state, topic.source.clone()),
                batches: Bytes::new(),
            }));
        }
        self.append(probes).await
    }

    /// Deletes by id, so that a late request spares a newer topic with this name.
    pub(crate) async fn delete(&self, name: &str, topic_id: TopicId) -> Result<(), ClientError> {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState { name: None, topic_id, ..Default::default() }],
            timeout_ms: self.endpoint.timeout_ms() / 2,
            ..Default::default()
        };
        let attempt = || async {
            match self.endpoint.call(None, &request).await?.responses.pop() {
                Some(one) if one.error_code == ErrorCode::UnknownTopicId.code() => Ok(()),
                Some(one) => {
                    requests::check("delete topic", name, one.error_code, one.error_message)
                }
                None => Err(requests::no_result("delete topic", name)),
            }
        };
        Box::pin(retry(&self.endpoint, attempt)).await
    }

    /// Looks the leaders up, and sends one request to each.
    pub(crate) async fn append_once(
        &self,
        appends: &[Append],
    ) -> Result<PerPartition<Offset>, ClientError> {
        let topics: Vec<_> = appends.iter().map(|one| &*one.partition.topic).collect();
        let metadata = self.endpoint.metadata(topics).await?;
        let mut results = PerPartition::new();
        let mut by_broker = BTreeMap::<_, Vec<_>>::new();
        for append in appends {
            match metadata.leader(&append.partition) {
                Ok(leader) => by_broker.entry(leader.broker).or_default().push(append.clone()),
                Err(error) => drop(results.insert(append.partition.clone(), Err(error))),
            }
        }
        let calls: Vec<_> =
            by_broker.into_iter().map(|(broker, led)| self.produce(broker, led)).collect();
        results.extend(join_all(calls).await.into_iter().flatten());
        Ok(results)
    }

    /// Sends one Produce request, with at most one write for each partition.
    pub(crate) async fn produce(
        &self,
        broker: NodeId,
        appends: Vec<Append>,
    ) -> PerPartition<Offset> {
        let mut request = ProduceRequest {
            acks: -1,
            // The leader must give up on one partition before the client gives up on all.
            timeout_ms: self.endpoint.timeout_ms() / 2,
            ..Default::default()
        };
        for (topic, appends) in group(&appends, |one| one.partition.topic.clone()) {
            let partitions = appends.into_iter().map(|append| PartitionProduceData {
                index: append.partition.partition,
                records: Some(append.batches.clone()),
                unknown_tagged_fields: vec![RawTaggedField {
                    tag: tags::MIRROR,
                    value: append.tag.encode().into(),
                }],
            });
            request.topic_data.push(TopicProduceData {
                name: topic.to_string(),
                partition_data: partitions.collect(),
                ..Default::default()
            });
        }
        let results = self.send(broker, &request).await;
        complete(appends.iter().map(|append| &append.partition), results)
    }

    /// Checks a new connection, because another kind of cluster at the same address would ignore the tag.
    async fn connection(&self, broker: NodeId) -> Result<RawConnection, ClientError> {
        let checked = locks::lock(&self.checked).get(&broker).cloned();
        if let Some(connection) = checked.filter(|connection| !connection.is_closed()) {
            return Ok(connection);
        }
        let connection = self.connections.to(broker).await?;
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let timeout = self.endpoint.client.config().request_timeout;
        let response = connection.call(i16::MAX, &request, timeout).await?;
        self.endpoint.check_id(response.cluster_id.as_deref())?;
        locks::lock(&self.checked).insert(broker, connection.clone());
        Ok(connection)
    }

    async fn send(
        &self,
        broker: NodeId,
        request: &ProduceRequest,
    ) -> Result<PerPartition<Offset>, ClientError> {
        let timeout = self.endpoint.client.config().request_timeout;
        let connection = self.connection(broker).await?;
        let mut results = PerPartition::new();
        for topic in connection.call(PRODUCE_VERSION, request, timeout).await?.responses {
            for one in topic.partition_responses {
                let partition = TopicPartition::new(&*topic.name, one.index);
                let result = check("append to", &partition, one.error_code, one.error_message);
                results.insert(partition, result.map(|()| one.base_offset));
            }
        }
        Ok(results)
    }
}

/// Encodes an abort marker for each transaction, at consecutive offsets from `first`.
pub(crate) fn abort_markers(
    open: &[OpenTransaction],
    first: Offset,
    now_ms: i64,
) -> Result<Vec<u8>, ClientError> {
    let mut batches = Vec::new();
    for (offset, open) in (first..).zip(open) {
        let marker = ControlRecord::Abort { coordinator_epoch: open.coordinator_epoch.max(0) };
        let mut batch = control_batch(marker, open.producer_id, open.producer_epoch, now_ms)?;
        batch.set_base_offset(offset);
        batches.extend_from_slice(&batch.to_bytes());
    }
    Ok(batches)
}

/// The settings that are set on the topic itself.
pub(crate) fn own(settings: &[ConfigDetails]) -> ConfigMap {
    let own = settings.iter().filter(|one| one.source == ConfigSource::Topic);
    own.filter_map(|one| Some((one.name.clone(), one.value.clone()?))).collect()
}

pub(crate) fn partition_count(topic: &Topic) -> i32 {
    topic.partitions.last().map_or(0, |last| last.index + 1)
}

pub(crate) fn partitions(topic: &str, count: i32) -> impl Iterator<Item = TopicPartition> + use<> {
    let topic = Arc::<str>::from(topic);
    (0..count).map(move |index| TopicPartition::new(topic.clone(), index))
}
