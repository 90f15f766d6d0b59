//! DeleteRecords (key 21).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 2 | flexible |
//!
//! Deviations: the response waits until the new start offset is durable. While the ISR is smaller than
//! `min.insync.replicas`, it also waits for replicas that are down, because they could be elected. A mirror's copy
//! also needs Alter on the cluster.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock::timeout;
use odeon_model::{ErrorCode, Uuid, is_internal};
use odeon_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use odeon_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::lookup;
use super::repeats::SeenPartitions;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// The number of partitions that are handled concurrently, and so can share one write of the checkpoint file.
const CONCURRENT_PARTITIONS: usize = 1_000;

/// How long the leader's own write may take if the request's timeout is shorter.
const LOCAL_WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Moves log start offsets up, on all live replicas.
pub async fn handle(
    context: &RequestContext,
    mut request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let clock = &context.node().clock;
    let wait = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = clock.monotonic() + wait;
    let mut seen = SeenPartitions::default();
    request.topics.retain_mut(|topic| {
        seen.retain_new((&topic.name, Uuid::ZERO), &mut topic.partitions, |one| one.partition_index)
    });
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for chunk in topic.partitions.chunks(CONCURRENT_PARTITIONS) {
            let wait = deadline.saturating_sub(clock.monotonic());
            let mut deletions = Vec::with_capacity(chunk.len());
            for partition in chunk {
                let index = partition.partition_index;
                deletions.push(delete(context, &topic.name, index, partition.offset, wait));
            }
            for (partition, done) in chunk.iter().zip(join_all(deletions).await) {
                let index = partition.partition_index;
                if let Ok(offset) = done {
                    context.audit("records_deleted", |event| {
                        let event = event.with("topic", &topic.name).with("partition", index);
                        event.with("offset", offset)
                    });
                }
                partitions.push(DeleteRecordsPartitionResult {
                    partition_index: index,
                    low_watermark: done.unwrap_or(-1),
                    error_code: done.err().unwrap_or(ErrorCode::None).code(),
                    ..Default::default()
                });
            }
        }
        topics.push(DeleteRecordsTopicResult {
            name: topic.name,
            partitions,
            ..Default::default()
        });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

async fn delete(
    context: &RequestContext,
    name: &str,
    partition: i32,
    offset: i64,
    wait: Duration,
) -> Result<i64, ErrorCode> {
    if !context.allows_topic(Operation::Delete, name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    if !super::mirror_writes::may_change_topic(context, name) {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let topic = lookup::topic(&context.node().image.get(), name, Uuid::ZERO)?;
    if topic.partition(partition).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    if is_internal(name) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let policy = context.node().topic_config(name).cleanup_policy;
    if policy.compact && !policy.delete {
        // A topic that is only compacted keeps the last record of each key.
        return Err(ErrorCode::PolicyViolation);
    }
    let route = lookup::route(context, &topic, partition)?;
    let clock = &*context.node().clock;
    let deleted = async {
        let followers_timeout = clock.sleep(wait);
        route.view.until_readable().await;
        route.leader.delete_records_until(offset, followers_timeout).await
    };
    let deleted = timeout(clock, wait.max(LOCAL_WRITE_TIMEOUT), deleted).await;
    deleted.unwrap_or(Err(ErrorCode::RequestTimedOut))
}
