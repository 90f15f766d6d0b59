//! Seeds and random choices. The sequence of a seed is the same on every machine and in every release.

use std::ops::Range;

use odeon_kernel::Rng;

/// A number that `cargo xtask connectors` passes in the environment.
pub(crate) fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// The seeds to run: `ODEON_SEEDS` of them, from `ODEON_SEED`.
pub(crate) fn seeds() -> Range<u64> {
    let first = env_number("ODEON_SEED", 1);
    first..first + env_number("ODEON_SEEDS", 3)
}

pub(crate) struct Random(Rng);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Rng::from_seed(seed))
    }

    pub(crate) fn below(&self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }

    pub(crate) fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}
