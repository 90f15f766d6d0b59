//! BrokerActor: starts and stops this node's replicas so that they match the metadata image.
//!
//! - **Supervised by** `Roles`; permanent. A restart applies the whole image again and keeps the replicas that still
//!   run.
//! - **Owns** the broker's registration (incarnation, broker epoch) and the list of local replicas.
//! - **Receives** only its own `Reconcile` message, after a change of the image or to retry a failed action.
//! - **Runs** the session with the controller (`session`) in a background task.
//! - **Changes** the children of `Replicas` and `Coordinators`, and the routing table.
//!
//! The image is the desired state, and the running actors are the actual state. Creation, deletion, failover and
//! reassignment all result from one comparison ([`reconcile`]). A partition has at most one actor on a node: the old
//! one is stopped before its successor starts.

mod actor;
mod condition;
mod directories;
mod handover;
mod log_reports;
mod logs;
pub mod peer_reports;
pub mod reconcile;
mod session;
mod suspension;
#[cfg(test)]
mod tests;
pub mod transfer;

pub use actor::{BrokerActor, BrokerArguments, BrokerMsg, BrokerState, BrokerStatus};

pub use crate::partition::Suspension;
