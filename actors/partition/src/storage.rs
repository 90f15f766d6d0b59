//! Storage: schedules the maintenance of a node's log directories.
//!
//! - **Supervised by** `Ground`; permanent, without backoff. A restart only restarts the timers. If all log directories
//!   have failed, the actor keeps failing until `Ground` gives up and the process exits with an error. So it
//!   does if the metadata directory has vanished.
//! - **Owns** nothing: the log directories belong to the [`LogManager`], a log to its writer.
//! - **Receives** its own timers, and notifications of deleted and corrupt logs.
//!
//! Retention and checkpoints run at Kafka's intervals, and the directories of deleted logs are removed when they are
//! due. A closed segment triggers a checkpoint once it is synced, so that crash recovery need not read it. Scrubbing
//! reads the logs gradually, to find corruption while other replicas can still repair it. A task for each directory
//! syncs the segments that its journal covers, and then retires the journal's file.
//!
//! Storage does not roll segments or apply retention itself. It notifies the replica's actor, and only if work is due.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Blocking, SharedClock, TaskGuard, View, Waiter};
use odeon_log::{Log, LogManager};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::partition::RoutingTable;

mod journals;
mod scrubbing;

pub use scrubbing::ScrubProgress;
use scrubbing::Scrubbing;

/// The actor. See the module.
#[derive(Debug)]
pub struct Storage;

/// The actor's arguments.
#[derive(Debug, Clone)]
pub struct StorageArguments {
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// `metadata.log.dir`.
    pub metadata_dir: PathBuf,
    /// The leaders and followers to notify.
    pub routing: Arc<RoutingTable>,
    /// `log.retention.check.interval.ms`.
    pub retention_interval: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub checkpoint_interval: Duration,
    /// The scrubbing rate in bytes per second; 0 disables scrubbing.
    pub scrub_bytes: usize,
    /// Where the scrubber publishes its progress.
    pub scrub_progress: Arc<View<ScrubProgress>>,
    /// The pool for blocking I/O.
    pub blocking: Blocking,
    /// The node's clock.
    pub clock: SharedClock,
}

/// The actor's messages.
#[derive(Debug, Clone, Copy)]
pub enum StorageMsg {
    /// Check all logs for segments to roll or delete.
    Retain,
    /// Write the recovery points and high watermarks to disk.
    Checkpoint,
    /// Remove the directories of deleted logs that are due.
    Delete,
    /// Check that the directories exist, and verify the checksums of the next part of the logs.
    Scrub,
    /// A read has found corruption in a log.
    Damaged,
}

impl ractor::Message for StorageMsg {}

impl StorageArguments {
    /// Takes vanished log directories offline. Fails if all are offline, or if the metadata directory has vanished. The
    /// node then exits, as Kafka does, and the other nodes detect that.
    async fn check_directories(&self, round: usize) -> Result<(), ActorProcessingErr> {
        let logs = self.logs.clone();
        let metadata_dir = self.metadata_dir.clone();
        let check = move || {
            logs.fail_vanished(round);
            logs.has_vanished(&metadata_dir)
        };
        let lacks_metadata = self.blocking.run(check).await;
        let failed = self.logs.directories().map(|dir| dir.offline_reason());
        match failed.collect::<Option<Vec<String>>>() {
            None if lacks_metadata => {
                let dir = self.metadata_dir.display();
                Err(format!("the metadata directory {dir} was removed, emptied or unmounted")
                    .into())
            }
            None => Ok(()),
            Some(why) => Err(format!(
                "all log directories have failed: {}. Check their disks, and start the node again",
                why.join("; ")
            )
            .into()),
        }
    }
}

/// A running Storage.
#[derive(Debug)]
pub struct StorageState {
    arguments: StorageArguments,
    scrubbing: Scrubbing,
    /// Counts the checks of the directories.
    round: usize,
    /// The timer for the next removal of a deleted log.
    deletion_timer: Option<TaskGuard<()>>,
    _timers: [TaskGuard<()>; 6],
    _journals: Vec<TaskGuard<()>>,
}

const SCRUB_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between checkpoints that closed segments trigger.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(1);
/// The time limit for one round of file deletions.
const DELETION_TIME_LIMIT: Duration = Duration::from_millis(50);

impl StorageState {
    /// Refills the space that each log directory reserves for use when its disk is full.
    async fn fill_reserves(&self) {
        if self.arguments.logs.lacks_reserve() {
            let logs = self.arguments.logs.clone();
            self.arguments.blocking.run(move || logs.fill_reserves()).await;
        }
    }

    async fn scrub(&mut self) {
        let step_bytes = self.arguments.scrub_bytes;
        if !self.scrubbing.is_due(&self.arguments.logs, step_bytes) {
            return;
        }
        let mut scrubbing = std::mem::take(&mut self.scrubbing);
        let (logs, now_ms) = (self.arguments.logs.clone(), self.arguments.clock.now_ms());
        let step = move || (scrubbing.step(&logs, step_bytes, now_ms), scrubbing);
        let (damaged, scrubbing) = self.arguments.blocking.run(step).await;
        self.arguments.scrub_progress.publish(scrubbing.progress());
        self.scrubbing = scrubbing;
        damaged.iter().for_each(|log| self.report_corruption(log));
    }

    /// Removes the directories that are due, and schedules the next round.
    async fn delete(&mut self, myself: &ActorRef<StorageMsg>) {
        let StorageArguments { logs, clock, blocking, .. } = &self.arguments;
        let began = clock.monotonic();
        if logs.next_deletion().is_some_and(|due| due <= began) {
            let logs = logs.clone();
            let deletions = move || logs.run_some_deletions(DELETION_TIME_LIMIT);
            blocking.run(deletions).await;
        }
        let now = clock.monotonic();
        self.deletion_timer = logs.next_deletion().map(|due| {
            // Deletions use the disk at most half of the time.
            let pause = due.saturating_sub(now).max(now - began);
            let sleep = clock.sleep(pause);
            let myself = myself.clone();
            TaskGuard::spawn(async move {
                sleep.await;
                let _ = myself.cast(StorageMsg::Delete);
            })
        });
    }

    /// Notifies the replica of a corrupt log, so that a leader resigns and a follower repairs itself.
    fn report_corruption(&self, log: &Log) {
        let routing = &self.arguments.routing;
        let (topic_id, partition) = (log.topic_id(), log.partition().partition);
        if let Some(route) = routing.get(topic_id, partition) {
            route.leader.check_isr();
        } else if let Some(followed) = routing.follower(topic_id, partition) {
            followed.follower.report_position();
        }
    }
}

/// Notifies the leaders and followers whose logs need maintenance. Blocks.
fn request_maintenance(routing: &RoutingTable, now_ms: i64) {
    for route in routing.all() {
        if !route.view.reader.is_at_rest(now_ms) {
            route.leader.maintain();
        }
    }
    for followed in routing.followers() {
        if !followed.view.reader.is_at_rest(now_ms) {
            followed.follower.maintain();
        }
    }
}

#[ractor::async_trait]
impl Actor for Storage {
    type Msg = StorageMsg;
    type State = StorageState;
    type Arguments = StorageArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<StorageMsg>,
        arguments: StorageArguments,
    ) -> Result<StorageState, ActorProcessingErr> {
        arguments.check_directories(0).await?;
        let every = |interval: Duration, message: StorageMsg| {
            let (clock, to) = (arguments.clock.clone(), myself.clone());
            let interval = interval.max(Duration::from_millis(1));
            TaskGuard::spawn(async move {
                loop {
                    clock.sleep(interval).await;
                    if to.cast(message).is_err() {
                        return;
                    }
                }
            })
        };
        let (logs, to) = (arguments.logs.clone(), myself.clone());
        let deletions = TaskGuard::spawn(async move {
            let mut waiter = Waiter::new();
            waiter.register(logs.deletions());
            while to.cast(StorageMsg::Delete).is_ok() {
                waiter.wait().await;
            }
        });
        let (logs, to, clock) = (arguments.logs.clone(), myself.clone(), arguments.clock.clone());
        let sealed = TaskGuard::spawn(async move {
            let mut waiter = Waiter::new();
            logs.directories().for_each(|dir| waiter.register(dir.sealed()));
            loop {
                waiter.wait().await;
                if to.cast(StorageMsg::Checkpoint).is_err() {
                    return;
                }
                clock.sleep(CHECKPOINT_PAUSE).await;
            }
        });
        let (logs, to) = (arguments.logs.clone(), myself.clone());
        let damage = TaskGuard::spawn(async move {
            let mut waiter = Waiter::new();
            logs.directories().for_each(|dir| waiter.register(dir.damage_found()));
            while to.cast(StorageMsg::Damaged).is_ok() {
                waiter.wait().await;
            }
        });
        let timers = [
            every(arguments.retention_interval, StorageMsg::Retain),
            every(arguments.checkpoint_interval, StorageMsg::Checkpoint),
            every(SCRUB_INTERVAL, StorageMsg::Scrub),
            deletions,
            sealed,
            damage,
        ];
        let logs = arguments.logs.clone();
        let scrubbing = arguments.blocking.run(move || Scrubbing::resume(&logs)).await;
        Ok(StorageState {
            _journals: journals::start(&arguments),
            arguments,
            scrubbing,
            round: 0,
            deletion_timer: None,
            _timers: timers,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<StorageMsg>,
        message: StorageMsg,
        state: &mut StorageState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            StorageMsg::Retain => {
                let routing = state.arguments.routing.clone();
                let now_ms = state.arguments.clock.now_ms();
                let logs = state.arguments.logs.clone();
                let look = move || {
                    logs.age_producers(now_ms);
                    request_maintenance(&routing, now_ms);
                };
                state.arguments.blocking.run(look).await;
            }
            StorageMsg::Checkpoint => {
                let logs = state.arguments.logs.clone();
                let maintenance = move || {
                    logs.refresh_space();
                    logs.checkpoint();
                };
                state.arguments.blocking.run(maintenance).await;
            }
            StorageMsg::Delete => {
                state.delete(&myself).await;
                // This is also the first message after a start.
                state.fill_reserves().await;
            }
            StorageMsg::Damaged => {
                let logs = state.arguments.logs.logs();
                let damaged = logs.iter().filter(|log| log.damage().is_some());
                damaged.for_each(|log| state.report_corruption(log));
            }
            StorageMsg::Scrub => {
                state.round = state.round.wrapping_add(1);
                state.arguments.check_directories(state.round).await?;
                state.fill_reserves().await;
                state.scrub().await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
