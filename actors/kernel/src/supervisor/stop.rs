//! Stops one child: requests a stop, waits, kills the child if necessary, and waits again.

use std::sync::Arc;

use ractor::ActorCell;

use super::GRACE;
use super::options::{Counters, count};
use super::spec::{Child, Shutdown};
use crate::clock::{Clock, SharedClock, timeout};
use crate::task::TaskGuard;

/// Everything that is needed to stop one child, whether it is starting or running.
pub(crate) struct StopJob {
    pub(crate) name: Arc<str>,
    pub(crate) starting: Option<TaskGuard<Result<Child, String>>>,
    pub(crate) running: Option<Child>,
    pub(crate) shutdown: Shutdown,
    pub(crate) clock: SharedClock,
    pub(crate) counters: Arc<Counters>,
}

impl StopJob {
    /// Returns when the child has ended and dropped its state, or when the `GRACE` period for that has expired.
    pub(crate) async fn run(self) {
        let clock = self.clock.as_ref();
        let mut child = self.running;
        if let Some(starting) = self.starting {
            // The start may have completed before the abort.
            child = starting.abort().await.and_then(Result::ok).or(child);
        }
        let Some(child) = child else { return };
        let cell = &child.cell;
        let stopped = match self.shutdown {
            Shutdown::Kill => false,
            Shutdown::After(limit) => {
                cell.stop(Some("shutdown".to_owned()));
                timeout(clock, limit, cell.wait(None)).await.is_ok()
            }
            Shutdown::Unlimited => {
                cell.stop(Some("shutdown".to_owned()));
                cell.wait(None).await.is_ok()
            }
        };
        if !stopped {
            if self.shutdown != Shutdown::Kill {
                count(&self.counters.kills);
                tracing::warn!(child = %self.name, "actor did not stop in time; killing it");
            }
            kill_tree(cell);
            if timeout(clock, GRACE, cell.wait(None)).await.is_err() {
                tracing::error!(
                    child = %self.name,
                    "actor is still running after being killed; one of its handlers is blocked"
                );
                return;
            }
        }
        if let Some(task) = child.task {
            await_end(clock, &self.name, task).await;
        }
    }
}

/// Kills an actor and all its descendants in a deterministic order: parents before children, and children in start
/// order. Ractor also kills a killed actor's children, but in hash map order.
pub fn kill_tree(top: &ActorCell) {
    let mut pending = vec![top.clone()];
    while let Some(actor) = pending.pop() {
        let mut children = actor.get_children();
        children.sort_by_key(|child| std::cmp::Reverse(child.get_id()));
        actor.kill();
        pending.append(&mut children);
    }
}

/// Waits until an ended actor has dropped its state.
pub(crate) async fn await_end(clock: &dyn Clock, name: &str, task: tokio::task::JoinHandle<()>) {
    if timeout(clock, GRACE, task).await.is_err() {
        tracing::error!(child = %name, "actor stopped but has not released its state");
    }
}
