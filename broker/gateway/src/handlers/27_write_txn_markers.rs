//! WriteTxnMarkers (key 27).
//!
//! | version | what it brought |
//! |---|---|
//! | 1 | the oldest served: flexible |
//! | 2 | the transaction's version (KIP-1228) |
//!
//! Brokers of this kind write markers through each other by other means; this is for tools that abort
//! a transaction which hangs in a partition.
//!
//! Deviations: none known.

use std::ops::RangeInclusive;
use std::sync::Arc;

use odeon_actors::producer_ids::Producer;
use odeon_actors::transaction::markers::Marker;
use odeon_actors::transaction::message::TransactionVersion;
use odeon_model::{ErrorCode, PartitionId};
use odeon_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use odeon_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use odeon_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Ends transactions in partitions that this node leads.
pub async fn handle(
    context: &RequestContext,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let is_allowed = context.holds(Operation::Alter, Resource::CLUSTER)
        || context.allows_cluster(Operation::ClusterAction);
    let mut markers = Vec::with_capacity(request.markers.len());
    for marker in request.markers {
        let (producer_id, wanted) = (marker.producer_id, marker_of(&marker));
        let codes = match is_allowed {
            true => {
                context
                    .node()
                    .transactions
                    .markers()
                    .write_here(&wanted)
                    .await
            }
            false => vec![ErrorCode::ClusterAuthorizationFailed; wanted.partitions.len()],
        };
        let mut codes = codes.into_iter();
        let topics = marker.topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.into_iter().zip(&mut codes);
            WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions: partitions.map(result).collect(),
                ..Default::default()
            }
        });
        markers.push(WritableTxnMarkerResult {
            producer_id,
            topics: topics.collect(),
            ..Default::default()
        });
    }
    WriteTxnMarkersResponse {
        markers,
        ..Default::default()
    }
}

fn marker_of(marker: &WritableTxnMarker) -> Marker {
    let topics = marker.topics.iter().flat_map(|topic| {
        let name: Arc<str> = topic.name.as_str().into();
        let partitions = topic.partition_indexes.iter();
        partitions.map(move |partition| (name.clone(), *partition))
    });
    Marker {
        producer: Producer::new(marker.producer_id, marker.producer_epoch),
        commit: marker.transaction_result,
        coordinator_epoch: marker.coordinator_epoch,
        version: TransactionVersion::of_level(marker.transaction_version.into()),
        partitions: topics.collect(),
    }
}

fn result((partition_index, code): (PartitionId, ErrorCode)) -> WritableTxnMarkerPartitionResult {
    WritableTxnMarkerPartitionResult {
        partition_index,
        error_code: code.code(),
        ..Default::default()
    }
}
