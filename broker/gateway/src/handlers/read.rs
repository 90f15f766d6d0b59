//! Reading one partition for a fetch.

use bytes::Bytes;
use odeon_actors::partition::PartitionView;
use odeon_log::{AbortedTxn, LogPart, LogPlace, LogRead};
use odeon_model::ErrorCode;
use odeon_protocol::messages::FetchRequest;
use odeon_protocol::messages::fetch_response::AbortedTransaction;

use super::lookup;
use crate::context::RequestContext;
use crate::quotas::ClientQuotas;
use crate::response_writer::hole;
use crate::session::{Told, Wanted};

/// What a fetch asks of all its partitions together.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) max_bytes: usize,
    pub(super) min_bytes: usize,
    pub(super) committed: bool,
    /// The client allows more.
    pub(super) is_shortened: bool,
}

/// What an answer may hold: what the client asks for, the broker allows, the link makes worthwhile, and the
/// client's quota lets pass without a long wait.
pub(super) fn limits(context: &RequestContext, request: &FetchRequest) -> Limits {
    let allowed = context.node().config.network.fetch_max_bytes;
    let bytes = |asked: i32| usize::try_from(i64::from(asked).min(allowed)).unwrap_or(0);
    let asked_bytes = bytes(request.max_bytes);
    let (principal, client_id) = (&context.peer.principal, &context.client_id);
    let image = context.node().image.get();
    let quota_bytes = ClientQuotas::fetch_bytes_max(&image, principal, client_id);
    let quota_bytes = quota_bytes.map_or(usize::MAX, |bytes| {
        usize::try_from(bytes).unwrap_or(usize::MAX)
    });
    // More than may come would be waited for in vain.
    let min_bytes = bytes(request.min_bytes.min(request.max_bytes)).min(quota_bytes / 2);
    let worthwhile_bytes = context.worthwhile_bytes.max(min_bytes).min(quota_bytes);
    Limits {
        max_bytes: asked_bytes.min(worthwhile_bytes),
        min_bytes,
        committed: request.isolation_level == 1,
        is_shortened: worthwhile_bytes < asked_bytes,
    }
}

/// What reading a partition gave.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) error: Option<ErrorCode>,
    pub(super) records: Bytes,
    /// The records are a hole, to be filled with this.
    pub(super) part: Option<LogPart>,
    /// The transactions among the records that were aborted; only for who reads committed records.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// There is more behind them.
    pub(super) has_more: bool,
    pub(super) diverging: Option<(i32, i64)>,
    pub(super) offsets: Told,
}

impl Read {
    /// What a follower says of it: where its own log lacks what is asked for, the leader decides.
    pub(super) fn of_follower(self) -> Self {
        let is_beyond = self.error == Some(ErrorCode::OffsetOutOfRange);
        if !is_beyond && self.diverging.is_none() {
            return self;
        }
        Self {
            error: Some(ErrorCode::NotLeaderOrFollower),
            diverging: None,
            ..self
        }
    }
}

/// What becomes of a partition of a fetch.
pub(super) enum Admitted {
    /// It needs no record.
    Answered(Read),
    /// Records are to be read.
    Reads(Range, Told),
}

/// Where and how much is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Range {
    offset: i64,
    max_bytes: usize,
    bound: i64,
    at_least_one: bool,
    committed: bool,
}

/// Whether every replica in sync has that offset, or will have it next. What none has only the leader says:
/// others send the client back to it.
pub(super) fn holds(view: &PartitionView, offset: i64) -> bool {
    (view.log_start_offset()..=view.high_watermark()).contains(&offset)
}

/// A partition's offsets as they are now.
pub(super) fn told(view: &PartitionView) -> Told {
    Told {
        // In this order: the high watermark may move in between.
        last_stable_offset: view.last_stable_offset(),
        high_watermark: view.high_watermark(),
        log_start_offset: view.log_start_offset(),
        error_code: 0,
    }
}

/// Where the readable records end in the log, if it is remembered.
pub(super) fn end(view: &PartitionView, offsets: Told, limits: Limits) -> Option<LogPlace> {
    view.reader.place(offsets.readable_end(limits.committed))
}

pub(super) fn admit(
    view: &PartitionView,
    wanted: &Wanted,
    limits: Limits,
    left_bytes: usize,
    first: bool,
) -> Admitted {
    let offsets = told(view);
    let refuse = |code| {
        Admitted::Answered(Read {
            error: Some(code),
            offsets,
            ..Read::default()
        })
    };
    if view.is_closed() {
        return refuse(ErrorCode::NotLeaderOrFollower);
    }
    if wanted.last_fetched_epoch >= 0 {
        let end = view.reader.end_offset_for_epoch(wanted.last_fetched_epoch);
        match end {
            None => return refuse(ErrorCode::OffsetOutOfRange),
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
        return refuse(ErrorCode::OffsetOutOfRange);
    }
    let bound = offsets.readable_end(limits.committed);
    let max_bytes = left_bytes.min(usize::try_from(wanted.max_bytes).unwrap_or(0));
    if wanted.fetch_offset >= bound || (max_bytes == 0 && !first) {
        return Admitted::Answered(Read {
            offsets,
            ..Read::default()
        });
    }
    let range = Range {
        offset: wanted.fetch_offset,
        max_bytes,
        bound,
        at_least_one: first,
        committed: limits.committed,
    };
    Admitted::Reads(range, offsets)
}

/// Reads what was admitted.
pub(super) async fn read_records(
    context: &RequestContext,
    view: &PartitionView,
    range: Range,
    offsets: Told,
) -> Read {
    let Range {
        offset,
        max_bytes,
        bound,
        at_least_one,
        committed,
    } = range;
    let blocking = context.node().blocking;
    let read = async {
        let reader = &view.reader;
        let part = match context.parts {
            Some(_) => reader.part(offset, max_bytes, bound)?,
            None => None,
        };
        let read = match &part {
            Some(part) => LogRead {
                records: hole(part.size_bytes()),
                next_offset: part.next_offset(),
                ..LogRead::default()
            },
            None => {
                let read = reader.read_aside(blocking, (offset, max_bytes), bound, at_least_one);
                read.await?
            }
        };
        let aborted = match committed && !read.records.is_empty() {
            true => reader.aborted_aside(blocking, offset..read.next_offset),
            false => return Ok((read, part, Vec::new())),
        };
        Ok((read, part, aborted.await?))
    };
    match read.await {
        Ok((read, part, aborted)) => Read {
            has_more: read.next_offset < bound,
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
            Read {
                error: Some(lookup::log_error(&error)),
                offsets,
                ..Read::default()
            }
        }
    }
}

/// A partition's records as an answer carries them, to be called in the answer's order.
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
