//! The coordinator of transactions: who may write under a transactional id, which partitions a
//! transaction touches, and how it ends.
//!
//! One coordinator ([`child`]) lives per led partition of `__transaction_state`, a child of the
//! broker's coordinators. That partition's log is its only memory: it reads it when it starts, and
//! answers `COORDINATOR_LOAD_IN_PROGRESS` until then. It owns the transactional ids of the partition
//! ([`Transactions`], pure); nobody else sees them but through [`TransactionHandle`].
//!
//! ```text
//!            add partitions             end                     all markers are written
//!   Empty ------------------> Ongoing ------> PrepareCommit -------------------> CompleteCommit
//!     ^                          |  `-------> PrepareAbort --------------------> CompleteAbort
//!     `-- InitProducerId         `-- time-out, or a new producer of the same id: with a newer epoch
//! ```
//!
//! | file | what |
//! |---|---|
//! | [`message`] | requests and replies, without API versions |
//! | `state` | the decisions: [`Transactions`] over all ids; `one` over one of them |
//! | `record` | Kafka's format in `__transaction_state` |
//! | `actor`, `command`, `handle` | the actor, its mailbox, what others hold of it |
//! | [`markers`] | the records that end a transaction in its partitions, written where they are led |
//! | `cluster` | what a coordinator needs of the cluster |
//!
//! A decision is made on everything decided before it, committed or not, and answered when all that
//! is committed. Once the log says how a transaction ends (`PrepareCommit`, `PrepareAbort`) nothing
//! can change it: markers go out until every partition has one, whoever coordinates then.
//! A coordinator signs its markers with its leader epoch, so that partitions refuse a predecessor's.
//!
//! In transactions version 2 (KIP-890) each end raises the producer's epoch: what was meant for one
//! transaction can never touch the next.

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

/// What transaction coordinators are called among the broker's coordinators.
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
