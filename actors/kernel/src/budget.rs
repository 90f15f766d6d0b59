//! Byte budgets: limits on bytes in flight, which provide back-pressure in front of unbounded mailboxes.
//!
//! Bytes are taken from a [`ByteBudget`] before they are read from a socket (or requested from a peer), and are
//! returned when the [`Permit`] is dropped. The rules:
//!
//! - Requests are served in arrival order: a small request does not overtake a large one that is waiting.
//! - A request larger than the whole budget is admitted alone: it is charged the whole budget.
//! - A budget may have a parent, as a connection's budget has the node's. Both are charged, the child first, so that a
//!   greedy connection queues on its own budget and not on the node's.
//! - A permit may grow while its bytes arrive. Growing permits that hold each other's bytes would deadlock, so one of
//!   them at a time may overdraw the budget, until it is dropped.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[cfg(test)]
mod tests;

/// A limit on the bytes in flight. Clones share the same budget.
#[derive(Debug, Clone)]
pub struct ByteBudget {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    capacity: u32,
    bytes: Arc<Semaphore>,
    /// A single token, whose holder may grow beyond the capacity.
    overdraft: Arc<Semaphore>,
    parent: Option<ByteBudget>,
}

impl ByteBudget {
    /// A budget of `capacity_bytes`, at least 1 and at most 4 GiB - 1.
    pub fn new(capacity_bytes: u64) -> Self {
        Self::build(capacity_bytes, None)
    }

    /// A budget of `capacity_bytes` whose permits are charged to this one too.
    pub fn child(&self, capacity_bytes: u64) -> Self {
        Self::build(capacity_bytes, Some(self.clone()))
    }

    fn build(capacity_bytes: u64, parent: Option<Self>) -> Self {
        let capacity = u32::try_from(capacity_bytes.max(1)).unwrap_or(u32::MAX);
        // A semaphore on a 32-bit target holds fewer permits than `u32::MAX`, but brokers do not run on such targets.
        let permits = usize::try_from(capacity).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let inner = Inner {
            capacity,
            bytes: Arc::new(Semaphore::new(permits)),
            overdraft: Arc::new(Semaphore::new(1)),
            parent,
        };
        Self { inner: Arc::new(inner) }
    }

    /// The size of the whole budget.
    pub fn capacity_bytes(&self) -> u64 {
        u64::from(self.inner.capacity)
    }

    /// The bytes that are free now; 0 while any request is waiting.
    pub fn available_bytes(&self) -> u64 {
        self.inner.bytes.available_permits() as u64
    }

    /// Whether more than half of the budget is in use.
    pub fn is_scarce(&self) -> bool {
        self.available_bytes() < self.capacity_bytes() / 2
    }

    /// The outermost budget that this one's permits are charged to.
    pub fn root(&self) -> &Self {
        let mut root = self;
        while let Some(parent) = &root.inner.parent {
            root = parent;
        }
        root
    }

    /// Waits until `bytes` are free in this budget and in all its parents, and takes them. 0 bytes are always free.
    ///
    /// Cancel safe: dropping the future returns the bytes taken so far and loses its position in the queue.
    pub async fn acquire(&self, bytes: u64) -> Permit {
        let mut permit = Permit { shares: Vec::with_capacity(2), bytes };
        let mut budget = Some(self);
        while let Some(current) = budget {
            let bytes = current.inner.take(bytes).await;
            permit.shares.push(Share { budget: current.clone(), bytes, overdraft: None });
            budget = current.inner.parent.as_ref();
        }
        permit
    }

    /// Takes `bytes` if they are free now and no earlier request is waiting.
    pub fn try_acquire(&self, bytes: u64) -> Option<Permit> {
        let mut permit = Permit { shares: Vec::with_capacity(2), bytes };
        let mut budget = Some(self);
        while let Some(current) = budget {
            let bytes = current.inner.try_take(bytes)?;
            permit.shares.push(Share { budget: current.clone(), bytes, overdraft: None });
            budget = current.inner.parent.as_ref();
        }
        Some(permit)
    }
}

impl Inner {
    fn charge(&self, bytes: u64) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.capacity)
    }

    async fn take(&self, bytes: u64) -> OwnedSemaphorePermit {
        let bytes = Arc::clone(&self.bytes).acquire_many_owned(self.charge(bytes));
        bytes.await.expect("the semaphore is never closed")
    }

    fn try_take(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.bytes).try_acquire_many_owned(self.charge(bytes)).ok()
    }
}

/// Bytes taken from a budget and its parents; dropping it gives them back.
#[derive(Debug)]
pub struct Permit {
    /// Innermost budget first.
    shares: Vec<Share>,
    bytes: u64,
}

#[derive(Debug)]
struct Share {
    budget: ByteBudget,
    bytes: OwnedSemaphorePermit,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl Permit {
    /// The bytes requested, including growth.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds `more` bytes to the permit, waiting until they are free. A permit is never charged more than a budget's
    /// capacity. If other permits hold the rest of a budget, one permit at a time overdraws it, so that growing permits
    /// cannot deadlock.
    ///
    /// Cancel safe: the permit keeps its earlier bytes, and may keep part of the growth until it is dropped.
    pub async fn grow(&mut self, more: u64) {
        for share in &mut self.shares {
            share.grow(more).await;
        }
        self.bytes = self.bytes.saturating_add(more);
    }

    /// Adds `more` bytes to the permit if they are free now; otherwise changes nothing.
    pub fn try_grow(&mut self, more: u64) -> bool {
        let mut taken = Vec::with_capacity(self.shares.len());
        for share in &self.shares {
            match share.try_grow(more) {
                Some(bytes) => taken.push(bytes),
                None => return false,
            }
        }
        for (share, bytes) in self.shares.iter_mut().zip(taken) {
            share.bytes.merge(bytes);
        }
        self.bytes = self.bytes.saturating_add(more);
        true
    }

    /// Moves `bytes`, or all if there are fewer, into a new permit. A permit that was charged less than its size passes
    /// on the same fraction of its charge. Any overdraft moves to the new permit.
    pub fn split(&mut self, bytes: u64) -> Self {
        let (bytes, all) = (bytes.min(self.bytes), self.bytes.max(1));
        let split = |share: &mut Share| {
            let held = share.bytes.num_permits() as u64;
            let part = u128::from(held) * u128::from(bytes) / u128::from(all);
            Share {
                budget: share.budget.clone(),
                bytes: (share.bytes.split(part as usize)).expect("a part of what is held"),
                overdraft: share.overdraft.take(),
            }
        };
        let shares = self.shares.iter_mut().map(split).collect();
        self.bytes -= bytes;
        Self { shares, bytes }
    }
}

impl Share {
    /// Limits `more` so that the share does not exceed the budget's capacity.
    fn growth(&self, more: u64) -> u64 {
        let held = self.bytes.num_permits() as u64;
        more.min(self.budget.capacity_bytes().saturating_sub(held))
    }

    fn try_grow(&self, more: u64) -> Option<OwnedSemaphorePermit> {
        let more = if self.overdraft.is_some() { 0 } else { self.growth(more) };
        self.budget.inner.try_take(more)
    }

    async fn grow(&mut self, more: u64) {
        if let Some(bytes) = self.try_grow(more) {
            self.bytes.merge(bytes);
            return;
        }
        let more = self.growth(more);
        let inner = &self.budget.inner;
        tokio::select! {
            biased;
            bytes = inner.take(more) => self.bytes.merge(bytes),
            token = Arc::clone(&inner.overdraft).acquire_owned() => {
                self.overdraft = Some(token.expect("the semaphore is never closed"));
            }
        }
    }
}
