//! A node-wide limit on state that clients create, such as groups or producer ids.
//!
//! Owners of such state report its size with a [`Charge`], which never fails, so stored state always loads. They ask
//! the [`Limit`] before they create more. Unlike a [`ByteBudget`](crate::ByteBudget), it rejects and does not wait.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The use and the maximum of one kind of state. Clones share them. The default is unlimited.
#[derive(Debug, Clone)]
pub struct Limit(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    used: AtomicU64,
    max: AtomicU64,
    /// The lowest use since state was last loaded or the maximum was changed.
    inherited: AtomicU64,
}

impl Default for Limit {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl Limit {
    /// Creates a limit of which nothing is used.
    pub fn new(max: u64) -> Self {
        Self(Arc::new(Counters { max: max.into(), ..Counters::default() }))
    }

    /// The sum of all charges, which may exceed the maximum.
    pub fn used(&self) -> u64 {
        self.0.used.load(Relaxed)
    }

    /// The use at which nothing new is admitted.
    pub fn max(&self) -> u64 {
        self.0.max.load(Relaxed)
    }

    /// Changes the maximum. Existing state stays.
    pub fn set_max(&self, max: u64) {
        if self.max() != max {
            self.0.inherited.store(self.used(), Relaxed);
            self.0.max.store(max, Relaxed);
        }
    }

    /// Whether something new may be created.
    pub fn admits_new(&self) -> bool {
        self.used() < self.max()
    }

    /// Whether something that exists may grow, as a group does by a member. The use may exceed the maximum by
    /// half, or inherited state by half if that is larger.
    pub fn admits_growth(&self) -> bool {
        let base = self.base();
        self.used() < base.saturating_add(base / 2)
    }

    /// Whether something may regain what it had, as a group does when a member restarts. This has another half to
    /// itself, which growth cannot take.
    pub fn admits_return(&self) -> bool {
        self.used() < self.base().saturating_mul(2)
    }

    fn base(&self) -> u64 {
        self.max().max(self.0.inherited.load(Relaxed))
    }

    /// Returns a charge of zero.
    pub fn charge(&self) -> Charge {
        Charge { limit: self.clone(), amount: 0 }
    }
}

/// One owner's part of a limit's use. Dropping it releases that part.
#[derive(Debug, Default)]
pub struct Charge {
    limit: Limit,
    amount: u64,
}

impl Charge {
    /// The limit that is charged.
    pub fn limit(&self) -> &Limit {
        &self.limit
    }

    /// Sets the size of the owner's state.
    pub fn set(&mut self, amount: u64) {
        let before = std::mem::replace(&mut self.amount, amount);
        let counters = &self.limit.0;
        if amount > before {
            counters.used.fetch_add(amount - before, Relaxed);
        } else if amount < before {
            let used = counters.used.fetch_sub(before - amount, Relaxed) - (before - amount);
            counters.inherited.fetch_min(used, Relaxed);
        }
    }

    /// As [`Charge::set`], for state that is loaded from a log. The headroom for growth then starts above
    /// all that the node has, because a failover adds to the state that is already there.
    pub fn set_loaded(&mut self, amount: u64) {
        self.set(amount);
        self.limit.0.inherited.store(self.limit.used(), Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_state_is_rejected_at_the_maximum_and_growth_at_half_as_much_again() {
        let limit = Limit::new(100);
        let mut charge = limit.charge();
        for (used, expected) in [(99, [true, true]), (100, [false, true]), (150, [false, false])] {
            charge.set(used);
            assert_eq!([limit.admits_new(), limit.admits_growth()], expected);
        }
        drop(charge);
        assert_eq!(limit.used(), 0);
    }

    #[test]
    fn state_that_was_loaded_or_predates_the_maximum_has_headroom_until_it_is_released() {
        let limit = Limit::new(100);
        let mut charge = limit.charge();
        charge.set_loaded(1_000);
        assert!(limit.admits_growth() && !limit.admits_new());
        charge.set(1_500);
        assert!(!limit.admits_growth());
        limit.set_max(10);
        assert!(limit.admits_growth());
        charge.set(0);
        charge.set(15);
        assert!(!limit.admits_growth());
    }

    #[test]
    fn a_failover_of_any_size_leaves_headroom_until_its_state_moves_back() {
        for (own, moved) in [(100, 50), (99, 100), (149, 1), (60, 500)] {
            let limit = Limit::new(100);
            let (mut first, mut second) = (limit.charge(), limit.charge());
            first.set(own);
            second.set_loaded(moved);
            first.set(own + 49);
            assert!(limit.admits_growth() && !limit.admits_new());
            first.set(100);
            drop(second);
            first.set(150);
            assert!(!limit.admits_growth() && limit.admits_return());
            first.set(200);
            assert!(!limit.admits_return());
        }
    }
}
