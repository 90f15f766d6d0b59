//! The leader's append path: batches are staged as they arrive, and written together.
//!
//! - Offsets follow the order of arrival. No batch is acknowledged before it is written.
//! - A client's batch can open a transaction in this partition only with a valid verification guard (KIP-890).
//! - The leader of a mirror's copy appends the mirror's batches, and holds back every other writer. The topic's state
//!   is read from the node's metadata for each write. So once a write has seen a state, no later one sees an earlier
//!   state, also after a restart of the actor.

use std::time::Duration;

use odeon_kernel::StallKind;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_log::{Deferral, LogError, Staged};
use odeon_metadata::ConfigResource;
use odeon_model::{ErrorCode, Offset, ProducerId};
use odeon_records::{PreparedBatch, TimestampType};
use ractor::ActorRef;
use tokio::sync::oneshot;

use super::{LeaderArguments, Leading, PendingAck, Unwritten};
use crate::partition::guards::{EPOCH_PER_TRANSACTION, GuardStatus};
use crate::partition::leader::lost::PIPELINED;
use crate::partition::leader::message::{
    Acks, AppendError, AppendReply, Appended, LeaderMsg, Origin,
};
use crate::partition::leader::mirror::{MirrorWrite, is_local_producer};
use crate::partition::log_error_code;
use crate::partition::rejected::{BatchId, FirstBatch};
use crate::partition::summaries::Event;
use crate::partition::writing::write;

/// The stall of a leader that cannot append.
pub(super) static WRITING: StallKind = StallKind {
    symptom: "cannot write producers' records to a partition",
    remedy: "Free space if the disk is full, or reassign the partition.",
};
/// The stall ends if no producer has tried for this long.
const STALL_LAPSE: Duration = Duration::from_secs(60);

impl From<Origin> for odeon_log::Origin {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Client => Self::Client,
            Origin::Verified(_) => Self::Verified,
            Origin::Marker { transaction_version }
                if transaction_version >= EPOCH_PER_TRANSACTION =>
            {
                Self::BumpedMarker
            }
            Origin::Coordinator | Origin::AtOffset(_) | Origin::Marker { .. } => Self::Coordinator,
        }
    }
}

impl LeaderArguments {
    /// Whether only a mirror may move the log's end.
    pub(super) fn is_copy(&self) -> bool {
        self.changer.image().is_mirror_copy(&self.view.topic)
    }
}

impl Leading {
    pub(super) fn append(
        &mut self,
        mut batch: PreparedBatch,
        acks: Acks,
        origin: Origin,
        reply: AppendReply,
    ) {
        if let Some(outcome) = self.hold_back(&batch, origin) {
            let _ = reply.send(outcome);
            return;
        }
        let id = BatchId::from(batch.header());
        if self.arguments.view.is_closed() {
            self.lose(id);
            let _ = reply.send(Err(ErrorCode::NotLeaderOrFollower.into()));
            return;
        }
        // A coordinator cannot undo its state change, so its batch waits for the ISR to grow instead of failing.
        let must_wait = matches!(origin, Origin::Coordinator);
        if let Err(code) = self.decide.admit(acks)
            && !must_wait
        {
            // The ISR may grow before the next pipelined batch arrives.
            self.lose(id);
            let _ = reply.send(Err(code.into()));
            return;
        }
        if matches!(origin, Origin::Client | Origin::Verified(_)) && !self.is_in_order(id) {
            let _ = reply.send(Err(ErrorCode::NotLeaderOrFollower.into()));
            return;
        }
        let is_stamped = self.stamp(&mut batch);
        let is_marker = matches!(origin, Origin::Marker { .. });
        let records = batch.header().record_count.unsigned_abs();
        let traffic = (batch.size_bytes() as u64, u64::from(records));
        let staged = match self.stage(batch, origin) {
            Ok(staged) => staged,
            Err(error) => {
                if error.code.is_retriable() {
                    self.note_rejected(id);
                }
                let _ = reply.send(Err(error));
                return;
            }
        };
        self.lost.staged(id.producer_id);
        let appended = Appended {
            base_offset: staged.base_offset,
            last_offset: staged.last_offset,
            log_append_time_ms: if is_stamped { staged.max_timestamp } else { -1 },
            log_start_offset: self.arguments.log.view().log_start(),
            duplicate: staged.duplicate,
        };
        self.unwritten.push(Unwritten {
            id,
            acks,
            ack: PendingAck { appended, reply },
            traffic: (!is_marker && !staged.duplicate).then_some(traffic),
        });
    }

    /// Returns `false` if the log would accept a batch only because it does not know the producer, although an earlier
    /// batch may still be retried.
    fn is_in_order(&self, batch: BatchId) -> bool {
        if batch.producer_id < 0 || self.writer.knows_producer(batch.producer_id) {
            return true;
        }
        let (arguments, now) = (&self.arguments, self.arguments.clock.monotonic());
        // A copy holds back every producer of every partition, which can be more than `rejected` remembers.
        if batch.sequence > 0 && now < self.held_until {
            self.note_rejected(batch);
            return false;
        }
        let first = FirstBatch {
            topic: &arguments.view.topic,
            topic_id: arguments.view.topic_id,
            partition: arguments.view.partition,
            batch,
            is_doubtful: now < self.doubtful_until || self.writer.staged_end() == 0,
            expiration: Duration::from_millis(
                arguments.log.config().producer_id_expiration_ms.unsigned_abs(),
            ),
        };
        arguments.rejected.admits(first, now)
    }

    /// Records that a batch was dropped, and that its producer will retry it.
    fn lose(&mut self, batch: BatchId) {
        self.lost.lose(batch.producer_id, batch.sequence);
        self.note_rejected(batch);
    }

    fn note_rejected(&self, batch: BatchId) {
        let (view, now) = (&self.arguments.view, self.arguments.clock.monotonic());
        self.arguments.rejected.note(&view.topic, view.partition, batch, now);
    }

    /// Writes the first staged batch, which came from the append with this number. If more appends are queued,
    /// `Flush` follows them, so that all share one write.
    pub(super) async fn begin_write(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        number: u32,
    ) -> Result<(), LogError> {
        let handle = self.arguments.handle.as_ref();
        if self.unwritten.is_empty() {
            return Ok(());
        }
        if handle.is_some_and(|handle| handle.is_latest(number)) {
            return self.flush(myself).await;
        }
        let _ = myself.cast(LeaderMsg::Flush);
        Ok(())
    }

    /// Returns whether the batch uses `LogAppendTime`. That time was set before the order of batches was known, so it
    /// is raised here if an earlier batch has a later one.
    fn stamp(&mut self, batch: &mut PreparedBatch) -> bool {
        let is_stamped = batch.header().timestamp_type() == TimestampType::LogAppendTime;
        if is_stamped && batch.header().max_timestamp < self.appended_ms {
            batch.set_log_append_time(self.appended_ms);
        }
        if is_stamped {
            self.appended_ms = batch.header().max_timestamp;
        }
        is_stamped
    }

    pub(super) async fn flush(&mut self, myself: &ActorRef<LeaderMsg>) -> Result<(), LogError> {
        // Held until the sync is queued, so that the next journal commit waits for this partition (see `batching`).
        let _ticket = self.ticket.take();
        let unwritten = std::mem::take(&mut self.unwritten);
        let (blocking, clock) = (self.arguments.blocking, &self.arguments.clock);
        // A deferred append is only in this process's memory. `acks=1` is acknowledged before the sync, and must
        // survive a crash of the process.
        let deferral = match unwritten.iter().any(|one| one.acks != Acks::All) {
            true => Deferral::Forbidden,
            false => Deferral::Allowed,
        };
        let written = match write(&mut self.writer, deferral, blocking, clock).await {
            Ok(written) => written,
            Err(error) => return self.failed_write(myself, unwritten, error),
        };
        if std::mem::take(&mut self.is_full) {
            self.stall.clear();
            let partition = self.arguments.log.partition();
            tracing::debug!(%partition, "partition accepts writes again");
            let event = Event::Info("partitions accept writes again");
            self.arguments.summaries.note(event, partition);
        }
        self.complete_write(written.log_end, unwritten);
        self.sync_behind(myself)?;
        self.sync(myself);
        self.schedule_flush(myself);
        self.schedule_lag_check(myself);
        Ok(())
    }

    /// Publishes the new log end, and acknowledges the written batches or makes them wait for the high watermark.
    fn complete_write(&mut self, log_end: Offset, batches: Vec<Unwritten>) {
        let now = self.arguments.clock.monotonic();
        self.decide.written(log_end, now);
        self.arguments.view.publish_log_end();
        for Unwritten { acks, ack, traffic, .. } in batches {
            if let Some((bytes, records)) = traffic {
                self.arguments.view.traffic.written(bytes, records);
            }
            match acks {
                Acks::All => self.decide.wait(ack.appended.last_offset, ack),
                Acks::None | Acks::Leader => {
                    if let Some(ack) = self.decide.acknowledge(ack.appended.last_offset, ack) {
                        let _ = ack.reply.send(Ok(ack.appended));
                    }
                }
            }
        }
        self.publish();
    }

    /// Handles a failed write. A failed directory or a fenced lease fails the actor. Any other error, such as a full
    /// disk, rejects only the unwritten batches, and the leader resigns if enough other replicas are in sync.
    fn failed_write(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        unwritten: Vec<Unwritten>,
        error: LogError,
    ) -> Result<(), LogError> {
        if !self.is_full {
            // Logged only once, because the server's log may be on the same disk.
            tracing::error!(partition = %self.arguments.log.partition(), %error, "leader failed to write to its log");
        }
        let rejection = append_error(&error);
        let is_fatal = error.takes_dir_offline() || matches!(error, LogError::Fenced { .. });
        // The first batches may have been written. After fencing or a directory failure, the outcome is unknown.
        let log_end = self.arguments.log.view().log_end();
        let is_written = |one: &Unwritten| {
            // A duplicate's original may still be deferred.
            let is_doubtful = one.ack.appended.duplicate && one.acks != Acks::All;
            !is_fatal && !is_doubtful && one.ack.appended.last_offset < log_end
        };
        let (written, failed) = unwritten.into_iter().partition(is_written);
        for Unwritten { id, ack, .. } in failed {
            self.lose(id);
            let _ = ack.reply.send(Err(rejection.clone()));
        }
        if is_fatal {
            self.fail_pending_acks(&rejection);
            return Err(error);
        }
        self.correct_guards();
        self.complete_write(log_end, written);
        self.sync(myself);
        self.is_full = true;
        self.stall.fail(self.arguments.log.partition(), error);
        self.stall.lapse_after(STALL_LAPSE);
        self.check_isr(myself);
        Ok(())
    }

    pub(super) fn fail_pending_acks(&mut self, rejection: &AppendError) {
        for ack in self.decide.abandon() {
            let _ = ack.reply.send(Err(rejection.clone()));
        }
    }

    fn stage(&mut self, batch: PreparedBatch, origin: Origin) -> Result<Staged, AppendError> {
        if matches!(origin, Origin::AtOffset(offset) if offset != self.writer.staged_end())
            && !is_planted(Bug::UnconditionalAppend)
        {
            return Err(ErrorCode::OffsetOutOfRange.into());
        }
        match batch.header().is_transactional() {
            true => self.stage_transactional(batch, origin),
            false => self.stage_as(batch, origin.into()),
        }
    }

    fn stage_as(
        &mut self,
        batch: PreparedBatch,
        origin: odeon_log::Origin,
    ) -> Result<Staged, AppendError> {
        self.writer.stage(batch, origin).map_err(|error| {
            let now = self.arguments.clock.monotonic();
            match self.lost.explains(&error, now) {
                true => ErrorCode::NotLeaderOrFollower.into(),
                false => append_error(&error),
            }
        })
    }

    fn stage_transactional(
        &mut self,
        batch: PreparedBatch,
        origin: Origin,
    ) -> Result<Staged, AppendError> {
        let header = *batch.header();
        let log_origin = match origin {
            Origin::Verified(guard) => match self.arguments.view.guards().check(guard, &header) {
                GuardStatus::Valid => odeon_log::Origin::Verified,
                GuardStatus::Stale => odeon_log::Origin::Client,
                GuardStatus::Unknown => return Err(ErrorCode::NotLeaderOrFollower.into()),
            },
            origin => origin.into(),
        };
        let staged = self.stage_as(batch, log_origin)?;
        if !staged.duplicate {
            let version = match origin {
                Origin::Marker { transaction_version } => transaction_version,
                _ => 0,
            };
            let mut guards = self.arguments.view.guards();
            match header.is_control() {
                true => guards.ended(&header, version),
                false => guards.staged(&header),
            }
        }
        Ok(staged)
    }

    /// Initializes the verification guards from the log's producer state.
    pub(super) fn begin_guards(&self) -> Result<(), LogError> {
        let known = self.writer.producers()?;
        self.arguments.view.guards().begin(&known);
        Ok(())
    }

    /// Updates the guards after the log has expired a producer or discarded a staged batch.
    pub(super) fn correct_guards(&self) {
        let has_producers = !self.arguments.view.guards().is_empty();
        if has_producers && let Ok(known) = self.writer.producers() {
            self.arguments.view.guards().correct(&known);
        }
    }

    /// Stages a mirror's write. The reply waits until the whole log is committed, also if nothing was staged.
    pub(super) fn append_mirrored(&mut self, write: MirrorWrite, mut reply: AppendReply) {
        if let Err(error) = self.admit_mirrored(&write) {
            let _ = reply.send(Err(error));
            return;
        }
        let start = self.writer.staged_end();
        self.mirrored_from.get_or_insert(start);
        let is_misplaced = write.append.expected_end.is_some_and(|end| end != start);
        let counts = write.batches.iter().map(|batch| batch.header().record_count.unsigned_abs());
        let traffic = (write.size_bytes() as u64, counts.map(u64::from).sum());
        if !is_misplaced && let Err(error) = self.stage_mirrored(write) {
            // The batches before the failure are written, without an acknowledgement.
            let _ =
                std::mem::replace(&mut reply, oneshot::channel().0).send(Err(append_error(&error)));
        }
        let end = self.writer.staged_end();
        let appended = Appended {
            base_offset: end,
            last_offset: end - 1,
            log_append_time_ms: -1,
            log_start_offset: self.arguments.log.view().log_start(),
            duplicate: is_misplaced,
        };
        self.unwritten.push(Unwritten {
            id: BatchId::NONE,
            acks: Acks::All,
            ack: PendingAck { appended, reply },
            traffic: (end > start).then_some(traffic),
        });
    }

    fn admit_mirrored(&self, write: &MirrorWrite) -> Result<(), AppendError> {
        let (image, view) = (self.arguments.changer.image(), &self.arguments.view);
        // A replaced leader must not confirm a state that its successor may not know yet.
        let partition = image.partition_by_id(view.topic_id, view.partition);
        if partition.is_none_or(|partition| partition.leader_epoch != view.leader_epoch) {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        write.check_topic(&image, &ConfigResource::topic(view.topic.clone()))?;
        Ok(self.decide.admit(Acks::All)?)
    }

    fn stage_mirrored(&mut self, write: MirrorWrite) -> Result<(), LogError> {
        self.writer.shed_producers(|| true)?;
        for batch in write.batches {
            self.writer.stage_mirrored(batch)?;
        }
        self.writer.advance_to(write.append.advance_to)
    }

    /// Whether a mirror has brought the open transaction of one of this cluster's producers. Its marker comes from the
    /// mirror too. A local marker belongs to a later transaction of that producer.
    fn is_copied_back(&self, id: ProducerId) -> bool {
        let first = || self.writer.producers().ok()?.get(id)?.current_txn_first_offset;
        is_local_producer(&self.arguments.changer.image(), id)
            && self.mirrored_from.is_some_and(|from| first() >= Some(from))
    }

    /// Returns the reply to a batch that must not be written because the topic is a copy, or `None` to write it.
    fn hold_back(
        &mut self,
        batch: &PreparedBatch,
        origin: Origin,
    ) -> Option<Result<Appended, AppendError>> {
        if !self.arguments.is_copy() || is_planted(Bug::UnfencedCopy) {
            self.mirrored_from = None;
            return None;
        }
        let header = batch.header();
        if !matches!(origin, Origin::Marker { .. }) {
            self.lose(header.into());
            self.held_until = self.arguments.clock.monotonic() + PIPELINED;
        } else if !self.writer.is_in_transaction(header.producer_id)
            || self.is_copied_back(header.producer_id)
        {
            // The transaction has no records here. The log will not fence its late batches, so their guards must.
            let skipped = self.begin_guards().map(|()| Appended {
                base_offset: -1,
                last_offset: -1,
                log_append_time_ms: -1,
                log_start_offset: self.arguments.log.view().log_start(),
                duplicate: true,
            });
            return Some(skipped.map_err(|error| append_error(&error)));
        } else if is_local_producer(&self.arguments.changer.image(), header.producer_id) {
            // The transaction began just before a take-over. The log has diverged already, and the commit must hold.
            return None;
        }
        let message = "The topic is a mirror's copy. It accepts writes after `odeon mirror promote` or `failover`.";
        Some(Err(AppendError {
            code: ErrorCode::NotEnoughReplicas,
            message: Some(message.to_owned()),
        }))
    }
}

pub(super) fn append_error(error: &LogError) -> AppendError {
    AppendError { code: log_error_code(error), message: Some(error.to_string()) }
}
