//! Builds a Produce request from batches, and finds each batch's result in the response.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_model::{ErrorCode, PartitionId, TopicId};
use odeon_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use odeon_protocol::messages::produce_response::PartitionProduceResponse;
use odeon_protocol::messages::{ProduceRequest, ProduceResponse};

use super::batch::{Batch, TransactionVersion};
use crate::Cluster;
use crate::retry::millis;

/// The last version that names topics; later ones have their ids.
const LAST_VERSION_WITH_NAMES: i16 = 12;
/// The last version of producers that add partitions to their transactions themselves.
const LAST_VERSION_THAT_ADDS: i16 = 11;

/// The request that carries `batches`, all of them built, and the newest version that can.
pub(super) fn build(
    batches: &[Batch],
    cluster: &Cluster,
    acks: i16,
    timeout: Duration,
    transactional_id: Option<&str>,
) -> (ProduceRequest, i16) {
    let mut topics: Vec<TopicProduceData> = Vec::new();
    let mut places: HashMap<Arc<str>, usize> = HashMap::new();
    let stamp = batches.first().and_then(|batch| batch.stamp);
    let mut newest = match stamp.and_then(|stamp| stamp.identity.transactions) {
        Some(TransactionVersion::Classic) => LAST_VERSION_THAT_ADDS,
        _ => i16::MAX,
    };
    for batch in batches {
        let name = &batch.partition.topic;
        let place = *places.entry(Arc::clone(name)).or_insert_with(|| {
            let topic_id = cluster.topic(name).map_or(TopicId::ZERO, |topic| topic.id);
            if topic_id.is_zero() {
                newest = newest.min(LAST_VERSION_WITH_NAMES);
            }
            topics.push(TopicProduceData {
                name: name.to_string(),
                topic_id,
                ..Default::default()
            });
            topics.len() - 1
        });
        topics[place].partition_data.push(PartitionProduceData {
            index: batch.partition.partition,
            records: batch.built().cloned(),
            ..Default::default()
        });
    }
    let request = ProduceRequest {
        transactional_id: transactional_id.map(str::to_owned),
        acks,
        timeout_ms: millis(timeout),
        topic_data: topics,
        ..Default::default()
    };
    (request, newest)
}

/// The broker's result for one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BatchResult {
    pub(super) code: ErrorCode,
    pub(super) message: Option<String>,
    pub(super) base_offset: i64,
    pub(super) append_time_ms: i64,
}

/// The results of a response, by topic (name or id, depending on the version) and partition.
#[derive(Debug, Default)]
pub(super) struct BatchResults {
    by_name: HashMap<(String, PartitionId), BatchResult>,
    by_id: HashMap<(TopicId, PartitionId), BatchResult>,
}

impl BatchResults {
    pub(super) fn read(response: ProduceResponse) -> Self {
        let mut results = Self::default();
        for topic in response.responses {
            for answer in topic.partition_responses {
                let index = answer.index;
                let result = BatchResult::read(answer);
                if topic.topic_id.is_zero() {
                    results.by_name.insert((topic.name.clone(), index), result);
                } else {
                    results.by_id.insert((topic.topic_id, index), result);
                }
            }
        }
        results
    }

    /// Takes a batch's result. `ids` are the topic ids that the request named.
    pub(super) fn of(
        &mut self,
        batch: &Batch,
        ids: &HashMap<Arc<str>, TopicId>,
    ) -> Option<BatchResult> {
        let partition = &batch.partition;
        let name = (partition.topic.to_string(), partition.partition);
        self.by_name.remove(&name).or_else(|| {
            let id = ids.get(&partition.topic)?;
            self.by_id.remove(&(*id, partition.partition))
        })
    }
}

impl BatchResult {
    /// Whether the producer's previous transaction is still ending.
    pub(super) fn is_early(&self) -> bool {
        self.code == ErrorCode::ConcurrentTransactions
    }

    fn read(answer: PartitionProduceResponse) -> Self {
        let detail = answer.record_errors.iter().find_map(|error| {
            let text = error.batch_index_error_message.as_deref()?;
            Some(format!("record {}: {text}", error.batch_index))
        });
        Self {
            code: ErrorCode::from_code(answer.error_code),
            message: detail.or(answer.error_message),
            base_offset: answer.base_offset,
            append_time_ms: answer.log_append_time_ms,
        }
    }
}

/// Whether an error means that the client's metadata is stale.
pub(super) fn is_about_metadata(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::KafkaStorageError
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::ListenerNotFound
    )
}
