//! The invariants, one in each file.

pub use odeon_tests::panics;

use super::World;

pub mod acknowledged;
pub mod at_rest;
pub mod changes;
pub mod commits;
pub mod converged;
pub mod durable;
pub mod groups;
pub mod hand_overs;
pub mod insync;
pub mod isolation;
pub mod leaders;
pub mod liveness;
pub mod metadata;
pub mod order;
pub mod quorum;
pub mod repaired;
pub mod replicas;
pub mod tiered;

/// Checks the invariants that need a healed cluster.
pub async fn check(world: &World) -> Result<(), String> {
    let logs = replicas::check(world).await?;
    if world.setup.has_queue {
        super::queues::check(world, &logs)?;
    }
    acknowledged::check(world, &logs)?;
    order::check(world, &logs)?;
    commits::check_all(world).await
}
