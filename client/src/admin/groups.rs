//! Lists, describes and deletes groups, reads and sets their committed offsets, and looks up partition offsets.
//!
//! A list of groups covers all live brokers, or the call fails.

use std::collections::BTreeMap;

use futures_util::future::{BoxFuture, join_all};
use odeon_model::{ErrorCode, Offset, TopicPartition};
use odeon_protocol::ApiKey;
use odeon_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest,
};

use super::Admin;
use crate::committed::{self, CommittedOffset, Committer};
use crate::consumer::assignor::decode_assignment;
use crate::coordinator::Coordinator;
use crate::error::{check, first_result};
use crate::{ClientError, FoundOffset, Isolation, OffsetSpec};

/// A group as returned by [`Admin::list_groups`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// The group id.
    pub group_id: String,
    /// The protocol type, such as `consumer`.
    pub protocol_type: String,
    /// The group state, such as `Stable`; empty if the broker does not report it.
    pub state: String,
    /// The group type, such as `Classic`; empty if the broker does not report it.
    pub kind: String,
}

/// A group with its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedGroup {
    /// The group id.
    pub group_id: String,
    /// The group state, such as `Stable`.
    pub state: String,
    /// The partition assignor, such as `range`.
    pub assignor: String,
    /// The current members.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// The member id.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The partitions assigned to the member.
    pub assignment: Vec<TopicPartition>,
}

impl Admin {
    /// Lists the groups of all brokers, sorted by id. Waits for coordinators that are loading their groups.
    ///
    /// # Errors
    /// A broker rejects the request or does not respond. The list is never partial.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, ClientError> {
        // Every attempt includes all brokers, because groups may have moved to one that has already responded.
        self.client.patiently(|| self.list_groups_once()).await
    }

    async fn list_groups_once(&self) -> Result<Vec<GroupListing>, ClientError> {
        let (cluster, _) = self.client.refresh(Some(&[]), false).await?;
        if cluster.brokers.is_empty() {
            return Err(ClientError::no_brokers("list groups"));
        }
        let requests = cluster.brokers.keys().map(|id| async move {
            let connection = self.client.broker(*id).await?;
            let response = connection.call(&ListGroupsRequest::default()).await?;
            let what = || format!("list the groups of broker {id}");
            check(what, response.error_code, None).map(|()| response)
        });
        let mut groups = BTreeMap::new();
        for response in join_all(requests).await {
            let response = response?;
            for group in response.groups {
                let listing = GroupListing {
                    group_id: group.group_id.clone(),
                    protocol_type: group.protocol_type,
                    state: group.group_state,
                    kind: group.group_type,
                };
                groups.insert(group.group_id, listing);
            }
        }
        Ok(groups.into_values().collect())
    }

    /// Describes a group and its members. In a streams group, a member has the input partitions of its active tasks.
    /// For a share group, use [`Admin::group_status`].
    ///
    /// # Errors
    /// The group does not exist, or the coordinator rejects the request or does not respond.
    pub async fn describe_group(&self, group_id: &str) -> Result<DescribedGroup, ClientError> {
        self.describe_group_boxed(group_id).await
    }

    #[inline(never)]
    fn describe_group_boxed<'a>(
        &'a self,
        group_id: &'a str,
    ) -> BoxFuture<'a, Result<DescribedGroup, ClientError>> {
        Box::pin(async move {
            let mut coordinator = Coordinator::new(self.client.clone(), group_id);
            let has_new =
                coordinator.connection().await?.versions().has(ApiKey::ConsumerGroupDescribe);
            if has_new {
                let group = describe_consumer_group(&mut coordinator).await?;
                if let Some(group) = group {
                    return Ok(group);
                }
            }
            match describe_classic_group(&mut coordinator).await {
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                    Box::pin(super::streams_groups::describe(&mut coordinator)).await?.ok_or(error)
                }
                described => described,
            }
        })
    }

    /// Deletes an empty group and its committed offsets.
    ///
    /// # Errors
    /// The coordinator rejects the request or does not respond.
    pub async fn delete_group(&self, group_id: &str) -> Result<(), ClientError> {
        let mut coordinator = Coordinator::new(self.client.clone(), group_id);
        let timeout = self.client.config().request_timeout;
        let request = |_| DeleteGroupsRequest {
            groups_names: vec![group_id.to_owned()],
            ..Default::default()
        };
        let response = coordinator
            .call::<DeleteGroupsRequest>(i16::MAX, timeout, request, |response| {
                response.results.first().map_or(0, |result| result.error_code)
            })
            .await?;
        let what = || format!("delete group '{group_id}'");
        let result = first_result(what, response.results)?;
        check(what, result.error_code, result.error_message.as_ref())
    }

    /// Returns all offsets that a group has committed.
    ///
    /// # Errors
    /// The coordinator rejects the request or does not respond.
    pub async fn group_offsets(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        let mut coordinator = Coordinator::new(self.client.clone(), group_id);
        committed::fetch(&mut coordinator, None).await
    }

    /// Sets the committed offsets of an empty group.
    ///
    /// # Errors
    /// The group has members, or the coordinator rejects the request or does not respond.
    pub async fn alter_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), ClientError> {
        let mut coordinator = Coordinator::new(self.client.clone(), group_id);
        let offsets = offsets.iter();
        let offsets = offsets
            .map(|(partition, offset)| (partition.clone(), CommittedOffset::at(*offset)))
            .collect();
        committed::commit(&mut coordinator, &Committer::outsider(), &offsets, &Default::default())
            .await
    }

    /// Looks up offsets by position or timestamp. A partition has no offset if all its records are older than
    /// the timestamp.
    ///
    /// # Errors
    /// A partition does not exist, or the cluster does not respond.
    pub async fn list_offsets(
        &self,
        wanted: &BTreeMap<TopicPartition, OffsetSpec>,
        isolation: Isolation,
    ) -> Result<BTreeMap<TopicPartition, Option<FoundOffset>>, ClientError> {
        self.list_offsets_boxed(wanted, isolation).await
    }

    #[inline(never)]
    fn list_offsets_boxed<'a>(
        &'a self,
        wanted: &'a BTreeMap<TopicPartition, OffsetSpec>,
        isolation: Isolation,
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, Option<FoundOffset>>, ClientError>> {
        Box::pin(async move {
            Box::pin(self.client.confirm_leaders(wanted)).await?;
            self.client.list_offsets(wanted, isolation).await
        })
    }
}

/// Describes a group that uses the consumer protocol (KIP-848). Returns `None` if there is no such group.
async fn describe_consumer_group(
    coordinator: &mut Coordinator,
) -> Result<Option<DescribedGroup>, ClientError> {
    let group_id = coordinator.key.to_string();
    let timeout = coordinator.client.config().request_timeout;
    let request = |_| ConsumerGroupDescribeRequest {
        group_ids: vec![group_id.clone()],
        ..Default::default()
    };
    let response = coordinator
        .call::<ConsumerGroupDescribeRequest>(i16::MAX, timeout, request, |response| {
            response.groups.first().map_or(0, |group| group.error_code)
        })
        .await?;
    let what = || format!("describe group '{group_id}'");
    let group = first_result(what, response.groups)?;
    let code = ErrorCode::from_code(group.error_code);
    if matches!(code, ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) {
        return Ok(None);
    }
    check(what, group.error_code, group.error_message.as_ref())?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.into_iter();
        let assignment = topics.flat_map(|topic| {
            let name: std::sync::Arc<str> = topic.topic_name.into();
            let partitions = topic.partitions.into_iter();
            partitions.map(move |index| TopicPartition::new(name.clone(), index))
        });
        GroupMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            host: member.client_host,
            assignment: assignment.collect(),
        }
    });
    Ok(Some(DescribedGroup {
        members: members.collect(),
        group_id: group.group_id,
        state: group.group_state,
        assignor: group.assignor_name,
    }))
}

async fn describe_classic_group(
    coordinator: &mut Coordinator,
) -> Result<DescribedGroup, ClientError> {
    let group_id = coordinator.key.to_string();
    let timeout = coordinator.client.config().request_timeout;
    let request =
        |_| DescribeGroupsRequest { groups: vec![group_id.clone()], ..Default::default() };
    let response = coordinator
        .call::<DescribeGroupsRequest>(i16::MAX, timeout, request, |response| {
            response.groups.first().map_or(0, |group| group.error_code)
        })
        .await?;
    let what = || format!("describe group '{group_id}'");
    let not_found = ErrorCode::GroupIdNotFound.code();
    let group = response.groups.into_iter().next();
    let group = group.ok_or_else(|| ClientError::no_result(what()))?;
    check(what, group.error_code, group.error_message.as_ref())?;
    if group.group_state == "Dead" {
        return Err(ClientError::refused(what(), not_found, None));
    }
    let members = group.members.into_iter().map(|member| GroupMember {
        member_id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        host: member.client_host,
        // The assignments of other protocol types, such as `connect`, contain no partitions.
        assignment: decode_assignment(member.member_assignment).unwrap_or_default(),
    });
    Ok(DescribedGroup {
        members: members.collect(),
        group_id: group.group_id,
        state: group.group_state,
        assignor: group.protocol_data,
    })
}
