//! Where a task starts: the slot is checked against the stored position, or created with the publication.

use std::hash::{BuildHasher, RandomState};

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::SnapshotMode;

use super::{BEGIN, Reader};

use crate::connection::{context, quote};
use crate::history::History;
use crate::layout::Layout;
use crate::position::{Lsn, Position};
use crate::publication::{self, creation};
use crate::session::Session;
use crate::slot::{self, Slot};
use crate::{unpublished, witness};

/// Where a task starts.
#[derive(Debug)]
pub(crate) enum Start {
    /// At the stored position, which may be inside a snapshot.
    Stored,
    /// The same, if the log between the slot and that position is the one that was read.
    Unverified { slot: Lsn },
    /// Nowhere, for a cause that must be stored because later writes would hide it.
    Gap(String),
    /// At the present, or at the slot's position if there is a slot and no snapshot is taken.
    New { slot: Option<Lsn> },
}

impl Reader {
    /// Checks the slot against the stored position, and sets up the publication.
    pub(super) async fn prepare(
        &mut self,
        session: &mut Session,
        stored: Option<&Position>,
    ) -> Result<Start> {
        let mut slot = self.claim_slot(session).await?;
        let history = self.history.insert(History::read(session).await?);
        let (options, connector) = (&*self.options, self.task.connector());
        let mode = options.common.snapshot_mode;
        let layout = Layout::read(session, options).await?;
        let publication = &layout.publication;
        let mut resumes = stored
            .is_some_and(|position| mode != SnapshotMode::Always || position.snapshot.is_some());
        if let Some(position) = stored.filter(|_| resumes) {
            let dropped = || format!("publication {} does not exist", quote(&options.publication));
            let (end, reach) = (self.server.lsn, position.reach());
            let is_behind = end < reach
                && position.timeline.as_ref().is_none_or(|read| history.has_system_of(read));
            // After a crash, a standby accepts connections before it has replayed what it had sent.
            if is_behind && self.server.is_standby && slot.is_some() && position.gap.is_none() {
                return Err(ConnectError::retriable(format!(
                    "waiting for the standby, which has replayed its log up to {end}, to reach the position {reach}"
                )));
            }
            let gap = position
                .gap
                .clone()
                .or_else(|| slot::gap(options, slot.as_ref(), position, history, end));
            if let Some(cause) = gap.or_else(|| publication.is_none().then(dropped)) {
                // Another system or timeline is recognised at every start, and the right server may come back.
                let is_restored = is_behind
                    && !self.server.is_standby
                    && position
                        .timeline
                        .as_ref()
                        .map_or(slot.is_some(), |read| history.divergence(read, reach).is_none());
                match (self.accepts_gap(&cause), is_restored && position.gap.is_none()) {
                    (true, _) => resumes = false,
                    (false, true) => return Ok(Start::Gap(cause)),
                    (false, false) => return Err(slot::gap_error(position, &cause)),
                }
            }
        }
        for name in self.inventory.mark_unpublished(&layout) {
            self.problems().mark_incomplete(Some(&name.id()), unpublished::INTERRUPTED);
        }
        match publication {
            Some(_) => _ = Box::pin(unpublished::publish(self, session, &layout)).await?,
            None => self.create_publication(session, &layout).await?,
        }
        if resumes {
            let slot = slot.and_then(|slot| slot.confirmed).unwrap_or_default();
            return Ok(Start::Unverified { slot });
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

    /// Whether a new snapshot follows a gap. The gap is then reported.
    fn accepts_gap(&self, cause: &str) -> bool {
        let accepts = matches!(
            self.options.common.snapshot_mode,
            SnapshotMode::WhenNeeded | SnapshotMode::Always
        );
        if accepts {
            self.problems().mark_incomplete(None, cause);
        }
        accepts
    }

    /// Resolves [`Start::Unverified`], which can take as long as the server needs to decode its log.
    pub(super) async fn verify(&self, session: &mut Session, start: Start) -> Result<Start> {
        let Start::Unverified { slot } = start else {
            return Ok(start);
        };
        let is_same = witness::matches(self, slot).await?;
        slot::take_over(session, &self.task, &self.options.slot, &self.owner).await?;
        let cause = "the server's log has other transactions than the connector has read, so it was restored";
        Ok(if is_same {
            Start::Stored
        } else if self.accepts_gap(cause) {
            Start::New { slot: Some(slot) }
        } else {
            Start::Gap(cause.to_owned())
        })
    }

    /// Returns the gap's error. The worker commits the batch before it handles that.
    pub(super) async fn store_gap(&mut self, cause: String) -> Result<()> {
        let error = slot::gap_error(&self.position, &cause);
        // The position keeps its own timeline.
        (self.position.gap, self.history) = (Some(cause), None);
        self.flush().await?;
        Err(error)
    }

    /// The slot, once no other session uses it.
    async fn claim_slot(&self, session: &mut Session) -> Result<Option<Slot>> {
        let (options, name) = (&*self.options, &self.options.slot);
        let existing = Slot::read(session, name).await?;
        if let Some(mismatch) = existing.as_ref().and_then(|slot| slot.mismatch(options)) {
            return Err(ConnectError::fatal(mismatch));
        }
        if self.server.is_standby && existing.is_some_and(|slot| slot.is_copy) {
            return Err(ConnectError::retriable(format!(
                "replication slot {name} is a standby's copy, which cannot be read until the server is promoted"
            )));
        }
        let slot = slot::take_over(session, &self.task, name, &self.owner).await?;
        if !options.slot_failover || self.server.is_standby {
            return Ok(slot);
        }
        if slot.as_ref().is_some_and(|slot| !slot.has_failover && slot.invalidation.is_none()) {
            slot::enable_failover(session, name).await?;
        }
        if !self.server.waits_for_standbys {
            tracing::warn!(
                connector = self.task.connector(),
                "slot.failover is set, but not the server's synchronized_standby_slots; the connector may read changes \
                 that a standby lacks, and then needs a new snapshot after a failover"
            );
        }
        Ok(slot)
    }

    async fn create_publication(&self, session: &mut Session, layout: &Layout) -> Result<()> {
        let statement = creation::statement(&self.options, &self.server, &layout.tables)
            .map_err(|error| ConnectError::fatal(error.message))?;
        tracing::info!(connector = self.task.connector(), ?statement, "setting up the publication");
        let Err(error) = session.query(&statement).await else {
            return Ok(());
        };
        let error = context("failed to set up the publication", &error);
        Err(if publication::is_outdated(&error) { ConnectError::retriable(error) } else { error })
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
