//! Lets one task wait for any of several notifications, as a delayed fetch waits on several partitions.
//!
//! A [`Signal`] belongs to state that changes. A [`Waiter`] belongs to a task that waits for any of several signals.
//! This order loses no wake-up:
//!
//! ```text
//! waiter                                    owner of the state
//! register with every signal                make the change visible
//! loop { check all state; enough? done      notify()
//!        wait() }
//! ```
//!
//! A waiter that registers before it checks the state either sees a change or is woken by it. A registration lasts
//! until the waiter is dropped, so a loop registers only once. A wake-up may be spurious.
//!
//! A [`ChangeQueue`] also reports which signals were notified.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::locks;

mod changes;
#[cfg(test)]
mod tests;

pub use changes::{ChangeQueue, Subscription};

/// Wakes all registered [`Waiter`]s. Clones share the same signal. It allocates no storage for registrations until the
/// first one.
#[derive(Clone, Default)]
pub struct Signal {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Number of registrations; changed only under the lock.
    registered: AtomicUsize,
    slots: Mutex<Slots>,
}

/// Registrations by slot, so that deregistering takes constant time.
#[derive(Default)]
struct Slots {
    listeners: Vec<Option<Listener>>,
    free: Vec<usize>,
}

enum Listener {
    Waiter(Arc<Notify>),
    /// Removed by the first notification.
    Once(changes::Once),
}

/// The most slots that stay allocated after the last waiter deregisters.
const KEEP_SLOTS: usize = 8;

impl Signal {
    /// A signal with no waiters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes all registered waiters. The change must be visible before the call. With no waiters, this costs a fence
    /// and one atomic load.
    #[inline]
    pub fn notify(&self) {
        // Pairs with the fence in `register`: either this sees the registration, or the waiter sees the change.
        fence(Ordering::SeqCst);
        if self.inner.registered.load(Ordering::Relaxed) != 0 {
            self.notify_registered();
        }
    }

    #[cold]
    fn notify_registered(&self) {
        let mut slots = self.slots();
        let mut slot = 0;
        while let Some(listener) = slots.listeners.get(slot) {
            match listener {
                Some(Listener::Waiter(waiter)) => waiter.notify_one(),
                Some(Listener::Once(once)) => {
                    once.fire();
                    self.release(&mut slots, slot);
                }
                None => {}
            }
            slot += 1;
        }
    }

    /// How many registrations there are.
    pub fn registered(&self) -> usize {
        self.inner.registered.load(Ordering::Relaxed)
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        locks::lock(&self.inner.slots)
    }

    fn register(&self, listener: Listener) -> usize {
        let mut slots = self.slots();
        let slot = match slots.free.pop() {
            Some(slot) => {
                slots.listeners[slot] = Some(listener);
                slot
            }
            None => {
                slots.listeners.push(Some(listener));
                slots.listeners.len() - 1
            }
        };
        self.inner.registered.fetch_add(1, Ordering::Relaxed);
        drop(slots);
        fence(Ordering::SeqCst);
        slot
    }

    fn deregister(&self, slot: usize) {
        self.release(&mut self.slots(), slot);
    }

    fn release(&self, slots: &mut Slots, slot: usize) {
        slots.listeners[slot] = None;
        slots.free.push(slot);
        if self.inner.registered.fetch_sub(1, Ordering::Relaxed) == 1 {
            // Keep a small allocation for the next waiter, but free a large one.
            if slots.listeners.len() > KEEP_SLOTS {
                *slots = Slots::default();
            }
            slots.listeners.clear();
            slots.free.clear();
        }
    }
}

impl fmt::Debug for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signal").field("registered", &self.registered()).finish()
    }
}

/// Waits on any of several [`Signal`]s. Dropping it deregisters from all of them.
#[derive(Default)]
pub struct Waiter {
    notify: Arc<Notify>,
    registrations: Vec<(Signal, usize)>,
}

impl Waiter {
    /// A waiter with no registrations.
    pub fn new() -> Self {
        Self::default()
    }

    /// A waiter with capacity for `signals` registrations.
    pub fn with_capacity(signals: usize) -> Self {
        Self { notify: Arc::default(), registrations: Vec::with_capacity(signals) }
    }

    /// Registers with `signal`. To lose no wake-up, check the state that it signals only after this call.
    pub fn register(&mut self, signal: &Signal) {
        let slot = signal.register(Listener::Waiter(Arc::clone(&self.notify)));
        self.registrations.push((signal.clone(), slot));
    }

    /// Completes when any signal has been notified since the previous completion. Cancel safe.
    pub async fn wait(&mut self) {
        self.notify.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        for (signal, slot) in self.registrations.drain(..) {
            signal.deregister(slot);
        }
    }
}

impl fmt::Debug for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Waiter").field("signals", &self.registrations.len()).finish()
    }
}
