//! Looks up the offsets of partitions. A leader that does not respond causes a warning, not a retry.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use odeon_client::{Cluster, TopicPartition};
use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::messages::ListOffsetsRequest;
use odeon_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::{ApiError, Call};

pub(super) const END: i64 = -1;
pub(super) const START: i64 = -2;
const VERSION: i16 = 7;
/// Keeps a request below the mesh's limit on a message.
const PARTITIONS_PER_REQUEST: usize = 2_000;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

/// Partitions by their leader.
#[derive(Debug, Default)]
pub(super) struct Leaders(BTreeMap<NodeId, Vec<TopicPartition>>);

impl Leaders {
    /// Leaves out the partitions that `cluster` has no leader for.
    pub(super) fn of(cluster: &Cluster, partitions: Vec<TopicPartition>) -> Self {
        let mut leaders = Self::default();
        for one in partitions {
            if let Some((leader, _)) = cluster.leader(&one.topic, one.partition) {
                leaders.0.entry(leader).or_default().push(one);
            }
        }
        leaders
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = (NodeId, &[TopicPartition])> {
        (self.0.iter()).map(|(node, partitions)| (*node, &partitions[..]))
    }

    /// Finds the offsets at a time, or at [`START`] or [`END`]. The offset is -1 if all records are older.
    pub(super) async fn offsets(&self, call: &Call, timestamp: i64, is_committed: bool) -> Offsets {
        let mut requests = Vec::new();
        for (leader, partitions) in &self.0 {
            for partitions in partitions.chunks(PARTITIONS_PER_REQUEST) {
                let request = request(partitions, timestamp, is_committed);
                requests.push(async move { call.link.call(*leader, VERSION, &request).await });
            }
        }
        let responses = join_all(requests).await.into_iter();
        let topics = responses.filter_map(|one| call.optional(one)).flat_map(|one| one.topics);
        let mut offsets = Offsets::new();
        for topic in topics {
            let name: std::sync::Arc<str> = topic.name.into();
            for one in topic.partitions {
                let partition = TopicPartition::new(name.clone(), one.partition_index);
                match ErrorCode::from_code(one.error_code) {
                    ErrorCode::None => drop(offsets.insert(partition, one.offset)),
                    code => call.warn(ApiError::of_code(format!("topic {name}"), code).message),
                }
            }
        }
        offsets
    }

    /// Finds the start and end offsets.
    pub(super) async fn bounds(&self, call: &Call, is_committed: bool) -> (Offsets, Offsets) {
        let find = |timestamp| Box::pin(self.offsets(call, timestamp, is_committed));
        futures_util::future::join(find(START), find(END)).await
    }
}

fn request(
    partitions: &[TopicPartition],
    timestamp: i64,
    is_committed: bool,
) -> ListOffsetsRequest {
    let entry = |one: &TopicPartition| ListOffsetsPartition {
        partition_index: one.partition,
        current_leader_epoch: -1,
        timestamp,
        ..Default::default()
    };
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
    let topics = topics.map(|partitions| ListOffsetsTopic {
        name: partitions[0].topic.to_string(),
        partitions: partitions.iter().map(entry).collect(),
        ..Default::default()
    });
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: is_committed.into(),
        topics: topics.collect(),
        ..Default::default()
    }
}
