//! The coordinator of classic and consumer groups: members, assignments, committed offsets.
//!
//! One coordinator ([`child`]) lives per led partition of `__consumer_offsets`, a child of the
//! broker's coordinators. That partition's log is its only memory: it reads it when it starts,
//! and answers `COORDINATOR_LOAD_IN_PROGRESS` until then. It owns the groups of the partition
//! ([`Groups`], pure); nobody else sees them but through [`GroupHandle`].
//!
//! | file | what |
//! |---|---|
//! | [`message`] | requests and replies, without API versions |
//! | `state`, `classic` | the decisions: [`Groups`] over all groups, one classic group's rebalance |
//! | `consumer` | a group under the consumer protocol (KIP-848) |
//! | [`streams`] | a group of a Kafka Streams application (KIP-1071) |
//! | `reconciled` | the members, epochs and reconciliation of consumer and streams groups |
//! | `producers` | who commits offsets in transactions, and what of it is not decided |
//! | `record` | Kafka's formats in `__consumer_offsets` |
//! | `timers` | one queue of deadlines |
//! | `log` | rebuilding the groups from the partition's log |
//! | `actor`, `command`, `handle` | the actor, its mailbox, what others hold of it |
//!
//! Everything decided while the last append ran becomes the next one. A reply waits until the
//! records of its decision, and of all decisions it may have seen, are committed; only heartbeats
//! do not wait. An append that fails, or whose outcome is not known, ends the actor: its
//! supervisor starts it anew, and it reads the log again. Members notice nothing but their parked
//! requests' end, and keep their sessions by the next heartbeat.

mod actor;
mod classic;
mod command;
mod config;
pub(crate) mod consumer;
mod describe;
mod handle;
mod log;
mod managed;
mod member;
pub mod message;
mod offsets;
mod producers;
mod reconciled;
mod record;
pub mod share;
mod state;
pub mod streams;
mod timers;
mod turn;

use odeon_kernel::Slot;
use odeon_kernel::supervisor::ChildSpec;

use crate::coordinators::life;

pub use actor::GroupArguments;
pub use command::GroupMessage;
pub use config::GroupConfig;
pub use consumer::{Assignor, ConsumerGroupConfig, MigrationPolicy};
pub use describe::describe_record;
pub use handle::GroupHandle;
pub use message::GroupState;
pub use offsets::CommittedOffset;
pub use producers::OffsetsGuard;
pub(crate) use state::GroupProgress;
pub use state::Groups;
pub use turn::{Effects, Now, Token};

#[cfg(test)]
mod tests;

/// What group coordinators are called among the broker's coordinators.
pub(crate) const KIND: &str = "groups";

/// The child that coordinates the groups of one partition, and the handle to it.
pub fn child(arguments: GroupArguments) -> (ChildSpec, GroupHandle) {
    let slot = Slot::new(arguments.clock.clone());
    let partition = arguments.partition;
    let limit = arguments.config.commit_timeout;
    let spec = life::child(KIND, partition, &slot, move || {
        (actor::GroupCoordinator, arguments.clone())
    });
    (spec, GroupHandle::new(partition, slot, limit))
}
