//! The rows of the APIs about transactions.

use odeon_gateway::Operation::{Alter, ClusterAction, Describe, Read, Write};
use odeon_model::ErrorCode::{
    self, ClusterAuthorizationFailed, TransactionalIdAuthorizationFailed,
};
use odeon_protocol::messages as m;
use odeon_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use odeon_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use odeon_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};

use super::rows::{CHANGES, READS};
use super::{Names, On, Table};

pub(super) async fn rows(t: &mut Table) {
    let failed = TransactionalIdAuthorizationFailed;
    let write = [(Write, On::Transaction)];
    let describe = [(Describe, On::Transaction)];
    let make = |n: Names| m::FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec![n.group.to_owned()],
        ..Default::default()
    };
    let codes = |a: &m::FindCoordinatorResponse| vec![a.coordinators[0].error_code];
    t.row((4, READS), make, codes, failed, &describe).await;

    let make = |n: Names| m::InitProducerIdRequest {
        transactional_id: Some(n.group.to_owned()),
        // This is rejected, but only after the authorization check.
        transaction_timeout_ms: 0,
        ..Default::default()
    };
    let codes = |a: &m::InitProducerIdResponse| vec![a.error_code];
    t.row((4, READS), make, codes, failed, &write).await;

    let make = |n: Names| m::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: n.group.to_owned(),
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name: n.topic.to_owned(),
            partitions: vec![0],
            ..Default::default()
        }],
        ..Default::default()
    };
    let codes = |a: &m::AddPartitionsToTxnResponse| {
        let topic = &a.results_by_topic_v3_and_below[0];
        vec![topic.results_by_partition[0].partition_error_code]
    };
    let checked = [(Write, On::Transaction), (Write, On::Topic)];
    t.row((3, CHANGES), make, codes, failed, &checked).await;
    let make = |_: Names| m::AddPartitionsToTxnRequest::default();
    let codes = |a: &m::AddPartitionsToTxnResponse| vec![a.error_code];
    let cluster = [(ClusterAction, On::Cluster)];
    let rejected = ClusterAuthorizationFailed;
    t.row((5, READS), make, codes, rejected, &cluster).await;

    let make = |n: Names| m::AddOffsetsToTxnRequest {
        transactional_id: n.group.to_owned(),
        group_id: n.group.to_owned(),
        ..Default::default()
    };
    let codes = |a: &m::AddOffsetsToTxnResponse| vec![a.error_code];
    let checked = [(Write, On::Transaction), (Read, On::Group)];
    t.row((3, CHANGES), make, codes, failed, &checked).await;

    let make =
        |n: Names| m::EndTxnRequest { transactional_id: n.group.to_owned(), ..Default::default() };
    let codes = |a: &m::EndTxnResponse| vec![a.error_code];
    t.row((5, CHANGES), make, codes, failed, &write).await;

    let make = |n: Names| m::WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            topics: vec![WritableTxnMarkerTopic {
                name: n.topic.to_owned(),
                partition_indexes: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let codes =
        |a: &m::WriteTxnMarkersResponse| vec![a.markers[0].topics[0].partitions[0].error_code];
    let alter = [(Alter, On::Cluster)];
    t.row((1, CHANGES), make, codes, rejected, &alter).await;

    let make = |n: Names| m::TxnOffsetCommitRequest {
        transactional_id: n.group.to_owned(),
        group_id: n.group.to_owned(),
        topics: vec![TxnOffsetCommitRequestTopic {
            name: n.topic.to_owned(),
            partitions: vec![TxnOffsetCommitRequestPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let codes = |a: &m::TxnOffsetCommitResponse| vec![a.topics[0].partitions[0].error_code];
    let checked = [(Write, On::Transaction), (Read, On::Group), (Read, On::Topic)];
    t.row((3, CHANGES), make, codes, failed, &checked).await;

    let make = |n: Names| m::DescribeTransactionsRequest {
        transactional_ids: vec![n.group.to_owned()],
        ..Default::default()
    };
    let codes = |a: &m::DescribeTransactionsResponse| vec![a.transaction_states[0].error_code];
    t.row((0, READS), make, codes, failed, &describe).await;
    // ListTransactions omits the ids that the client may not describe.
    let make = |_: Names| m::ListTransactionsRequest::default();
    let codes =
        |a: &m::ListTransactionsResponse| vec![a.error_code, a.transaction_states.len() as i16];
    t.row((0, READS), make, codes, ErrorCode::None, &[]).await;
}
