//! One task of a connector on its worker.
//!
//! | module | what |
//! |---|---|
//! | `actor` | `ConnectorWorker`, which runs the task and is restarted when it fails |
//! | `health` | the task's state, and whether a failure restarts it |
//! | `run` | what both directions need: configuration, client, deadlines |
//! | `source`, `sink` | the Kafka side: transactions, the consumer group, commits |
//! | `batch_limit` | how many records a sink gets at a time |
//! | `sink_requests` | a sink's requests to inspect a log or to pin a value |
//! | `signals` | requests to a running source |
//! | `thread`, `source_thread`, `sink_thread` | the plugin side, on a thread of its own |
//! | `pipeline`, `bad_records` | converters and transforms; `errors.*` |

mod actor;
mod bad_records;
mod batch_limit;
mod health;
mod pipeline;
mod run;
mod signals;
mod sink;
mod sink_requests;
mod sink_thread;
mod source;
mod source_thread;
mod subscription;
mod thread;

pub(crate) use actor::Task;
pub(crate) use pipeline::{Pipeline, check_plugins};
