//! How a coordinator writes: what it decided while the last append ran becomes the next one, and a
//! reply waits until the records of its decision, and of all decisions it may have seen, are
//! committed.

use std::fmt;
use std::sync::Arc;

use odeon_kernel::TaskGuard;
use odeon_model::Offset;

use super::log::{CoordinatorLog, CoordinatorLogError, Entry, encode_batches};
use crate::shell::{Ledger, Ticket};

/// Does what had to wait: sends a reply.
pub(crate) type Release = Box<dyn FnOnce() + Send>;

/// What became of an append.
#[derive(Debug)]
pub(crate) struct Appended {
    ticket: Ticket,
    result: Result<Offset, CoordinatorLogError>,
}

/// What a coordinator has decided and not committed yet, and the way to its log.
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

    /// Keeps what a decision writes, and what is to be done once they are committed. `flush` is called
    /// when an append is due: it sends the coordinator a message to call [`Journal::append`], which
    /// lands behind all that is queued, for the mailbox is the batch; and says whether it was sent.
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

    /// Appends what was decided, one append at a time: an append that fails leaves nothing behind
    /// it that was decided on its strength. `done` hears what became of it, for
    /// [`Journal::committed`].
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

    /// Does what waited for an append.
    ///
    /// # Errors
    /// The append failed, or nobody knows: what was decided is worthless, and its replies are never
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
