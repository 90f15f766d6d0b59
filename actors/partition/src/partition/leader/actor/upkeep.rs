//! The leader's periodic log maintenance: producer expiry, retention, file deletion and the release of preallocated
//! space. At most one maintenance job runs at a time, in the background.

use std::time::Duration;

use odeon_kernel::spawn;
use odeon_log::{Lane, LogError, Retained};
use odeon_model::config::Durability;
use ractor::ActorRef;

use super::{LeaderMsg, Leading};
use crate::partition::summaries::Event;
use crate::partition::syncing;

impl Leading {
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
