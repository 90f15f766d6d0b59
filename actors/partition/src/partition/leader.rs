//! PartitionLeader: the only writer of a partition that this node leads, for one leader epoch.
//!
//! - **Supervised by** `Replicas`. A restart takes a new lease on the log in the same epoch. The leader resigns if its
//!   log ends below the published high watermark, or if it restarts too often. If no other replica is in sync, it
//!   requests a new epoch in the first case and continues in the second.
//! - **Owns** the log's writer lease, the pending acknowledgements and the high watermark.
//! - **Receives** appends from connections and coordinators, record deletions from the admin handlers, follower
//!   positions from the replica server, settings from the BrokerActor, and maintenance requests from Storage.
//! - **Publishes** a [`super::PartitionView`]. Fetches read that view and send no message to this actor.
//!
//! Invariants:
//! - An `acks=all` append is acknowledged only after the high watermark has passed it.
//! - The high watermark never decreases, and does not advance while the ISR is below `min.insync.replicas`.
//! - While the topic is a mirror's copy, no other writer's records are appended.
//!
//! Writes are batched through the mailbox: if more appends are queued, the first sends `Flush` to the actor itself, so
//! one write covers them all. Likewise, one sync covers all writes made during the previous sync.

mod actor;
mod hand_over;
mod handle;
mod lost;
mod message;
mod mirror;
mod replicas;
mod restarts;
mod state;
#[cfg(test)]
mod tests;

use std::time::Duration;

use odeon_kernel::Slot;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};

pub use actor::{Archived, LeaderArguments};
pub use hand_over::HandOver;
pub use handle::LeaderHandle;
pub use message::{Acks, AppendError, Appended, LeaderStatus, Origin};
pub use mirror::MirrorWrite;
pub(super) use mirror::is_local_producer;
pub use replicas::Report;
pub use restarts::Restarts;

/// Returns a leader's child specification and handle. The leader is restarted indefinitely with exponential backoff, so
/// that a partition on a broken disk does not stop the others. It resigns after several restarts in a minute.
pub fn child(mut arguments: LeaderArguments) -> (ChildSpec, LeaderHandle) {
    let slot = Slot::new(arguments.clock.clone());
    let handle = LeaderHandle::new(slot.clone(), &arguments);
    arguments.handle = Some(handle.clone());
    let name = format!("{}-{}", arguments.view.topic, arguments.view.partition);
    let spec = ChildSpec::actor(name, Restart::Permanent, &slot, move || {
        (actor::PartitionLeader, arguments.clone())
    });
    let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(5));
    (spec.backoff(backoff), handle)
}
