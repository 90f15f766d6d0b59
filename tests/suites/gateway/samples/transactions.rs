//! Sample requests for transactions.

use odeon_protocol::messages as m;
use odeon_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use odeon_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use odeon_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};

use super::{GROUP, Samples, World, name, name_and_id};

/// The transactional id of the samples, which no producer uses.
const ID: &str = "unused";

pub(super) fn add(samples: &mut Samples, world: &World) {
    samples.add(|version, label| {
        let topics = vec![AddPartitionsToTxnTopic {
            name: name(label),
            partitions: vec![0, 1],
            ..Default::default()
        }];
        let one = m::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.to_owned(),
            v3_and_below_producer_id: 5,
            v3_and_below_topics: topics.clone(),
            ..Default::default()
        };
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: ID.to_owned(),
            producer_id: 5,
            verify_only: true,
            topics,
            ..Default::default()
        };
        match version {
            ..4 => one,
            _ => m::AddPartitionsToTxnRequest {
                transactions: vec![transaction],
                ..Default::default()
            },
        }
    });
    samples.add(|_, _| m::AddOffsetsToTxnRequest {
        transactional_id: ID.to_owned(),
        producer_id: 5,
        group_id: GROUP.to_owned(),
        ..Default::default()
    });
    samples.add(|_, label| m::EndTxnRequest {
        transactional_id: ID.to_owned(),
        producer_id: 5,
        committed: label == "sensible",
        ..Default::default()
    });
    samples.add(|_, label| m::WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id: 99,
            topics: vec![WritableTxnMarkerTopic {
                name: name(label),
                partition_indexes: vec![1],
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    });
    samples.add(|version, label| {
        let (name, topic_id) = name_and_id(world, version >= 6, label);
        m::TxnOffsetCommitRequest {
            transactional_id: ID.to_owned(),
            group_id: GROUP.to_owned(),
            producer_id: 5,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name,
                topic_id,
                partitions: vec![TxnOffsetCommitRequestPartition {
                    committed_leader_epoch: -1,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    });
    samples.add(|_, _| m::DescribeTransactionsRequest {
        transactional_ids: vec![ID.to_owned()],
        ..Default::default()
    });
    samples.add(|version, label| m::ListTransactionsRequest {
        state_filters: match label {
            "wrong" => vec!["Confused".to_owned()],
            _ => vec!["Ongoing".to_owned()],
        },
        duration_filter: if version >= 1 { 5 } else { -1 },
        transactional_id_pattern: (version >= 2).then(|| "unu.*".to_owned()),
        ..Default::default()
    });
}
