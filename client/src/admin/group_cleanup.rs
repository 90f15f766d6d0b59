//! Removing static members and committed offsets from a group.

use std::collections::BTreeMap;

use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::leave_group_request::MemberIdentity;
use odeon_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use odeon_protocol::messages::{LeaveGroupRequest, OffsetDeleteRequest};

use super::Admin;
use crate::ClientError;
use crate::coordinator::Coordinator;
use crate::error::check;

impl Admin {
    /// Removes static members from a group by their `group.instance.id`, so that the group rebalances without waiting
    /// for their sessions to time out. A member or group that does not exist is not an error.
    ///
    /// # Errors
    /// The coordinator rejects the request or does not respond.
    pub async fn remove_static_members(
        &self,
        group_id: &str,
        instance_ids: &[&str],
    ) -> Result<(), ClientError> {
        let mut coordinator = Coordinator::new(self.client.clone(), group_id);
        let timeout = self.client.config().request_timeout;
        let member = |id: &&str| MemberIdentity {
            group_instance_id: Some((*id).to_owned()),
            ..Default::default()
        };
        let request = |_| LeaveGroupRequest {
            group_id: group_id.to_owned(),
            members: instance_ids.iter().map(member).collect(),
            ..Default::default()
        };
        let response = coordinator
            .call::<LeaveGroupRequest>(i16::MAX, timeout, request, |response| response.error_code)
            .await?;
        let of_members = response.members.iter().map(|member| member.error_code);
        for code in of_members.chain([response.error_code]) {
            let is_absent = matches!(
                ErrorCode::from_code(code),
                ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound
            );
            if !is_absent {
                let what = || format!("remove members from group '{group_id}'");
                check(what, code, None)?;
            }
        }
        Ok(())
    }

    /// Deletes a group's committed offsets of these partitions.
    ///
    /// # Errors
    /// The group does not exist, a member subscribes to one of the topics, or the coordinator does not respond. The
    /// offsets of other topics may have been deleted.
    pub async fn delete_group_offsets(
        &self,
        group_id: &str,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let mut topics: BTreeMap<&str, Vec<OffsetDeleteRequestPartition>> = BTreeMap::new();
        for partition in partitions {
            let partition_index = partition.partition;
            let indexes = topics.entry(&partition.topic).or_default();
            indexes.push(OffsetDeleteRequestPartition { partition_index });
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            let name = name.to_owned();
            OffsetDeleteRequestTopic { name, partitions }
        });
        let request = OffsetDeleteRequest {
            group_id: group_id.to_owned(),
            topics: topics.collect(),
        };
        let mut coordinator = Coordinator::new(self.client.clone(), group_id);
        let timeout = self.client.config().request_timeout;
        let request = |_| request.clone();
        let response = coordinator
            .call::<OffsetDeleteRequest>(i16::MAX, timeout, request, |response| response.error_code)
            .await?;
        let what = || format!("delete offsets of group '{group_id}'");
        check(what, response.error_code, None)?;
        for topic in response.topics {
            for partition in topic.partitions {
                let what = || format!("{} in {}-{}", what(), topic.name, partition.partition_index);
                check(what, partition.error_code, None)?;
            }
        }
        Ok(())
    }
}
