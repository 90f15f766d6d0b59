//! Runs the syncs and the log maintenance of leaders and followers in the background.
//!
//! A log directory runs a limited number of syncs at a time, and a sync covers what was written while it waited. Small
//! appends go to the directory's journal instead, where one commit serves all logs that are waiting.

use std::time::Duration;

use odeon_kernel::budget::Permit;
use odeon_kernel::{Blocking, SharedClock, spawn};
use odeon_log::{JournalCommit, Journaled, Lane, LogError, LogWriter, Retained, SyncDone};
use odeon_model::Offset;
use odeon_model::config::{Durability, TopicConfig};
use ractor::{ActorRef, Message};

use super::batching::{Batcher, Ticket};

/// A `flush.ms` of ten years or more disables the timer.
pub(super) const NEVER_MS: i64 = 10 * 365 * 24 * 60 * 60 * 1000;

/// The delay before a sync is repeated that had no disk space for deferred appends.
const FULL_DISK_BACKOFF: Duration = Duration::from_millis(100);

/// Chooses the I/O queue for a write-behind sync. A log runs one sync at a time, so if its settings can require an
/// urgent one, this sync must not queue after the background syncs of other logs.
pub(super) fn lane(config: &TopicConfig) -> Lane {
    let never_flushes = config.flush_messages == i64::MAX && config.flush_ms >= NEVER_MS;
    match config.durability == Durability::PageCache && never_flushes {
        true => Lane::Behind,
        false => Lane::Prompt,
    }
}

/// An event that background I/O sends to the log's actor.
#[derive(Debug)]
pub(super) enum IoEvent {
    /// The waiting sync has its log directory's permit, and may run now.
    Permitted(Permit),
    /// The sync ended. It has a ticket if a journal commit ended those of other logs too.
    Done(SyncDone, Option<Ticket>),
    /// Log maintenance ended.
    Maintained(Result<Retained, LogError>),
    /// Saving the log start offset ended.
    StartSaved(Result<(), LogError>),
}

/// Starts saving the log start offset, unless it is durable already. Returns whether it started.
pub(super) fn save_start<M>(writer: &LogWriter, blocking: Blocking, to: &ActorRef<M>) -> bool
where
    M: Message + From<IoEvent>,
{
    let log = writer.log();
    if log.view().durable_log_start() >= log.view().log_start() {
        return false;
    }
    let slots = log.directory().slots(Lane::LogStart).clone();
    let (writer, to) = (writer.clone(), to.clone());
    spawn(async move {
        let _permit = slots.acquire(1).await;
        let saved = blocking.run(move || writer.save_log_start()).await;
        let _ = to.cast(IoEvent::StartSaved(saved).into());
    });
    true
}

/// Starts log maintenance if any is due. Returns whether it started.
///
/// # Errors
/// As [`LogWriter::needs_maintenance`].
pub(super) fn start_maintenance<M>(
    writer: &mut LogWriter,
    clock: &SharedClock,
    high_watermark: Offset,
    blocking: Blocking,
    to: &ActorRef<M>,
) -> Result<bool, LogError>
where
    M: Message + From<IoEvent>,
{
    let (now_ms, now) = (clock.now_ms(), clock.monotonic());
    if !writer.needs_maintenance(now_ms, now, high_watermark)? {
        return Ok(false);
    }
    let slots = writer.log().directory().slots(Lane::Upkeep).clone();
    let (mut writer, clock, to) = (writer.clone(), clock.clone(), to.clone());
    spawn(async move {
        let _permit = slots.acquire(1).await;
        let (now_ms, now) = (clock.now_ms(), clock.monotonic());
        let maintenance = move || writer.run_maintenance(now_ms, now, high_watermark);
        let kept = blocking.run(maintenance).await;
        let _ = to.cast(IoEvent::Maintained(kept).into());
    });
    Ok(true)
}

/// Starts a sync, immediately or when a permit is free. Returns whether one is pending.
///
/// # Errors
/// As [`LogWriter::sync_job`].
pub(super) fn begin<M>(
    writer: &mut LogWriter,
    lane: Lane,
    blocking: Blocking,
    batcher: &Batcher,
    clock: &SharedClock,
    to: &ActorRef<M>,
) -> Result<bool, LogError>
where
    M: Message + From<IoEvent>,
{
    let (actor, tickets) = (to.clone(), batcher.clone());
    let on_done = move |done| drop(actor.cast(IoEvent::Done(done, Some(tickets.ticket())).into()));
    match writer.sync_in_journal(on_done)? {
        Journaled::No => {}
        Journaled::Queued => return Ok(true),
        Journaled::Commit(commit) => {
            spawn(run_commits(commit, blocking, batcher.clone(), clock.clone()));
            return Ok(true);
        }
    }
    let dir = writer.log().directory();
    let (slots, permits) = (dir.slots(lane).clone(), dir.sync_permits(lane));
    if let Some(slot) = slots.try_acquire(permits) {
        return run(writer, slot, blocking, clock, to);
    }
    let to = to.clone();
    spawn(async move {
        let slot = slots.acquire(permits).await;
        // If the actor has stopped, dropping the message releases the slot.
        let _ = to.cast(IoEvent::Permitted(slot).into());
    });
    Ok(true)
}

/// Commits a journal until no entry is waiting. The task serves all logs of the directory, so it does not end with
/// the actor that started it.
async fn run_commits(
    first: JournalCommit,
    blocking: Blocking,
    batcher: Batcher,
    clock: SharedClock,
) {
    let mut next = Some(first);
    while let Some(commit) = next {
        batcher.settled(&clock).await;
        let committed = blocking.run(move || commit.run()).await;
        let _sending = batcher.ticket();
        next = committed.notify();
    }
}

/// Runs a sync that has its permit. Returns false if there is nothing to sync.
///
/// # Errors
/// As [`LogWriter::sync_job`].
pub(super) fn run<M>(
    writer: &mut LogWriter,
    slot: Permit,
    blocking: Blocking,
    clock: &SharedClock,
    to: &ActorRef<M>,
) -> Result<bool, LogError>
where
    M: Message + From<IoEvent>,
{
    let Some(job) = writer.sync_job()? else {
        return Ok(false);
    };
    let (clock, to) = (clock.clone(), to.clone());
    let work = move || {
        let done = job.run();
        drop(slot);
        done
    };
    spawn(async move {
        let done = blocking.run(work).await;
        if done.is_declined() {
            clock.sleep(FULL_DISK_BACKOFF).await;
        }
        let _ = to.cast(IoEvent::Done(done, None).into());
    });
    Ok(true)
}
