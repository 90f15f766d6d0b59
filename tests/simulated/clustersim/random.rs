//! Random choices.

use odeon_kernel::Rng;

pub trait Choose {
    fn one_in(&self, count: u64) -> bool;
    /// Chooses an element, if there is one.
    fn any<T: Clone>(&self, all: &[T]) -> Option<T>;
    fn shuffled<T>(&self, all: Vec<T>) -> Vec<T>;

    fn one_of<T: Clone>(&self, all: &[T]) -> T {
        self.any(all).expect("there is a choice")
    }

    /// Chooses a third or two thirds of the elements on average, and at least one.
    fn subset<T: Clone>(&self, all: &[T]) -> Vec<T> {
        let is_small = self.one_in(2);
        let mut chosen = all.to_vec();
        chosen.retain(|_| self.one_in(3) == is_small);
        if chosen.is_empty() {
            chosen.push(self.one_of(all));
        }
        chosen
    }
}

impl Choose for Rng {
    fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn any<T: Clone>(&self, all: &[T]) -> Option<T> {
        all.get(self.below(all.len() as u64) as usize).cloned()
    }

    fn shuffled<T>(&self, mut all: Vec<T>) -> Vec<T> {
        for last in (1..all.len()).rev() {
            all.swap(last, self.below(last as u64 + 1) as usize);
        }
        all
    }
}
