//! WriteTxnMarkers (key 27).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served: flexible |
//! | 2 | the transaction's version (KIP-1228) |
//!
//! Odeon's nodes send markers to each other over the mesh. This API is for tools that abort a hanging transaction.
//!
//! Deviations: none known.

use std::ops::RangeInclusive;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use odeon_actors::producer_ids::Producer;
use odeon_actors::transaction::markers::Marker;
use odeon_actors::transaction::message::TransactionVersion;
use odeon_model::{ErrorCode, PartitionId};
use odeon_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use odeon_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use odeon_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::audited;
use super::durable;
use super::repeats::SeenPartitions;
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// How many markers are written concurrently, so that they share fsyncs and replication round trips.
const CONCURRENT_MARKERS: usize = 1_000;

/// Ends transactions in partitions that this node leads.
pub async fn handle(
    context: &RequestContext,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let is_allowed = context.holds(Operation::Alter, Resource::CLUSTER)
        || context.allows_cluster(Operation::ClusterAction);
    let markers = stream::iter(request.markers)
        .map(|marker| end_transaction(context, marker, is_allowed))
        .buffered(CONCURRENT_MARKERS)
        .collect()
        .await;
    WriteTxnMarkersResponse { markers, ..Default::default() }
}

/// Writes one marker to each of its partitions, however often it names them.
async fn end_transaction(
    context: &RequestContext,
    mut marker: WritableTxnMarker,
    is_allowed: bool,
) -> WritableTxnMarkerResult {
    let mut seen = SeenPartitions::default();
    marker
        .topics
        .retain_mut(|topic| seen.retain_new_indexes(&topic.name, &mut topic.partition_indexes));
    let (producer_id, wanted) = (marker.producer_id, marker_of(&marker));
    let codes = match is_allowed {
        true => write(context, &wanted).await,
        false => vec![ErrorCode::ClusterAuthorizationFailed; wanted.partitions.len()],
    };
    for ((topic, partition), code) in wanted.partitions.iter().zip(&codes) {
        audited::audit(context, "transaction_ended", *code, |event| {
            let event =
                audited::partition(event, topic, *partition).with("producer_id", producer_id);
            event.with("result", if wanted.commit { "commit" } else { "abort" })
        });
    }
    let mut codes = codes.into_iter();
    let topics = marker.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().zip(&mut codes);
        WritableTxnMarkerTopicResult {
            name: topic.name,
            partitions: partitions.map(result).collect(),
            ..Default::default()
        }
    });
    WritableTxnMarkerResult { producer_id, topics: topics.collect(), ..Default::default() }
}

/// Writes a marker durably. No coordinator would write it again after a power loss.
async fn write(context: &RequestContext, marker: &Marker) -> Vec<ErrorCode> {
    let codes = context.node().transactions.markers().write_here(marker).await;
    let mut syncs = Vec::with_capacity(codes.len());
    for ((topic, partition), code) in marker.partitions.iter().zip(codes) {
        syncs.push(async move {
            match code {
                ErrorCode::None => {
                    durable::partition(context, topic, *partition).await.err().unwrap_or(code)
                }
                code => code,
            }
        });
    }
    join_all(syncs).await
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
