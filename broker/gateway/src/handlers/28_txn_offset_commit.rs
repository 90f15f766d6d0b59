//! TxnOffsetCommit (key 28).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 2 | leader epoch (KIP-320) |
//! | 3 | flexible; member, generation and instance id (KIP-447) |
//! | 4 | TRANSACTION_ABORTABLE (KIP-890) |
//! | 5 | transactions version 2: the group's partition is added to the transaction here |
//! | 6 | topics by id |
//!
//! The offsets count once the transaction is committed.
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_actors::group::GroupHandle;
use odeon_actors::group::message::{CommitPartition, CommitRequest, CommitTopic, TopicErrors};
use odeon_actors::node::OFFSETS_TOPIC;
use odeon_actors::producer_ids::Producer;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use odeon_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use odeon_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::groups;
use super::transactions::{self, Support};
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=6;

/// Commits a group's offsets in a transaction.
pub async fn handle(
    context: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let coordinator = transactions::allowed(context, Operation::Write, &request.transactional_id)
        .and_then(|()| groups::coordinator(context, Operation::Read, &request.group_id));
    let topics = std::mem::take(&mut request.topics);
    let asked = topics.into_iter().map(commit_topic).collect();
    let (topics, mut answers) = groups::admit_offsets(context, &coordinator, asked);
    if let Ok(coordinator) = coordinator
        && !topics.is_empty()
    {
        let committed = commit(context, &coordinator, request, topics).await;
        let committed = committed.map_err(|code| error_code_for(context.api_version, code));
        groups::answer_offsets(&mut answers, committed);
    }
    TxnOffsetCommitResponse {
        topics: answers.into_iter().map(answer).collect(),
        ..Default::default()
    }
}

async fn commit(
    context: &RequestContext,
    coordinator: &GroupHandle,
    request: TxnOffsetCommitRequest,
    topics: Vec<CommitTopic>,
) -> Result<Vec<TopicErrors>, ErrorCode> {
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let guard = coordinator.begin_offsets(producer).await?;
    let support = match context.api_version {
        ..=3 => Support::Adds,
        4 => Support::Aborts,
        _ => Support::Implicit,
    };
    if guard.is_some() && transactions::asks(context, support) {
        let partition = [TopicPartition::new(OFFSETS_TOPIC, coordinator.partition())];
        let id = &request.transactional_id;
        let verified = transactions::verify(context, id, producer, &partition, support).await;
        if let Some(code) = verified?.into_iter().find(|code| *code != ErrorCode::None) {
            return Err(code);
        }
    }
    let commit = CommitRequest {
        group_id: request.group_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id_or_member_epoch,
        knows_member_epochs: true,
        retention_time_ms: None,
        mirror: None,
        topics,
    };
    coordinator.commit_in_transaction(commit, producer, guard).await
}

/// Maps a transient error to a code that clients retry at the same coordinator. Clients before version 2 cannot
/// handle COORDINATOR_LOAD_IN_PROGRESS.
fn error_code_for(api_version: i16, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::ConcurrentTransactions | ErrorCode::CoordinatorLoadInProgress => {
            match api_version {
                ..2 => ErrorCode::CoordinatorNotAvailable,
                _ => ErrorCode::CoordinatorLoadInProgress,
            }
        }
        code => code,
    }
}

fn commit_topic(topic: TxnOffsetCommitRequestTopic) -> CommitTopic {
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

fn answer(topic: TopicErrors) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.into_iter();
    TxnOffsetCommitResponseTopic {
        name: topic.topic,
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|(partition_index, error)| TxnOffsetCommitResponsePartition {
                partition_index,
                error_code: error.code(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}
