//! Durability barriers: an administrator's change to a `page-cache` log is synced on every in-sync replica before it is
//! acknowledged. Clients retry lost records, but an administrator does not repeat a change that was reported as done.

use odeon_model::Offset;
use odeon_model::config::Durability;
use ractor::ActorRef;
use tokio::sync::oneshot;

use super::{LeaderMsg, Leading};

/// A request that waits until the in-sync replicas have everything before `target` on disk.
#[derive(Debug)]
pub(super) struct Barrier {
    target: Offset,
    reply: oneshot::Sender<()>,
}

impl Leading {
    /// Replies when all committed records are on disk on every in-sync replica.
    pub(super) fn add_barrier(&mut self, myself: &ActorRef<LeaderMsg>, reply: oneshot::Sender<()>) {
        if self.arguments.config.durability == Durability::Fsync {
            let _ = reply.send(());
            return;
        }
        let target = self.decide.high_watermark();
        self.barriers.retain(|waiting| !waiting.reply.is_closed());
        self.barriers.push(Barrier { target, reply });
        self.arguments.view.request_sync(target);
        self.sync(myself);
        self.release_barriers();
    }

    /// Returns whether a barrier is waiting for the leader's own disk.
    pub(super) fn barrier_needs_sync(&self) -> bool {
        let synced = || self.arguments.log.view().durable_end();
        self.barriers.last().is_some_and(|last| last.target > synced())
    }

    /// Replies to the barriers that all in-sync replicas have passed.
    pub(super) fn release_barriers(&mut self) {
        if self.barriers.is_empty() {
            return;
        }
        let own = self.arguments.log.view().durable_end();
        let Some(synced) = self.decide.synced_everywhere(own) else {
            return;
        };
        for Barrier { reply, .. } in
            self.barriers.extract_if(.., |waiting| waiting.target <= synced)
        {
            let _ = reply.send(());
        }
    }
}
