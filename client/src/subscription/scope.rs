//! Lets the owner of a single-threaded runtime stop its subscriptions before the runtime ends. Otherwise their tasks
//! would be dropped before they leave their groups, which would then wait for the session timeout.
//!
//! The scope is a thread and not a client, because a subscription runs where it was started, whichever client it uses.

use std::cell::RefCell;
use std::time::Duration;

use odeon_kernel::watch;
use tokio::sync::{mpsc, oneshot};

use super::StopSignal;

thread_local! {
    static CURRENT: RefCell<Option<Registration>> = const { RefCell::new(None) };
}

/// The subscriptions that are started on one thread.
#[derive(Debug)]
pub struct SubscriptionScope {
    open: watch::Sender<()>,
    running: mpsc::Receiver<()>,
}

impl SubscriptionScope {
    /// Collects the subscriptions that this thread starts from now on. One that is dropped, or is still running at
    /// [`close`](Self::close), waits at most `drain_timeout` for the records that are being processed.
    pub fn enter(drain_timeout: Duration) -> Self {
        let (open, is_open) = watch::channel(());
        let (_running, running) = mpsc::channel(1);
        CURRENT.set(Some(Registration { is_open, drain_timeout, _running }));
        Self { open, running }
    }

    /// Stops the subscriptions, and waits until all have ended. Call it on the same thread.
    pub async fn close(mut self) {
        CURRENT.set(None);
        drop(self.open);
        self.running.recv().await;
    }
}

/// Keeps [`SubscriptionScope::close`] waiting until it is dropped.
#[derive(Clone)]
pub(super) struct Registration {
    is_open: watch::Receiver<()>,
    drain_timeout: Duration,
    _running: mpsc::Sender<()>,
}

impl Registration {
    pub(super) fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Resolves when the subscription is stopped or dropped, or the scope closes.
    pub(super) fn stop_signal(
        &self,
        stopped: oneshot::Receiver<Duration>,
        after_drop: Duration,
    ) -> StopSignal {
        let (mut is_open, limit) = (self.is_open.clone(), after_drop.min(self.drain_timeout));
        Box::pin(async move {
            tokio::select! {
                biased;
                timeout = stopped => timeout.unwrap_or(limit),
                _ = is_open.changed() => limit,
            }
        })
    }
}
