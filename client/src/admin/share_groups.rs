//! Describes share groups (KIP-932) with their lag, and sets and deletes their start offsets. All requests go to the
//! group's coordinator.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use odeon_model::{ErrorCode, Offset, TopicPartition};
use odeon_protocol::ApiKey;
use odeon_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use odeon_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use odeon_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use odeon_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
};

use super::{Admin, DescribedGroup, GroupMember};
use crate::ClientError;
use crate::coordinator::Coordinator;
use crate::error::{check, check_complete, first_result};

/// A group of any kind, with its members and offsets. See [`Admin::group_status`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group's state and members.
    pub group: DescribedGroup,
    /// The committed offsets, or the start offsets of a share group. A partition of a share group has none until a
    /// member has fetched from it.
    pub offsets: BTreeMap<TopicPartition, Option<Offset>>,
    /// Only for a share group: the number of unfinished records in each partition for which the broker knows it.
    pub share_lags: Option<BTreeMap<TopicPartition, u64>>,
}

impl Admin {
    /// Describes a group of any kind, including a share group, and returns its offsets.
    ///
    /// # Errors
    /// The group does not exist, or the coordinator rejects a request or does not respond.
    pub async fn group_status(&self, group_id: &str) -> Result<GroupStatus, ClientError> {
        let (group, offsets) =
            join(self.describe_group(group_id), Box::pin(self.group_offsets(group_id))).await;
        match group {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                Box::pin(self.share_group_status(group_id)).await?.ok_or(error)
            }
            group => Ok(GroupStatus {
                group: group?,
                offsets: offsets?
                    .into_iter()
                    .map(|(partition, one)| (partition, Some(one.offset)))
                    .collect(),
                share_lags: None,
            }),
        }
    }

    /// Returns `None` if there is no such share group.
    pub(super) async fn share_group_status(
        &self,
        group_id: &str,
    ) -> Result<Option<GroupStatus>, ClientError> {
        let mut coordinator = Coordinator::new(self.client.clone(), group_id);
        let Some(group) = describe(&mut coordinator, group_id).await? else {
            return Ok(None);
        };
        let request = |_| DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup {
                group_id: group_id.to_owned(),
                topics: None,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = coordinator
            .call_patiently::<DescribeShareGroupOffsetsRequest>(i16::MAX, request, |response| {
                response.groups.first().map_or(0, |group| group.error_code)
            })
            .await?;
        let what = || format!("read the offsets of share group '{group_id}'");
        let (mut offsets, mut lags) = (BTreeMap::new(), BTreeMap::new());
        let result = first_result(what, response.groups)?;
        check(what, result.error_code, result.error_message.as_ref())?;
        for topic in result.topics {
            for one in topic.partitions {
                check(what, one.error_code, one.error_message.as_ref())?;
                let partition = TopicPartition::new(topic.topic_name.as_str(), one.partition_index);
                if let Ok(lag) = u64::try_from(one.lag) {
                    lags.insert(partition.clone(), lag);
                }
                offsets.insert(partition, (one.start_offset >= 0).then_some(one.start_offset));
            }
        }
        Ok(Some(GroupStatus { group, offsets, share_lags: Some(lags) }))
    }

    /// Sets the start offsets of a share group, and creates the group if it does not exist. All records from these
    /// offsets are delivered again.
    ///
    /// # Errors
    /// The group has members or is of another kind, or the coordinator does not respond. If a partition is rejected,
    /// the others may have been changed.
    pub async fn alter_share_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), ClientError> {
        let mut topics = BTreeMap::<String, Vec<_>>::new();
        for (partition, offset) in offsets {
            let partitions = topics.entry(partition.topic.to_string()).or_default();
            partitions.push(AlterShareGroupOffsetsRequestPartition {
                partition_index: partition.partition,
                start_offset: *offset,
                ..Default::default()
            });
        }
        let topic = |(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        };
        let request = AlterShareGroupOffsetsRequest {
            group_id: group_id.to_owned(),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let response = Coordinator::new(self.client.clone(), group_id)
            .call_patiently::<AlterShareGroupOffsetsRequest>(
                i16::MAX,
                |_| request.clone(),
                |response| response.error_code,
            )
            .await?;
        let what = || format!("set the offsets of share group '{group_id}'");
        check(what, response.error_code, response.error_message.as_ref())?;
        let mut missing: BTreeSet<_> = offsets.keys().cloned().collect();
        for topic in response.responses {
            for one in topic.partitions {
                let partition = TopicPartition::new(topic.topic_name.as_str(), one.partition_index);
                missing.remove(&partition);
                let what = || format!("{} in {partition}", what());
                check(what, one.error_code, one.error_message.as_ref())?;
            }
        }
        check_complete(what, &missing)
    }

    /// Deletes a share group's offsets in a topic, so that `share.auto.offset.reset` applies again.
    ///
    /// # Errors
    /// The group does not exist, has members or has no offsets in the topic, or the coordinator does not respond.
    pub async fn delete_share_group_offsets(
        &self,
        group_id: &str,
        topic: &str,
    ) -> Result<(), ClientError> {
        let request = |_| DeleteShareGroupOffsetsRequest {
            group_id: group_id.to_owned(),
            topics: vec![DeleteShareGroupOffsetsRequestTopic {
                topic_name: topic.to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = Coordinator::new(self.client.clone(), group_id)
            .call_patiently::<DeleteShareGroupOffsetsRequest>(i16::MAX, request, |response| {
                response.error_code
            })
            .await?;
        let what = || format!("delete the offsets of share group '{group_id}' in {topic}");
        check(what, response.error_code, response.error_message.as_ref())?;
        match response.responses.first() {
            Some(result) => check(what, result.error_code, result.error_message.as_ref()),
            // This is Kafka's response for a group that has never had offsets.
            None => Err(ClientError::refused(
                what(),
                ErrorCode::UnknownTopicOrPartition.code(),
                Some("the group has no offsets in this topic".to_owned()),
            )),
        }
    }
}

async fn describe(
    coordinator: &mut Coordinator,
    group_id: &str,
) -> Result<Option<DescribedGroup>, ClientError> {
    let connection = coordinator.connection().await?;
    if !connection.versions().has(ApiKey::ShareGroupDescribe) {
        return Ok(None);
    }
    let request = |_| ShareGroupDescribeRequest {
        group_ids: vec![group_id.to_owned()],
        ..Default::default()
    };
    let response = coordinator
        .call_patiently::<ShareGroupDescribeRequest>(i16::MAX, request, |response| {
            response.groups.first().map_or(0, |group| group.error_code)
        })
        .await?;
    let absent = [ErrorCode::GroupIdNotFound, ErrorCode::UnsupportedVersion].map(ErrorCode::code);
    let what = || format!("describe share group '{group_id}'");
    let group = first_result(what, response.groups)?;
    if absent.contains(&group.error_code) {
        return Ok(None);
    }
    check(what, group.error_code, group.error_message.as_ref())?;
    let members = group.members.into_iter().map(|member| {
        let assignment = member.assignment.topic_partitions.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter();
            indexes.map(move |index| TopicPartition::new(topic.topic_name.as_str(), *index))
        });
        GroupMember {
            assignment: assignment.collect(),
            member_id: member.member_id,
            instance_id: None,
            client_id: member.client_id,
            host: member.client_host,
        }
    });
    Ok(Some(DescribedGroup {
        members: members.collect(),
        group_id: group.group_id,
        state: group.group_state,
        assignor: group.assignor_name,
    }))
}
