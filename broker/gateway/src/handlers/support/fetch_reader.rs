//! Reads the partitions of a fetch, and waits until they have enough records.
//!
//! Each pass over the partitions first reserves its memory. A fetch that waits for records holds no reservation.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::signal::Waiter;
use odeon_log::LogPlace;
use odeon_metadata::{MetadataImage, TopicImage};
use odeon_model::{ErrorCode, NodeId};

use super::lookup;
use super::read::{
    Admitted, Limits, MAX_READ_TIME, Read, admit, end, holds, read_records, reported,
};
use super::replica_selector::{nearer, selects_by_rack};
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;
use crate::response_budget::SMALL_BYTES;
use crate::response_writer::YIELD_BYTES;
use crate::session::{Conditions, EntryId, Found, Plan, Reported, Source, TopicRef, Visit, Wanted};

/// A fetch that lacks fewer bytes than this reads again at once, which is cheaper than estimating the logs' growth.
const COMPARED_BYTES: usize = 16 << 10;
/// A fetch with more failed partitions returns their errors without waiting for memory. Their number is not bounded by
/// the partitions that exist, and the fetch would hold their state meanwhile.
const MAX_WAITING_ERRORS: usize = 1_000;
/// The largest batch of a topic with default settings.
const USUAL_BATCH_BYTES: usize = 1 << 20;

/// One partition that a fetch reads.
#[derive(Debug)]
pub(super) struct Part {
    id: EntryId,
    order: u64,
    pub(super) wanted: Wanted,
    pub(super) source: Result<Source, ErrorCode>,
    /// The replica that the client should read from instead, -1 for this one.
    pub(super) nearer: NodeId,
    pub(super) read: Read,
    /// Where the readable part of the log ended at the last read, while the fetch waits for many bytes.
    read_end: Option<LogPlace>,
}

impl Part {
    fn new(visit: Visit) -> Self {
        let source = visit.source.and_then(|source| {
            lookup::check_epoch(visit.wanted.current_leader_epoch, source.view.leader_epoch)?;
            Ok(source)
        });
        Self {
            id: visit.id,
            order: visit.order,
            wanted: visit.wanted,
            source,
            nearer: -1,
            read: Read { offsets: visit.reported, ..Read::default() },
            read_end: None,
        }
    }

    /// The offsets and the error for the response.
    pub(super) fn reported(&self) -> Reported {
        Reported { error_code: self.read.error.map_or(0, ErrorCode::code), ..self.read.offsets }
    }

    fn note_read_end(&mut self, limits: Limits) {
        let source = self.source.as_ref().ok();
        self.read_end = source.and_then(|source| end(&source.view, self.read.offsets, limits));
    }
}

/// A fetch in progress. With a session, it has only the partitions that are due.
#[derive(Debug)]
pub(super) struct Reading {
    plan: Plan,
    limits: Limits,
    /// In fetch order.
    parts: Vec<Part>,
}

impl Reading {
    pub(super) fn resolve(
        context: &RequestContext,
        mut plan: Plan,
        limits: Limits,
        mut rack: String,
    ) -> Self {
        let image = context.node().image.get();
        if !selects_by_rack(context) {
            rack.clear();
        }
        let conditions = Conditions {
            image: Arc::downgrade(&image),
            api_version: context.api_version,
            committed: limits.committed,
            rack: rack.clone(),
        };
        // Not audited: a denial makes `find` check again.
        let may_read = |topic: &str| {
            let authorizer = &context.gateway.authorizer;
            authorizer.allows(context.requester(), Operation::Read, Resource::topic(topic))
        };
        let mut last_topic = None;
        let find = |wanted: &Wanted| find(context, &image, wanted, &mut last_topic);
        let parts = plan.visits(conditions, may_read, find, |visit| {
            let mut part = Part::new(visit);
            if let Ok(Source { view, .. }) = &part.source
                && !rack.is_empty()
                && holds(view, part.wanted.fetch_offset)
            {
                part.nearer = nearer(context, &image, view, &rack);
            }
            part
        });
        Self { plan, limits, parts }
    }

    /// Reads until there are enough bytes, the response must be sent, or `max_wait` is over.
    pub(super) async fn until_enough(&mut self, context: &RequestContext, max_wait: Duration) {
        let mut deadline = context.node().clock.sleep(max_wait);
        let mut missing = self.read_all(context).await;
        if missing == 0 || max_wait.is_zero() || self.plan.session_id == 0 && self.parts.is_empty()
        {
            return;
        }
        self.note_read_ends(missing);
        let mut has_dropped = self.release_memory(context);
        // Registering costs more than reading an idle partition, so only a fetch that waits does it.
        let mut waiter = self.register();
        let mut is_stale = self.plan.session_id == 0 && self.has_moved();
        loop {
            let Some(has_changed) = self.add_changed(missing) else {
                return;
            };
            is_stale |= has_changed;
            if is_stale && self.may_suffice(missing) {
                missing = self.read_all(context).await;
                if missing == 0 {
                    return;
                }
                self.note_read_ends(missing);
                has_dropped = self.release_memory(context);
                is_stale = false;
            }
            tokio::select! {
                biased;
                () = waiter.wait() => is_stale = true,
                () = &mut deadline => break,
            }
            // The other partitions of the same write then fit into this response.
            let node = context.node();
            node.routing.batcher().settled(&node.clock).await;
        }
        if is_stale || has_dropped {
            self.read_all(context).await;
        }
    }

    /// The partitions that belong in the response. A session records what they were found to be.
    pub(super) fn into_parts_to_send(mut self) -> Vec<Part> {
        self.plan.retain_to_send(&mut self.parts, |part| {
            let read = &part.read;
            let found = Found {
                reported: part.reported(),
                has_payload: !read.records.is_empty()
                    || read.diverging.is_some()
                    || part.nearer >= 0,
                committed: self.limits.committed,
            };
            (part.id, found)
        });
        self.parts
    }

    /// Releases the reservation before a wait. Returns whether records were dropped, and must be read again.
    fn release_memory(&mut self, context: &RequestContext) -> bool {
        let bytes: usize = self.parts.iter().map(|part| part.read.records.len()).sum();
        if bytes > SMALL_BYTES {
            for part in &mut self.parts {
                (part.read.records, part.read.part) = Default::default();
            }
        }
        context.memory.release();
        bytes > SMALL_BYTES
    }

    fn register(&self) -> Waiter {
        if let Some(waiter) = self.plan.waiter() {
            return waiter;
        }
        let mut waiter = Waiter::with_capacity(self.parts.len());
        for source in self.parts.iter().flat_map(|part| &part.source) {
            waiter.register(&source.view.signal);
        }
        waiter
    }

    /// Whether any partition has changed since it was read.
    fn has_moved(&self) -> bool {
        self.parts.iter().any(|part| match &part.source {
            Ok(Source { view, .. }) => {
                part.read.is_remote || view.is_closed() || reported(view) != part.read.offsets
            }
            Err(_) => false,
        })
    }

    /// Adds the session's idle partitions that have changed. Returns whether any of its partitions has changed, or
    /// `None` if a later fetch has taken the session over.
    fn add_changed(&mut self, missing: usize) -> Option<bool> {
        let (has_changed, woken) = self.plan.changed()?;
        if !woken.is_empty() {
            self.parts.extend(woken.into_iter().map(|visit| {
                let mut part = Part::new(visit);
                if missing >= COMPARED_BYTES {
                    part.note_read_end(self.limits);
                }
                part
            }));
            self.parts.sort_by_key(|part| part.order);
        }
        Some(has_changed)
    }

    fn note_read_ends(&mut self, missing: usize) {
        if missing >= COMPARED_BYTES {
            for part in &mut self.parts {
                part.note_read_end(self.limits);
            }
        }
    }

    /// Whether reading again may find the missing bytes. For a client that waits for many, reading everything after
    /// each write would cost more than all the rest.
    fn may_suffice(&self, missing: usize) -> bool {
        if missing < COMPARED_BYTES {
            return true;
        }
        let mut grown = 0;
        for part in &self.parts {
            let Ok(Source { view, .. }) = &part.source else {
                return true;
            };
            let now = end(view, reported(view), self.limits);
            let bytes = part.read_end.zip(now).and_then(|(then, now)| then.bytes_to(now));
            let is_there = view.reader.view().local_start() <= part.wanted.fetch_offset;
            match bytes.filter(|_| is_there && !view.is_closed()) {
                Some(bytes) => grown += bytes,
                None => return true,
            }
        }
        grown >= missing as u64
    }

    /// Reads every part. Returns how many bytes are missing, which is 0 if the response must be sent now.
    async fn read_all(&mut self, context: &RequestContext) -> usize {
        let budget = &context.gateway.responses;
        let mut memory = budget.reserve(&context.memory, self.limits.max_bytes);
        let limits = Limits {
            min_bytes: self.limits.min_bytes.min(memory),
            is_shortened: self.limits.is_shortened || memory < self.limits.max_bytes,
            ..self.limits
        };
        let clock = &context.node().clock;
        let deadline = clock.monotonic() + MAX_READ_TIME;
        let errors = self.parts.iter().filter(|part| part.source.is_err());
        let may_wait =
            errors.count() <= MAX_WAITING_ERRORS || !budget.is_contended(&context.memory);
        let first = first(&self.plan, Limits { max_bytes: memory, ..limits }, &self.parts);
        let (mut total, mut yielded_at) = (0, 0);
        let mut urgent = false;
        let (mut is_full, mut has_more) = (false, false);
        let (last, first) = self.parts.split_at_mut(first);
        for part in first.iter_mut().chain(last) {
            if total >= yielded_at + YIELD_BYTES {
                yielded_at = total;
                tokio::task::yield_now().await;
            }
            let left = limits.max_bytes.saturating_sub(total);
            let mut left = if is_full { 0 } else { left };
            let read = match &part.source {
                Ok(Source { view, .. }) if part.nearer >= 0 => {
                    Read { offsets: reported(view), ..Read::default() }
                }
                Ok(Source { view, .. }) => {
                    match admit(view, &part.wanted, limits, (left, memory), total == 0 && may_wait)
                    {
                        Admitted::Answered(read) => read,
                        Admitted::Reads(range, offsets) => {
                            read_records(context, view, range, offsets).await
                        }
                    }
                }
                Err(code) => Read { error: Some(*code), ..Read::default() },
            };
            part.read = match &part.source {
                Ok(source) if source.follows => read.of_follower(),
                _ => read,
            };
            total += part.read.records.len();
            // Records that are sent from their file take no memory.
            if part.read.part.is_none() {
                left = left.min(memory);
                memory = memory.saturating_sub(part.read.records.len());
            }
            // Clients retry without a backoff, so an error of remote storage waits like an empty result.
            urgent |= (part.read.error.is_some() && !part.read.is_remote)
                || part.read.diverging.is_some();
            urgent |= part.nearer >= 0;
            // The partition that does not fit comes first in the next fetch. Searching the others for batches that fit
            // into the remaining bytes would cost more than it gains.
            let fills = usize::try_from(part.wanted.max_bytes).is_ok_and(|most| left <= most);
            let rest = left.saturating_sub(part.read.records.len());
            let is_little = rest < total / 16 || limits.is_shortened && rest < USUAL_BATCH_BYTES;
            is_full |= part.read.has_more && fills && is_little;
            is_full |=
                part.read.next_offset.is_some() && total > 0 && clock.monotonic() >= deadline;
            has_more |= part.read.has_more;
        }
        if has_more {
            self.read_ahead(context);
        }
        // Waiting cannot add to a response that is already full.
        match urgent || has_more && total > 0 {
            true => 0,
            false => limits.min_bytes.saturating_sub(total),
        }
    }

    /// Starts to load about two more responses, so that the disk works while the client does.
    fn read_ahead(&self, context: &RequestContext) {
        let has_records =
            |part: &&Part| part.wanted.fetch_offset < part.read.offsets.high_watermark;
        let share = self.limits.max_bytes / self.parts.iter().filter(has_records).count().max(1);
        for Part { source, read, .. } in self.parts.iter().filter(|part| part.read.has_more) {
            if let (Ok(source), Some(offset), 1..) = (source, read.next_offset, read.records.len())
            {
                let bytes = 2 * read.records.len().min(share) as u64;
                source.view.reader.read_ahead(context.node().blocking, offset, bytes);
            }
        }
    }
}

/// The index of the partition to read first. The partitions take turns if the broker has shortened the response so
/// that not all may fit. Otherwise they keep the request's order.
fn first(plan: &Plan, limits: Limits, parts: &[Part]) -> usize {
    let bytes = parts.iter().map(|part| part.wanted.max_bytes);
    let bytes = bytes.map(|bytes| usize::try_from(bytes).unwrap_or(0));
    let most_bytes = bytes.fold(0, usize::saturating_add);
    match limits.is_shortened && most_bytes > limits.max_bytes {
        true => plan.first.min(parts.len()),
        false => 0,
    }
}

/// The view of a partition's leader, or of its follower here for clients that know of such reads (KIP-392), if the
/// client may read the topic. `last_topic` saves looking up and authorizing a topic for each of its partitions.
fn find(
    context: &RequestContext,
    image: &MetadataImage,
    wanted: &Wanted,
    last_topic: &mut Option<(TopicRef, Result<Arc<TopicImage>, ErrorCode>)>,
) -> Result<Source, ErrorCode> {
    last_topic.take_if(|(topic, _)| *topic != wanted.topic);
    let (_, topic) = last_topic.get_or_insert_with(|| {
        let by_id = context.api_version >= 13;
        let found = lookup::permitted(context, image, Operation::Read, by_id, &wanted.topic);
        (wanted.topic.clone(), found)
    });
    let (topic, routing) = (topic.as_ref().map_err(|code| *code)?, &context.node().routing);
    if let Some(view) = routing.led_view(topic.id, wanted.partition) {
        let follows = false;
        return Ok(Source { view, follows });
    }
    match routing.follower(topic.id, wanted.partition) {
        Some(followed) if context.api_version >= 11 => {
            Ok(Source { view: followed.view, follows: true })
        }
        _ if topic.partition(wanted.partition).is_none() => Err(ErrorCode::UnknownTopicOrPartition),
        _ => Err(ErrorCode::NotLeaderOrFollower),
    }
}
