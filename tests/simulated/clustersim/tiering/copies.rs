//! Rollbacks, clones, recoveries and restores of a cluster with a tiered topic, all on one store.
//!
//! | Module | Contents |
//! |---|---|
//! | `site` | one cluster, its clients, and what it has acknowledged |
//! | `origins` | backups, and how a cluster is made from one or from the store |
//! | `rounds` | the faults |
//! | `checks` | what a cluster must serve, upload and report |
//! | `bucket` | the store's contents, and the checks of each change |
//!
//! Every value is unique and names the cluster that it was sent to. All values have one length, so two histories agree
//! in their offsets and sizes, and often in their leader epochs. A run reports its first panic.
//!
//! The suite has one partition and no transactions. No write is in flight during a backup, and a manifest is damaged
//! only while one cluster runs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_actors::tiering::MemoryStore;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::SimClock;
use odeon_kernel::{Clock, Rng};
use odeon_model::NodeId;
use odeon_tests::cluster::History;

use super::Counts;

mod bucket;
mod checks;
mod origins;
mod rounds;
mod site;

use origins::Snapshot;
use site::Site;

/// What all clusters of a run share.
#[derive(Clone)]
struct World {
    clock: SimClock,
    rng: Arc<Rng>,
    history: History,
    /// The number of nodes in each cluster.
    nodes: NodeId,
    /// A client without faults.
    bucket: MemoryStore,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    sites: usize,
    /// The values that total retention may have deleted from the store.
    expired: BTreeSet<String>,
    /// The backup of an earlier round.
    snapshot: Option<Arc<Snapshot>>,
    counts: Counts,
}

impl World {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn one_in(&self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn pick<T: Copy>(&self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize]
    }

    fn any_node(&self) -> NodeId {
        1 + self.rng.below(self.nodes as u64) as NodeId
    }

    async fn sleep(&self, ms: u64) {
        self.clock.sleep(Duration::from_millis(ms)).await;
    }
}

/// Runs one seed.
pub async fn run(clock: SimClock, rng: Arc<Rng>, history: History) -> Counts {
    // Three nodes cost several times as much as one.
    let (nodes, rounds) = if rng.below(3) == 0 { (3, 2) } else { (1, 3) };
    let world = World {
        bucket: MemoryStore::new(Arc::new(clock.clone()), rng.next_u64()),
        clock,
        rng,
        history,
        nodes,
        state: Arc::default(),
    };
    let mut owner = Box::pin(Site::original(&world)).await;
    for _ in 0..rounds {
        owner = Box::pin(rounds::round(owner)).await;
    }
    owner.end();
    world.state().counts
}
