//! Builds the response to ConsumerGroupDescribe, without changing the group.

use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, PartitionId, TopicId};

use super::ConsumerGroup;
use super::member::Member;
use super::partitions::listed;
use crate::group::config::GroupConfig;
use crate::group::managed::ManagedGroup;
use crate::group::message::{DescribedConsumer, DescribedConsumerGroup, NamedPartitions};

impl ConsumerGroup {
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
            members: members.map(|(id, member)| describe_member(image, id, member)).collect(),
        }
    }
}

fn describe_member(image: &MetadataImage, id: &str, member: &Member) -> DescribedConsumer {
    let (reported, current) = (&member.subscription, &member.current);
    let assigned = current.assigned.iter();
    let assigned = assigned.map(|(topic, indexes)| (topic, indexes.keys()));
    DescribedConsumer {
        member_id: id.to_owned(),
        instance_id: reported.instance_id.clone(),
        rack_id: reported.rack_id.clone(),
        member_epoch: current.epoch,
        client_id: reported.client_id.clone(),
        client_host: reported.client_host.clone(),
        topics: reported.topics.iter().cloned().collect(),
        pattern: reported.pattern.clone().unwrap_or_default(),
        assignment: named(image, listed(assigned)),
        target: named(image, listed(&member.target)),
        is_classic: member.is_classic(),
    }
}

/// Adds the topics' names, and omits deleted topics.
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
