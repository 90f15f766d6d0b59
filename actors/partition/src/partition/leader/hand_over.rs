//! The state of a planned change of leader: hold, wait for the ISR, elect. It reads no clock and does no I/O.
//!
//! Only the leader may have the records that it acknowledged with `acks=1`. So further acknowledgements wait for the
//! ISR, and the election waits until the ISR has the earlier records.
//!
//! A clean stop and a preferred election announce themselves. In a reassignment, the leader begins the hand-over, and
//! its own ISR request causes the election.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_model::Offset;

/// How long an announced election holds writes if its outcome never arrives. It exceeds the limit of a clean stop.
pub(super) const HOLD_TIME: Duration = Duration::from_secs(15);

/// The hand-over of one partition in one leader epoch. Clones share the state, so it outlives the leader's actor.
#[derive(Debug, Clone, Default)]
pub struct HandOver(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The announced elections that may still happen.
    elections: u32,
    /// When the last of them expires.
    until: Duration,
    removal: Option<Removal>,
}

/// The last step of a reassignment.
#[derive(Debug, Clone, Copy)]
struct Removal {
    /// The offset that the remaining replicas must have synced.
    offset: Offset,
    since: Duration,
}

impl HandOver {
    pub(super) fn announce(&self, now: Duration) {
        let mut state = lock(&self.0);
        state.elections = state.elections.saturating_add(1);
        state.until = state.until.max(now + HOLD_TIME);
    }

    /// Withdraws one announcement. The others keep holding writes.
    pub(super) fn withdraw(&self) {
        let mut state = lock(&self.0);
        state.elections = state.elections.saturating_sub(1);
    }

    /// Forgets the announcements if they have expired. Otherwise returns their remaining time.
    pub(super) fn expire(&self, now: Duration) -> Option<Duration> {
        let mut state = lock(&self.0);
        if state.until <= now {
            state.elections = 0;
        }
        (state.elections > 0).then_some(state.until.saturating_sub(now))
    }

    /// The lock ensures that either a write sees the announcement, or the announcer sees the write's log end.
    pub(super) fn is_announced(&self) -> bool {
        lock(&self.0).elections > 0
    }

    /// Begins or continues the removal of replicas, and returns the offset that the others must sync.
    pub(super) fn begin_removal(&self, log_end: Offset, now: Duration) -> Offset {
        lock(&self.0).removal.get_or_insert(Removal { offset: log_end, since: now }).offset
    }

    pub(super) fn removal_offset(&self) -> Option<Offset> {
        lock(&self.0).removal.map(|removal| removal.offset)
    }

    /// Ends the removal if `has_failed`, which gets the time of its start.
    pub(super) fn end_removal_if(&self, has_failed: impl FnOnce(Duration) -> bool) {
        lock(&self.0).removal.take_if(|removal| has_failed(removal.since));
    }

    /// Continues after a restart of the actor, during which the log's end or the reassignment may have changed.
    pub(super) fn resume(&self, log_end: Offset) {
        if let Some(removal) = &mut lock(&self.0).removal {
            removal.offset = log_end;
        }
    }
}
