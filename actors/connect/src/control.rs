//! The control topic: configurations, workers, assignments and statuses, and the decisions made from them.
//!
//! | module | what |
//! |---|---|
//! | `record` | the topic's keys and values |
//! | `state` | the last value of every key |
//! | `liveness` | which workers have stopped sending heartbeats |
//! | `denials` | which connectors may not run on separate workers |
//! | `planner` | which task runs on which worker |
//! | `status` | what the REST API reports about a task |
//! | `monitoring` | which worker reports a task in health and metrics |
//! | `log` | reading and writing the topic: the only module here that does I/O |

pub(crate) mod denials;
mod liveness;
mod log;
pub(crate) mod monitoring;
pub(crate) mod planner;
mod record;
mod state;
pub(crate) mod status;
#[cfg(test)]
mod tests;

pub(crate) use liveness::Liveness;
pub(crate) use log::{ControlLog, Read};
pub(crate) use record::{
    Assignment, ConnectorRecord, Counters, Entry, FORMAT, Location, SignalRecord, SignalState,
    Target, TaskId, TaskState, TaskStatus, WorkerRecord,
};
pub(crate) use state::{State, Versioned};
