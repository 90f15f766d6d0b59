//! StreamsGroupHeartbeat (key 88).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-1071) |
//!
//! Deviations: a stopped application may change its topology, and a member with an older topology epoch is rejected.
//! Task end offsets are ignored. Heartbeat intervals are shortened as for consumer groups.

use std::ops::RangeInclusive;

use odeon_actors::controller::{NewTopic, Refusal};
use odeon_actors::group::streams::{
    Endpoints, Status, StreamsHeartbeat, StreamsHeartbeatReply, Topology, by_role, from_roles,
};
use odeon_model::ErrorCode;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_heartbeat_request as request, streams_group_heartbeat_response as response,
};
use odeon_schema::group::{Endpoint, KeyValue, streams_group_topology_value as stored};

use super::{groups, mutations};
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// The heartbeat interval after the internal topics were created.
const INTERVAL_AFTER_CREATION_MS: i32 = 500;

/// A member joins a streams group, follows its assignment, or leaves.
pub async fn handle(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let (member_id, known_endpoints) =
        (request.member_id.clone(), request.endpoint_information_epoch);
    let reply = match heartbeat(context, request).await {
        Ok(reply) => reply,
        Err(refusal) => {
            return StreamsGroupHeartbeatResponse {
                error_code: refusal.code.code(),
                error_message: refusal.message.map(brief),
                ..Default::default()
            };
        }
    };
    let entry = |subtopology_id, partitions| response::TaskIds {
        subtopology_id,
        partitions,
        ..Default::default()
    };
    let [active_tasks, standby_tasks, warmup_tasks] = match &reply.assignment {
        Some(tasks) => by_role(tasks, entry).map(Some),
        None => [None, None, None],
    };
    let statuses = reply.statuses.into_iter().map(|(status, status_detail)| response::Status {
        status_code: status as i8,
        status_detail,
        ..Default::default()
    });
    let changed = reply.endpoints.as_deref().filter(|new| new.epoch != known_endpoints);
    StreamsGroupHeartbeatResponse {
        member_id,
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.heartbeat_interval_ms,
        status: Some(statuses.collect()),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        endpoint_information_epoch: changed.map_or(known_endpoints, |new| new.epoch),
        partitions_by_user_endpoint: changed.map(endpoints),
        ..Default::default()
    }
}

async fn heartbeat(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeatReply, Refusal> {
    let coordinator = groups::coordinator(context, Operation::Read, &request.group_id)?;
    let request = convert(context, request)?;
    if let Some(topology) = &request.topology
        && !topology.topics().iter().all(|topic| context.allows_topic(Operation::Describe, topic))
    {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    let mut reply = coordinator.streams_heartbeat(request).await?;
    if !reply.missing_topics.is_empty() {
        match create(context, std::mem::take(&mut reply.missing_topics)).await {
            Ok(()) => {
                reply.heartbeat_interval_ms =
                    reply.heartbeat_interval_ms.min(INTERVAL_AFTER_CREATION_MS)
            }
            Err(reason) => {
                if let Some((Status::MissingInternalTopics, message)) = reply.statuses.first_mut() {
                    *message = format!("{message}; {reason}");
                }
            }
        }
    }
    Ok(reply)
}

/// Creates internal topics with the member's rights and quota. An error is the reason to report to the member.
async fn create(context: &RequestContext, topics: Vec<NewTopic>) -> Result<(), String> {
    if !context.holds(Operation::Create, Resource::CLUSTER)
        && let Some(topic) =
            topics.iter().find(|topic| !context.allows_topic(Operation::Create, &topic.name))
    {
        return Err(format!("not authorized to create topic {}", topic.name));
    }
    let results =
        mutations::create_topics(context, ApiKey::StreamsGroupHeartbeat, topics, false).await;
    for result in results.map_err(|refusal| format!("creation failed: {refusal}"))? {
        // Another member may have been first.
        if result.error.is_error() && result.error != ErrorCode::TopicAlreadyExists {
            let refusal = Refusal { code: result.error, message: result.message.map(brief) };
            return Err(format!("creating topic {} failed: {refusal}", result.name));
        }
    }
    Ok(())
}

fn convert(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeat, Refusal> {
    let owned = match (request.active_tasks, request.standby_tasks, request.warmup_tasks) {
        (None, None, None) => None,
        (Some(active), Some(standby), Some(warmup)) => {
            Some(from_roles([active, standby, warmup], |tasks| {
                (tasks.subtopology_id, tasks.partitions)
            }))
        }
        _ => {
            let message = "A heartbeat must have all three task lists, or none.";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    };
    let topology = request.topology.map(|topology| stored::StreamsGroupTopologyValue {
        epoch: topology.epoch,
        subtopologies: topology.subtopologies.into_iter().map(subtopology).collect(),
        ..Default::default()
    });
    let tag =
        |tag: request::KeyValue| KeyValue { key: tag.key, value: tag.value, ..Default::default() };
    Ok(StreamsHeartbeat {
        group_id: request.group_id,
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id,
        rack_id: request.rack_id,
        client_id: context.client_id.to_string(),
        client_host: format!("/{}", context.peer.host),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms)
            .filter(|timeout_ms| *timeout_ms >= 0),
        topology: topology.map(Topology::new).transpose()?,
        owned,
        process_id: request.process_id,
        task_offsets: (request.task_offsets.into_iter().flatten())
            .map(|task| (task.subtopology_id, task.partition, task.offset))
            .collect(),
        endpoint: request.user_endpoint.map(|endpoint| Endpoint {
            host: endpoint.host,
            port: endpoint.port,
            ..Default::default()
        }),
        tags: request.client_tags.map(|tags| tags.into_iter().map(tag).collect()),
        shutdown: request.shutdown_application,
    })
}

fn subtopology(one: request::Subtopology) -> stored::Subtopology {
    let config = |config: request::KeyValue| stored::TopicConfig {
        key: config.key,
        value: config.value,
        ..Default::default()
    };
    let topic = |topic: request::TopicInfo| stored::TopicInfo {
        name: topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.into_iter().map(config).collect(),
        ..Default::default()
    };
    let group = |group: request::CopartitionGroup| stored::CopartitionGroup {
        source_topics: group.source_topics,
        source_topic_regex: group.source_topic_regex,
        repartition_source_topics: group.repartition_source_topics,
        ..Default::default()
    };
    stored::Subtopology {
        subtopology_id: one.subtopology_id,
        source_topics: one.source_topics,
        source_topic_regex: one.source_topic_regex,
        state_changelog_topics: one.state_changelog_topics.into_iter().map(topic).collect(),
        repartition_sink_topics: one.repartition_sink_topics,
        repartition_source_topics: one.repartition_source_topics.into_iter().map(topic).collect(),
        copartition_groups: one.copartition_groups.into_iter().map(group).collect(),
        ..Default::default()
    }
}

fn endpoints(endpoints: &Endpoints) -> Vec<response::EndpointToPartitions> {
    let entries = endpoints.partitions.iter().map(|((host, port), served)| {
        let [active_partitions, standby_partitions, _] = by_role(served, |topic, partitions| {
            response::TopicPartition { topic, partitions, ..Default::default() }
        });
        response::EndpointToPartitions {
            user_endpoint: response::Endpoint {
                host: host.clone(),
                port: *port,
                ..Default::default()
            },
            active_partitions,
            standby_partitions,
            ..Default::default()
        }
    });
    entries.collect()
}
