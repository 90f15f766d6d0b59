//! Where a task starts: the slot is checked against the stored position, or created with the publication.

use std::hash::{BuildHasher, RandomState};

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::SnapshotMode;

use super::{BEGIN, Reader, Start};
use crate::catalog;
use crate::connection::{context, has_code, quote};
use crate::position::{Lsn, Position};
use crate::publication::{self, Publication};
use crate::session::Session;
use crate::slot::{self, Slot};

impl Reader {
    /// Checks the slot against the stored position, and sets up the publication.
    pub(super) async fn prepare(
        &self,
        session: &mut Session,
        stored: Option<&Position>,
    ) -> Result<Start> {
        let (options, connector) = (&*self.options, self.task.connector());
        let mode = options.common.snapshot_mode;
        let existing = Slot::read(session, &options.slot).await?;
        if let Some(mismatch) = existing.and_then(|slot| slot.mismatch(options)) {
            return Err(ConnectError::fatal(mismatch));
        }
        let mut slot = slot::take_over(session, &self.task, &options.slot, &self.owner).await?;
        let publication = Publication::read(session, &options.publication).await?;
        let mut resumes = stored
            .is_some_and(|position| mode != SnapshotMode::Always || position.snapshot.is_some());
        if let Some(position) = stored.filter(|_| resumes) {
            let dropped = || format!("publication {} does not exist", quote(&options.publication));
            let gap = slot::gap(options, slot.as_ref(), position, self.server.lsn);
            if let Some(cause) = gap.or_else(|| publication.is_none().then(dropped)) {
                if !matches!(mode, SnapshotMode::WhenNeeded | SnapshotMode::Always) {
                    return Err(slot::gap_error(position, &cause));
                }
                tracing::warn!(
                    connector,
                    cause,
                    "changes may be lost; taking a new snapshot, which shows no deletes"
                );
                resumes = false;
            }
        }

        let tables = catalog::tables(session, None).await?;
        let plan = publication::plan(options, &self.server, publication.as_ref(), &tables);
        if let Some(statement) = plan.map_err(|error| ConnectError::fatal(error.message))? {
            tracing::info!(connector, ?statement, "setting up the publication");
            let result = session.query(&statement).await;
            let result =
                result.map_err(|error| context("failed to set up the publication", &error));
            // Another connector may have created the same publication at the same time.
            result.map_err(|error| {
                match ["42710", "23505"].iter().any(|code| has_code(&error, code)) {
                    true => ConnectError::retriable(error),
                    false => error,
                }
            })?;
        }
        if resumes {
            return Ok(Start::Stored);
        }
        // A slot cannot be read from a time before its publication existed.
        let is_unusable = |slot: &mut Slot| {
            slot.invalidation.is_some() || (publication.is_none() && mode == SnapshotMode::NoData)
        };
        if slot.take_if(is_unusable).is_some() {
            tracing::warn!(
                connector,
                slot = options.slot,
                "replacing a replication slot that cannot be read"
            );
            slot::remove(session, &options.slot).await?;
        }
        let slot = slot.and_then(|slot| slot.confirmed);
        Ok(Start::New { slot })
    }

    /// Returns where streaming starts. With `takes_snapshot`, the session is left in a transaction that sees exactly
    /// the changes before that.
    pub(super) async fn begin(
        &self,
        session: &mut Session,
        slot: Option<Lsn>,
        takes_snapshot: bool,
    ) -> Result<Lsn> {
        if takes_snapshot {
            session.query(BEGIN).await?;
        }
        self.task.set_progress(
            "creating the replication slot, which waits for running transactions to end",
        );
        let lsn = match slot {
            _ if !self.options.streams() => self.server.lsn,
            None => slot::create(session, &self.options, takes_snapshot).await?,
            Some(confirmed) if !takes_snapshot => confirmed,
            Some(_) => {
                let name = format!("odeon_snapshot_{:016x}", RandomState::new().hash_one(0));
                slot::snapshot_beside(session, &name).await?
            }
        };
        self.task.set_progress("");
        Ok(lsn)
    }
}
