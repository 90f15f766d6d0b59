//! Reads one partition for a fetch. Records are read only into memory that the response budget has granted.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_actors::partition::PartitionView;
use odeon_actors::tiering::RemoteRead;
use odeon_kernel::clock::timeout;
use odeon_log::{AbortedTxn, LoadPriority, Located, LogError, LogPart, LogPlace, LogRead};
use odeon_model::ErrorCode;
use odeon_protocol::messages::FetchRequest;
use odeon_protocol::messages::fetch_response::AbortedTransaction;

use super::lookup;
use crate::context::RequestContext;
use crate::quotas::ClientQuotas;
use crate::response_writer::placeholder;
use crate::session::{Reported, Wanted};

/// A busy disk must not make a client time out. After this long, a fetch returns what it has, and a partition that is
/// still loading is read directly.
pub(super) const MAX_READ_TIME: Duration = Duration::from_secs(5);

/// The limits of a fetch, for all its partitions together.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) max_bytes: usize,
    pub(super) min_bytes: usize,
    pub(super) committed: bool,
    /// Whether `max_bytes` is less than the client allows.
    pub(super) is_shortened: bool,
}

/// Limits a response by the request, `fetch.max.bytes` and the client's quota.
pub(super) fn limits(context: &RequestContext, request: &FetchRequest) -> Limits {
    let allowed = context.node().config.network.fetch_max_bytes;
    let bytes = |asked: i32| usize::try_from(i64::from(asked).min(allowed)).unwrap_or(0);
    let asked_bytes = bytes(request.max_bytes);
    let (principal, client_id) = (&context.peer.principal, &context.client_id);
    let image = context.node().image.get();
    let quota_bytes = ClientQuotas::fetch_bytes_max(&image, principal, client_id);
    let quota_bytes =
        quota_bytes.map_or(usize::MAX, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    // A fetch must not wait for more bytes than it can return.
    let min_bytes = bytes(request.min_bytes.min(request.max_bytes)).min(quota_bytes / 2);
    Limits {
        max_bytes: asked_bytes.min(quota_bytes),
        min_bytes,
        committed: request.isolation_level == 1,
        is_shortened: quota_bytes < asked_bytes,
    }
}

/// The result of reading a partition.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) error: Option<ErrorCode>,
    pub(super) records: Bytes,
    /// The file slice to send, if `records` is a placeholder.
    pub(super) part: Option<LogPart>,
    /// The aborted transactions among the records, for `read_committed` only.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// Whether more records are readable after these.
    pub(super) has_more: bool,
    /// The offset after the records, if they are from the local log.
    pub(super) next_offset: Option<i64>,
    /// Whether the offset is in remote storage. Reading again may then find more, although the log has not changed.
    pub(super) is_remote: bool,
    pub(super) diverging: Option<(i32, i64)>,
    pub(super) offsets: Reported,
}

impl Read {
    /// The result on a follower, which redirects the client to the leader if its log lacks the offset.
    pub(super) fn of_follower(self) -> Self {
        let is_beyond = self.error == Some(ErrorCode::OffsetOutOfRange);
        if !is_beyond && self.diverging.is_none() {
            return self;
        }
        Self { error: Some(ErrorCode::NotLeaderOrFollower), diverging: None, ..self }
    }
}

/// The result of checking a partition of a fetch.
pub(super) enum Admitted {
    /// The result is known without reading records.
    Answered(Read),
    /// Records are to be read.
    Reads(Range, Reported),
}

/// Where and how much is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Range {
    offset: i64,
    max_bytes: usize,
    /// The limit for records that are copied to memory, at most `max_bytes`.
    memory_bytes: usize,
    bound: i64,
    at_least_one: bool,
    committed: bool,
}

/// Whether every in-sync replica has the offset, or will have it next. For other offsets, a follower redirects the
/// client to the leader.
pub(super) fn holds(view: &PartitionView, offset: i64) -> bool {
    (view.reader.view().local_start()..=view.high_watermark()).contains(&offset)
}

/// A partition's offsets as they are now.
pub(super) fn reported(view: &PartitionView) -> Reported {
    Reported {
        // In this order: the high watermark may move in between.
        last_stable_offset: view.last_stable_offset(),
        high_watermark: view.high_watermark(),
        log_start_offset: view.log_start_offset(),
        error_code: 0,
    }
}

/// Where the readable records end in the log, if it is remembered.
pub(super) fn end(view: &PartitionView, offsets: Reported, limits: Limits) -> Option<LogPlace> {
    view.reader.place(offsets.readable_end(limits.committed))
}

/// Checks a partition of a response that can take `left_bytes` more, of which `memory_bytes` may be in memory.
pub(super) fn admit(
    view: &PartitionView,
    wanted: &Wanted,
    limits: Limits,
    (left_bytes, memory_bytes): (usize, usize),
    first: bool,
) -> Admitted {
    let offsets = reported(view);
    let reject = |code| Admitted::Answered(Read { error: Some(code), offsets, ..Read::default() });
    if view.is_closed() {
        return reject(ErrorCode::NotLeaderOrFollower);
    }
    if wanted.last_fetched_epoch >= 0 {
        let end = view.reader.end_offset_for_epoch(wanted.last_fetched_epoch);
        match end {
            None => return reject(ErrorCode::OffsetOutOfRange),
            Some((epoch, end))
                if epoch < wanted.last_fetched_epoch || end < wanted.fetch_offset =>
            {
                return Admitted::Answered(Read {
                    diverging: Some((epoch, end)),
                    offsets,
                    ..Read::default()
                });
            }
            Some(_) => {}
        }
    }
    if wanted.fetch_offset < offsets.log_start_offset || wanted.fetch_offset > view.log_end_offset()
    {
        return reject(ErrorCode::OffsetOutOfRange);
    }
    let bound = offsets.readable_end(limits.committed);
    let max_bytes = left_bytes.min(usize::try_from(wanted.max_bytes).unwrap_or(0));
    if wanted.fetch_offset >= bound || (max_bytes == 0 && !first) {
        return Admitted::Answered(Read { offsets, ..Read::default() });
    }
    let range = Range {
        offset: wanted.fetch_offset,
        max_bytes,
        memory_bytes: max_bytes.min(memory_bytes),
        bound,
        at_least_one: first,
        committed: limits.committed,
    };
    Admitted::Reads(range, offsets)
}

/// Reads what was admitted. Remote records that are not cached are left out, and the view's signal announces them.
pub(super) async fn read_records(
    context: &RequestContext,
    view: &Arc<PartitionView>,
    mut range: Range,
    offsets: Reported,
) -> Read {
    let node = context.node();
    while let Some(remote) = &node.tiering
        && range.offset < view.reader.view().local_start()
    {
        let mut result = Read { offsets, ..Read::default() };
        if node.routing.led_view(view.topic_id, view.partition).is_none() {
            result.error = Some(ErrorCode::NotLeaderOrFollower);
            return result;
        }
        match remote.try_read(view, range.offset, range.memory_bytes, range.bound) {
            Ok(RemoteRead::Local(offset)) => {
                range.offset = offset;
                continue;
            }
            Ok(RemoteRead::Records(read, aborted)) => {
                if let Some(bytes) = read.too_large_bytes.filter(|_| range.at_least_one) {
                    context.gateway.responses.wait_for(&context.memory, bytes).await;
                    (range.max_bytes, range.memory_bytes) = (range.max_bytes.max(bytes), bytes);
                    continue;
                }
                if range.committed && !read.records.is_empty() {
                    result.aborted = aborted.into_iter().map(told_aborted).collect();
                }
                (result.has_more, result.records) = (read.next_offset < range.bound, read.records);
            }
            Ok(RemoteRead::Pending) => {}
            Err(error) => result.error = Some(error.code()),
        }
        result.is_remote = true;
        return result;
    }
    read_local(context, view, range, offsets).await
}

async fn read_local(
    context: &RequestContext,
    view: &PartitionView,
    range: Range,
    offsets: Reported,
) -> Read {
    let Range { offset, bound, committed, .. } = range;
    let blocking = context.node().blocking;
    let read = async {
        let reader = &view.reader;
        let (read, part) = read_batches(context, view, range).await?;
        let aborted = match committed && !read.records.is_empty() {
            true => reader.aborted_aside(blocking, offset..read.next_offset),
            false => return Ok((read, part, Vec::new())),
        };
        Ok((read, part, aborted.await?))
    };
    match read.await {
        Ok((read, part, aborted)) => Read {
            has_more: read.next_offset < bound,
            next_offset: Some(read.next_offset),
            records: read.records,
            part,
            aborted: aborted.into_iter().map(told_aborted).collect(),
            offsets,
            ..Read::default()
        },
        Err(error) => {
            tracing::warn!(
                topic = &*view.topic,
                partition = view.partition,
                %error,
                "failed to read a partition's log for a client"
            );
            Read { error: Some(lookup::log_error(&error)), offsets, ..Read::default() }
        }
    }
}

/// Reads whole batches, or locates them for zero-copy. A first batch that exceeds the range waits for its memory.
async fn read_batches(
    context: &RequestContext,
    view: &PartitionView,
    range: Range,
) -> Result<(LogRead, Option<LogPart>), LogError> {
    let (gateway, reader) = (&context.gateway, &view.reader);
    let (offset, mut max_bytes, bound) = (range.offset, range.memory_bytes, range.bound);
    let (blocking, mut is_loaded) = (gateway.node.blocking, false);
    loop {
        if context.parts.is_some()
            && let Some(part) = reader.part(offset, max_bytes.max(range.max_bytes), bound)?
            && let Some(records) = placeholder(part.size_bytes())
        {
            let read = LogRead { records, next_offset: part.next_offset(), ..LogRead::default() };
            return Ok((read, Some(part)));
        }
        if max_bytes > range.memory_bytes {
            gateway.responses.wait_for(&context.memory, max_bytes).await;
        }
        let wanted = (offset, max_bytes);
        let read = if is_loaded {
            gateway.read_cold(reader.read_aside(blocking, wanted, bound, false)).await?
        } else if let Some(read) = reader.read_cached(offset, max_bytes, bound, false)? {
            read
        } else {
            match gateway.read_cold(reader.read_unless_cold(blocking, wanted, bound)).await? {
                Located::Read(read) => read,
                Located::Cold(cold) => {
                    let load = Box::pin(cold.load(blocking, LoadPriority::Requested));
                    let _ = timeout(&*gateway.node.clock, MAX_READ_TIME, load).await;
                    is_loaded = true;
                    continue;
                }
            }
        };
        if let Some(bytes) = read.too_large_bytes.filter(|_| range.at_least_one) {
            (max_bytes, is_loaded) = (bytes, false);
            continue;
        }
        return Ok((read, None));
    }
}

/// Returns a partition's records for the response, and registers their file slice. Call it in the response's order.
pub(super) fn carried(context: &RequestContext, records: Bytes, part: Option<LogPart>) -> Bytes {
    if let (Some(part), Some(parts)) = (part, &context.parts) {
        parts.push(part);
    }
    records
}

fn told_aborted(txn: AbortedTxn) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: txn.producer_id,
        first_offset: txn.first_offset,
        ..Default::default()
    }
}
