//! Notifies the sessions of a partition's followers of its changes, so that an idle partition costs them nothing.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex, RwLock};

use odeon_kernel::Signal;
use odeon_kernel::locks;

use super::Key;

/// The partitions that a session has to check, each once, in the order of their changes.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    keys: Mutex<VecDeque<Arc<Subscription>>>,
    /// Notified when a change needs a response, or the queue is closed.
    pub(crate) signal: Signal,
    closed: AtomicBool,
    /// Whether a new high watermark wakes the session.
    pub(crate) is_eager: AtomicBool,
}

impl Queue {
    /// Takes the next partition. Any later change queues it again.
    pub(crate) fn next(&self) -> Option<Key> {
        let mut keys = locks::lock(&self.keys);
        let subscription = keys.pop_front()?;
        subscription.queued.store(false, Ordering::Release);
        // The caller must see the change that queued it.
        fence(Ordering::SeqCst);
        Some(subscription.key)
    }

    pub(crate) fn len(&self) -> usize {
        let keys = locks::lock(&self.keys);
        keys.len()
    }

    /// Ends the session and wakes its fetch.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.signal.notify();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }
}

/// One session's interest in one partition.
#[derive(Debug)]
pub(crate) struct Subscription {
    key: Key,
    queue: Arc<Queue>,
    queued: AtomicBool,
}

impl Subscription {
    pub(crate) fn new(key: Key, queue: Arc<Queue>) -> Arc<Self> {
        let queued = AtomicBool::new(false);
        Arc::new(Self { key, queue, queued })
    }

    /// Queues the partition and wakes the session.
    pub(crate) fn wake(self: &Arc<Self>) {
        self.enqueue();
        self.queue.signal.notify();
    }

    fn enqueue(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            locks::lock(&self.queue.keys).push_back(self.clone());
        }
    }
}

/// The sessions that follow a partition. Without followers, a notification costs a fence and an atomic load.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    count: AtomicUsize,
    list: RwLock<Vec<Arc<Subscription>>>,
}

impl Subscribers {
    pub(crate) fn add(&self, subscription: Arc<Subscription>) {
        let mut list = locks::write(&self.list);
        list.push(subscription);
        self.count.store(list.len(), Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    pub(crate) fn remove(&self, subscription: &Arc<Subscription>) {
        let mut list = locks::write(&self.list);
        list.retain(|other| !Arc::ptr_eq(other, subscription));
        self.count.store(list.len(), Ordering::Relaxed);
    }

    /// Wakes all sessions. The change must be visible before the call.
    pub(crate) fn wake(&self) {
        self.for_each(Subscription::wake);
    }

    /// As [`Self::wake`] for a new high watermark, which can wait for the next response unless the queue is eager.
    pub(crate) fn note_high_watermark(&self) {
        self.for_each(|subscription| {
            // In this order, a fetch that makes the queue eager either finds the partition or is woken.
            subscription.enqueue();
            if subscription.queue.is_eager.load(Ordering::SeqCst) {
                subscription.queue.signal.notify();
            }
        });
    }

    fn for_each(&self, notify: fn(&Arc<Subscription>)) {
        fence(Ordering::SeqCst);
        if self.count.load(Ordering::Relaxed) == 0 {
            return;
        }
        let list = locks::read(&self.list);
        list.iter().for_each(notify);
    }
}
