//! StreamsGroupDescribe (key 89).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-1071) |
//!
//! Deviations: members have no task offsets. The message for a group of another type says that it was not found.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use odeon_actors::group::GroupHandle;
use odeon_actors::group::streams::{DescribedStreamsGroup, DescribedStreamsMember, Tasks, by_role};
use odeon_model::ErrorCode;
use odeon_protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TopicInfo,
    Topology,
};
use odeon_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use odeon_schema::group::streams_group_topology_value as stored;

use super::groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Describes streams groups.
pub async fn handle(
    context: &RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let with_operations = request.include_authorized_operations;
    let found = groups::describe(context, request.group_ids, GroupHandle::describe_streams).await;
    let described = found.into_iter().map(|(group_id, found)| {
        match found.and_then(|found| group(context, found)) {
            Ok(group) => DescribedGroup {
                authorized_operations: groups::operations(context, &group_id, with_operations),
                group_id,
                ..group
            },
            Err(code) => DescribedGroup {
                error_code: code.code(),
                error_message: (code == ErrorCode::GroupIdNotFound)
                    .then(|| brief(format!("Group {group_id} not found."))),
                group_id,
                ..Default::default()
            },
        }
    });
    StreamsGroupDescribeResponse { groups: described.collect(), ..Default::default() }
}

fn group(
    context: &RequestContext,
    group: DescribedStreamsGroup,
) -> Result<DescribedGroup, ErrorCode> {
    let topics = group.topology.topics();
    if !topics.iter().all(|topic| context.allows_topic(Operation::Describe, topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let subtopologies = group.topology.subtopologies().iter();
    let subtopologies = subtopologies.map(|one| subtopology(one, &group.partition_counts));
    Ok(DescribedGroup {
        group_state: group.state.to_owned(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        topology: Some(Topology {
            epoch: group.topology.epoch(),
            subtopologies: Some(subtopologies.collect()),
            ..Default::default()
        }),
        members: group.members.into_iter().map(member).collect(),
        ..Default::default()
    })
}

fn subtopology(one: &stored::Subtopology, partition_counts: &BTreeMap<String, i32>) -> Subtopology {
    let topic = |topic: &stored::TopicInfo| TopicInfo {
        name: topic.name.clone(),
        partitions: *partition_counts.get(&topic.name).unwrap_or(&topic.partitions),
        replication_factor: topic.replication_factor,
        topic_configs: topic
            .topic_configs
            .iter()
            .map(|config| pair(&config.key, &config.value))
            .collect(),
        ..Default::default()
    };
    Subtopology {
        subtopology_id: one.subtopology_id.clone(),
        source_topics: one.source_topics.clone(),
        repartition_sink_topics: one.repartition_sink_topics.clone(),
        state_changelog_topics: one.state_changelog_topics.iter().map(topic).collect(),
        repartition_source_topics: one.repartition_source_topics.iter().map(topic).collect(),
        ..Default::default()
    }
}

fn member(member: DescribedStreamsMember) -> Member {
    let metadata = member.metadata;
    Member {
        member_id: member.member_id,
        member_epoch: member.member_epoch,
        instance_id: metadata.instance_id,
        rack_id: metadata.rack_id,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process_id,
        user_endpoint: metadata.user_endpoint.map(|endpoint| Endpoint {
            host: endpoint.host,
            port: endpoint.port,
            ..Default::default()
        }),
        client_tags: metadata.client_tags.iter().map(|tag| pair(&tag.key, &tag.value)).collect(),
        assignment: assignment(&member.assignment),
        target_assignment: assignment(&member.target),
        ..Default::default()
    }
}

fn assignment(tasks: &Tasks) -> Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] =
        by_role(tasks, |subtopology_id, partitions| TaskIds {
            subtopology_id,
            partitions,
            ..Default::default()
        });
    Assignment { active_tasks, standby_tasks, warmup_tasks, ..Default::default() }
}

fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: value.to_owned(), ..Default::default() }
}
