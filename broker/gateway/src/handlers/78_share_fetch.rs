//! ShareFetch (key 78).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the first stable version (KIP-932) |
//! | 2 | acquire modes (KIP-1206), renewal (KIP-1222) |
//!
//! Deviations: the acknowledgements are stored before records are acquired, so a fetch can return the records that it
//! has released. Offsets without a batch and transaction markers are never acquired. Only the principal that opened a
//! session can use it.

use std::mem::take;
use std::ops::RangeInclusive;
use std::time::Duration;

use odeon_actors::controller::Refusal;
use odeon_actors::share_partition::Demand;
use odeon_kernel::locks::lock;
use odeon_model::ErrorCode;
use odeon_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use odeon_protocol::messages::{ShareFetchRequest, ShareFetchResponse};

use super::lookup::Leader;
use super::read::Limits;
use super::share_reading::ShareReading;
use super::share_request::{Part, Redirects, ShareRequest, error_fields};
use crate::context::RequestContext;
use crate::quotas::ClientQuotas;
use crate::share_sessions::{OPEN_EPOCH, session_key};

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// The longest delay of the response to a client that cannot get a session.
const MAX_LIMIT_BACKOFF: Duration = Duration::from_millis(500);

/// Acknowledges records, and then acquires records from the session's partitions.
pub async fn handle(context: &RequestContext, request: ShareFetchRequest) -> ShareFetchResponse {
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    match fetch(context, request, max_wait).await {
        Ok(share) => respond(context, share),
        Err(refusal) => {
            if refusal.code == ErrorCode::ShareSessionLimitReached {
                // Clients retry without backoff.
                context.node().clock.sleep(max_wait.min(MAX_LIMIT_BACKOFF)).await;
            }
            ShareFetchResponse {
                error_code: refusal.code.code(),
                error_message: refusal.message,
                ..Default::default()
            }
        }
    }
}

async fn fetch(
    context: &RequestContext,
    mut request: ShareFetchRequest,
    max_wait: Duration,
) -> Result<ShareRequest, Refusal> {
    let key = session_key(context, request.group_id.take(), request.member_id.take())?;
    let (mut share, epoch) = (parse(&mut request)?, request.share_session_epoch);
    let (superseded, fetches) = {
        let session = context.gateway.share_sessions.advance(context, key, epoch)?;
        let mut session = lock(&session);
        let forgotten = take(&mut request.forgotten_topics_data).into_iter().flat_map(|topic| {
            let id = topic.topic_id;
            topic.partitions.into_iter().map(move |partition| (id, partition))
        });
        let superseded = session.begin_fetch(
            context,
            epoch == OPEN_EPOCH,
            share.parts.keys().copied(),
            forgotten,
        )?;
        share.resolve(context, &mut session, epoch, request.max_records > 0);
        (superseded, session.fetches)
    };
    share.synchronize().await;
    let demand = Demand {
        max_records: request.max_records.into(),
        acquired: 0,
        batch_size: request.batch_size.into(),
        is_record_limit: request.share_acquire_mode == 1,
    };
    let reading =
        ShareReading::new(context, limits(context, &request, share.read_committed), demand);
    drop(request);
    let mut parts: Vec<&mut Part> =
        share.parts.values_mut().filter(|part| part.is_fetched).collect();
    let first = fetches % parts.len().max(1);
    parts.rotate_left(first);
    reading.run(parts, max_wait, superseded).await;
    Ok(share)
}

/// Validates the request, and takes its partitions and acknowledgements.
fn parse(request: &mut ShareFetchRequest) -> Result<ShareRequest, Refusal> {
    let mut share = ShareRequest::default();
    for topic in take(&mut request.topics) {
        for partition in topic.partitions {
            let part = share.named((topic.topic_id, partition.partition_index))?;
            for batch in partition.acknowledgement_batches {
                part.add_batch(
                    batch.first_offset,
                    batch.last_offset,
                    &batch.acknowledge_types,
                    &batch.unknown_tagged_fields,
                    request.is_renew_ack,
                );
            }
        }
    }
    let amounts = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    let problem = if request.is_renew_ack && amounts != [0; 4] {
        "With IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0."
    } else if !matches!(request.share_acquire_mode, 0 | 1) {
        "The acquire mode is unknown."
    } else if request.share_session_epoch == OPEN_EPOCH
        && share.parts.values().any(Part::has_acknowledgements)
    {
        "The request that opens a share session cannot acknowledge records."
    } else {
        return Ok(share);
    };
    Err(Refusal::new(ErrorCode::InvalidRequest, problem))
}

/// Limits a response by the request, `fetch.max.bytes` and the client's quota.
fn limits(context: &RequestContext, request: &ShareFetchRequest, committed: bool) -> Limits {
    let node = context.node();
    let quota = ClientQuotas::fetch_bytes_max(
        &node.image.get(),
        &context.peer.principal,
        &context.client_id,
    );
    let quota = quota.and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(i64::MAX);
    let allowed = node.config.network.fetch_max_bytes.min(quota);
    let bytes = |requested: i32| usize::try_from(allowed.min(requested.into())).unwrap_or(0);
    Limits {
        max_bytes: bytes(request.max_bytes),
        min_bytes: bytes(request.min_bytes),
        committed,
        is_shortened: false,
    }
}

fn respond(context: &RequestContext, share: ShareRequest) -> ShareFetchResponse {
    let (mut topics, mut redirects) =
        (Vec::<ShareFetchableTopicResponse>::new(), Redirects::default());
    for (key, part) in share.parts {
        if !part.is_named && part.error.is_none() && part.deliveries.is_empty() {
            continue;
        }
        let data = partition_data(key.1, redirects.add(context, key, &part), part);
        match topics.last_mut() {
            Some(topic) if topic.topic_id == key.0 => topic.partitions.push(data),
            _ => topics.push(ShareFetchableTopicResponse {
                topic_id: key.0,
                partitions: vec![data],
                ..Default::default()
            }),
        }
    }
    let endpoint = |(node_id, (host, port, rack))| NodeEndpoint {
        node_id,
        host,
        port,
        rack,
        ..Default::default()
    };
    ShareFetchResponse {
        acquisition_lock_timeout_ms: share.lock_duration_ms,
        responses: topics,
        node_endpoints: redirects.endpoints(context).map(endpoint).collect(),
        ..Default::default()
    }
}

fn partition_data(partition_index: i32, leader: Leader, part: Part) -> PartitionData {
    let (error_code, error_message) = error_fields(part.error);
    let (acknowledge_error_code, acknowledge_error_message) = error_fields(part.acknowledge_error);
    let acquired = part.deliveries.iter().map(|delivery| AcquiredRecords {
        first_offset: delivery.offsets.start,
        last_offset: delivery.offsets.end - 1,
        delivery_count: delivery.count,
        ..Default::default()
    });
    PartitionData {
        partition_index,
        error_code,
        error_message,
        acknowledge_error_code,
        acknowledge_error_message,
        current_leader: LeaderIdAndEpoch {
            leader_id: leader.id,
            leader_epoch: leader.epoch,
            ..Default::default()
        },
        records: Some(match &part.records[..] {
            [records] => records.clone(),
            reads => bytes::Bytes::from(reads.concat::<u8>()),
        }),
        acquired_records: acquired.collect(),
        ..Default::default()
    }
}
