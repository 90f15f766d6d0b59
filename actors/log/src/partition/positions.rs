//! Caches the file positions of a few offsets, so that sequential reads and reads of the latest appends need no index.

use std::sync::Mutex;

use odeon_kernel::locks::lock;
use odeon_model::Offset;

const PLACES: usize = 16;

#[derive(Debug, Clone, Copy)]
struct Place {
    offset: Offset,
    base_offset: Offset,
    position: u64,
}

#[derive(Debug, Default)]
struct State {
    generation: u64,
    /// Allocated on demand, because most logs of a large node are idle.
    places: Vec<Place>,
    next: usize,
}

/// A ring of the start positions of recently used batches.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    state: Mutex<State>,
}

impl Positions {
    /// The segment and position of the batch that begins at `offset`.
    pub(crate) fn get(&self, offset: Offset) -> Option<(Offset, u64)> {
        let state = lock(&self.state);
        let known = state.places.iter();
        known.filter(|place| place.offset == offset).map(|p| (p.base_offset, p.position)).next()
    }

    /// Caches a position that was seen in `generation`, unless segments were truncated or replaced since.
    pub(crate) fn put(&self, generation: u64, offset: Offset, base_offset: Offset, position: u64) {
        let mut state = lock(&self.state);
        if state.generation != generation {
            return;
        }
        if state.places.iter().any(|place| place.offset == offset) {
            return;
        }
        let next = state.next;
        let place = Place { offset, base_offset, position };
        match state.places.get_mut(next) {
            Some(oldest) => *oldest = place,
            None => state.places.push(place),
        }
        state.next = (next + 1) % PLACES;
    }

    /// Empties the cache, because segments are being truncated or replaced.
    pub(crate) fn clear(&self, generation: u64) {
        *lock(&self.state) = State { generation, ..State::default() };
    }
}
