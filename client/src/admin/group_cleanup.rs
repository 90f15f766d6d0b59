//! Removing static members and committed offsets from a group.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::leave_group_request::MemberIdentity;
use odeon_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use odeon_protocol::messages::{LeaveGroupRequest, OffsetDeleteRequest};

use super::Admin;
use crate::ClientError;
use crate::coordinator::Coordinator;
use crate::error::{check, check_complete};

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
        let what = || format!("remove members from group '{group_id}'");
        let of_members = response.members.iter().map(|member| member.error_code);
        for code in of_members.chain([response.error_code]) {
            let is_absent = matches!(
                ErrorCode::from_code(code),
                ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound
            );
            if !is_absent {
                check(what, code, None)?;
            }
        }
        // A response with a top-level error lists no members.
        if response.error_code != 0 {
            return Ok(());
        }
        let mut missing: BTreeSet<_> = instance_ids.iter().copied().collect();
        for member in &response.members {
            if let Some(id) = &member.group_instance_id {
                missing.remove(id.as_str());
            }
        }
        check_complete(what, &missing)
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
        let request =
            OffsetDeleteRequest { group_id: group_id.to_owned(), topics: topics.collect() };
        let mut coordinator = Coordinator::new(self.client.clone(), group_id);
        let timeout = self.client.config().request_timeout;
        let request = |_| request.clone();
        let response = coordinator
            .call::<OffsetDeleteRequest>(i16::MAX, timeout, request, |response| response.error_code)
            .await?;
        let what = || format!("delete offsets of group '{group_id}'");
        check(what, response.error_code, None)?;
        let mut missing: BTreeSet<_> = partitions.iter().cloned().collect();
        for topic in response.topics {
            for one in topic.partitions {
                let partition = TopicPartition::new(topic.name.as_str(), one.partition_index);
                missing.remove(&partition);
                let what = || format!("{} in {partition}", what());
                check(what, one.error_code, None)?;
            }
        }
        check_complete(what, &missing)
    }
}
