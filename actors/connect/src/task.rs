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
//! | `set_aside` | the partitions that a sink cannot write |
//! | `gaps`, `coverage` | the records that a sink has missed |
//! | `destinations` | the records of a source that their topics cannot take |
//! | `snapshots` | where a source's latest full snapshots start |
//! | `notes` | stored reports and topic ids |
//! | `signals` | requests to a running source |
//! | `thread`, `source_thread`, `sink_thread` | the plugin side, on a thread of its own |
//! | `pipeline`, `bad_records` | converters and transforms; `errors.*` |
//! | `undecodable` | the search for the record that a sink could not decode |

mod actor;
mod bad_records;
mod batch_limit;
mod coverage;
mod destinations;
mod gaps;
mod health;
mod notes;
mod pipeline;
mod run;
mod set_aside;
mod signals;
mod sink;
mod sink_requests;
mod sink_thread;
mod snapshots;
mod source;
mod source_thread;
mod subscription;
mod thread;
mod undecodable;

pub(crate) use actor::Task;
pub(crate) use notes::Note;
pub(crate) use pipeline::{Pipeline, check_plugins};
