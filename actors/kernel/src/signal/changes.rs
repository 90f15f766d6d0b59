//! Tells a waiter which of many signals were notified, so that it need not check them all.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::{Listener, Signal};
use crate::locks;

/// Collects the tokens of [`Subscription`]s whose signals were notified.
///
/// A subscription fires once. A queue that is never drained therefore stays bounded, and costs a signal nothing after
/// its first notification. To lose no change, subscribe first and read the state afterwards.
#[derive(Debug, Default)]
pub struct ChangeQueue {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    tokens: Mutex<Vec<u64>>,
    signal: Signal,
    subscriptions: AtomicU64,
}

/// A subscription as its signal stores it.
pub(super) struct Once {
    queue: Arc<Shared>,
    token: u64,
    serial: u64,
}

impl Once {
    pub(super) fn fire(&self) {
        let mut tokens = locks::lock(&self.queue.tokens);
        tokens.push(self.token);
        let is_first = tokens.len() == 1;
        drop(tokens);
        if is_first {
            self.queue.signal.notify();
        }
    }
}

impl ChangeQueue {
    /// Queues `token` when `signal` is next notified, unless the subscription is dropped before that.
    #[must_use]
    pub fn subscribe(&self, signal: &Signal, token: u64) -> Subscription {
        let serial = self.shared.subscriptions.fetch_add(1, Ordering::Relaxed);
        let slot = signal.register(Listener::Once(Once {
            queue: Arc::clone(&self.shared),
            token,
            serial,
        }));
        Subscription { signal: signal.clone(), slot, queue: Arc::clone(&self.shared), serial }
    }

    /// Takes the queued tokens, oldest first.
    pub fn drain(&self) -> Vec<u64> {
        std::mem::take(&mut locks::lock(&self.shared.tokens))
    }

    /// Notified when the queue stops being empty. Register with it first, and then drain the queue.
    pub fn signal(&self) -> &Signal {
        &self.shared.signal
    }
}

/// One registration of a [`ChangeQueue`] with a [`Signal`]. Dropping it cancels the registration.
pub struct Subscription {
    signal: Signal,
    slot: usize,
    queue: Arc<Shared>,
    serial: u64,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut slots = self.signal.slots();
        // Once the subscription has fired, its slot may belong to another.
        if let Some(Some(Listener::Once(once))) = slots.listeners.get(self.slot)
            && Arc::ptr_eq(&once.queue, &self.queue)
            && once.serial == self.serial
        {
            self.signal.release(&mut slots, self.slot);
        }
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signal::Waiter;

    #[test]
    fn a_subscription_fires_once_and_only_for_its_own_signal() {
        let (queue, signals) = (ChangeQueue::default(), [Signal::new(), Signal::new()]);
        let _both = [0, 1].map(|index| queue.subscribe(&signals[index], index as u64));
        signals[1].notify();
        signals[1].notify();
        assert_eq!(queue.drain(), [1]);
        assert_eq!(signals.each_ref().map(Signal::registered), [1, 0]);
    }

    #[test]
    fn dropping_a_subscription_cancels_only_that_subscription() {
        let (queue, signal) = (ChangeQueue::default(), Signal::new());
        drop(queue.subscribe(&signal, 1));
        let fired = queue.subscribe(&signal, 2);
        signal.notify();
        let _in_the_same_slot = queue.subscribe(&signal, 2);
        drop(fired);
        signal.notify();
        assert_eq!(queue.drain(), [2, 2]);
    }

    #[tokio::test]
    async fn a_notification_reaches_subscriptions_and_waiters_of_the_same_signal() {
        let (queue, signal) = (ChangeQueue::default(), Signal::new());
        let (mut direct, mut through_queue) = (Waiter::new(), Waiter::new());
        let _all: Vec<_> = (0..20).map(|n| queue.subscribe(&signal, n)).collect();
        direct.register(&signal);
        through_queue.register(queue.signal());
        signal.notify();
        direct.wait().await;
        through_queue.wait().await;
        assert_eq!(queue.drain(), Vec::from_iter(0..20));
        assert_eq!(signal.registered(), 1);
    }
}
