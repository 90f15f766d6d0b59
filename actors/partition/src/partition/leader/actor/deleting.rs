//! DeleteRecords: the log start moves here immediately, and the response waits until the new start is durable on every
//! replica that could become the leader.

use odeon_log::LogError;
use odeon_model::{ErrorCode, Offset};
use ractor::ActorRef;
use tokio::sync::oneshot;

use super::{LeaderMsg, Leading};
use crate::partition::{log_error_code, syncing};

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
}
