//! The PartitionFollower's shell: it appends the leader's batches and reports its position.
//!
//! A reported position never includes corrupt records, and the high watermark is taken only from a matching log.
//!
//! Syncs, saves of the log start offset and log maintenance run in the background, at most one job of each kind at a
//! time. The follower reports its position after each sync and save.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use odeon_kernel::budget::Permit;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{Blocking, SharedClock, Stall, StallKind, Stalls, Watch, spawn};
use odeon_log::{
    Deferral, Lane, Lease, Log, LogError, LogManager, LogWriter, Origin, SyncDone, later_if_full,
};
use odeon_metadata::MetadataImage;
use odeon_model::config::{Durability, TopicConfig};
use odeon_model::{LeaderEpoch, NodeId, Offset};
use odeon_records::PreparedBatch;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::handle::FollowerHandle;
use super::message::FollowerMsg;
use super::state::{FollowerState, LocalLog, Step};
use crate::partition::batching::Batcher;
use crate::partition::leader::is_local_producer;
use crate::partition::newest::Settings;
use crate::partition::replication::Key;
use crate::partition::replication::catch_up::Rounds;
use crate::partition::replication::fetcher::{FetcherHandle, Reporting};
use crate::partition::replication::wire::{Outcome, Part, Position, TieredEnd};
use crate::partition::summaries::Summaries;
use crate::partition::syncing::{self, IoEvent};
use crate::partition::view::PartitionView;
use crate::partition::write_behind::WriteBehind;
use crate::partition::writing::{prepare_durability, write};
use crate::settings::log_config;

mod truncating;

/// The backoff after a failed write or a response that cannot be applied.
const RETRY: Duration = Duration::from_millis(500);

/// The stall of a follower that cannot append.
pub static APPENDING: StallKind = StallKind {
    symptom: "cannot append the leader's records to a replica",
    remedy: "Free space if the disk is full, or reassign the replica.",
};

/// The actor. See [`super`].
#[derive(Debug)]
pub(super) struct PartitionFollower;

/// The actor's arguments, which are reused for each restart.
#[derive(Debug, Clone)]
pub struct FollowerArguments {
    /// This node.
    pub node_id: NodeId,
    /// The metadata, which says whether this replica is eligible to lead.
    pub image: Watch<MetadataImage>,
    /// The partition.
    pub key: Key,
    /// Its log.
    pub log: Log,
    /// The node's logs, which know the free space.
    pub logs: Weak<LogManager>,
    /// The epoch to follow in.
    pub leader_epoch: LeaderEpoch,
    /// The node's lease counter, which makes each new lease fence the earlier ones.
    pub leases: Arc<AtomicU64>,
    /// The fetcher for the leader's node; `None` without a leader.
    pub fetcher: Option<FetcherHandle>,
    /// The actor's own handle, which [`child`](super::child) sets.
    pub handle: Option<FollowerHandle>,
    /// The view that fetches read. It outlives a restart.
    pub view: Arc<PartitionView>,
    /// The topic's settings.
    pub config: Arc<TopicConfig>,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// The latest settings, if they have changed. A restarted actor uses them instead of the two fields above.
    pub settings: Settings,
    /// Logs the events that many partitions have together.
    pub summaries: Summaries,
    /// Lets the node's replicas share journal commits and responses.
    pub batcher: Batcher,
    /// Where appends that keep failing are reported.
    pub stalls: Stalls,
    /// The pool for blocking I/O.
    pub blocking: Blocking,
    /// The node's clock.
    pub clock: SharedClock,
}

impl FollowerArguments {
    /// Whether a mirror has sent the batches. The state alone would not do: this node may not know of a promotion yet.
    fn is_copied(&self, batches: &[PreparedBatch]) -> bool {
        let image = self.image.get();
        let mut ids = batches.iter().map(|batch| batch.header().producer_id);
        image.is_mirror_copy(&self.view.topic)
            && ids.any(|id| id >= 0 && !is_local_producer(&image, id))
    }

    /// Pauses the copy of a reassignment before it takes the disk space that the node's other replicas need.
    /// Fails if the replica is an unfinished copy, and `bytes` more would leave too little space.
    async fn check_space(&self, bytes: u64) -> Result<(), String> {
        let image = self.image.get();
        let partition = image.partition_by_id(self.key.0, self.key.1);
        if !partition.is_some_and(|one| one.is_unfinished_copy(self.node_id)) {
            return Ok(());
        }
        let (logs, dir) = (self.logs.clone(), self.log.directory());
        let measure = move || logs.upgrade()?.space_bytes(&dir);
        match self.blocking.run(measure).await {
            Some((free, total)) if free < reserved_bytes(total) + bytes => Err(format!(
                "its reassignment has paused, to leave the last {} MiB of the disk to other partitions; \
                 `odeon partition cancel` removes the copy",
                free >> 20
            )),
            _ => Ok(()),
        }
    }
}

#[derive(Debug)]
pub(super) struct Following {
    arguments: FollowerArguments,
    writer: LogWriter,
    state: FollowerState,
    is_syncing: bool,
    /// Whether the report of the last append waits for its sync.
    is_report_deferred: bool,
    /// The leader has asked for a sync up to this offset.
    sync_to: Offset,
    /// The leader's high watermark, which an in-sync replica has always reached.
    high_watermark: Offset,
    /// The owner and the tiered end that the leader last reported.
    tiered: Option<TieredEnd>,
    /// Whether the log start offset is being saved.
    is_saving_start: bool,
    maintenance_running: bool,
    write_behind: WriteBehind,
    /// The sequence number of the last response.
    heard: u32,
    rounds: Rounds,
    /// Whether a backlog waits for its sync. The last response is not acknowledged, so the leader sends no more.
    is_paused: bool,
    /// Whether the last response had an invalid batch.
    refuses: bool,
    stall: Stall,
}

#[ractor::async_trait]
impl Actor for PartitionFollower {
    type Msg = FollowerMsg;
    type State = Following;
    type Arguments = FollowerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<FollowerMsg>,
        mut arguments: FollowerArguments,
    ) -> Result<Following, ActorProcessingErr> {
        if let Some(handle) = &arguments.handle {
            handle.attach(myself.clone());
        }
        if let Some((config, producer_id_expiration_ms)) = arguments.settings.get() {
            arguments.config = config;
            arguments.producer_id_expiration_ms = producer_id_expiration_ms;
        }
        let lease = Lease {
            leader_epoch: arguments.leader_epoch,
            incarnation: arguments.leases.fetch_add(1, Ordering::AcqRel),
        };
        let settings = log_config(&arguments.config, arguments.producer_id_expiration_ms);
        arguments.log.set_config(settings);
        let writer = arguments.log.take_lease(lease)?;
        prepare_durability(&arguments.log, &arguments.config)?;
        let now = arguments.clock.monotonic();
        let mut following = Following {
            stall: arguments.stalls.track(&APPENDING),
            arguments,
            writer,
            state: FollowerState::default(),
            is_syncing: false,
            is_report_deferred: false,
            sync_to: 0,
            high_watermark: 0,
            tiered: None,
            is_saving_start: false,
            maintenance_running: false,
            write_behind: WriteBehind::new(now),
            // Far from the numbers of earlier incarnations, so that the leader's node resends a part that they lost.
            heard: (lease.incarnation as u32).wrapping_mul(0x9e37_79b9),
            rounds: Rounds::default(),
            is_paused: false,
            refuses: false,
        };
        let known = following.arguments.log.view().high_watermark();
        following.arguments.view.publish_high_watermark(known);
        // Its predecessor may have changed the log and not reported it.
        following.arguments.view.signal.notify();
        // The log must not be truncated to this high watermark. It lags the leader's, so acknowledged records may lie
        // above it. Only the leader's epochs show where the logs diverge (KIP-101).
        if is_planted(Bug::CutToWatermark) {
            following.writer.truncate_to(known)?;
        }
        following.sync(&myself)?;
        following.save_start(&myself);
        following.register();
        Ok(following)
    }

    async fn handle(
        &self,
        myself: ActorRef<FollowerMsg>,
        message: FollowerMsg,
        following: &mut Following,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            FollowerMsg::Fetched(part, reporting, _ticket) => {
                following.fetched(&myself, *part, reporting).await?
            }
            FollowerMsg::Report(fetcher) => following.register_with(&fetcher),
            FollowerMsg::Sync(IoEvent::Permitted(permit)) => following.run_sync(&myself, permit)?,
            FollowerMsg::Sync(IoEvent::Done(done, _ticket)) => following.synced(&myself, done)?,
            FollowerMsg::Sync(IoEvent::Maintained(maintained)) => {
                following.maintenance_running = false;
                following.arguments.view.signal.notify();
                maintained?;
            }
            FollowerMsg::Sync(IoEvent::StartSaved(saved)) => {
                following.start_saved(&myself, saved)?
            }
            FollowerMsg::ReportDeferred => {
                if std::mem::take(&mut following.is_report_deferred) {
                    following.report_position();
                }
            }
            FollowerMsg::TryAgain => {
                following.save_start(&myself);
                following.report_position();
            }
            FollowerMsg::Configure { config, producer_id_expiration_ms } => {
                prepare_durability(&following.arguments.log, &config)?;
                let settings = log_config(&config, producer_id_expiration_ms);
                following.arguments.log.set_config(settings);
                following.arguments.producer_id_expiration_ms = producer_id_expiration_ms;
                following.arguments.config = config;
                following.apply_tiered_end(&myself)?;
                following.sync(&myself)?;
            }
            FollowerMsg::Maintain => following.maintain(&myself)?,
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<FollowerMsg>,
        following: &mut Following,
    ) -> Result<(), ActorProcessingErr> {
        let arguments = &following.arguments;
        if let Some(fetcher) = &arguments.fetcher {
            fetcher.unfollow(arguments.key, arguments.leader_epoch);
        }
        Ok(())
    }
}

impl Following {
    fn position(&self) -> Position {
        let (log, reader) = (&self.arguments.log, self.arguments.log.reader());
        let view = log.view();
        // The log counts only up to its corruption.
        let log_end = log.damage().unwrap_or(i64::MAX).min(view.log_end());
        let last_epoch = match log_end > view.log_start() {
            true => reader.epoch_at(log_end - 1).unwrap_or(-1),
            false => -1,
        };
        Position {
            leader_epoch: self.arguments.leader_epoch,
            log_start: view.durable_log_start(),
            log_end,
            flushed: view.durable_end().min(log_end),
            last_epoch,
            has_bytes: self.state.has_bytes(),
            heard: self.heard.wrapping_sub(self.is_paused.into()),
            refuses: self.refuses,
        }
    }

    /// Registers with the fetcher.
    fn register(&self) {
        if let Some(fetcher) = &self.arguments.fetcher {
            self.register_with(fetcher);
        }
    }

    fn register_with(&self, fetcher: &FetcherHandle) {
        if let Some(handle) = &self.arguments.handle {
            fetcher.follow(self.arguments.key, handle.clone(), self.position());
        }
    }

    /// Reports the position to the leader.
    fn report_position(&self) {
        if let Some(fetcher) = &self.arguments.fetcher {
            fetcher.moved(self.arguments.key, self.position(), self.arguments.config.durability);
        }
    }

    fn retry_later(&self, myself: &ActorRef<FollowerMsg>) {
        let sleep = self.arguments.clock.sleep(RETRY);
        let myself = myself.clone();
        spawn(async move {
            sleep.await;
            let _ = myself.cast(FollowerMsg::TryAgain);
        });
    }

    async fn fetched(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        part: Part,
        reporting: Reporting,
    ) -> Result<(), LogError> {
        if part.leader_epoch != self.arguments.leader_epoch {
            return Ok(());
        }
        self.refuses = false;
        self.is_report_deferred = false;
        (self.heard, self.is_paused) = (part.number, false);
        if let Some(from) = self.arguments.log.damage() {
            return self.repair(myself, from).await;
        }
        if part.outcome == Outcome::Records && !self.continue_from(myself, &part).await? {
            return Ok(());
        }
        let reader = self.arguments.log.reader();
        let own = LocalLog {
            log_end: self.arguments.log.view().log_end(),
            is_empty: reader.size_bytes() == 0,
            end_of_epoch: match part.outcome {
                Outcome::Diverging(epoch, _) => reader.end_offset_for_epoch(epoch),
                _ => None,
            },
        };
        match self.state.step(&part, own) {
            Step::Append(batches) if batches.is_empty() => {
                self.follow_leader(myself, &part)?;
                if !part.records.is_empty() {
                    self.report_position();
                }
                if part.sync_to > 0 {
                    self.sync(myself)?;
                }
            }
            Step::Append(batches) => self.append(myself, batches, &part, reporting).await?,
            Step::FetchAgain => self.report_position(),
            Step::Truncate(offset) => self.diverged(myself, &part, offset).await?,
            Step::StartAt(offset) => {
                self.start_at(offset).await?;
                self.save_start(myself);
                self.report_position();
            }
            Step::Install(head) => self.install(myself, head).await?,
            Step::Reject(error) => {
                let partition = self.arguments.log.partition();
                tracing::warn!(%partition, %error, "follower failed to append records from the leader");
                self.stall.fail(partition, error);
                self.refuses = true;
                self.retry_later(myself);
            }
        }
        if part.outcome == Outcome::Records {
            self.save_conflict(None).await?;
            self.finish_repair(&part).await?;
        }
        Ok(())
    }

    async fn append(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        batches: Vec<PreparedBatch>,
        part: &Part,
        reporting: Reporting,
    ) -> Result<(), LogError> {
        // An in-sync replica is never below the high watermark, so it skips this.
        if self.arguments.log.view().log_end() < part.high_watermark
            && let Err(cause) = self.arguments.check_space(part.records.len() as u64).await
        {
            self.stall.fail(self.arguments.log.partition(), cause);
            self.retry_later(myself);
            return Ok(());
        }
        let first = batches.first().map(|batch| batch.header().base_offset);
        if let Some(base) = first.filter(|base| *base < self.arguments.log.view().log_end()) {
            // This discards no record: `FollowerState` accepts such a batch only for an empty log.
            self.start_at(base).await?;
        }
        self.writer.shed_producers(|| self.arguments.is_copied(&batches))?;
        for batch in batches {
            self.writer.stage(batch, Origin::Replica)?;
        }
        let (blocking, clock) = (self.arguments.blocking, &self.arguments.clock);
        if let Err(error) = write(&mut self.writer, Deferral::Allowed, blocking, clock).await {
            tracing::error!(partition = %self.arguments.log.partition(), %error, "follower failed to write to its log");
            if error.takes_dir_offline() || matches!(error, LogError::Fenced { .. }) {
                return Err(error);
            }
            if error.is_out_of_room() {
                self.arguments.log.directory().note_rejected_copy();
            }
            self.stall.fail(self.arguments.log.partition(), error);
            // The disk is full; retry later.
            self.retry_later(myself);
            return Ok(());
        }
        self.stall.clear();
        self.follow_leader(myself, part)?;
        self.sync(myself)?;
        self.is_paused = self.is_syncing && self.has_backlog()?;
        self.is_report_deferred = reporting == Reporting::AfterSync
            && self.is_syncing
            && self.arguments.config.durability == Durability::Fsync;
        if !self.is_report_deferred {
            self.report_position();
        }
        Ok(())
    }

    /// Applies the leader's high watermark and log start offset, and its request for a sync.
    fn follow_leader(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        part: &Part,
    ) -> Result<(), LogError> {
        (self.sync_to, self.high_watermark) = (part.sync_to, part.high_watermark);
        let view = self.arguments.log.view();
        let high_watermark = part.high_watermark.min(view.log_end());
        view.set_high_watermark(high_watermark);
        self.arguments.view.publish_high_watermark(high_watermark);
        let log_start = part.log_start.min(high_watermark);
        if log_start > view.log_start() {
            self.writer.delete_records(log_start, high_watermark)?;
            self.arguments.view.signal.notify();
        }
        if log_start > view.durable_log_start() {
            self.save_start(myself);
        }
        self.tiered = part.tiered;
        self.apply_tiered_end(myself)
    }

    /// Applies local retention if the tiered end has moved. The topic's settings may arrive after the leader's report.
    fn apply_tiered_end(&mut self, myself: &ActorRef<FollowerMsg>) -> Result<(), LogError> {
        match self.tiered {
            Some((owner, end, id)) if self.arguments.log.set_tiered_end(owner, end, id) => {
                self.maintain(myself)
            }
            _ => Ok(()),
        }
    }

    /// Starts saving the log start offset if it is not durable. DeleteRecords waits for the report that follows.
    fn save_start(&mut self, myself: &ActorRef<FollowerMsg>) {
        if !self.is_saving_start {
            self.is_saving_start =
                syncing::save_start(&self.writer, self.arguments.blocking, myself);
        }
    }

    fn start_saved(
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

    fn has_backlog(&self) -> Result<bool, LogError> {
        Ok(self.rounds.yields(self.writer.backlog()?.size_bytes))
    }

    /// Lets the leader continue once a sync has taken the backlog.
    fn resume(&mut self) -> Result<(), LogError> {
        if self.is_paused && !(self.is_syncing && self.has_backlog()?) {
            self.is_paused = false;
            self.report_position();
        }
        Ok(())
    }

    /// Starts a sync if the topic's durability or the leader requires one, or enough unsynced data has accumulated.
    fn sync(&mut self, myself: &ActorRef<FollowerMsg>) -> Result<(), LogError> {
        let view = self.arguments.log.view();
        self.rounds.note(view.flushed()..self.high_watermark);
        if (view.durable_end() + 1..=view.log_end()).contains(&self.sync_to) {
            return self.start_sync(myself, Lane::Prompt);
        }
        if self.has_backlog()? {
            return self.start_sync(myself, Lane::CatchUp);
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

    fn run_sync(&mut self, myself: &ActorRef<FollowerMsg>, permit: Permit) -> Result<(), LogError> {
        self.is_syncing = syncing::run(
            &mut self.writer,
            permit,
            self.arguments.blocking,
            &self.arguments.clock,
            myself,
        )?;
        if !self.is_syncing {
            // The report of an append may have waited for this sync.
            self.report_position();
        }
        self.resume()
    }

    fn synced(&mut self, myself: &ActorRef<FollowerMsg>, done: SyncDone) -> Result<(), LogError> {
        self.is_syncing = false;
        self.is_report_deferred = false;
        self.writer.complete_sync(done)?;
        self.report_position();
        self.sync(myself)?;
        self.resume()
    }

    fn maintain(&mut self, myself: &ActorRef<FollowerMsg>) -> Result<(), LogError> {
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

/// The bytes of a disk that a copy leaves free: 2.5 % up to 1 GiB, which no plan of the Balancer uses, and at least
/// twice what the log keeps from producers.
fn reserved_bytes(total: u64) -> u64 {
    (total / 40).clamp((total / 10).min(128 << 20), 1 << 30)
}
