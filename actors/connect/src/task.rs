//! ConnectorWorker: one task of a connector on its worker.
//!
//! - **Supervised by** `Tasks`. A restart opens the connector again at its last commit, after a backoff.
//! - **Owns** the task's status and its run: the loop in `source` or `sink`, with a Kafka client and the connector's
//!   thread. Records pass between those two directly, and the actor runs no plugin code.
//! - **Receives** its run's progress, problems and failure.
//! - **Publishes** the status in a [`Task`], which `Membership` reads.
//!
//! The pure decisions are in `state` (the status and restarts), `policy` (a sink's failures) and `coverage` (missed
//! records). The loops' helpers get their configuration and client from `run`, and import neither a loop nor the actor.

mod actor;
mod bad_records;
mod coverage;
mod destinations;
mod gaps;
mod handle;
mod message;
mod notes;
mod pipeline;
mod policy;
mod run;
mod signals;
mod sink;
mod sink_requests;
mod sink_thread;
mod snapshots;
mod source;
mod source_thread;
mod state;
mod subscription;
mod thread;

pub(crate) use actor::child_spec;
pub(crate) use handle::Task;
pub(crate) use notes::Note;
pub(crate) use pipeline::check_plugins;
