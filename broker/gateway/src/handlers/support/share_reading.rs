//! Reads and locks the records of a ShareFetch, and waits until there are some.
//!
//! Records are read before they are locked, and a fetch that has locked any returns without waiting for more. A fetch
//! that waits holds neither locks nor memory of the response budget.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use odeon_actors::controller::Refusal;
use odeon_actors::share_partition::{Delivery, Demand, ReadSizes, Scan, ShareMember, Turn};
use odeon_kernel::clock::timeout;
use odeon_model::{ErrorCode, Offset};
use odeon_protocol::messages::fetch_response::AbortedTransaction;
use odeon_records::{BatchHeader, split_batches};
use tokio::sync::oneshot;

use super::read::{Admitted, Limits, Read, admit, read_records};
use super::share_request::Part;
use crate::context::RequestContext;
use crate::session::{TopicRef, Wanted};

const MIN_READ_BYTES: usize = 16 << 10;
const MAX_READ_BYTES: usize = 4 << 20;
/// The most reads of one partition before the next partition is read.
const MAX_READS: usize = 16;
/// A fetch that waits this long for the disk or for memory lets the next fetch proceed.
const MAX_TURN: Duration = Duration::from_millis(100);
/// The wait before reading again while records are being downloaded, or are fewer than `min_bytes`.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The reading part of a ShareFetch.
pub(super) struct ShareReading<'a> {
    context: &'a RequestContext,
    limits: Limits,
    demand: Demand,
    /// The bytes of the records in the response.
    bytes: usize,
}

/// A partition to read.
struct Source<'a> {
    member: Arc<ShareMember>,
    part: &'a mut Part,
    turn: Option<Turn>,
    /// Whether the last attempt made no progress although the partition has records.
    is_stalled: bool,
}

impl<'a> ShareReading<'a> {
    pub(super) fn new(context: &'a RequestContext, limits: Limits, demand: Demand) -> Self {
        Self { context, limits, demand, bytes: 0 }
    }

    /// Reads the parts in order until one has records or an error, `max_wait` is over, or `superseded` closes.
    pub(super) async fn run(
        mut self,
        parts: Vec<&mut Part>,
        max_wait: Duration,
        mut superseded: oneshot::Receiver<()>,
    ) {
        let (context, mut sources) = (self.context, Vec::new());
        let (clock, mut deadline) = (&context.node().clock, context.arrived + max_wait);
        for part in parts {
            match (part.member.clone(), part.error.is_some()) {
                (Some(member), false) => {
                    sources.push(Source { member, part, turn: None, is_stalled: false })
                }
                _ => deadline = Duration::ZERO,
            }
        }
        loop {
            let left = deadline.saturating_sub(clock.monotonic());
            let is_due = left.is_zero();
            let next = next_turn(context, &sources, self.limits.committed, is_due);
            let turn = tokio::select! {
                biased;
                _ = &mut superseded => return,
                turn = timeout(&**clock, if is_due { MAX_TURN } else { left }, next) => turn,
            };
            match turn {
                Ok(Some((index, turn))) => sources[index].turn = Some(turn),
                Ok(None) => return,
                Err(_) if is_due => return,
                Err(_) => continue,
            }
            if self.read_all(&mut sources, is_due).await || is_due {
                return;
            }
            context.memory.release();
        }
    }

    /// Reads each partition that has records, unless another fetch is reading it. Returns whether to respond.
    async fn read_all(&mut self, sources: &mut [Source<'_>], is_due: bool) -> bool {
        let max_bytes =
            self.context.gateway.responses.reserve(&self.context.memory, self.limits.max_bytes);
        let min_bytes = self.limits.min_bytes.min(max_bytes);
        if !is_due && min_bytes > 1 && !self.has_bytes(sources, min_bytes).await {
            for source in sources {
                (source.turn, source.is_stalled) = (None, true);
            }
            return false;
        }
        // The partition whose turn is held comes first, so that no turn is held during another partition's read.
        sources.rotate_left(sources.iter().position(|source| source.turn.is_some()).unwrap_or(0));
        let mut has_failed = false;
        for source in sources {
            if self.demand.remaining() > 0 && source.member.is_ready(self.limits.committed) {
                source.turn = source.turn.take().or_else(|| source.member.try_turn());
                // Records that are already locked must be delivered. The next fetch meets the error again.
                let error = self.read_partition(source, max_bytes).await.err();
                if error.as_ref().is_some_and(|error| error.code == ErrorCode::ReplicaNotAvailable)
                {
                    // The other partitions would wait for the same coordinator.
                    self.demand.max_records = 0;
                }
                source.part.error = error.filter(|_| source.part.deliveries.is_empty());
                has_failed |= source.part.error.is_some();
            }
            source.turn = None;
        }
        has_failed || self.demand.acquired > 0
    }

    /// Whether the partitions have an error, or `wanted` bytes after their next offsets.
    async fn has_bytes(&self, sources: &[Source<'_>], mut wanted: usize) -> bool {
        for source in sources {
            if !source.member.is_ready(self.limits.committed) {
                continue;
            }
            let Ok(offset) = source.member.next_offset() else {
                return true;
            };
            let read = self.read(&source.member, offset, wanted, false).await;
            wanted = wanted.saturating_sub(read.records.len());
            if wanted == 0 || read.has_more || read.error.is_some() {
                return true;
            }
        }
        false
    }

    /// Reads and locks records for as long as the source has the turn.
    async fn read_partition(
        &mut self,
        source: &mut Source<'_>,
        max_bytes: usize,
    ) -> Result<(), Refusal> {
        let (member, mut read_end) = (&*source.member, 0);
        for _ in 0..MAX_READS {
            let (next_offset, log_start) = (member.next_offset()?, member.log().log_start_offset());
            let offset = next_offset.max(log_start);
            // The offsets in a response must ascend.
            let continues = offset >= read_end
                && self.demand.remaining() > 0
                && member.is_ready(self.limits.committed);
            let Some(sizes) = source.turn.as_deref().copied().filter(|_| continues) else {
                break;
            };
            let bytes = read_bytes(sizes, self.demand).min(max_bytes.saturating_sub(self.bytes));
            let mut reading = Box::pin(self.read(member, offset, bytes, self.bytes == 0));
            let read = match timeout(&*self.context.node().clock, MAX_TURN, &mut reading).await {
                Ok(read) => read,
                Err(_) => {
                    source.turn = None;
                    (&mut reading).await
                }
            };
            drop(reading);
            // The log start offset may have moved during the read.
            if let Some(code) = read.error.filter(|code| *code != ErrorCode::OffsetOutOfRange) {
                return Err(code.into());
            }
            let headers = headers(&read.records)?;
            read_end = headers.last().map_or(offset, BatchHeader::next_offset);
            let scan = Scan {
                log_start,
                offsets: offset..read_end,
                batches: deliverable(&headers, read.aborted),
            };
            let acquired = member.acquire(scan, self.demand).await?;
            source.is_stalled = headers.is_empty();
            if source.is_stalled {
                break;
            }
            if let Some(sizes) = source.turn.as_deref_mut() {
                let records =
                    usize::try_from(read_end - headers[0].base_offset).unwrap_or(1).max(1);
                sizes.record_bytes = read.records.len().div_ceil(records);
                sizes.batch_bytes = read.records.len().div_ceil(headers.len());
            }
            if let Some(records) = trim(&read.records, &headers, &acquired.deliveries) {
                member.log().traffic.fetched(records.len());
                self.bytes += records.len();
                source.part.records.push(records);
            }
            source.part.deliveries.extend(acquired.deliveries);
            self.demand = acquired.demand;
        }
        Ok(())
    }

    async fn read(
        &self,
        member: &ShareMember,
        offset: Offset,
        bytes: usize,
        at_least_one: bool,
    ) -> Read {
        let log = member.log();
        let wanted = Wanted {
            topic: TopicRef { name: log.topic.clone(), id: log.topic_id },
            partition: log.partition,
            fetch_offset: offset,
            max_bytes: i32::MAX,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        };
        match admit(log, &wanted, self.limits, (bytes, bytes), at_least_one) {
            Admitted::Answered(read) => read,
            Admitted::Reads(range, offsets) => {
                let read = read_records(self.context, log, range, offsets).await;
                if let Some(next) = read.next_offset.filter(|_| read.has_more) {
                    log.reader.read_ahead(self.context.node().blocking, next, 2 * bytes as u64);
                }
                read
            }
        }
    }
}

/// Waits for the turn in any partition that has records. A fetch that `is_due` waits only for other fetches' reads.
async fn next_turn(
    context: &RequestContext,
    sources: &[Source<'_>],
    committed: bool,
    is_due: bool,
) -> Option<(usize, Turn)> {
    let mut turns = FuturesUnordered::new();
    for (index, source) in sources.iter().enumerate() {
        if !is_due || source.member.is_ready(committed) {
            turns.push(async move {
                if source.is_stalled && !is_due {
                    context.node().clock.sleep(RETRY_BACKOFF).await;
                }
                (index, source.member.turn(committed).await)
            });
        }
    }
    turns.next().await
}

/// Estimates the bytes that hold the records which the fetch still wants.
fn read_bytes(sizes: ReadSizes, demand: Demand) -> usize {
    if sizes.record_bytes == 0 {
        return MAX_READ_BYTES / 4;
    }
    let records = usize::try_from(demand.remaining()).unwrap_or(usize::MAX);
    let bytes = sizes.record_bytes.saturating_mul(records).min(MAX_READ_BYTES);
    (bytes + sizes.batch_bytes).max(MIN_READ_BYTES)
}

fn headers(records: &Bytes) -> Result<Vec<BatchHeader>, ErrorCode> {
    let headers = split_batches(records.clone()).map(|batch| batch.map(|(header, _)| header));
    headers.collect::<Result<_, _>>().map_err(|_| ErrorCode::CorruptMessage)
}

/// The offsets of the batches that are not markers, empty, or part of an `aborted` transaction.
fn deliverable(
    headers: &[BatchHeader],
    mut aborted: Vec<AbortedTransaction>,
) -> Vec<Range<Offset>> {
    aborted.sort_by_key(|transaction| -transaction.first_offset);
    let (mut aborting, mut batches) = (BTreeSet::new(), Vec::with_capacity(headers.len()));
    for header in headers {
        while let Some(transaction) =
            aborted.pop_if(|next| next.first_offset <= header.last_offset())
        {
            aborting.insert(transaction.producer_id);
        }
        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
        if header.is_control() {
            aborting.remove(&header.producer_id);
        } else if header.record_count > 0 && !is_aborted {
            batches.push(header.base_offset..header.next_offset());
        }
    }
    batches
}

/// The batches from the first delivery to the last, or `None` without deliveries.
fn trim(records: &Bytes, headers: &[BatchHeader], deliveries: &[Delivery]) -> Option<Bytes> {
    let (first, end) = (deliveries.first()?.offsets.start, deliveries.last()?.offsets.end);
    let position =
        |index: usize| headers[..index].iter().map(BatchHeader::size_bytes).sum::<usize>();
    let from = position(headers.partition_point(|header| header.last_offset() < first));
    let to = position(headers.partition_point(|header| header.base_offset < end));
    // A slice keeps the whole buffer, for which the response budget is not charged.
    Some(match to - from < records.len() / 2 {
        true => Bytes::copy_from_slice(&records[from..to]),
        false => records.slice(from..to),
    })
}
