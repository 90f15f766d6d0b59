//! A coordinator's write path. The decisions made during one append become the next append. A reply waits until the
//! records of its decision, and of all earlier ones, are committed.

use std::fmt;
use std::sync::Arc;

use odeon_kernel::TaskGuard;
use odeon_model::Offset;

use super::log::{CoordinatorLog, CoordinatorLogError, Entry, encode_batches};
use crate::shell::{Ledger, Ticket};

/// An action that waits for a commit, such as sending a reply.
pub(crate) type Release = Box<dyn FnOnce() + Send>;

/// The result of an append.
#[derive(Debug)]
pub(crate) struct Appended {
    ticket: Ticket,
    result: Result<Offset, CoordinatorLogError>,
}

/// A coordinator's uncommitted decisions, and its log.
pub(crate) struct Journal {
    log: Arc<dyn CoordinatorLog>,
    ledger: Ledger<Entry, Vec<Release>>,
    flush_is_due: bool,
    appending: Option<TaskGuard<()>>,
}

impl Journal {
    pub(crate) fn new(log: Arc<dyn CoordinatorLog>) -> Self {
        Self { log, ledger: Ledger::default(), flush_is_due: false, appending: None }
    }

    /// Stages a decision's entries, and the actions to run once they are committed.
    ///
    /// `flush` is called when an append is due. It sends the coordinator a message to call [`Journal::append`], and
    /// returns whether it was sent. The message follows all queued requests, so they share the append.
    pub(crate) fn keep(
        &mut self,
        entries: Vec<Entry>,
        releases: Vec<Release>,
        flush: impl FnOnce() -> bool,
    ) {
        if !(entries.is_empty() && releases.is_empty()) {
            release(self.ledger.stage(entries, releases));
        }
        if self.ledger.has_staged() && self.ledger.in_flight() == 0 && !self.flush_is_due {
            self.flush_is_due = flush();
        }
    }

    /// Appends the staged entries, and passes the result to `done`, for [`Journal::committed`]. Only one append is in
    /// flight, so that no record is written after a failed one on which it depends.
    pub(crate) fn append(
        &mut self,
        wall_ms: i64,
        max_batch_bytes: usize,
        done: impl FnOnce(Appended) + Send + 'static,
    ) -> Result<(), CoordinatorLogError> {
        self.flush_is_due = false;
        if self.ledger.in_flight() > 0 {
            return Ok(());
        }
        let Some(batch) = self.ledger.take_batch() else {
            return Ok(());
        };
        let batches = encode_batches(&batch.records, wall_ms, max_batch_bytes)?;
        let appending = self.log.append(batches);
        self.appending = Some(TaskGuard::spawn(async move {
            done(Appended { ticket: batch.ticket, result: appending.await });
        }));
        Ok(())
    }

    /// Runs the actions that waited for an append.
    ///
    /// # Errors
    /// The append failed, or its outcome is unknown. The coordinator's state is then invalid, and the replies are never
    /// sent.
    pub(crate) fn committed(&mut self, appended: Appended) -> Result<(), CoordinatorLogError> {
        let offset = u64::try_from(appended.result?)
            .map_err(|_| CoordinatorLogError::Failed("the append returned no offset".to_owned()))?;
        self.ledger.appended(appended.ticket, offset);
        for releases in self.ledger.committed(offset).replies {
            release(Some(releases));
        }
        Ok(())
    }
}

fn release(releases: Option<Vec<Release>>) {
    for release in releases.into_iter().flatten() {
        release();
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").field("ledger", &self.ledger).finish_non_exhaustive()
    }
}
