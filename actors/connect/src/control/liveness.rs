//! Failure detection by heartbeats in the control topic.
//!
//! A worker counts another as dead when several of its own heartbeats have come back with none from the other. A
//! stalled broker or a paused observer therefore causes no failover. The result only decides when tasks move; their
//! safety rests on fencing by the broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Entry, State};

#[derive(Debug)]
pub(crate) struct Liveness {
    own_id: String,
    interval: Duration,
    limit: u32,
    /// For each other worker, the own heartbeats since its last sign of life.
    missed: BTreeMap<String, u32>,
    /// When the last own heartbeat came back.
    last_seen: Option<Duration>,
    /// Workers whose process is known to have exited.
    exited: BTreeSet<String>,
}

impl Liveness {
    pub(crate) fn new(own_id: &str, interval: Duration, limit: u32) -> Self {
        Self {
            own_id: own_id.to_owned(),
            interval,
            limit,
            missed: BTreeMap::new(),
            last_seen: None,
            exited: BTreeSet::new(),
        }
    }

    /// Takes a record of the control topic into account.
    pub(crate) fn observe(&mut self, entry: &Entry, now: Duration) {
        match entry {
            Entry::Heartbeat(id, true) if *id == self.own_id => {
                // After an outage of the topic the others need time to reconnect, so counting starts again.
                let gap = self.last_seen.replace(now).map(|last| now.saturating_sub(last));
                let was_interrupted = gap.is_some_and(|gap| gap > self.interval * 3);
                for missed in self.missed.values_mut() {
                    *missed = if was_interrupted { 1 } else { *missed + 1 };
                }
            }
            Entry::Heartbeat(id, true) => {
                if let Some(missed) = self.missed.get_mut(id) {
                    *missed = 0;
                }
            }
            Entry::Worker(id, Some(_)) if *id != self.own_id => {
                self.missed.insert(id.clone(), 0);
            }
            Entry::Worker(id, None) => {
                self.missed.remove(id);
                self.exited.remove(id);
            }
            _ => {}
        }
    }

    /// Notes that a worker's process has exited, which needs no timeout.
    pub(crate) fn exited(&mut self, id: &str) {
        if self.missed.contains_key(id) {
            self.exited.insert(id.to_owned());
        }
    }

    /// The registered workers that count as dead.
    pub(crate) fn dead(&self, state: &State) -> BTreeSet<String> {
        let is_dead = |id: &&String| {
            let missed = self.missed.get(*id);
            missed.is_some_and(|missed| *missed >= self.limit)
                || self.exited.contains(*id)
                || is_replaced(state, id)
        };
        let others = state.workers.keys().filter(|id| **id != self.own_id);
        others.filter(is_dead).cloned().collect()
    }
}

/// Whether a later worker runs in the same node, which proves that the node has restarted.
fn is_replaced(state: &State, id: &str) -> bool {
    let Some(old) = state.workers.get(id).filter(|old| old.location.node.is_some()) else {
        return false;
    };
    let mut workers = state.workers.values();
    workers.any(|new| new.location.node == old.location.node && new.offset > old.offset)
}
