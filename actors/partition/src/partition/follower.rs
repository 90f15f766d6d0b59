//! PartitionFollower: replicates a partition's log from its leader, for one leader epoch.
//!
//! - **Supervised by** `Replicas`. A restart takes a new lease on the log and reports its position again.
//! - **Owns** the log's writer lease. It appends the leader's batches unchanged.
//! - **Receives** responses from a [`ReplicaFetcher`](super::replication::fetcher), settings from the BrokerActor, and
//!   maintenance requests from Storage.
//! - **Reports** its position after each truncation and sync. It also reports an append, unless the fetcher waits for
//!   that append's sync.

mod actor;
mod handle;
mod message;
mod state;
#[cfg(test)]
mod tests;

use std::time::Duration;

use odeon_kernel::Slot;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};

pub use actor::{APPENDING, FollowerArguments};
pub use handle::FollowerHandle;

/// Returns a follower's child specification and handle. The follower is restarted indefinitely with exponential
/// backoff.
pub fn child(mut arguments: FollowerArguments) -> (ChildSpec, FollowerHandle) {
    let slot = Slot::new(arguments.clock.clone());
    let handle = FollowerHandle::new(slot.clone(), arguments.settings.clone());
    arguments.handle = Some(handle.clone());
    let name = arguments.log.partition().to_string();
    let spec = ChildSpec::actor(name, Restart::Permanent, &slot, move || {
        (actor::PartitionFollower, arguments.clone())
    });
    let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(5));
    (spec.backoff(backoff), handle)
}
