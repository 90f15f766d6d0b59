//! ConsumerGroupDescribe, and who may commit and fetch offsets.

use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, PartitionId, TopicId};

use super::ConsumerGroup;
use super::member::Member;
use super::partitions::listed;
use crate::group::config::GroupConfig;
use crate::group::managed::ManagedGroup;
use crate::group::message::{
    CommitRequest, DescribedConsumer, DescribedConsumerGroup, NamedPartitions,
};

impl ConsumerGroup {
    /// The group as administrators see it.
    pub(crate) fn describe(
        &self,
        image: &MetadataImage,
        config: &GroupConfig,
    ) -> DescribedConsumerGroup {
        let members = self.members.iter();
        DescribedConsumerGroup {
            group_id: self.id.to_string(),
            error: ErrorCode::None,
            state: self.state(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor: self.assignor(config).name().to_owned(),
            members: members
                .map(|(id, member)| describe_member(image, id, member))
                .collect(),
        }
    }

    /// Whether the request may commit offsets; old epochs are looked at for each partition.
    ///
    /// # Errors
    /// The code for every partition of the request.
    pub(crate) fn admit_commit(&self, request: &CommitRequest) -> Result<(), ErrorCode> {
        if request.generation < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self
            .members
            .get(&*request.member_id)
            .ok_or(ErrorCode::UnknownMemberId)?;
        if !member.is_classic() && !request.knows_member_epochs {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match request.generation > member.current.epoch {
            true => Err(stale(member)),
            false => Ok(()),
        }
    }

    /// Whether a request that was admitted may commit for a partition: one of an older epoch may if
    /// the member has had the partition since then.
    ///
    /// # Errors
    /// `STALE_MEMBER_EPOCH`, `ILLEGAL_GENERATION` for a classic member.
    pub(crate) fn admit_partition(
        &self,
        request: &CommitRequest,
        topic: TopicId,
        index: PartitionId,
    ) -> Result<(), ErrorCode> {
        let Some(member) = self.members.get(&*request.member_id) else {
            return Ok(());
        };
        let current = &member.current;
        let mut held = [&current.assigned, &current.revoking].into_iter();
        let since = held.find_map(|held| held.get(&topic)?.get(&index));
        let is_current = request.generation == current.epoch;
        if is_current || since.is_some_and(|since| request.generation >= *since) {
            Ok(())
        } else {
            Err(stale(member))
        }
    }

    /// Whether a member that says its epoch may fetch offsets.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`; `STALE_MEMBER_EPOCH`, `ILLEGAL_GENERATION` for a classic member.
    pub(crate) fn admit_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        match self.members.get(member_id) {
            Some(member) if member.current.epoch == epoch => Ok(()),
            Some(member) => Err(stale(member)),
            None => Err(ErrorCode::UnknownMemberId),
        }
    }
}

fn stale(member: &Member) -> ErrorCode {
    match member.is_classic() {
        true => ErrorCode::IllegalGeneration,
        false => ErrorCode::StaleMemberEpoch,
    }
}

fn describe_member(image: &MetadataImage, id: &str, member: &Member) -> DescribedConsumer {
    let (said, current) = (&member.subscription, &member.current);
    let assigned = current.assigned.iter();
    let assigned = assigned.map(|(topic, indexes)| (topic, indexes.keys()));
    DescribedConsumer {
        member_id: id.to_owned(),
        instance_id: said.instance_id.clone(),
        rack_id: said.rack_id.clone(),
        member_epoch: current.epoch,
        client_id: said.client_id.clone(),
        client_host: said.client_host.clone(),
        topics: said.topics.iter().cloned().collect(),
        pattern: said.pattern.clone().unwrap_or_default(),
        assignment: named(image, listed(assigned)),
        target: named(image, listed(&member.target)),
        is_classic: member.is_classic(),
    }
}

/// With names; topics that are gone are left out.
pub(crate) fn named(
    image: &MetadataImage,
    topics: Vec<(TopicId, Vec<PartitionId>)>,
) -> NamedPartitions {
    let topics = topics.into_iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(id)?;
        Some((topic.name.to_string(), id, partitions))
    });
    topics.collect()
}
