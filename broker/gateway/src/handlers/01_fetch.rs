//! Fetch (key 1).
//!
//! | version | changes |
//! |---|---|
//! | 4 | the oldest served: isolation level, last stable offset, aborted transactions |
//! | 5 | log start offset |
//! | 7 | incremental sessions (KIP-227) |
//! | 9 | current leader epoch (KIP-320) |
//! | 10 | zstd |
//! | 11 | rack (KIP-392) |
//! | 12 | flexible; last fetched epoch, diverging epoch |
//! | 13 | topics by id (KIP-516) |
//! | 15 | replica state (KIP-903) |
//! | 16 | node endpoints (KIP-951) |
//! | 17 | directory id (KIP-853) |
//! | 18 | high watermark of a replica (KIP-1166) |
//!
//! A fetch below version 10 that meets a zstd batch gets it, as from Kafka 4: nothing is converted.
//!
//! Deviations: a session is not kept if it has more partitions than exist, or if the cache is full. Replicas do not
//! fetch through this API. The preferred replica in a client's rack is the first in-sync one, not the most caught up.
//! A follower never reports an offset as out of range, because it may only be lagging and the client would reset its
//! position; it redirects to the leader. The response budget can shorten a response.

use std::ops::RangeInclusive;
use std::time::Duration;

use odeon_model::ErrorCode;
use odeon_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use odeon_protocol::messages::{FetchRequest, FetchResponse};

use super::fetch_reader::{Part, Reading};
use super::lookup;
use super::read::{Read, carried, limits};
use super::repeats::drop_fetch_repeats;
use crate::context::RequestContext;
use crate::session::{Reported, SessionRequest, TopicRef, Wanted};

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 4..=18;

/// Responds when there are enough records, a partition has an error, or the wait has ended.
pub async fn handle(context: &RequestContext, mut request: FetchRequest) -> FetchResponse {
    drop_fetch_repeats(&mut request);
    let limits = limits(context, &request);
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let existing = || context.node().image.get().partition_count();
    let rack = std::mem::take(&mut request.rack_id);
    let plan = match context.gateway.fetch_sessions.plan(
        session_request(context, request),
        context.now_ms(),
        existing,
    ) {
        Ok(plan) => plan,
        Err(code) => {
            return FetchResponse { error_code: code.code(), ..Default::default() };
        }
    };
    let session_id = plan.session_id;
    let mut reading = Reading::resolve(context, plan, limits, rack);
    reading.until_enough(context, max_wait).await;
    respond(context, session_id, reading.into_parts_to_send(), limits.committed)
}

fn session_request(context: &RequestContext, request: FetchRequest) -> SessionRequest {
    let uses_ids = context.api_version >= 13;
    let wanted = request
        .topics
        .into_iter()
        .flat_map(|topic| {
            let topic_ref = TopicRef { name: topic.topic.into(), id: topic.topic_id };
            topic.partitions.into_iter().map(move |partition| Wanted {
                topic: topic_ref.clone(),
                partition: partition.partition,
                fetch_offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
            })
        })
        .collect();
    let forgotten = request
        .forgotten_topics_data
        .into_iter()
        .flat_map(|topic| {
            let topic_ref = TopicRef { name: topic.topic.into(), id: topic.topic_id };
            topic.partitions.into_iter().map(move |partition| (topic_ref.clone(), partition))
        })
        .collect();
    let (session_id, session_epoch) = (request.session_id, request.session_epoch);
    SessionRequest { session_id, session_epoch, uses_ids, wanted, forgotten }
}

fn respond(
    context: &RequestContext,
    session_id: i32,
    parts: Vec<Part>,
    committed: bool,
) -> FetchResponse {
    let mut response = FetchResponse { session_id, ..Default::default() };
    let mut endpoints = Vec::new();
    let mut capacity = parts.len();
    for part in parts {
        if let Ok(source) = &part.source {
            source.view.traffic.fetched(part.read.records.len());
        }
        let reported = part.reported();
        let Part { wanted, read, nearer, .. } = part;
        let mut data = partition_data(context, &wanted, read, reported, committed, &mut endpoints);
        data.preferred_read_replica = nearer;
        match response.responses.last_mut() {
            Some(last) if last.topic_id == wanted.topic.id && *last.topic == *wanted.topic.name => {
                last.partitions.push(data);
            }
            _ => {
                // Most responses have one topic, whose list then never has to grow.
                let mut partitions = Vec::with_capacity(std::mem::replace(&mut capacity, 1));
                partitions.push(data);
                response.responses.push(FetchableTopicResponse {
                    topic: wanted.topic.name.to_string(),
                    topic_id: wanted.topic.id,
                    partitions,
                    ..Default::default()
                });
            }
        }
    }
    if context.api_version >= 16 {
        response.node_endpoints = node_endpoints(context, &endpoints);
    }
    response
}

fn partition_data(
    context: &RequestContext,
    wanted: &Wanted,
    read: Read,
    reported: Reported,
    committed: bool,
    endpoints: &mut Vec<i32>,
) -> PartitionData {
    let mut data = PartitionData {
        partition_index: wanted.partition,
        error_code: reported.error_code,
        high_watermark: if read.error.is_some() { -1 } else { reported.high_watermark },
        last_stable_offset: if read.error.is_some() { -1 } else { reported.last_stable_offset },
        log_start_offset: if read.error.is_some() { -1 } else { reported.log_start_offset },
        // A `read_uncommitted` consumer needs no aborted transactions.
        aborted_transactions: (read.error.is_some() || committed).then_some(read.aborted),
        preferred_read_replica: -1,
        records: Some(carried(context, read.records, read.part)),
        ..Default::default()
    };
    if let Some((epoch, end_offset)) = read.diverging {
        data.diverging_epoch = EpochEndOffset { epoch, end_offset, ..Default::default() };
    }
    let can_name_leader = context.api_version >= 12;
    if can_name_leader
        && matches!(read.error, Some(ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch))
    {
        let image = context.node().image.get();
        if let Ok(topic) = lookup::topic(&image, &wanted.topic.name, wanted.topic.id) {
            let leader = lookup::leader(context, &topic, wanted.partition);
            data.current_leader = LeaderIdAndEpoch {
                leader_id: leader.id,
                leader_epoch: leader.epoch,
                ..Default::default()
            };
            if leader.id >= 0 && !endpoints.contains(&leader.id) {
                endpoints.push(leader.id);
            }
        }
    }
    data
}

fn node_endpoints(context: &RequestContext, nodes: &[i32]) -> Vec<NodeEndpoint> {
    let image = context.node().image.get();
    nodes
        .iter()
        .filter_map(|node_id| {
            let (host, port, rack) = lookup::endpoint(&image, *node_id, &context.peer.listener)?;
            Some(NodeEndpoint { node_id: *node_id, host, port, rack, ..Default::default() })
        })
        .collect()
}
