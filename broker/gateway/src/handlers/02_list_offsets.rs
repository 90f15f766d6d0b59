//! ListOffsets (key 2).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served |
//! | 2 | isolation level |
//! | 4 | leader epoch |
//! | 5 | OFFSET_NOT_AVAILABLE (KIP-207) |
//! | 6 | flexible |
//! | 7 | max timestamp, -3 (KIP-734) |
//! | 8 | earliest local, -4 (KIP-405) |
//! | 9 | latest tiered, -5 (KIP-1005) |
//! | 10 | time-out for remote look-ups (KIP-1075) |
//! | 11 | earliest pending upload, -6 (KIP-1023) |
//!
//! Deviations: a transaction that was open when the leader changed does not delay the response to a `read_committed`
//! consumer, where Kafka returns OFFSET_NOT_AVAILABLE until it ends. -3 also searches remote segments, which Kafka
//! ignores. -5 and -6 wait until a new leader has loaded its manifest, where Kafka returns no offset.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_actors::partition::PartitionView;
use odeon_kernel::clock::timeout;
use odeon_log::FoundTimestamp;
use odeon_model::{ErrorCode, Uuid};
use odeon_protocol::messages::list_offsets_request::ListOffsetsPartition;
use odeon_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use odeon_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::lookup;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=11;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// How long the disk is waited for, for all partitions together.
const DISK_LIMIT: Duration = Duration::from_millis(500);

/// An offset found: its timestamp, itself, its leader epoch.
type Found = (i64, i64, i32);

/// Finds offsets by time or by name.
pub async fn handle(context: &RequestContext, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let committed = request.isolation_level == 1;
    let consumer = request.replica_id < 0;
    let disk_wait = if consumer { DISK_LIMIT } else { Duration::ZERO };
    let waits_until = context.node().clock.monotonic() + disk_wait;
    let mut asked = count(&request);
    let mut topics: Vec<ListOffsetsTopicResponse> = Vec::with_capacity(request.topics.len());
    let mut tiered = Vec::new();
    for topic in request.topics {
        let allowed = context.allows_topic(Operation::Describe, &topic.name);
        let asked = asked.entry(topic.name.clone()).or_default();
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            // A partition that is named again is answered once, without an offset.
            let Some(times) = asked.remove(&partition.partition_index) else {
                continue;
            };
            let found = if times > 1 {
                Err(ErrorCode::InvalidRequest)
            } else if allowed {
                match view(context, &topic.name, &partition, waits_until).await {
                    Ok(view) if view.reader.tiering().is_some() => {
                        tiered.push(((topics.len(), partitions.len()), view, partition.timestamp));
                        Err(ErrorCode::RequestTimedOut)
                    }
                    Ok(view) => {
                        find(context, &view, partition.timestamp, committed, consumer).await
                    }
                    Err(code) => Err(code),
                }
            } else {
                Err(ErrorCode::TopicAuthorizationFailed)
            };
            partitions.push(response(context, partition.partition_index, found));
        }
        topics.push(ListOffsetsTopicResponse {
            name: topic.name,
            partitions,
            ..Default::default()
        });
    }
    // Lookups that may need remote storage run concurrently. Their results replace the timeouts noted above.
    if !tiered.is_empty() {
        let (clock, limit) = (&*context.node().clock, remote_timeout(context, request.timeout_ms));
        let mut lookups = Vec::with_capacity(tiered.len());
        for (_, view, timestamp) in &tiered {
            lookups.push(timeout(
                clock,
                limit,
                find(context, view, *timestamp, committed, consumer),
            ));
        }
        let results = join_all(lookups).await;
        for (((topic, index), view, _), result) in tiered.iter().zip(results) {
            if let Ok(found) = result {
                topics[*topic].partitions[*index] = response(context, view.partition, found);
            }
        }
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

fn remote_timeout(context: &RequestContext, requested_ms: i32) -> Duration {
    let configured = || context.node().broker_number("remote.list.offsets.request.timeout.ms");
    let requested = (requested_ms > 0).then_some(i64::from(requested_ms));
    Duration::from_millis(requested.or_else(configured).unwrap_or(0).unsigned_abs())
}

/// How often each partition is asked for. A name is kept once, however many partitions it has.
fn count(request: &ListOffsetsRequest) -> HashMap<String, HashMap<i32, usize>> {
    let mut asked: HashMap<String, HashMap<i32, usize>> = HashMap::new();
    for topic in &request.topics {
        let partitions = asked.entry(topic.name.clone()).or_default();
        for partition in &topic.partitions {
            *partitions.entry(partition.partition_index).or_default() += 1;
        }
    }
    asked
}

fn response(
    context: &RequestContext,
    partition_index: i32,
    found: Result<Found, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let (error, (timestamp, offset, leader_epoch)) = match found {
        Ok(found) => (ErrorCode::None, found),
        Err(code) => (code, (-1, -1, -1)),
    };
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: error.code(),
        timestamp,
        offset,
        leader_epoch: if context.api_version < 4 { -1 } else { leader_epoch },
        ..Default::default()
    }
}

fn not_available(context: &RequestContext) -> ErrorCode {
    match context.api_version {
        ..5 => ErrorCode::LeaderNotAvailable,
        _ => ErrorCode::OffsetNotAvailable,
    }
}

/// Returns the leader's view once the records written before the request are readable, or at `waits_until`. A request
/// for the log start does not wait.
async fn view(
    context: &RequestContext,
    topic: &str,
    wanted: &ListOffsetsPartition,
    waits_until: Duration,
) -> Result<Arc<PartitionView>, ErrorCode> {
    let image = context.node().image.get();
    let topic = lookup::topic(&image, topic, Uuid::ZERO)?;
    let view = lookup::route(context, &topic, wanted.partition_index)?.view;
    lookup::check_epoch(wanted.current_leader_epoch, view.leader_epoch)?;
    if wanted.timestamp != EARLIEST {
        let clock = &*context.node().clock;
        let left = waits_until.saturating_sub(clock.monotonic());
        // After the timeout, the client gets what is readable now.
        let _ = timeout(clock, left, view.until_readable()).await;
    }
    Ok(view)
}

async fn find(
    context: &RequestContext,
    view: &Arc<PartitionView>,
    timestamp: i64,
    committed: bool,
    consumer: bool,
) -> Result<Found, ErrorCode> {
    let bound = match (consumer, committed) {
        (false, _) => view.log_end_offset(),
        (true, true) => view.last_stable_offset(),
        (true, false) => view.high_watermark(),
    };
    // A new leader does not know yet how far readers of the old one have got.
    let is_behind = consumer && view.high_watermark() < view.epoch_start_offset();
    let nothing = (-1, -1, -1);
    let reader = &view.reader;
    let epoch_of = |offset| reader.epoch_at(offset).unwrap_or(-1);
    let at = |offset| (-1, offset, epoch_of(offset));
    let unsupported = |since| context.api_version < since;
    match timestamp {
        LATEST if is_behind => Err(not_available(context)),
        LATEST => Ok((-1, bound, view.leader_epoch)),
        EARLIEST => Ok(at(view.log_start_offset())),
        EARLIEST_LOCAL if unsupported(8) => Err(ErrorCode::UnsupportedVersion),
        EARLIEST_LOCAL => Ok(at(reader.view().local_start())),
        MAX_TIMESTAMP if unsupported(7) => Err(ErrorCode::UnsupportedVersion),
        LATEST_TIERED if unsupported(9) => Err(ErrorCode::UnsupportedVersion),
        EARLIEST_PENDING_UPLOAD if unsupported(11) => Err(ErrorCode::UnsupportedVersion),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            let Some(remote) =
                context.node().tiering.as_ref().filter(|_| reader.tiering().is_some())
            else {
                return Ok(nothing);
            };
            let end = remote.uploaded_end(view).await.map_err(|error| error.code())?;
            let offset = match timestamp {
                LATEST_TIERED => end.map(|end| end - 1),
                // As in Kafka, nothing is pending unless the client can read a record there.
                _ => {
                    Some(end.unwrap_or(0).max(view.log_start_offset())).filter(|next| *next < bound)
                }
            };
            Ok(offset.map_or(nothing, at))
        }
        time if time < 0 && time != MAX_TIMESTAMP => Err(ErrorCode::UnsupportedVersion),
        time if time >= 0 && is_behind => Err(not_available(context)),
        time => {
            let found = search(context, view, time, bound).await?;
            Ok(found.map_or(nothing, |at| (at.timestamp, at.offset, epoch_of(at.offset))))
        }
    }
}

/// Searches the local log first, so that a segment that leaves the disk meanwhile is found in remote storage.
async fn search(
    context: &RequestContext,
    view: &Arc<PartitionView>,
    time: i64,
    bound: i64,
) -> Result<Option<FoundTimestamp>, ErrorCode> {
    let reader = view.reader.clone();
    let look_up = move || match time {
        MAX_TIMESTAMP => reader.max_timestamp(bound),
        time => reader.offset_for_timestamp(time, bound),
    };
    let local =
        context.gateway.look_up(look_up).await.map_err(|error| lookup::log_error(&error))?;
    let Some(remote) = &context.node().tiering else {
        return Ok(local);
    };
    let earlier = match time {
        MAX_TIMESTAMP => {
            Box::pin(remote.max_timestamp(view, local.map_or(0, |at| at.timestamp), bound)).await
        }
        time => Box::pin(remote.offset_for_timestamp(view, time, bound)).await,
    };
    Ok(earlier.map_err(|error| error.code())?.or(local))
}
