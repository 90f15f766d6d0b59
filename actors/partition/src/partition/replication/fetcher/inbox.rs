//! Collects the followers' updates, so that a fetcher that waits for many of them is woken once. Pure.

use odeon_model::LeaderEpoch;
use odeon_model::config::Durability;

use crate::partition::replication::Key;
use crate::partition::replication::wire::Position;

/// A follower's message to its fetcher.
#[derive(Debug)]
pub(super) enum Update<H> {
    /// Register a follower.
    Follow(Key, H, Position),
    /// A follower's new position, and its topic's durability.
    Moved(Key, Position, Durability),
    /// Unregister the follower of this epoch.
    Unfollow(Key, LeaderEpoch),
}

/// The updates that a fetcher has not taken yet, in order.
#[derive(Debug)]
pub(super) struct Inbox<H> {
    updates: Vec<Update<H>>,
    /// The number of updates that wakes the fetcher; `None` if it has been woken.
    wake_at: Option<usize>,
}

impl<H> Inbox<H> {
    pub(super) fn new() -> Self {
        Self { updates: Vec::new(), wake_at: Some(1) }
    }

    /// Adds an update, and returns whether to wake the fetcher. Only the positions of `fsync` topics wait for others.
    pub(super) fn push(&mut self, update: Update<H>) -> bool {
        let may_wait = matches!(update, Update::Moved(_, _, Durability::Fsync));
        self.updates.push(update);
        let is_due = |count: &mut usize| !may_wait || self.updates.len() >= *count;
        self.wake_at.take_if(is_due).is_some()
    }

    /// Takes the updates. If there are none, the fetcher will be woken by the next `awaited` ones, or by at least one.
    pub(super) fn take(&mut self, awaited: usize) -> Vec<Update<H>> {
        self.wake_at = self.updates.is_empty().then_some(awaited);
        std::mem::take(&mut self.updates)
    }
}
