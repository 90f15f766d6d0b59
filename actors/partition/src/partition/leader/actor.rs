//! The PartitionLeader's shell: its start, its message loop, and the publication of the high watermark.
//!
//! The high watermark is published before the acknowledgements that depend on it, and never moves back in an epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{Blocking, SharedClock, Stall, Stalls, TaskGuard};
use odeon_log::{Lease, Log, LogWriter};
use odeon_metadata::PartitionImage;
use odeon_model::config::TopicConfig;
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, Offset};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;

use super::hand_over::HandOver;
use super::handle::LeaderHandle;
use super::lost::{DroppedBatches, IN_FLIGHT};
use super::message::{Acks, AppendReply, Appended, Content, LeaderMsg, LeaderStatus};
use super::replicas::Replicas;
use super::restarts::Restarts;
use super::state::{InitialOffsets, LeaderState, Rules};
use crate::partition::batching::{Batcher, Ticket};
use crate::partition::isr::IsrChanger;
use crate::partition::newest::Settings;
use crate::partition::rejected::{BatchId, RejectedBatches};
use crate::partition::summaries::Summaries;
use crate::partition::syncing::IoEvent;
use crate::partition::view::PartitionView;
use crate::partition::write_behind::WriteBehind;
use crate::partition::writing::prepare_durability;
use crate::settings::log_config;

/// The actor. See [`super`].
#[derive(Debug)]
pub(super) struct PartitionLeader;

/// The actor's arguments, which are reused for each restart.
#[derive(Debug, Clone)]
pub struct LeaderArguments {
    /// The partition's log.
    pub log: Log,
    /// The state in remote storage, if the log may lack tiered records.
    pub archived: Option<Arc<Archived>>,
    /// The epoch to lead in.
    pub leader_epoch: LeaderEpoch,
    /// The node's lease counter, which makes each new lease fence the earlier ones.
    pub leases: Arc<AtomicU64>,
    /// This node.
    pub node_id: NodeId,
    /// The partition's metadata when the leader was first started.
    pub partition: Arc<PartitionImage>,
    /// The view that fetches read. It outlives a restart.
    pub view: Arc<PartitionView>,
    /// Sends ISR changes to the controller.
    pub changer: IsrChanger,
    /// The actor's own handle, which [`child`](super::child) sets.
    pub handle: Option<LeaderHandle>,
    /// The recent starts in this epoch.
    pub restarts: Arc<Restarts>,
    /// The planned change of leader in this epoch, if any.
    pub hand_over: HandOver,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
    /// The topic's settings.
    pub config: Arc<TopicConfig>,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// The latest settings, if they have changed. A restarted actor uses them instead of the two fields above.
    pub settings: Settings,
    /// Logs the events that many partitions have together.
    pub summaries: Summaries,
    /// Where writes that keep failing are reported.
    pub stalls: Stalls,
    /// Lets the node's replicas share journal commits and responses.
    pub batcher: Batcher,
    /// The batches that the node has rejected.
    pub rejected: Arc<RejectedBatches>,
    /// The pool for blocking I/O.
    pub blocking: Blocking,
    /// The node's clock.
    pub clock: SharedClock,
}

/// A batch that was staged and not written yet.
#[derive(Debug)]
struct Unwritten {
    id: BatchId,
    acks: Acks,
    ack: PendingAck,
    /// Its bytes and records; `None` for a duplicate or a transaction marker.
    traffic: Option<(u64, u64)>,
}

#[derive(Debug)]
struct PendingAck {
    appended: Appended,
    reply: AppendReply,
}

#[derive(Debug)]
pub(super) struct Leading {
    arguments: LeaderArguments,
    writer: LogWriter,
    decide: LeaderState<PendingAck>,
    unwritten: Vec<Unwritten>,
    /// The oldest ticket of the unwritten batches.
    ticket: Option<Ticket>,
    /// An acknowledgement that is sent after a waiting fetch has had its turn. See [`Leading::publish`].
    deferred_ack: Option<PendingAck>,
    write_behind: WriteBehind,
    maintenance_running: bool,
    /// When the log maintenance that this actor has scheduled is due.
    maintenance_due_at: Option<Duration>,
    /// Whether the `flush.ms` timer is running.
    flush_scheduled: bool,
    /// Deletions that wait for the replicas.
    deletions: Vec<syncing::Deletion>,
    /// Whether the log start offset is being saved.
    is_saving_start: bool,
    /// Administrative changes that wait for the replicas' disks, in offset order.
    barriers: Vec<syncing::Barrier>,
    isr_check_scheduled: bool,
    /// Runs until an announced election expires.
    hand_over_timer: Option<TaskGuard<()>>,
    /// A hand-over that waits until the followers have the log up to this offset.
    awaited_end: Option<(Offset, oneshot::Sender<()>)>,
    /// Whether the last write failed for lack of disk space.
    is_full: bool,
    stall: Stall,
    /// The latest `LogAppendTime` assigned to a batch. It never decreases.
    appended_ms: i64,
    lost: DroppedBatches,
    /// Until this time, a producer's earlier batch may have gone to a previous leader.
    doubtful_until: Duration,
    /// Until this time, a producer's earlier batch may have been held back because the topic was a copy.
    held_until: Duration,
    /// All records from this offset on came from a mirror. Earlier ones may have too.
    mirrored_from: Option<Offset>,
}

mod insync;
mod recovery;
mod syncing;
mod writing;

use insync::{IfAlone, current_partition, resign};
pub use recovery::Archived;
use writing::append_error;

#[ractor::async_trait]
impl Actor for PartitionLeader {
    type Msg = LeaderMsg;
    type State = Leading;
    type Arguments = LeaderArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<LeaderMsg>,
        mut arguments: LeaderArguments,
    ) -> Result<Leading, ActorProcessingErr> {
        // Messages arrive from here on. Earlier changes are read below or requested again.
        if let Some(handle) = &arguments.handle {
            handle.attach(myself.clone());
        }
        if let Some(settings) = arguments.settings.get() {
            (arguments.config, arguments.producer_id_expiration_ms) = settings;
        }
        let now = arguments.clock.monotonic();
        if arguments.restarts.begins(now) {
            resign(&arguments, IfAlone::Continue);
        }
        let incarnation = arguments.leases.fetch_add(1, Ordering::AcqRel);
        let lease = Lease { leader_epoch: arguments.leader_epoch, incarnation };
        let log = arguments.log.clone();
        log.set_config(log_config(&arguments.config, arguments.producer_id_expiration_ms));
        let mut writer = log.take_lease(lease)?;
        prepare_durability(&log, &arguments.config)?;
        if is_planted(Bug::RestartAfterCut) && writer.latest_epoch() == Some(arguments.leader_epoch)
        {
            writer.truncate_to(log.view().flushed())?;
        }
        // The view is new if the replicas' supervisor has restarted, so the log is checked too.
        let has_led = writer.latest_epoch() == Some(arguments.leader_epoch);
        if !has_led {
            recovery::recover(&arguments, &writer).await?;
            recovery::record_election(&arguments, &writer).await?;
        }
        writer.begin_epoch()?;
        // This log now defines the history, so it conflicts with no leader and continues no other replica's log.
        log.set_conflict(None)?;
        writer.continue_from(odeon_log::Provenance::default())?;
        recovery::end_transactions(&arguments, &mut writer)?;
        let offsets = log.view();
        let is_restart = arguments.view.record_leader_start(offsets.log_end()) > 0 || has_led;
        if offsets.log_end() < arguments.view.high_watermark() {
            // Consumers can detect the truncation only in a new leader epoch.
            resign(&arguments, IfAlone::RequestNewEpoch);
            return Err("the log ends below its published high watermark".into());
        }
        let partition = current_partition(&arguments, is_restart);
        let mut replicas = Replicas::new(arguments.node_id, &partition, offsets.log_end(), now);
        if is_restart {
            // The previous incarnation's ISR changes may still be applied.
            replicas.assume_unknown_isr();
            // This makes the followers report their positions again.
            arguments.view.publish_log_end();
            // Its predecessor may have moved the log start and not reported it.
            arguments.view.signal.notify();
        }
        let begins = InitialOffsets {
            log_end: offsets.log_end(),
            flushed: offsets.durable_end(),
            high_watermark: offsets.high_watermark(),
        };
        // A sole replica can have had a predecessor too, before a reassignment.
        let has_peers = arguments.changer.image().brokers().nth(1).is_some();
        let lost = match !is_restart && arguments.leader_epoch > 0 && has_peers {
            true => DroppedBatches::after_election(now),
            false => DroppedBatches::new(is_restart, now),
        };
        let mut leading = Leading {
            doubtful_until: now + IN_FLIGHT * u32::from(is_restart || arguments.leader_epoch > 0),
            stall: arguments.stalls.track(&writing::WRITING),
            decide: LeaderState::new(replicas, Rules::from(&*arguments.config), begins),
            arguments,
            writer,
            unwritten: Vec::new(),
            ticket: None,
            deferred_ack: None,
            write_behind: WriteBehind::new(now),
            maintenance_running: false,
            maintenance_due_at: None,
            flush_scheduled: false,
            deletions: Vec::new(),
            is_saving_start: false,
            barriers: Vec::new(),
            isr_check_scheduled: false,
            hand_over_timer: None,
            awaited_end: None,
            is_full: false,
            appended_ms: 0,
            lost,
            held_until: Duration::ZERO,
            mirrored_from: None,
        };
        leading.resume_hand_over(&myself);
        leading.begin_guards()?;
        leading.publish_replicas();
        leading.publish();
        // Recovery may have left records to sync.
        leading.sync_behind(&myself)?;
        leading.sync(&myself);
        leading.check_isr(&myself);
        Ok(leading)
    }

    async fn handle(
        &self,
        myself: ActorRef<LeaderMsg>,
        message: LeaderMsg,
        state: &mut Leading,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            LeaderMsg::Append { number, ticket, content, reply } => {
                let is_first = state.unwritten.is_empty();
                match *content {
                    Content::Batch(batch, acks, origin) => state.append(batch, acks, origin, reply),
                    Content::Mirror(write) => state.append_mirrored(write, reply),
                }
                if state.ticket.is_none() && !state.unwritten.is_empty() {
                    state.ticket = ticket;
                }
                if is_first {
                    state.begin_write(&myself, number).await?;
                }
            }
            LeaderMsg::Flush => state.flush(&myself).await?,
            LeaderMsg::Sync(IoEvent::Permitted(permit)) => state.run_sync(&myself, permit)?,
            LeaderMsg::Sync(IoEvent::Done(done, _ticket)) => state.synced(&myself, done)?,
            LeaderMsg::Sync(IoEvent::Maintained(maintained)) => {
                state.maintained(&myself, maintained)?
            }
            LeaderMsg::Sync(IoEvent::StartSaved(saved)) => state.start_saved(&myself, saved)?,
            LeaderMsg::Barrier(reply) => state.add_barrier(&myself, reply),
            LeaderMsg::FlushDue => state.flush_due(&myself)?,
            LeaderMsg::DeleteRecords { before_offset, saving, reply } => {
                state.delete_records(&myself, before_offset, saving, reply);
            }
            LeaderMsg::Configure { config, producer_id_expiration_ms } => {
                state.arguments.producer_id_expiration_ms = producer_id_expiration_ms;
                prepare_durability(&state.arguments.log, &config)?;
                state.configure(&myself, config);
                // A higher `min.insync.replicas` may need an isolated follower.
                state.check_isr(&myself);
            }
            LeaderMsg::SetReplicas(partition) => {
                state.decide.set_replicas(&partition);
                state.publish_replicas();
                state.decide.caught_up(partition.partition_epoch);
                state.publish();
                state.check_isr(&myself);
            }
            LeaderMsg::CheckHandOver => {
                state.expire_hand_over(&myself);
                state.publish();
            }
            LeaderMsg::AwaitFollowers(reply) => {
                state.awaited_end = Some((state.arguments.log.view().log_end(), reply));
                state.publish();
            }
            LeaderMsg::Unreachable(follower) => {
                state.decide.set_unreachable(follower);
                state.check_isr(&myself);
            }
            LeaderMsg::Report(follower, report, _ticket) => state.report(&myself, follower, report),
            LeaderMsg::Altered(epoch, altered) => state.altered(&myself, epoch, altered),
            LeaderMsg::CheckIsr => {
                state.isr_check_scheduled = false;
                state.skip_corruption(&myself).await?;
                state.check_isr(&myself);
            }
            LeaderMsg::TieredEnd(end) => state.set_tiered_end(&myself, end).await?,
            LeaderMsg::Maintain => state.maintain(&myself)?,
            LeaderMsg::Status(reply) => {
                let _ = reply.send(state.status());
            }
        }
        if let Some(PendingAck { appended, reply }) = state.deferred_ack.take() {
            tokio::task::yield_now().await;
            let _ = reply.send(Ok(appended));
        }
        Ok(())
    }
}

impl Leading {
    /// Publishes the high watermark and sends the acknowledgements that are due. Fetches are woken last, because Tokio
    /// runs the last woken task first and their responses take longer.
    ///
    /// Waking two tasks together wakes another thread, which takes longer than either response. So with one producer,
    /// one consumer and no followers, the two responses are sent in sequence.
    fn publish(&mut self) {
        // A replica that these wait for may have advanced or left the ISR.
        self.complete_deletions();
        self.release_barriers();
        let mut done: Vec<_> = self.decide.advance().collect();
        let high_watermark = self.decide.high_watermark();
        self.arguments.log.set_copied_to(self.decide.copied_to());
        self.arguments.log.view().set_high_watermark(high_watermark);
        let has_moved = self.arguments.view.move_high_watermark(high_watermark);
        let is_under_min_isr = self.decide.is_under_min_isr();
        self.arguments.view.publish_under_min_isr(is_under_min_isr);
        self.arguments.view.publish_handed_over(self.decide.handed_over_to());
        self.advance_hand_over();
        let is_pair = done.len() == 1 && self.arguments.view.signal.registered() == 1;
        if is_pair
            && !is_under_min_isr
            && self.decide.isr().len() == 1
            && self.deferred_ack.is_none()
        {
            self.deferred_ack = done.pop();
        }
        for PendingAck { appended, reply } in done {
            // The high watermark stands still below `min.insync.replicas`, but a duplicate of a committed batch can
            // still become due. A write above it is a held `acks=1` write, which needs no minimum.
            let outcome = match is_under_min_isr && appended.last_offset < high_watermark {
                true => Err(ErrorCode::NotEnoughReplicasAfterAppend.into()),
                false => Ok(appended),
            };
            let _ = reply.send(outcome);
        }
        if has_moved {
            self.arguments.view.wake_readers();
        }
    }

    fn configure(&mut self, myself: &ActorRef<LeaderMsg>, config: Arc<TopicConfig>) {
        let log = &self.arguments.log;
        log.set_config(log_config(&config, self.arguments.producer_id_expiration_ms));
        self.decide.configure(Rules::from(&*config));
        self.arguments.view.configure(&config);
        if config.tiering != self.arguments.config.tiering {
            // Disabling it moves the log start.
            self.arguments.view.signal.notify();
            self.arguments.view.publish_log_end();
        }
        self.arguments.config = config;
        self.publish();
        self.sync(myself);
        self.schedule_flush(myself);
    }

    fn status(&self) -> LeaderStatus {
        LeaderStatus {
            leader_epoch: self.arguments.leader_epoch,
            isr: self.decide.isr().to_vec(),
            pending_acks: self.decide.pending_acks(),
            producers: self.arguments.log.reader().producers(),
        }
    }
}
