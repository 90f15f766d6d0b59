//! Exponential backoff with jitter, for retries and restarts.

use std::time::Duration;

use crate::Ambient;

/// Delays that double from `initial` up to `max`.
///
/// Each is up to 25% longer at random, so that tasks that failed together do not retry together. None exceeds `max`:
/// there, delays vary from 80% to 100% of it. In a simulation, the jitter follows from the seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backoff {
    /// The delay after the first failure.
    pub initial: Duration,
    /// The longest delay.
    pub max: Duration,
    /// Only for supervisors: a child that ran this long starts again with the initial delay. Default: twice `max`.
    #[doc(hidden)]
    pub reset_after: Duration,
}

impl Backoff {
    /// Creates a backoff with this first and this longest delay.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, reset_after: max.saturating_mul(2) }
    }

    /// The delay before retry number `retry`, counted from 1.
    pub fn delay(&self, retry: u32) -> Duration {
        let base = self.starting_at(retry).initial;
        let longest = base.saturating_add(base / 4).min(self.max);
        longest - longest / 5_000 * Ambient::current().rng.below(1_001) as u32
    }

    /// Returns the first delay, and doubles `initial` for the next call.
    pub fn next_delay(&mut self) -> Duration {
        std::mem::replace(self, self.starting_at(2)).delay(1)
    }

    /// The backoff whose first delay is that of retry number `retry`.
    pub(crate) fn starting_at(mut self, retry: u32) -> Self {
        let factor = 2_u32.saturating_pow(retry.saturating_sub(1));
        self.initial = self.initial.saturating_mul(factor).min(self.max);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_with_jitter_and_never_exceed_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(300));
        for range in [100..=125, 200..=250, 240..=300, 240..=300] {
            assert!((0..99).any(|_| backoff.delay(1) != backoff.delay(1)));
            assert!((0..99).all(|_| range.contains(&backoff.delay(1).as_millis())));
            assert!(range.contains(&backoff.next_delay().as_millis()));
        }
        assert!(Backoff::new(Duration::MAX, Duration::MAX).delay(u32::MAX) > Duration::MAX / 2);
    }
}
