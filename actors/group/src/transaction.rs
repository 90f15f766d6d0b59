//! The transaction coordinator: the producer of each transactional id, and its transaction's partitions and outcome.
//!
//! A node runs one coordinator ([`child`]) for each partition of `__transaction_state` that it leads. That log is its
//! only persistent state, and it returns `COORDINATOR_LOAD_IN_PROGRESS` until it has replayed it. It owns the pure
//! [`Transactions`], which others reach through a [`TransactionHandle`].
//!
//! ```text
//!            add partitions             end                     all markers are written
//!   Empty ------------------> Ongoing ------> PrepareCommit -------------------> CompleteCommit
//!     ^                          |  `-------> PrepareAbort --------------------> CompleteAbort
//!     `-- InitProducerId         `-- timeout, or a new producer of the same id: with a newer epoch
//! ```
//!
//! | file | what |
//! |---|---|
//! | [`message`] | requests and replies, without API versions |
//! | `state` | the decisions: [`Transactions`] over all ids; `transaction_metadata` for one id |
//! | `record` | Kafka's format in `__transaction_state` |
//! | `actor`, `command`, `handle` | the actor, its messages and its handle |
//! | [`markers`] | the records that end a transaction in its partitions, written where they are led |
//! | `cluster` | what a coordinator needs of the cluster |
//!
//! A decision sees all earlier ones, committed or not, and its reply waits until they are committed. Once the log has
//! `PrepareCommit` or `PrepareAbort`, the outcome is final: this coordinator or its successor writes markers until
//! every partition has one. Markers carry the coordinator's leader epoch, so that partitions reject a predecessor's.
//!
//! In transaction version 2 (KIP-890), each commit or abort raises the producer's epoch, so that a late request cannot
//! affect the next transaction.

mod actor;
mod cluster;
mod command;
mod config;
mod describe;
mod handle;
mod log;
pub mod markers;
pub mod message;
mod record;
mod router;
mod state;

use odeon_kernel::Slot;
use odeon_kernel::supervisor::ChildSpec;

use crate::coordinators::lifecycle;

pub use actor::{ClusterServices, Pending, TransactionArguments};
pub use cluster::ClusterHandles;
pub use command::TransactionMessage;
pub use config::TransactionConfig;
pub use describe::describe_record;
pub use handle::TransactionHandle;
pub use message::TransactionState;
pub use router::TransactionRouter;
pub use state::Transactions;

#[cfg(test)]
mod tests;

/// The prefix of the transaction coordinators' actor names.
const KIND: &str = "transactions";

/// The child that coordinates the transactional ids of one partition, and the handle to it.
pub fn child(arguments: TransactionArguments) -> (ChildSpec, TransactionHandle) {
    let slot = Slot::new(arguments.clock.clone());
    let limit = arguments.config.request_timeout;
    let spec = lifecycle::child(KIND, arguments.partition, &slot, move || {
        (actor::TransactionCoordinator, arguments.clone())
    });
    (spec, TransactionHandle::new(slot, limit))
}
