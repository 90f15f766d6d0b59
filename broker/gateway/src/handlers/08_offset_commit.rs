//! OffsetCommit (key 8).
//!
//! | version | changes |
//! |---|---|
//! | 2 | the oldest served: retention time |
//! | 5 | no more retention time |
//! | 6 | leader epoch (KIP-320) |
//! | 7 | static members (KIP-345) |
//! | 8 | flexible |
//! | 9 | member epochs (KIP-848): a classic member's generation stands in the same place |
//! | 10 | topics by id (KIP-848) |
//!
//! Deviations: a mirror's commit has the tag `odeon_model::tags::MIRROR`.

use std::ops::RangeInclusive;

use odeon_actors::group::message::{CommitPartition, CommitRequest, CommitTopic, TopicErrors};
use odeon_model::ErrorCode;
use odeon_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use odeon_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use odeon_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use super::groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 2..=10;

/// Commits offsets for a group.
pub async fn handle(
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let mirror = groups::expected_mirror_state(context, &request.unknown_tagged_fields);
    let coordinator =
        mirror.and_then(|_| groups::coordinator(context, Operation::Read, &request.group_id));
    let asked = request.topics.into_iter().map(commit_topic).collect();
    let (topics, mut answers) = groups::admit_offsets(context, &coordinator, asked);
    if let Ok(coordinator) = coordinator
        && let Ok(mirror) = mirror
        && !topics.is_empty()
    {
        let retention = request.retention_time_ms;
        let committed = coordinator.commit(CommitRequest {
            group_id: request.group_id,
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            generation: request.generation_id_or_member_epoch,
            knows_member_epochs: context.api_version >= 9,
            retention_time_ms: (context.api_version <= 4 && retention >= 0).then_some(retention),
            mirror,
            topics,
        });
        let committed = committed.await.map_err(|code| match code {
            ErrorCode::GroupIdNotFound if context.api_version < 9 => ErrorCode::IllegalGeneration,
            // As in Kafka, old clients get other codes unchanged, including that of a loading coordinator.
            code => code,
        });
        groups::answer_offsets(&mut answers, committed);
    }
    OffsetCommitResponse { topics: answers.into_iter().map(answer).collect(), ..Default::default() }
}

fn commit_topic(topic: OffsetCommitRequestTopic) -> CommitTopic {
    let partitions = topic.partitions.into_iter();
    CommitTopic {
        topic: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|partition| CommitPartition {
                partition: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata,
            })
            .collect(),
    }
}

fn answer(topic: TopicErrors) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.into_iter();
    OffsetCommitResponseTopic {
        name: topic.topic,
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|(partition_index, error)| OffsetCommitResponsePartition {
                partition_index,
                error_code: error.code(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}
