//! Client operations without retries.

use bytes::Bytes;
use odeon_model::{ErrorCode, NodeId, Uuid};
use odeon_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use odeon_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use odeon_protocol::messages::elect_leaders_request::TopicPartitions;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, ElectLeadersRequest,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest, MetadataRequest,
    ProduceRequest,
};

use super::{ClusterClient, Lost};
use crate::node::{list_offset_request, metadata_request, produce_request};
use crate::records;
use crate::requests::{commit_request, committed_request, fetch_request};

/// The resource type of a topic in configuration requests.
const TOPIC_RESOURCE: i8 = 2;

/// Why an attempt failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptError {
    /// No response arrived, so the outcome is unknown.
    Lost,
    /// The response has this error code.
    Code(ErrorCode),
}

impl From<Lost> for AttemptError {
    fn from(Lost: Lost) -> Self {
        Self::Lost
    }
}

fn check(code: i16) -> Result<(), AttemptError> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(AttemptError::Code(code)),
    }
}

/// The result of one attempt.
pub type AttemptResult<T> = Result<T, AttemptError>;

impl ClusterClient {
    /// Creates a topic through a node, and returns its id.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn create_topic(
        &mut self,
        via: NodeId,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> AttemptResult<Uuid> {
        let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
            ..Default::default()
        });
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: replicas,
            configs: configs.collect(),
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let response = self.call(via, 7, &request).await?.topics.remove(0);
        check(response.error_code)?;
        Ok(response.topic_id)
    }

    /// Sets a key of a topic's configuration.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn set_topic_config(
        &mut self,
        via: NodeId,
        topic: &str,
        key: &str,
        value: &str,
    ) -> AttemptResult<()> {
        let config = AlterableConfig {
            name: key.to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        };
        let resource = AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.to_owned(),
            configs: vec![config],
            ..Default::default()
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut response = self.call(via, 1, &request).await?;
        check(response.responses.remove(0).error_code)
    }

    /// Queries a node for a partition's leader. Like Kafka's clients, it rejects a leader epoch below the highest that
    /// it has seen.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn find_leader(
        &mut self,
        via: NodeId,
        topic: &str,
        partition: i32,
    ) -> AttemptResult<NodeId> {
        let request =
            MetadataRequest { allow_auto_topic_creation: false, ..metadata_request(topic) };
        let mut response = self.call(via, 12, &request).await?;
        let topic = response.topics.remove(0);
        check(topic.error_code)?;
        let mut partitions = topic.partitions.into_iter();
        let found = partitions
            .find(|found| found.partition_index == partition)
            .ok_or(AttemptError::Code(ErrorCode::UnknownTopicOrPartition))?;
        check(found.error_code)?;
        match self.is_older(topic.topic_id, partition, found.leader_epoch) {
            true => Err(AttemptError::Code(ErrorCode::FencedLeaderEpoch)),
            false => Ok(found.leader_id),
        }
    }

    /// A new producer id and its epoch.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn init_producer(&mut self, via: NodeId) -> AttemptResult<(i64, i16)> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let response = self.call(via, 4, &request).await?;
        check(response.error_code)?;
        Ok((response.producer_id, response.producer_epoch))
    }

    /// Produces a batch with acks=all, and returns its base offset.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn produce(
        &mut self,
        leader: NodeId,
        topic: &str,
        partition: i32,
        batch: Bytes,
    ) -> AttemptResult<i64> {
        let request = produce_request(topic, partition, batch);
        self.produce_as(leader, request).await
    }

    /// Produces a batch with acks=1, and returns its base offset.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn produce_for_leader(
        &mut self,
        leader: NodeId,
        topic: &str,
        partition: i32,
        batch: Bytes,
    ) -> AttemptResult<i64> {
        let request = ProduceRequest { acks: 1, ..produce_request(topic, partition, batch) };
        self.produce_as(leader, request).await
    }

    async fn produce_as(&mut self, leader: NodeId, request: ProduceRequest) -> AttemptResult<i64> {
        let mut response = self.call(leader, 12, &request).await?;
        let found = response.responses.remove(0).partition_responses.remove(0);
        check(found.error_code)?;
        Ok(found.base_offset)
    }

    /// The records from an offset on, and the high watermark.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn fetch(
        &mut self,
        leader: NodeId,
        topic: &str,
        partition: i32,
        from: i64,
        max_wait_ms: i32,
    ) -> AttemptResult<(Vec<(i64, String)>, i64)> {
        let partition = (topic, partition);
        let fetched = self.fetch_set(leader, partition, from, max_wait_ms).await?;
        let (set, high_watermark) = fetched;
        let records = records::read(&set).into_iter();
        let records =
            records.map(|(offset, _, value)| (offset, value)).filter(|(offset, _)| *offset >= from);
        Ok((records.collect(), high_watermark))
    }

    /// Fetches the batches from the one that contains `from`, and the high watermark.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn fetch_set(
        &mut self,
        leader: NodeId,
        partition: (&str, i32),
        from: i64,
        max_wait_ms: i32,
    ) -> AttemptResult<(Bytes, i64)> {
        let request = fetch_request(partition, from, max_wait_ms, 64 << 10);
        let mut response = self.call(leader, 12, &request).await?;
        check(response.error_code)?;
        let found = response.responses.remove(0).partitions.remove(0);
        check(found.error_code)?;
        Ok((found.records.unwrap_or_default(), found.high_watermark))
    }

    /// An offset by its time: -1 for the latest, -2 for the earliest.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn offset(
        &mut self,
        leader: NodeId,
        topic: &str,
        partition: i32,
        timestamp: i64,
    ) -> AttemptResult<i64> {
        let request = list_offset_request(topic, partition, timestamp);
        let mut response = self.call(leader, 7, &request).await?;
        let found = response.topics.remove(0).partitions.remove(0);
        check(found.error_code)?;
        Ok(found.offset)
    }

    /// Queries a node for a group's coordinator.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn find_coordinator(&mut self, via: NodeId, group: &str) -> AttemptResult<NodeId> {
        let request = FindCoordinatorRequest { key: group.to_owned(), ..Default::default() };
        let response = self.call(via, 3, &request).await?;
        check(response.error_code)?;
        Ok(response.node_id)
    }

    /// Commits an offset for a group; `member` is its id and generation, or none.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn commit(
        &mut self,
        coordinator: NodeId,
        group: &str,
        member: Option<(&str, i32)>,
        (topic, partition, offset): (&str, i32, i64),
    ) -> AttemptResult<()> {
        let request = commit_request(group, member, (topic, partition), offset);
        let mut response = self.call(coordinator, 9, &request).await?;
        check(response.topics.remove(0).partitions.remove(0).error_code)
    }

    /// A group's committed offset, -1 for none.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn committed(
        &mut self,
        coordinator: NodeId,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> AttemptResult<i64> {
        let request = committed_request(group, (topic, partition));
        let mut response = self.call(coordinator, 7, &request).await?;
        check(response.error_code)?;
        let found = response.topics.remove(0).partitions.remove(0);
        check(found.error_code)?;
        Ok(found.committed_offset)
    }

    /// Reassigns a partition. The first replica is the preferred leader.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn reassign(
        &mut self,
        via: NodeId,
        topic: &str,
        partition: i32,
        replicas: &[NodeId],
    ) -> AttemptResult<()> {
        let partition = ReassignablePartition {
            partition_index: partition,
            replicas: Some(replicas.to_vec()),
            ..Default::default()
        };
        let topic = ReassignableTopic {
            name: topic.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let mut response = self.call(via, 1, &request).await?;
        check(response.error_code)?;
        check(response.responses.remove(0).partitions.remove(0).error_code)
    }

    /// Elects a partition's preferred replica as its leader.
    ///
    /// # Errors
    /// [`AttemptError`].
    pub async fn elect_preferred(
        &mut self,
        via: NodeId,
        topic: &str,
        partition: i32,
    ) -> AttemptResult<()> {
        let topic = TopicPartitions {
            topic: topic.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = ElectLeadersRequest {
            topic_partitions: Some(vec![topic]),
            timeout_ms: 10_000,
            ..Default::default()
        };
        let response = self.call(via, 2, &request).await?;
        check(response.error_code)?;
        let result = response.replica_election_results.first();
        let result = result.and_then(|topic| topic.partition_result.first());
        check(result.map_or(0, |partition| partition.error_code))
    }
}
