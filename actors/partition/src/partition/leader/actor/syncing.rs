//! Starts the leader's syncs: after each write in `fsync` mode, and otherwise for `flush.messages`, `flush.ms`,
//! barriers and write-behind.
//!
//! At most one sync is in flight. A failed sync fails all pending acknowledgements and the actor.

use std::time::Duration;

use odeon_kernel::spawn;
use odeon_log::{Lane, LogError, SyncDone};
use odeon_model::config::Durability;
use ractor::ActorRef;

use super::{LeaderMsg, Leading, refusal};
use crate::partition::syncing::{self, NEVER_MS, Turn};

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
    pub(super) fn start_sync(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        lane: Lane,
    ) -> Result<(), LogError> {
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
        turn: Turn,
    ) -> Result<(), LogError> {
        let runs = syncing::run(
            &mut self.writer,
            turn,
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
                self.fail_pending_acks(&refusal(&error));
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
}
