//! Syncs a follower's log, saves its log start offset and runs its maintenance.
//!
//! At most one job of each kind is in flight. The follower reports its position after each sync and save.

use odeon_log::{Lane, LogError, SyncDone, later_if_full};
use odeon_model::config::Durability;
use ractor::ActorRef;

use super::{FollowerMsg, Following};
use crate::partition::syncing::{self, Turn};

impl Following {
    /// Starts saving the log start offset if it is not durable. DeleteRecords waits for the report that follows.
    pub(super) fn save_start(&mut self, myself: &ActorRef<FollowerMsg>) {
        if !self.is_saving_start {
            self.is_saving_start =
                syncing::save_start(&self.writer, self.arguments.blocking, myself);
        }
    }

    pub(super) fn start_saved(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        saved: Result<(), LogError>,
    ) -> Result<(), LogError> {
        self.is_saving_start = false;
        if later_if_full(saved.map(|()| true))? {
            self.report_position();
            self.save_start(myself);
        } else {
            self.retry_later(myself);
        }
        Ok(())
    }

    /// Starts a sync if the topic's durability or the leader requires one, or enough unsynced data has accumulated.
    pub(super) fn sync(&mut self, myself: &ActorRef<FollowerMsg>) -> Result<(), LogError> {
        let view = self.arguments.log.view();
        if (view.durable_end() + 1..=view.log_end()).contains(&self.sync_to) {
            return self.start_sync(myself, Lane::Prompt);
        }
        let is_durable = self.arguments.config.durability == Durability::Fsync;
        let now = self.arguments.clock.monotonic();
        match is_durable || self.write_behind.is_due(self.writer.backlog()?, now) {
            true => self.start_sync(myself, syncing::lane(&self.arguments.config)),
            false => Ok(()),
        }
    }

    /// Starts a sync, unless one is in flight or there is nothing to sync.
    fn start_sync(&mut self, myself: &ActorRef<FollowerMsg>, lane: Lane) -> Result<(), LogError> {
        if self.is_syncing || !self.writer.needs_sync()? {
            return Ok(());
        }
        let arguments = &self.arguments;
        self.write_behind.sync_begins(arguments.clock.monotonic());
        self.is_syncing = syncing::begin(
            &mut self.writer,
            lane,
            arguments.blocking,
            &arguments.batcher,
            &arguments.clock,
            myself,
        )?;
        Ok(())
    }

    pub(super) fn run_sync(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        turn: Turn,
    ) -> Result<(), LogError> {
        self.is_syncing = syncing::run(
            &mut self.writer,
            turn,
            self.arguments.blocking,
            &self.arguments.clock,
            myself,
        )?;
        if !self.is_syncing {
            // The report of an append may have waited for this sync.
            self.report_position();
        }
        Ok(())
    }

    pub(super) fn synced(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        done: SyncDone,
    ) -> Result<(), LogError> {
        self.is_syncing = false;
        self.is_report_deferred = false;
        self.writer.complete_sync(done)?;
        self.report_position();
        self.sync(myself)
    }

    pub(super) fn maintain(&mut self, myself: &ActorRef<FollowerMsg>) -> Result<(), LogError> {
        let clock = self.arguments.clock.clone();
        let (now_ms, now) = (clock.now_ms(), clock.monotonic());
        let high_watermark = self.arguments.log.view().high_watermark();
        self.writer.expire_producers(now_ms)?;
        if !self.maintenance_running {
            let blocking = self.arguments.blocking;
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
        self.sync(myself)
    }
}
