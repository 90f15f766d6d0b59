//! Describes the group of a Kafka Streams application (KIP-1071) in the terms of a consumer group.

use std::collections::BTreeMap;

use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::ApiKey;
use odeon_protocol::messages::StreamsGroupDescribeRequest;

use super::groups::{DescribedGroup, GroupMember};
use crate::ClientError;
use crate::coordinator::Coordinator;
use crate::error::{check, first_result};

/// Returns `None` unless the group is a streams group. A member's assignment is the input of its active tasks.
pub(super) async fn describe(
    coordinator: &mut Coordinator,
) -> Result<Option<DescribedGroup>, ClientError> {
    if !coordinator.connection().await?.versions().has(ApiKey::StreamsGroupDescribe) {
        return Ok(None);
    }
    let group_id = coordinator.key.to_string();
    let timeout = coordinator.client.config().request_timeout;
    let request =
        |_| StreamsGroupDescribeRequest { group_ids: vec![group_id.clone()], ..Default::default() };
    let response = coordinator
        .call::<StreamsGroupDescribeRequest>(i16::MAX, timeout, request, |response| {
            response.groups.first().map_or(0, |group| group.error_code)
        })
        .await?;
    let absent = [ErrorCode::GroupIdNotFound.code(), ErrorCode::UnsupportedVersion.code()];
    let what = || format!("describe group '{group_id}'");
    let group = first_result(what, response.groups)?;
    if absent.contains(&group.error_code) {
        return Ok(None);
    }
    check(what, group.error_code, group.error_message.as_ref())?;
    let mut inputs = BTreeMap::new();
    for one in group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default() {
        let mut topics = one.source_topics;
        topics.extend(one.repartition_source_topics.into_iter().map(|topic| topic.name));
        inputs.insert(one.subtopology_id, topics);
    }
    // A subtopology has as many tasks as its largest topic has partitions, so its other topics can lack some.
    let names: Vec<&str> = inputs.values().flatten().map(String::as_str).collect();
    let (cluster, _) = coordinator.client.refresh(Some(&names), false).await?;
    let members = group.members.into_iter().map(|member| {
        let mut assignment = Vec::new();
        for tasks in &member.assignment.active_tasks {
            for name in inputs.get(&tasks.subtopology_id).into_iter().flatten() {
                let exists = |index: &i32| {
                    cluster.topic(name).is_none_or(|topic| topic.partition(*index).is_some())
                };
                let indexes = tasks.partitions.iter().copied().filter(exists);
                assignment.extend(indexes.map(|index| TopicPartition::new(name.as_str(), index)));
            }
        }
        GroupMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            host: member.client_host,
            assignment,
        }
    });
    Ok(Some(DescribedGroup {
        members: members.collect(),
        group_id: group.group_id,
        state: group.group_state,
        // Brokers that do not name the assignor have only this one.
        assignor: group.assignor_name.unwrap_or_else(|| "sticky".to_owned()),
    }))
}
