//! The leader of a mirror's copy: it appends the mirror's batches, and holds back every other writer.
//!
//! The topic's state is read from the node's metadata for each write. So once a write has seen a state, no later one
//! sees an earlier state, also after a restart of the actor.

use odeon_kernel::sim::{Bug, is_planted};
use odeon_log::LogError;
use odeon_metadata::ConfigResource;
use odeon_model::ErrorCode;
use odeon_records::PreparedBatch;
use tokio::sync::oneshot;

use super::{LeaderArguments, Leading, PendingAck, Unwritten, refusal};
use crate::partition::leader::lost::PIPELINED;
use crate::partition::leader::message::{Acks, AppendError, AppendReply, Appended, Origin};
use crate::partition::leader::mirror::{MirrorWrite, is_local_producer};
use crate::partition::rejected::BatchId;

impl LeaderArguments {
    /// Whether only a mirror may move the log's end.
    pub(super) fn is_copy(&self) -> bool {
        self.changer.image().is_mirror_copy(&self.view.topic)
    }
}

impl Leading {
    /// Stages a mirror's write. The reply waits until the whole log is committed, also if nothing was staged.
    pub(super) fn append_mirrored(&mut self, write: MirrorWrite, mut reply: AppendReply) {
        if let Err(error) = self.admit_mirrored(&write) {
            let _ = reply.send(Err(error));
            return;
        }
        let start = self.writer.staged_end();
        let is_misplaced = write.append.expected_end.is_some_and(|end| end != start);
        let counts = write.batches.iter().map(|batch| batch.header().record_count.unsigned_abs());
        let traffic = (write.size_bytes() as u64, counts.map(u64::from).sum());
        if !is_misplaced && let Err(error) = self.stage_mirrored(write) {
            // The batches before the failure are written, without an acknowledgement.
            let _ = std::mem::replace(&mut reply, oneshot::channel().0).send(Err(refusal(&error)));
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

    /// Returns the reply to a batch that must not be written because the topic is a copy, or `None` to write it.
    pub(super) fn hold_back(
        &mut self,
        batch: &PreparedBatch,
        origin: Origin,
    ) -> Option<Result<Appended, AppendError>> {
        if !self.arguments.is_copy() || is_planted(Bug::UnfencedCopy) {
            return None;
        }
        let header = batch.header();
        if !matches!(origin, Origin::Marker { .. }) {
            self.lose(header.into());
            self.held_until = self.arguments.clock.monotonic() + PIPELINED;
        } else if !self.writer.is_in_transaction(header.producer_id) {
            // The transaction has no records here. The log will not fence its late batches, so their guards must.
            let skipped = self.begin_guards().map(|()| Appended {
                base_offset: -1,
                last_offset: -1,
                log_append_time_ms: -1,
                log_start_offset: self.arguments.log.view().log_start(),
                duplicate: true,
            });
            return Some(skipped.map_err(|error| refusal(&error)));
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
