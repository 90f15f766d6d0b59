//! The background work of a SharePartition. Dropping it cancels the attempt in flight.

use std::time::Duration;

use odeon_kernel::TaskGuard;
use odeon_kernel::supervisor::Backoff;

use super::actor::Message;
use super::registry::Registration;

const FIRST_BACKOFF: Duration = Duration::from_millis(10);

/// A task that is retried with backoff.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) task: Option<TaskGuard<()>>,
    pub(super) failures: u32,
}

impl Attempts {
    /// Runs `work` after the backoff, and sends its result to the actor.
    pub(super) fn start(
        &mut self,
        actor: &Registration,
        max_backoff: Duration,
        work: impl Future<Output = Message> + Send + 'static,
    ) {
        let backoff = Backoff::new(FIRST_BACKOFF, max_backoff).delay(self.failures);
        let sleep = (self.failures > 0).then(|| actor.shares.node.clock.sleep(backoff));
        let (view, work) = (actor.view.clone(), Box::pin(work));
        self.task = Some(TaskGuard::spawn(async move {
            if let Some(sleep) = sleep {
                sleep.await;
            }
            view.send(work.await);
        }));
    }

    pub(super) fn end(&mut self, has_failed: bool) {
        self.task = None;
        self.failures = if has_failed {
            self.failures.saturating_add(1)
        } else {
            0
        };
    }
}
