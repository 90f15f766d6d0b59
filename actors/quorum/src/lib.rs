//! Raft consensus over opaque bytes, for one voter or many.
//!
//! A [`Quorum`] keeps a log that a majority of voters agrees on, and applies its committed entries to a
//! [`StateMachine`] on every replica, in the same order. It does not interpret the entries. This is the only crate that
//! uses the Raft library. It contains nothing else, because each change to it recompiles the library's generic core.
//!
//! ```text
//! propose ─► Proposer ─► one batch at a time ─► Raft engine ─► log store, its own writer thread:
//!               ▲                                   │          one write, one sync for all queued
//!               └─ index, once applied ◄─ StateMachine::apply ◄─ committed
//! ```
//!
//! Guarantees:
//! - A proposal that succeeded is on the disks of a majority and was applied here.
//! - Proposals of one [`Proposer`] are in the log in their order, without gaps.
//! - An entry is applied only if it was appended in the term it was decided in.
//! - A log whose durable part is corrupt is rejected, never truncated. A failed write stops the replica
//!   ([`Quorum::failed`]) and is not retried, unless it only lacked disk space.
//! - A restarted replica compares its log and term with the other voters before it votes.
//! - Nothing is purged that a durable snapshot does not cover.
//!
//! Terms are what Kafka calls leader epochs; each start of a leader begins a new one.

pub mod bootstrap;
mod config;
mod machine;
mod members;
mod network;
mod propose;
mod quorum;
mod role;
mod rollback;
mod runtime;
mod snapshot;
mod space;
mod store;
#[cfg(test)]
mod tests;
mod types;

pub use config::{Limits, MAX_ENTRY_BYTES, QuorumConfig, StartError, Timers, Voter};
pub use machine::{SnapshotJob, StateMachine};
pub use members::MemberError;
pub use network::{CallError, CallFuture, Handler, MeshPeers, NoPeers, Peers};
pub use propose::{ProposeError, Proposed, Proposer};
pub use quorum::{Quorum, ReadError, Stopped};
pub use role::{QuorumRole, QuorumStatus, ReplicaProgress};
pub use store::offline;
pub use types::ReplicaId;

/// The Raft engine with our types.
pub(crate) type Raft = openraft::Raft<types::Types, machine::Machine>;
