//! ConsumerGroupDescribe.

use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, PartitionId, TopicId};

use super::ConsumerGroup;
use super::member::Member;
use super::partitions::listed;
use crate::group::config::GroupConfig;
use crate::group::managed::ManagedGroup;
use crate::group::message::{DescribedConsumer, DescribedConsumerGroup, NamedPartitions};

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
