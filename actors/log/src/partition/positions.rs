//! Caches the file positions of a few offsets, so that sequential reads and reads of the latest appends need no index.

use std::collections::VecDeque;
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

/// What has found a position. Each kind has its own ring, so that appends do not displace a lagging reader's position.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Access {
    Append,
    Read,
}

#[derive(Debug, Default)]
struct State {
    generation: u64,
    /// The oldest is first. Allocated on demand, because most logs of a large node are idle.
    rings: [VecDeque<Place>; 2],
}

/// The start positions of recently used batches.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    state: Mutex<State>,
}

impl Positions {
    /// The segment and position of the batch that begins at `offset`.
    pub(crate) fn get(&self, offset: Offset) -> Option<(Offset, u64)> {
        let state = lock(&self.state);
        let known = state.rings.iter().flatten();
        known.filter(|place| place.offset == offset).map(|p| (p.base_offset, p.position)).next()
    }

    /// Caches a position that was seen in `generation`, unless segments were truncated or replaced since.
    pub(crate) fn put(
        &self,
        by: Access,
        generation: u64,
        offset: Offset,
        base_offset: Offset,
        position: u64,
    ) {
        let mut state = lock(&self.state);
        if state.generation != generation {
            return;
        }
        let ring = &mut state.rings[by as usize];
        if ring.iter().any(|place| place.offset == offset) {
            return;
        }
        if ring.len() == PLACES {
            ring.pop_front();
        }
        ring.push_back(Place { offset, base_offset, position });
    }

    /// Empties the cache, because segments are being truncated or replaced.
    pub(crate) fn clear(&self, generation: u64) {
        *lock(&self.state) = State { generation, ..State::default() };
    }
}
