//! The state of one partition's copy, and what follows from a fetch. Pure.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use odeon_client::ClientError;
use odeon_kernel::Backoff;
use odeon_model::Offset;
use odeon_model::mirror::{MirrorAppend, MirrorStop};
use odeon_protocol::messages::fetch_response::PartitionData;
use odeon_records::{RecordsError, split_batches};

use super::content::Content;
use super::locate::Location;
use super::tail::{Comparison, Tail};
use super::{Assignment, Now};
use crate::remedy;
use crate::target::abort_markers;

const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// How often an empty append confirms the end of an idle copy, which a restore of the target can lower.
const CONFIRM_SECONDS: u64 = 10;
/// An error that has not recurred for this long does not explain a lag. Several retries fit into it.
const ERROR_EXPIRY: Duration = Duration::from_secs(20);

/// Why a topic cannot be copied exactly, with the remedy.
pub(super) type Cause = String;

#[derive(Debug)]
pub(super) enum Phase {
    /// It is located at this time.
    Waiting(Duration),
    Locating,
    /// The location's `end` includes the chunks that are queued or in flight.
    Copying(Box<Location>),
}

/// Fetched batches, ready to be appended.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) tag: MirrorAppend,
    pub(super) batches: Bytes,
    /// The offsets that it adds to the copy.
    pub(super) offsets: Range<Offset>,
    /// Those of them that the source deleted before they were copied.
    pub(super) skipped: Range<Offset>,
    /// The batches keep their whole response in memory.
    pub(super) response: Arc<Response>,
}

/// A response to a fetch.
#[derive(Debug)]
pub(super) struct Response {
    /// Responses are numbered from 1 as they arrive.
    pub(super) number: u64,
    pub(super) requested_ms: i64,
    pub(super) received: Now,
    pub(super) size_bytes: usize,
}

/// A series of failed attempts.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) since: Duration,
    /// `None` if another copier was faster.
    pub(super) error: Option<ClientError>,
    latest: Duration,
    count: u32,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) topic: Arc<Assignment>,
    pub(super) phase: Phase,
    /// Identifies the requests since the last failure. The results of earlier ones are ignored.
    pub(super) attempt: u64,
    /// Nothing is copied from this offset on.
    pub(super) limit: Offset,
    pub(super) content: Content,
    /// Whether the copy had records when it was first located.
    pub(super) is_resumed: Option<bool>,
    pub(super) queued: Option<Chunk>,
    /// The number of the last response with batches of this partition.
    pub(super) served: u64,
    pub(super) failure: Option<Failure>,
    /// While the copy is behind: its end, and since when it has had that end.
    pub(super) lags_at: Option<(Offset, Duration)>,
    /// The copy's committed end.
    copied: Offset,
    is_verified: bool,
    source_end: Offset,
    /// The source's offsets when the partition was first located. They start at 0 if it had a copy.
    first: Option<Range<Offset>>,
    /// The copy has everything that the source had at this time.
    complete_ms: i64,
    /// Whether the copy has lost records, so that the stored time may be too late.
    is_truncated: bool,
    /// The period of [`CONFIRM_SECONDS`] of the last fetch. All partitions share the periods, and so their requests.
    period: u64,
    /// The source's end at some time, which becomes `complete_ms` when the copy reaches it.
    noted_end: Option<(Offset, i64)>,
    /// The size of an offset in the last chunk.
    pub(super) bytes_per_offset: Option<f64>,
}

impl Partition {
    pub(super) fn new(topic: Arc<Assignment>) -> Self {
        Self {
            limit: if topic.is_held { 0 } else { Offset::MAX },
            topic,
            phase: Phase::Waiting(Duration::ZERO),
            attempt: 0,
            content: Content::default(),
            is_resumed: None,
            queued: None,
            served: 0,
            failure: None,
            lags_at: None,
            copied: 0,
            is_verified: false,
            source_end: 0,
            first: None,
            complete_ms: 0,
            is_truncated: false,
            period: 0,
            noted_end: None,
            bytes_per_offset: None,
        }
    }

    pub(super) fn location(&self) -> Option<&Location> {
        match &self.phase {
            Phase::Copying(location) => Some(location),
            _ => None,
        }
    }

    /// Whether the copy matches the source and is committed up to `offset`.
    pub(super) fn has_reached(&self, offset: Offset) -> bool {
        self.is_verified && self.copied >= offset
    }

    pub(super) fn is_in_first_copy(&self) -> bool {
        self.first.as_ref().is_none_or(|first| self.copied < first.end)
    }

    pub(super) fn lag(&self) -> u64 {
        let start = self.location().map_or(0, |location| location.source_start);
        u64::try_from(self.source_end - self.copied.max(start)).unwrap_or(0)
    }

    /// Updates [`Partition::lags_at`].
    pub(super) fn watch_lag(&mut self, now: Now) {
        let unchanged = self.lags_at.filter(|(end, _)| *end == self.copied);
        let is_behind = self.copied < self.source_end.min(self.limit);
        self.lags_at = is_behind.then(|| unchanged.unwrap_or((self.copied, now.monotonic)));
    }

    /// Whether the source is known to have records for the next fetch.
    pub(super) fn has_unfetched(&self) -> bool {
        self.fetch_offset().is_some_and(|offset| offset < self.source_end)
    }

    pub(super) fn complete_ms(&self) -> i64 {
        match self.is_truncated {
            true => self.complete_ms,
            false => self.complete_ms.max(self.topic.complete_ms),
        }
    }

    /// Where the next fetch starts, if there should be one. A partition at its limit is fetched only until the source
    /// is known to have more.
    pub(super) fn fetch_offset(&self) -> Option<Offset> {
        let location = self.location().filter(|_| self.queued.is_none())?;
        if location.tail.is_some() {
            return Some(location.end - 1);
        }
        let is_wanted = location.end < self.limit || location.end >= self.source_end;
        is_wanted.then(|| location.end.max(location.source_start))
    }

    /// Whether something waits for the next fetch.
    pub(super) fn is_urgent(&self) -> bool {
        let is_held = self.topic.is_held || self.content.has_positions;
        !self.is_verified || (is_held && self.copied < self.limit)
    }

    /// Drops what was fetched, and starts again after a backoff.
    pub(super) fn fail(&mut self, error: Option<ClientError>, now: Now) {
        let earlier = self.failure.take();
        let count = earlier.as_ref().map_or(1, |earlier| earlier.count.saturating_add(1));
        let since = earlier.and_then(|earlier| earlier.error.map(|_| earlier.since));
        let latest = now.monotonic;
        self.failure = Some(Failure { since: since.unwrap_or(latest), error, latest, count });
        self.phase = Phase::Waiting(now.monotonic + RETRY.delay(count));
        self.attempt = 0;
        self.queued = None;
        self.noted_end = None;
    }

    pub(super) fn located(&mut self, mut location: Location) -> Result<(), Cause> {
        let (end, source_end) = (location.end, location.source_end);
        if source_end < end {
            let cause =
                format!("the source ends at offset {source_end}, before the copy's end at {end}");
            return Err(MirrorStop::new(&cause, remedy::SOURCE_LOST_RECORDS).encode());
        }
        if let Some(offset) = location.differs_at {
            return Err(diverged(offset));
        }
        if end < self.copied {
            let newest_ms = location.tail.as_ref().map(|tail| tail.header.max_timestamp);
            self.complete_ms = self.complete_ms().min(newest_ms.unwrap_or(0));
            self.is_truncated = true;
        }
        location.tail = location.tail.filter(|_| location.source_start < end);
        let start = if end == 0 { location.source_start } else { 0 };
        self.first.get_or_insert(start..source_end);
        self.is_resumed.get_or_insert(end > 0);
        self.copied = end;
        self.source_end = source_end;
        self.is_verified = location.tail.is_none();
        self.phase = Phase::Copying(Box::new(location));
        Ok(())
    }

    /// Takes the response to a fetch at [`Partition::fetch_offset`], and queues at most `max_bytes` of it.
    pub(super) fn fetched(
        &mut self,
        data: PartitionData,
        response: &Arc<Response>,
        max_bytes: usize,
    ) -> Result<(), Cause> {
        let mut batches = data.records.unwrap_or_default();
        self.source_end = self.source_end.max(data.high_watermark);
        self.noted_end.get_or_insert((self.source_end, response.requested_ms));
        if !batches.is_empty() {
            self.served = response.number;
        }
        if self.content.examine(&batches, self.topic.is_rewritten) {
            self.limit = 0;
        }
        if self.verify(&mut batches)? {
            self.queue(batches, response, max_bytes)?;
            self.note_progress();
        }
        Ok(())
    }

    /// Compares the copy's last batch, if that is still due, and removes it from `batches`.
    fn verify(&mut self, batches: &mut Bytes) -> Result<bool, Cause> {
        let Phase::Copying(location) = &mut self.phase else {
            return Ok(false);
        };
        if let Some(tail) = &location.tail {
            let first = Tail::first_of(batches, self.topic.is_rewritten.then_some(Offset::MAX));
            let Some(first) = first.map_err(|error| unreadable(location.end - 1, &error))? else {
                return Ok(false);
            };
            if tail.compare(&first) == Comparison::Different {
                return Err(diverged(tail.header.base_offset));
            }
            if first.header.base_offset < location.end {
                batches.advance(first.header.size_bytes());
            }
            location.tail = None;
        }
        self.is_verified = true;
        Ok(true)
    }

    fn queue(
        &mut self,
        batches: Bytes,
        response: &Arc<Response>,
        max_bytes: usize,
    ) -> Result<(), Cause> {
        let complete_ms = self.complete_ms();
        let Phase::Copying(location) = &mut self.phase else {
            return Ok(());
        };
        let (end, start) = (location.end, location.source_start);
        let run = Run::scan(batches, end..self.limit, max_bytes)?;
        // The log start can be inside a batch, so without a batch only an empty source shows where the next one begins.
        let next = run.first.or((self.source_end <= start).then_some(start));
        let next = next.map_or(end, |next| next.min(self.limit).max(end));
        let offsets = end..run.end.max(next);
        let period = response.received.monotonic.as_secs() / CONFIRM_SECONDS;
        if std::mem::replace(&mut self.period, period) == period && offsets.is_empty() {
            return Ok(());
        }
        let starts_anew =
            !offsets.is_empty() && (end == 0 || (start > end && !self.topic.keeps_records));
        if starts_anew {
            // No earlier record stays in the copy, so no missed tombstone matters.
            self.complete_ms = self.complete_ms.max(response.requested_ms);
        } else if let Some(period_ms) = self.topic.delete_retention_ms
            && (next > end || run.has_gaps)
            && response.received.ms.saturating_sub(complete_ms) > period_ms
        {
            let cause = format!(
                "the source has removed records after offset {end}, and the copy was last complete more than the \
                 source's delete.retention.ms ({period_ms}) ago, so it may have missed deletions"
            );
            return Err(MirrorStop::new(&cause, remedy::MISSED_TOMBSTONES).encode());
        }
        let mut batches = run.batches;
        let open = Vec::from_iter(location.open.extract_if(.., |_| !offsets.is_empty()));
        if next > end && !open.is_empty() {
            if usize::try_from(next - end).is_ok_and(|room| room < open.len()) {
                let cause = format!(
                    "the source deleted offsets {end} to {}, which are too few to abort the copy's {} open \
                     transactions",
                    next - 1,
                    open.len()
                );
                return Err(MirrorStop::new(&cause, remedy::OPEN_TRANSACTIONS).encode());
            }
            let mut markers = abort_markers(&open, end, response.received.ms)
                .map_err(|error| error.to_string())?;
            markers.extend_from_slice(&batches);
            batches = markers.into();
        }
        location.end = offsets.end;
        let first_start = self.first.as_ref().map_or(0, |first| first.start);
        self.queued = Some(Chunk {
            tag: MirrorAppend {
                expected_end: Some(end),
                advance_to: offsets.end,
                log_start: if starts_anew { start.min(offsets.end) } else { 0 },
                ..MirrorAppend::probe(self.topic.state, self.topic.source.clone())
            },
            batches,
            offsets,
            skipped: end.max(first_start)..start.min(next),
            response: Arc::clone(response),
        });
        Ok(())
    }

    pub(super) fn appended(&mut self, chunk: &Chunk) {
        let count = chunk.offsets.end - chunk.offsets.start.max(chunk.tag.log_start);
        if count > 0 {
            self.bytes_per_offset = Some(chunk.batches.len() as f64 / count as f64);
        }
        self.copied = chunk.offsets.end;
        // An empty append succeeds even on a full disk.
        let now = chunk.response.received.monotonic;
        self.failure.take_if(|one| !chunk.offsets.is_empty() || now >= one.latest + ERROR_EXPIRY);
        self.note_progress();
    }

    fn note_progress(&mut self) {
        if let Some((_, time_ms)) = self.noted_end.take_if(|(end, _)| self.copied >= *end) {
            self.complete_ms = self.complete_ms.max(time_ms);
        }
        if self.copied >= self.source_end.min(self.limit) {
            self.failure = None;
        }
    }
}

/// The leading batches of a response that can be appended.
struct Run {
    batches: Bytes,
    /// The base offset of the response's first batch, even if it is beyond the limit.
    first: Option<Offset>,
    end: Offset,
    /// Whether offsets are missing in or between the batches.
    has_gaps: bool,
}

impl Run {
    /// Reads only headers. A fault is reported once the batches before it are copied.
    fn scan(batches: Bytes, wanted: Range<Offset>, max_bytes: usize) -> Result<Self, Cause> {
        let (mut first, mut end, mut has_gaps, mut size) = (None, wanted.start, false, 0);
        for batch in split_batches(batches.clone()) {
            let header = match batch {
                Ok((header, _)) => header,
                Err(error) if size > 0 || matches!(error, RecordsError::Truncated { .. }) => break,
                Err(error) => return Err(unreadable(end, &error)),
            };
            if header.base_offset < end || header.last_offset_delta < 0 {
                return Err(diverged(end));
            }
            first.get_or_insert(header.base_offset);
            if header.base_offset >= wanted.end
                || (size > 0 && size + header.size_bytes() > max_bytes)
            {
                break;
            }
            if header.size_bytes() > max_bytes {
                let (offset, size) = (header.base_offset, header.size_bytes());
                let cause = format!("the batch at offset {offset} has {size} bytes");
                return Err(MirrorStop::new(&cause, remedy::LARGE_BATCH).encode());
            }
            has_gaps |= (size > 0 && header.base_offset > end)
                || header.record_count <= header.last_offset_delta;
            size += header.size_bytes();
            end = header.next_offset();
        }
        Ok(Self { batches: batches.slice(..size), first, end, has_gaps })
    }
}

fn diverged(offset: Offset) -> Cause {
    let cause = format!(
        "the source has other records than the copy at offset {offset}, as after an unclean election or a restore"
    );
    MirrorStop::new(&cause, remedy::SOURCE_LOST_RECORDS).encode()
}

fn unreadable(offset: Offset, error: &RecordsError) -> Cause {
    let cause = format!("the source's batch at or after offset {offset} cannot be copied: {error}");
    match error {
        RecordsError::UnsupportedMagic(0 | 1) => {
            MirrorStop::new(&cause, remedy::OLD_FORMAT).encode()
        }
        _ => MirrorStop::new(&cause, remedy::CORRUPT_BATCH).encode(),
    }
}
