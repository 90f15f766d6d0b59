//! Stages batches, and keeps the verification guards (KIP-890) consistent with the log.
//!
//! A client's batch can open a transaction in this partition only with a valid guard.

use odeon_kernel::sim::{Bug, is_planted};
use odeon_log::{LogError, Staged};
use odeon_model::ErrorCode;
use odeon_records::PreparedBatch;

use super::{Leading, refusal};
use crate::partition::guards::{EPOCH_A_TRANSACTION, Worth};
use crate::partition::leader::message::{AppendError, Origin};

impl From<Origin> for odeon_log::Origin {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Client => Self::Client,
            Origin::Verified(_) => Self::Verified,
            Origin::Marker { transaction_version }
                if transaction_version >= EPOCH_A_TRANSACTION =>
            {
                Self::BumpedMarker
            }
            Origin::Coordinator | Origin::AtOffset(_) | Origin::Marker { .. } => Self::Coordinator,
        }
    }
}

impl Leading {
    pub(super) fn stage(
        &mut self,
        batch: PreparedBatch,
        origin: Origin,
    ) -> Result<Staged, AppendError> {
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
                false => refusal(&error),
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
            Origin::Verified(guard) => match self.arguments.view.guards().judge(guard, &header) {
                Worth::Valid => odeon_log::Origin::Verified,
                Worth::Void => odeon_log::Origin::Client,
                Worth::Unknown => return Err(ErrorCode::NotLeaderOrFollower.into()),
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
}
