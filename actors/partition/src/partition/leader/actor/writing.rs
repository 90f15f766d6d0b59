//! The leader's append path: batches are staged as they arrive, and written together.
//!
//! Offsets follow the order of arrival. No batch is acknowledged before it is written.

use std::time::Duration;

use odeon_kernel::StallKind;
use odeon_log::{Deferral, LogError};
use odeon_model::{ErrorCode, Offset};
use odeon_records::{PreparedBatch, TimestampType};
use ractor::ActorRef;

use super::{Leading, PendingAck, Unwritten};
use crate::partition::leader::message::{
    Acks, AppendError, AppendReply, Appended, LeaderMsg, Origin,
};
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
        if matches!(origin, Origin::Client | Origin::Verified(_)) && !self.is_in_turn(id) {
            let _ = reply.send(Err(ErrorCode::NotLeaderOrFollower.into()));
            return;
        }
        let is_stamped = self.stamp(&mut batch);
        let is_marker = matches!(origin, Origin::Marker { .. });
        let records = batch.header().record_count.unsigned_abs();
        let traffic = (batch.size_bytes() as u64, u64::from(records));
        let staged = match self.stage(batch, origin) {
            Ok(staged) => staged,
            Err(refusal) => {
                if refusal.code.is_retriable() {
                    self.note_rejected(id);
                }
                let _ = reply.send(Err(refusal));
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
    fn is_in_turn(&self, batch: BatchId) -> bool {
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
    pub(super) fn lose(&mut self, batch: BatchId) {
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
        let _ticket = self.ticket.take();
        let unwritten = std::mem::take(&mut self.unwritten);
        let (blocking, clock) = (self.arguments.blocking, &self.arguments.clock);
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
        let refusal = refusal(&error);
        let is_fatal = error.takes_dir_offline() || matches!(error, LogError::Fenced { .. });
        // The first batches may have been written. After fencing or a directory failure, the outcome is unknown.
        let log_end = self.arguments.log.view().log_end();
        let is_written = |one: &Unwritten| {
            // A duplicate's original may still be deferred.
            let is_doubtful = one.ack.appended.duplicate && one.acks != Acks::All;
            !is_fatal && !is_doubtful && one.ack.appended.last_offset < log_end
        };
        let (written, refused) = unwritten.into_iter().partition(is_written);
        for Unwritten { id, ack, .. } in refused {
            self.lose(id);
            let _ = ack.reply.send(Err(refusal.clone()));
        }
        if is_fatal {
            self.fail_pending_acks(&refusal);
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

    pub(super) fn fail_pending_acks(&mut self, refusal: &AppendError) {
        for ack in self.decide.abandon() {
            let _ = ack.reply.send(Err(refusal.clone()));
        }
    }
}

pub(super) fn refusal(error: &LogError) -> AppendError {
    AppendError { code: log_error_code(error), message: Some(error.to_string()) }
}
