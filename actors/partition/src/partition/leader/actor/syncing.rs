//! The leader's background I/O, and the requests that wait for it. At most one job of each kind is in flight.
//!
//! - **Syncs** follow each write in `fsync` mode, and otherwise serve `flush.messages`, `flush.ms`, barriers and
//!   write-behind. A failed sync fails all pending acknowledgements and the actor.
//! - **Barriers** sync an administrator's change to a `page-cache` log on every in-sync replica before it is
//!   acknowledged. Clients retry lost records, but an administrator does not repeat a change that was reported as done.
//! - **DeleteRecords** moves the log start here immediately. The response waits until the new start is durable on every
//!   replica that could become the leader.
//! - **Log maintenance** is producer expiry, retention, file deletion and the release of preallocated space.

use std::time::Duration;

use odeon_kernel::budget::Permit;
use odeon_kernel::spawn;
use odeon_log::{Lane, LogError, Retained, SyncDone};
use odeon_model::config::Durability;
use odeon_model::{ErrorCode, Offset};
use ractor::ActorRef;
use tokio::sync::oneshot;

use super::{LeaderMsg, Leading, append_error};
use crate::partition::log_error_code;
use crate::partition::summaries::Event;
use crate::partition::syncing::{self, NEVER_MS};

/// A request that waits until the in-sync replicas have everything before `target` on disk.
#[derive(Debug)]
pub(super) struct Barrier {
    target: Offset,
    reply: oneshot::Sender<()>,
}

/// The maximum number of pending deletions.
const MAX_WAITING: usize = 1_000;

type Reply = oneshot::Sender<Result<Offset, ErrorCode>>;

/// A deletion that waits until the replicas' logs durably start at `target` or later.
#[derive(Debug)]
pub(super) struct Deletion {
    target: Offset,
    /// Held until the leader's own log durably starts there.
    saving: Option<oneshot::Sender<()>>,
    reply: Reply,
}

impl Leading {
    /// Starts a sync if the topic's settings or a barrier require one.
    pub(super) fn sync(&mut self, myself: &ActorRef<LeaderMsg>) {
        if (self.decide.wants_sync() || self.barrier_needs_sync())
            && let Err(error) = self.start_sync(myself, Lane::Prompt)
        {
            tracing::error!(
                %error,
                partition = %self.arguments.log.partition(),
                "failed to start an fsync; stopping the partition leader"
            );
            myself.stop(Some("failed to start an fsync".into()));
        }
    }

    /// Starts a write-behind sync if enough unsynced data has accumulated.
    pub(super) fn sync_behind(&mut self, myself: &ActorRef<LeaderMsg>) -> Result<(), LogError> {
        let now = self.arguments.clock.monotonic();
        if self.write_behind.is_due(self.writer.backlog()?, now) {
            self.start_sync(myself, syncing::lane(&self.arguments.config))?;
        }
        Ok(())
    }

    /// Starts a sync, unless one is in flight or there is nothing to sync.
    fn start_sync(&mut self, myself: &ActorRef<LeaderMsg>, lane: Lane) -> Result<(), LogError> {
        if self.decide.is_syncing() || !self.writer.needs_sync()? {
            return Ok(());
        }
        let arguments = &self.arguments;
        self.write_behind.sync_begins(arguments.clock.monotonic());
        let is_pending = syncing::begin(
            &mut self.writer,
            lane,
            arguments.blocking,
            &arguments.batcher,
            &arguments.clock,
            myself,
        )?;
        self.decide.set_syncing(is_pending);
        Ok(())
    }

    /// Runs a sync that has received its permit.
    pub(super) fn run_sync(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        permit: Permit,
    ) -> Result<(), LogError> {
        let runs = syncing::run(
            &mut self.writer,
            permit,
            self.arguments.blocking,
            &self.arguments.clock,
            myself,
        )?;
        self.decide.set_syncing(runs);
        Ok(())
    }

    pub(super) fn synced(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        done: SyncDone,
    ) -> Result<(), LogError> {
        match self.writer.complete_sync(done) {
            Ok(flushed) => self.decide.synced(flushed),
            Err(error) => {
                self.fail_pending_acks(&append_error(&error));
                return Err(error);
            }
        }
        self.publish();
        self.sync(myself);
        self.schedule_flush(myself);
        self.sync_behind(myself)
    }

    /// Starts the `flush.ms` timer if there are unsynced records and it is not running.
    pub(super) fn schedule_flush(&mut self, myself: &ActorRef<LeaderMsg>) {
        let config = &self.arguments.config;
        let wanted = config.durability == Durability::PageCache
            && config.flush_ms < NEVER_MS
            && self.decide.unflushed() > 0;
        if !wanted || self.flush_scheduled {
            return;
        }
        self.flush_scheduled = true;
        let wait = Duration::from_millis(config.flush_ms.max(0).unsigned_abs());
        let sleep = self.arguments.clock.sleep(wait);
        let myself = myself.clone();
        spawn(async move {
            sleep.await;
            let _ = myself.cast(LeaderMsg::FlushDue);
        });
    }

    /// Handles the expiry of the `flush.ms` timer.
    pub(super) fn flush_due(&mut self, myself: &ActorRef<LeaderMsg>) -> Result<(), LogError> {
        self.flush_scheduled = false;
        self.start_sync(myself, Lane::Prompt)
    }

    /// Replies when all committed records are on disk on every in-sync replica.
    pub(super) fn add_barrier(&mut self, myself: &ActorRef<LeaderMsg>, reply: oneshot::Sender<()>) {
        if self.arguments.config.durability == Durability::Fsync {
            let _ = reply.send(());
            return;
        }
        let target = self.decide.high_watermark();
        self.barriers.retain(|waiting| !waiting.reply.is_closed());
        self.barriers.push(Barrier { target, reply });
        self.arguments.view.request_sync(target);
        self.sync(myself);
        self.release_barriers();
    }

    /// Returns whether a barrier is waiting for the leader's own disk.
    fn barrier_needs_sync(&self) -> bool {
        let synced = || self.arguments.log.view().durable_end();
        self.barriers.last().is_some_and(|last| last.target > synced())
    }

    /// Replies to the barriers that all in-sync replicas have passed.
    pub(super) fn release_barriers(&mut self) {
        if self.barriers.is_empty() {
            return;
        }
        let own = self.arguments.log.view().durable_end();
        let Some(synced) = self.decide.synced_everywhere(own) else {
            return;
        };
        for Barrier { reply, .. } in
            self.barriers.extract_if(.., |waiting| waiting.target <= synced)
        {
            let _ = reply.send(());
        }
    }

    pub(super) fn delete_records(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        before_offset: Offset,
        saving: oneshot::Sender<()>,
        reply: Reply,
    ) {
        match self.move_log_start(before_offset) {
            Ok(target) => {
                self.deletions.retain(|waiting| !waiting.reply.is_closed());
                // Beyond the limit, the dropped reply becomes `NOT_LEADER_OR_FOLLOWER`, and the client retries.
                if self.deletions.len() < MAX_WAITING {
                    self.deletions.push(Deletion { target, saving: Some(saving), reply });
                }
                self.save_start(myself);
                self.complete_deletions();
            }
            Err(code) => {
                let _ = reply.send(Err(code));
            }
        }
    }

    fn move_log_start(&mut self, before_offset: Offset) -> Result<Offset, ErrorCode> {
        let high_watermark = self.decide.high_watermark();
        let target = match before_offset {
            -1 => high_watermark,
            offset => offset,
        };
        if target < 0 || target > high_watermark {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let deleted = self.writer.delete_records(target, high_watermark);
        deleted.map_err(|error| log_error_code(&error))?;
        let view = &self.arguments.view;
        view.signal.notify();
        view.publish_log_end();
        Ok(target)
    }

    fn save_start(&mut self, myself: &ActorRef<LeaderMsg>) {
        if !self.is_saving_start {
            self.is_saving_start =
                syncing::save_start(&self.writer, self.arguments.blocking, myself);
        }
    }

    /// Handles the end of saving the log start. A lack of disk space or descriptors fails only the waiting deletions.
    pub(super) fn start_saved(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        saved: Result<(), LogError>,
    ) -> Result<(), LogError> {
        self.is_saving_start = false;
        if let Err(error) = saved {
            for deletion in self.deletions.drain(..) {
                let _ = deletion.reply.send(Err(log_error_code(&error)));
            }
            return odeon_log::later_if_full(Err(error));
        }
        self.complete_deletions();
        self.save_start(myself);
        Ok(())
    }

    /// Replies to the deletions that the replicas have made durable.
    pub(super) fn complete_deletions(&mut self) {
        if self.deletions.is_empty() {
            return;
        }
        let own = self.arguments.log.view().durable_log_start();
        let is_alive = |id| self.arguments.changer.may_join(id, -1);
        let low_watermark = self.decide.low_watermark(own, is_alive);
        let done = |waiting: &mut Deletion| waiting.target <= low_watermark;
        for deletion in self.deletions.extract_if(.., done) {
            let _ = deletion.reply.send(Ok(low_watermark));
        }
        for waiting in self.deletions.iter_mut().filter(|one| one.target <= own) {
            drop(waiting.saving.take());
        }
    }

    pub(super) fn maintain(&mut self, myself: &ActorRef<LeaderMsg>) -> Result<(), LogError> {
        let clock = self.arguments.clock.clone();
        let (now_ms, now) = (clock.now_ms(), clock.monotonic());
        if self.writer.expire_producers(now_ms)? > 0 {
            self.correct_guards();
        }
        if !self.maintenance_running {
            let (high_watermark, blocking) =
                (self.decide.high_watermark(), self.arguments.blocking);
            self.maintenance_running = syncing::start_maintenance(
                &mut self.writer,
                &clock,
                high_watermark,
                blocking,
                myself,
            )?;
        }
        let is_page_cache = self.arguments.config.durability == Durability::PageCache;
        if is_page_cache && self.write_behind.is_overdue(now) {
            self.start_sync(myself, Lane::Prompt)?;
        }
        self.sync_behind(myself)
    }

    /// Handles the result of a maintenance job.
    pub(super) fn maintained(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        retained: Result<Retained, LogError>,
    ) -> Result<(), LogError> {
        self.maintenance_running = false;
        // Retention may have moved the log start, even if it then failed.
        self.arguments.view.signal.notify();
        let retained = retained?;
        if retained.segments > 0 {
            tracing::debug!(
                topic = &*self.arguments.view.topic,
                partition = self.arguments.view.partition,
                segments = retained.segments,
                bytes = retained.bytes,
                log_start = retained.log_start,
                "retention removed segments"
            );
            let (partition, log_start) = (self.arguments.log.partition(), retained.log_start);
            self.arguments.summaries.note(
                Event::Info("retention removed segments of partitions"),
                format_args!("{partition} below offset {log_start}"),
            );
        }
        self.schedule_file_deletion(myself, self.arguments.clock.monotonic())
    }

    /// Schedules maintenance for the time when the files of removed segments can be deleted, unless it is scheduled.
    fn schedule_file_deletion(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        now: Duration,
    ) -> Result<(), LogError> {
        let Some(due) = self.writer.next_deletion()? else {
            return Ok(());
        };
        if self.maintenance_due_at.is_some_and(|at| at > now) {
            return Ok(());
        }
        self.maintenance_due_at = Some(due);
        let sleep = self.arguments.clock.sleep(due.saturating_sub(now));
        let myself = myself.clone();
        spawn(async move {
            sleep.await;
            let _ = myself.cast(LeaderMsg::Maintain);
        });
        Ok(())
    }
}
