//! Faults of the store of tiered topics.

use std::time::Duration;

use odeon_actors::tiering::StoreFaults;
use odeon_kernel::Clock;
use odeon_model::NodeId;

use super::heal_later;
use crate::clustersim::World;
use crate::clustersim::random::Choose;

/// The store is slow, fails, loses responses or is down.
pub fn fail(world: &World) {
    let (failure_percent, lost_response_percent) =
        world.rng.one_of(&[(20, 0), (0, 20), (10, 10), (100, 0)]);
    let jitter = Duration::from_millis(1 + world.rng.below(40));
    for id in world.cluster.ids() {
        world.cluster.store(id).set_faults(StoreFaults {
            jitter,
            failure_percent,
            lost_response_percent,
            ..StoreFaults::default()
        });
    }
    heal_later(world, 8_000);
}

/// A leader stops within a request to the store, and resumes before it learns that it has a successor.
pub async fn pause(world: &World, id: NodeId) {
    // The name of a manifest ends with its number.
    let digit = world.rng.one_of(&["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    let stalled_suffix = world.rng.any(&[".log", ".meta", "manifest", digit, digit]);
    let store = world.cluster.store(id);
    store.set_faults(StoreFaults { stalled_suffix, ..StoreFaults::default() });
    world.clock.sleep(Duration::from_millis(1_500)).await;
    world.cluster.isolate(id);
    world.clock.sleep(Duration::from_millis(2_000 + world.rng.below(2_500))).await;
    store.set_faults(StoreFaults::default());
    heal_later(world, 400);
}
