//! Seeds and random choices. The sequence of a seed is the same on every machine and in every release.

use std::cell::Cell;
use std::ops::Range;

/// A number that `cargo xtask connectors` passes in the environment.
pub(crate) fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// The seeds to run: `ODEON_SEEDS` of them, from `ODEON_SEED`.
pub(crate) fn seeds() -> Range<u64> {
    let first = env_number("ODEON_SEED", 1);
    first..first + env_number("ODEON_SEEDS", 3)
}

/// The SplitMix64 generator.
pub(crate) struct Random(Cell<u64>);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Cell::new(seed))
    }

    pub(crate) fn below(&self, bound: usize) -> usize {
        let mut bits = self.0.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.0.set(bits);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ (bits >> 31)) % bound as u64) as usize
    }

    pub(crate) fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}
