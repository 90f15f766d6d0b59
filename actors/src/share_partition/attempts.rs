//! The background work of a SharePartition. Dropping it cancels the attempt in flight.

use std::time::Duration;

use odeon_kernel::supervisor::Backoff;
use odeon_kernel::{Stall, StallKind, TaskGuard};

use super::actor::Message;
use super::registry::Registration;

const FIRST_BACKOFF: Duration = Duration::from_millis(10);
/// Longer than an attempt and its backoff. Without a further attempt, no member waits for the work any more.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

pub(super) static STORING: StallKind = StallKind {
    symptom: "cannot load or store the state of a share group, whose queue stops",
    remedy: "The group's partition of __consumer_offsets needs a leader that this node can reach, and enough \
             replicas in sync.",
};

pub(super) static DEAD_LETTERS: StallKind = StallKind {
    symptom: "cannot write the dead letters of a share group, whose queue stops when too many wait",
    remedy: "Create or repair the dead letter topic, or change the group's errors.deadletterqueue.topic.name. No \
             record is lost meanwhile.",
};

/// A task that is retried with backoff.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) task: Option<TaskGuard<()>>,
    pub(super) failures: u32,
    stall: Option<Stall>,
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

    pub(super) fn succeed(&mut self) {
        *self = Self::default();
    }

    pub(super) fn fail(&mut self, actor: &Registration, kind: &'static StallKind, error: &str) {
        self.task = None;
        self.failures = self.failures.saturating_add(1);
        let (group, log) = (&actor.view.key.group, &actor.view.log);
        let stall = self.stall.get_or_insert_with(|| actor.shares.node.stalls.track(kind));
        stall.fail(format_args!("group {group:.200} in {}-{}", log.topic, log.partition), error);
        stall.lapse_after(ABANDONED_AFTER);
    }
}
