//! The requests of a transactional producer, and whether their errors abort the transaction or fence the producer.
//!
//! A commit is reported as aborted only if the error shows that the coordinator did not accept it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use odeon_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use odeon_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest,
    InitProducerIdRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use crate::committed::{CommitTopics, Offsets, commit_code};
use crate::coordinator::Coordinator;
use crate::error::{check, first_result};
use crate::producer::batch::{Identity, TransactionVersion};
use crate::retry::millis;
use crate::{ClientError, GroupMetadata};

/// From level 2 of this feature, each transaction has its own producer epoch (KIP-890).
const FEATURE: &str = "transaction.version";
/// The last version of AddPartitionsToTxn for clients. Only brokers use later versions.
const LAST_ADD_FOR_CLIENTS: i16 = 3;
/// The last versions of EndTxn and TxnOffsetCommit for transaction version 1, which keeps the producer epoch.
const LAST_CLASSIC_END: i16 = 4;
const LAST_CLASSIC_COMMIT: i16 = 4;
/// The last version of TxnOffsetCommit that identifies topics by name instead of by id.
const LAST_COMMIT_WITH_NAMES: i16 = 5;

/// Gets a producer id and a new epoch for the transactional id. `last` is this producer's previous identity, if any.
#[inline(never)]
pub(super) fn init(
    coordinator: &mut Coordinator,
    timeout: Duration,
    last: Option<Identity>,
) -> BoxFuture<'_, Result<Identity, ClientError>> {
    Box::pin(async move {
        let id = coordinator.key.to_string();
        let request = |_| InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: millis(timeout),
            producer_id: last.map_or(-1, |last| last.producer_id),
            producer_epoch: last.map_or(-1, |last| last.epoch),
            ..Default::default()
        };
        let response = coordinator
            .call_patiently::<InitProducerIdRequest>(i16::MAX, request, |response| {
                response.error_code
            })
            .await?;
        let what = || format!("initialise transactional id '{id}'");
        let taken = check(what, response.error_code, None);
        taken.map_err(|error| match last {
            None => error,
            Some(_) => ClientError::ProducerFenced(Box::new(error)),
        })?;
        let connection = coordinator.connection().await?;
        let version = match connection.versions().feature(FEATURE) {
            Some(2..) => TransactionVersion::EpochBump,
            _ => TransactionVersion::Classic,
        };
        Ok(Identity {
            producer_id: response.producer_id,
            epoch: response.producer_epoch,
            transactions: Some(version),
        })
    })
}

/// Adds a partition to the transaction. Only transaction version 1 needs this.
#[inline(never)]
pub(super) fn add_partition<'a>(
    coordinator: &'a mut Coordinator,
    identity: Identity,
    partition: &'a TopicPartition,
) -> BoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        let id = coordinator.key.to_string();
        let request = |_| AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.clone(),
            v3_and_below_producer_id: identity.producer_id,
            v3_and_below_producer_epoch: identity.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: partition.topic.to_string(),
                partitions: vec![partition.partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code = |response: &AddPartitionsToTxnResponse| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let mut partitions = topics.flat_map(|topic| &topic.results_by_partition);
            partitions.next().map(|one| one.partition_error_code)
        };
        let response = coordinator
            .call_patiently::<AddPartitionsToTxnRequest>(
                LAST_ADD_FOR_CLIENTS,
                request,
                |response| code(response).unwrap_or(0),
            )
            .await?;
        let what = || format!("add {partition} to the transaction");
        let code = first_result(what, code(&response)).map_err(ClientError::aborts)?;
        classify(what, code)
    })
}

/// Adds a group's offsets to the transaction. Only transaction version 1 needs this.
pub(super) async fn add_group(
    coordinator: &mut Coordinator,
    identity: Identity,
    group: &GroupMetadata,
) -> Result<(), ClientError> {
    let id = coordinator.key.to_string();
    let request = |_| AddOffsetsToTxnRequest {
        transactional_id: id.clone(),
        producer_id: identity.producer_id,
        producer_epoch: identity.epoch,
        group_id: group.group_id().to_owned(),
        ..Default::default()
    };
    let response = coordinator
        .call_patiently::<AddOffsetsToTxnRequest>(i16::MAX, request, |response| response.error_code)
        .await?;
    let what = || format!("add group '{}' to the transaction", group.group_id());
    classify(what, response.error_code)
}

/// Sends offsets to the group's coordinator. They take effect when the transaction commits.
pub(super) async fn commit_offsets(
    transactional_id: &str,
    identity: Identity,
    group: &GroupMetadata,
    offsets: &Offsets,
) -> Result<(), ClientError> {
    let commit = CommitTopics::new(offsets, &group.topic_ids, &group.coordinator.client.cluster());
    commit.check(group.group_id()).map_err(ClientError::aborts)?;
    let newest = match identity.transactions {
        Some(TransactionVersion::Classic) => LAST_CLASSIC_COMMIT,
        _ => commit.newest_version(LAST_COMMIT_WITH_NAMES),
    };
    let topics = topics(&commit);
    let request = |_| TxnOffsetCommitRequest {
        transactional_id: transactional_id.to_owned(),
        group_id: group.group_id().to_owned(),
        producer_id: identity.producer_id,
        producer_epoch: identity.epoch,
        generation_id_or_member_epoch: group.committer.generation,
        member_id: group.committer.member_id.clone(),
        group_instance_id: group.committer.instance_id.clone(),
        topics: topics.clone(),
        ..Default::default()
    };
    let mut coordinator = group.coordinator.clone();
    let code = |response: &TxnOffsetCommitResponse| {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut codes = partitions.map(|one| one.error_code);
        codes.find(|code| *code != 0).unwrap_or(0)
    };
    let response =
        coordinator.call_patiently::<TxnOffsetCommitRequest>(newest, request, code).await?;
    let what = || format!("commit offsets of group '{}'", group.group_id());
    classify(what, commit_code(code(&response)))?;
    let results = response.topics.iter().map(|one| one.partitions.len());
    commit.check_result_count(group.group_id(), results.sum()).map_err(ClientError::aborts)
}

fn topics(commit: &CommitTopics<'_>) -> Vec<TxnOffsetCommitRequestTopic> {
    let topics = commit.topics.iter().map(|(&(name, topic_id), offsets)| {
        let partitions = offsets.iter().map(|(index, committed)| TxnOffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: committed.offset,
            committed_leader_epoch: committed.leader_epoch,
            committed_metadata: Some(committed.metadata.clone()),
            ..Default::default()
        });
        TxnOffsetCommitRequestTopic {
            name: name.to_owned(),
            topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    topics.collect()
}

/// Commits or aborts the transaction, and returns the identity for the next one.
#[inline(never)]
pub(super) fn end(
    coordinator: &mut Coordinator,
    identity: Identity,
    commit: bool,
) -> BoxFuture<'_, Result<Identity, ClientError>> {
    Box::pin(async move {
        let id = coordinator.key.to_string();
        let is_classic = identity.transactions == Some(TransactionVersion::Classic);
        let newest = if is_classic { LAST_CLASSIC_END } else { i16::MAX };
        let request = |_| EndTxnRequest {
            transactional_id: id.clone(),
            producer_id: identity.producer_id,
            producer_epoch: identity.epoch,
            committed: commit,
            ..Default::default()
        };
        let response = coordinator
            .call_patiently::<EndTxnRequest>(newest, request, |response| response.error_code)
            .await?;
        let code = ErrorCode::from_code(response.error_code);
        let what = || format!("end the transaction of '{id}'");
        match code {
            ErrorCode::None if response.producer_id >= 0 => Ok(Identity {
                producer_id: response.producer_id,
                epoch: response.producer_epoch,
                ..identity
            }),
            ErrorCode::None => Ok(identity),
            // No part of the transaction reached the coordinator, so there is nothing to abort.
            ErrorCode::InvalidTxnState if is_classic && !commit => Ok(identity),
            // The coordinator may have logged the decision before it failed. The next `begin` repeats the request.
            _ if code == ErrorCode::UnknownServerError || commit && !rules_out_commit(code) => {
                let action = if commit { "commit" } else { "abort" };
                let what = format!("{action} the transaction of '{id}' (outcome unknown)");
                Err(ClientError::refused(what, response.error_code, None))
            }
            _ if commit => classify(what, response.error_code).map(|()| identity),
            _ => {
                let error = ClientError::refused(what(), response.error_code, None);
                Err(ClientError::ProducerFenced(Box::new(error)))
            }
        }
    })
}

/// Whether an error of EndTxn shows that the coordinator did not accept the request.
fn rules_out_commit(code: ErrorCode) -> bool {
    is_fatal(code)
        || matches!(
            code,
            ErrorCode::TransactionAbortable
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::UnknownProducerId
        )
}

/// Whether the producer cannot continue after an error.
fn is_fatal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidProducerEpoch
            | ErrorCode::ProducerFenced
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::UnsupportedVersion
            | ErrorCode::UnsupportedForMessageFormat
    )
}

/// Converts an error code to a result. An error either fences the producer or aborts the transaction.
fn classify(what: impl FnOnce() -> String, code: i16) -> Result<(), ClientError> {
    check(what, code, None).map_err(|error| match is_fatal(ErrorCode::from_code(code)) {
        true => ClientError::ProducerFenced(Box::new(error)),
        false => error.aborts(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_aborts_the_transaction_or_fences_the_producer() {
        for (code, is_fatal) in [
            (ErrorCode::ProducerFenced, true),
            (ErrorCode::InvalidProducerEpoch, true),
            (ErrorCode::TransactionalIdAuthorizationFailed, true),
            (ErrorCode::TransactionAbortable, false),
            (ErrorCode::InvalidProducerIdMapping, false),
            (ErrorCode::TopicAuthorizationFailed, false),
            (ErrorCode::GroupAuthorizationFailed, false),
            (ErrorCode::IllegalGeneration, false),
            (ErrorCode::FencedInstanceId, false),
            (ErrorCode::UnknownProducerId, false),
        ] {
            let error = classify(|| "x".to_owned(), code.code()).unwrap_err();
            let is_fenced = matches!(error, ClientError::ProducerFenced(_));
            assert_eq!(is_fenced, is_fatal, "{code}");
            assert_eq!(error.code(), Some(code));
        }
        classify(|| "x".to_owned(), 0).unwrap();
    }
}
