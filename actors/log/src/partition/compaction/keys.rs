//! The newest offset of each key, in a table of fixed size.
//!
//! A key is identified by a 128-bit digest that depends on a secret, so a producer cannot choose keys that collide.
//! Only the pages that hold keys are touched.

use std::hash::{DefaultHasher, Hasher};

use odeon_model::Offset;

/// The two halves of a key's digest, and its offset plus one, which is 0 in a free slot.
type Slot = [u64; 3];

/// The size of one slot.
const SLOT_BYTES: u64 = size_of::<Slot>() as u64;

/// A hash table from key digests to offsets.
#[derive(Debug, Clone)]
pub(super) struct Keys {
    slots: Vec<Slot>,
    /// The number of further keys that fit.
    free_slots: usize,
    halves: [DefaultHasher; 2],
}

impl Keys {
    /// Creates a table for `expected` keys, or for as many as fit into `max_bytes` at `load_factor`.
    pub(super) fn new(secret: [u8; 16], expected: u64, max_bytes: u64, load_factor: f64) -> Self {
        let load_factor = load_factor.clamp(0.1, 0.9);
        // A table that is not full finds keys faster.
        let wanted = expected.saturating_mul(2);
        let slots = wanted.min(max_bytes / SLOT_BYTES).max(8);
        let halves = [0, 1].map(|half| {
            let mut hasher = DefaultHasher::new();
            hasher.write(&secret);
            hasher.write_u8(half);
            hasher
        });
        Self {
            slots: vec![[0; 3]; usize::try_from(slots).unwrap_or(usize::MAX)],
            free_slots: (slots as f64 * load_factor) as usize,
            halves,
        }
    }

    /// Records a key at `offset`, which must exceed all earlier offsets. Returns false if the key does not fit.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let [first, second] = self.digest(key);
        let at = self.find(first, second);
        let Some(slot) = self.slots.get_mut(at) else {
            return false;
        };
        if slot[2] == 0 {
            if self.free_slots == 0 {
                return false;
            }
            self.free_slots -= 1;
        }
        *slot = [first, second, offset.unsigned_abs() + 1];
        true
    }

    /// The newest offset of a key; `None` if it was not inserted.
    pub(super) fn newest(&self, key: &[u8]) -> Option<Offset> {
        let [first, second] = self.digest(key);
        let slot = self.slots.get(self.find(first, second))?;
        Offset::try_from(slot[2].checked_sub(1)?).ok()
    }

    fn digest(&self, key: &[u8]) -> [u64; 2] {
        self.halves.clone().map(|mut half| {
            half.write(key);
            half.finish()
        })
    }

    /// Returns the key's slot, or the free slot for it. The load factor guarantees that one is free.
    fn find(&self, first: u64, second: u64) -> usize {
        let count = self.slots.len();
        let mut at = ((u128::from(first) * count as u128) >> 64) as usize;
        while let Some([a, b, offset]) = self.slots.get(at) {
            if *offset == 0 || (*a, *b) == (first, second) {
                break;
            }
            at = (at + 1) % count;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_newest_offset_of_each_key_is_remembered_until_the_memory_is_used_up(
            keys in prop::collection::vec(0..200u8, 1..300),
            max_bytes in 0..5_000u64,
        ) {
            let mut table = Keys::new([1; 16], keys.len() as u64, max_bytes, 0.9);
            let mut model = HashMap::new();
            for (offset, key) in keys.iter().enumerate() {
                let fits = table.insert(&[*key], offset as i64);
                if fits {
                    model.insert(*key, offset as i64);
                } else {
                    let free_slots = (max_bytes / SLOT_BYTES).max(8) * 9 / 10;
                    prop_assert_eq!(model.len() as u64, free_slots);
                    prop_assert!(!model.contains_key(key));
                }
            }
            for key in 0..=255u8 {
                prop_assert_eq!(table.newest(&[key]), model.get(&key).copied());
            }
        }
    }
}
