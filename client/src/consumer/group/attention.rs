//! The poll deadline (`max.poll.interval.ms`). A member that stops polling would keep its partitions from the others.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::SharedClock;
use odeon_kernel::locks;

/// When the last poll ended; `None` while one runs.
#[derive(Debug, Clone)]
pub(super) struct Attention {
    clock: SharedClock,
    left_at: Arc<Mutex<Option<Duration>>>,
}

impl Attention {
    pub(super) fn new(clock: SharedClock) -> Self {
        let left_at = Some(clock.monotonic());
        Self { clock, left_at: Arc::new(Mutex::new(left_at)) }
    }

    /// A poll runs until this is dropped.
    pub(super) fn pay(&self) -> Attending {
        *self.left_at() = None;
        Attending(self.clone())
    }

    /// Whether the last poll ended more than `limit` ago.
    pub(super) fn is_lost(&self, limit: Duration) -> bool {
        let left_at = *self.left_at();
        left_at.is_some_and(|left_at| self.clock.monotonic().saturating_sub(left_at) > limit)
    }

    fn left_at(&self) -> MutexGuard<'_, Option<Duration>> {
        locks::lock(&self.left_at)
    }
}

/// See [`Attention::pay`].
#[derive(Debug)]
pub(crate) struct Attending(Attention);

impl Drop for Attending {
    fn drop(&mut self) {
        *self.0.left_at() = Some(self.0.clock.monotonic());
    }
}
