//! The coordinator of all kinds of groups: their members, assignments and offsets.
//!
//! A node runs one coordinator ([`child`]) for each partition of `__consumer_offsets` that it leads. That log is its
//! only persistent state, and it returns `COORDINATOR_LOAD_IN_PROGRESS` until it has replayed it. It owns the pure
//! [`Groups`], which others reach through a [`GroupHandle`].
//!
//! | file | what |
//! |---|---|
//! | [`message`] | requests and replies, without API versions |
//! | `state`, `classic` | the decisions: [`Groups`] over all groups, one classic group's rebalance |
//! | `consumer` | a group under the consumer protocol (KIP-848) |
//! | [`streams`] | a group of a Kafka Streams application (KIP-1071) |
//! | `reconciled` | the members, epochs and reconciliation of consumer and streams groups |
//! | [`share`] | a share group and its delivery state (KIP-932) |
//! | `managed` | what consumer, share and streams groups have in common |
//! | `producers` | transactional producers and their pending offsets |
//! | `record` | Kafka's formats in `__consumer_offsets` |
//! | `timers` | one queue of deadlines |
//! | `log` | rebuilding the groups from the partition's log |
//! | `actor`, `command`, `handle` | the actor, its messages and its handle |
//!
//! Everything decided during one append becomes the next append. A reply waits until its own and all earlier records
//! are committed; only classic heartbeats do not wait. If an append fails or its outcome is unknown, the actor exits
//! and is restarted from the log. Pending requests then fail, but members keep their sessions.
//!
//! Committed offsets belong to a topic id. A topic that is deleted and created again does not inherit them. The offsets
//! of a group other than a share group expire `offsets.retention.minutes` after its last member has left.

/// Returns the text of the condition as an error unless it holds.
macro_rules! invariant {
    ($condition:expr) => {
        $condition.then_some(()).ok_or(stringify!($condition))?
    };
}

mod actor;
mod classic;
mod command;
mod config;
mod consumer;
mod context;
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
mod router;
pub mod share;
mod state;
pub mod streams;
mod timers;

use odeon_kernel::Slot;
use odeon_kernel::supervisor::ChildSpec;

use crate::coordinators::lifecycle;

pub use actor::GroupArguments;
pub use command::GroupMessage;
pub use config::GroupConfig;
pub use consumer::{Assignor, ConsumerGroupConfig, MigrationPolicy};
pub use context::{Effects, Now, Token};
pub use describe::describe_record;
pub use handle::GroupHandle;
pub use message::GroupState;
pub use offsets::CommittedOffset;
pub use producers::OffsetsGuard;
pub use router::GroupRouter;
pub use state::GroupProgress;
pub use state::{Groups, mirrored_state};

#[cfg(test)]
mod tests;

/// The name prefix of group coordinators in the supervision tree.
const KIND: &str = "groups";

/// Returns the child specification and the handle of one partition's coordinator.
pub fn child(arguments: GroupArguments) -> (ChildSpec, GroupHandle) {
    let slot = Slot::new(arguments.clock.clone());
    let partition = arguments.partition;
    let limit = arguments.config.commit_timeout;
    let spec = lifecycle::child(KIND, partition, &slot, move || {
        (actor::GroupCoordinator, arguments.clone())
    });
    (spec, GroupHandle::new(partition, slot, limit))
}
