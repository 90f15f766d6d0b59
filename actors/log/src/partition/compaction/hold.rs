//! Limits how long compaction keeps expired tombstones and markers for a copy that lacks them.
//!
//! The time counts from the first pass that kept one, across restarts and leader changes. After the limit, one pass
//! ignores the copies and the count starts again, so a copy that is being rebuilt has the whole limit to catch up.

use odeon_kernel::locks::lock;

use super::Cleaning;
use crate::error::Result;
use crate::format::provenance::Hold;
use crate::partition::log::Log;

/// Returns the hold of an earlier pass, unless every copy has passed it since.
fn pending_hold(log: &Log) -> Option<Hold> {
    Some(log.shared.copies().hold).filter(|hold| hold.to > log.removable_to())
}

/// Returns whether a pass that starts now keeps what a copy lacks.
pub(super) fn waits_for_copies(log: &Log, now_ms: i64, limit_ms: i64) -> bool {
    let expired = pending_hold(log).filter(|hold| now_ms.saturating_sub(hold.since_ms) >= limit_ms);
    if let Some(hold) = expired {
        tracing::warn!(
            partition = %log.partition(),
            offset = hold.to,
            "a copy has not reached the offset within odeon.log.cleaner.copy.lag.max.ms; \
             compaction stops waiting for it, and it will be rebuilt"
        );
    }
    expired.is_none() && limit_ms > 0
}

impl Log {
    /// Ends a hold that every copy has passed, so that its time does not count against a copy that falls behind later.
    pub(crate) fn release_hold(&self) -> Result<()> {
        if self.shared.copies().hold.to == 0 || pending_hold(self).is_some() {
            return Ok(());
        }
        let _core = lock(&self.shared.core);
        self.shared.check_usable()?;
        let provenance = self.shared.copies().provenance;
        self.shared.judge(self.shared.save_provenance(provenance, Hold::default()))
    }
}

impl Cleaning {
    /// Records what the finished pass has kept. It precedes the cleaner's checkpoint, because a log with a checkpoint
    /// and no provenance file counts as compacted by an older release.
    pub(super) fn save_hold(&self) -> Result<()> {
        let shared = &self.log.shared;
        let _core = lock(&shared.core);
        if !self.is_steady() {
            return Ok(());
        }
        let since_ms = self.clock.now_ms();
        let hold = match self.filter.held_to {
            0 => Hold::default(),
            to => pending_hold(&self.log).unwrap_or(Hold { to, since_ms }),
        };
        shared.save_provenance(shared.copies().provenance, hold)
    }
}
