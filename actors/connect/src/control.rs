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
//!
//! All coordination goes through this compacted topic with one partition, so a worker is an ordinary Kafka client and
//! also runs against Apache Kafka. A REST handler reads the topic to its end and waits for its own writes, so no
//! request is forwarded. If two workers create one name concurrently, both succeed and the later record wins.
//! Heartbeats are sent only while there are several workers and a connector that is not stopped.
//!
//! The metadata image is not used, because it holds only Kafka's record types, every node would hold the passwords, and
//! a user's worker would need the cluster secret. A consumer group is not used, because brokers reject session timeouts
//! below 6 s by default, and configurations and statuses would still need topics.
//!
//! Safety comes from the broker's fencing. A source task has the transactional id `GROUP-NAME-N`, and reads its
//! assignment and positions only after it has fenced its predecessor. A sink task is the static member `NAME-N` of the
//! group `connect-NAME`, with the cooperative protocol: under KIP-848, its successor would wait for the old session.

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
