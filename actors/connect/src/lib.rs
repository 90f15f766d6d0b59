//! Odeon Connect: source and sink connectors as supervised actors, with Kafka Connect's configuration and REST API.
//!
//! | to | use |
//! |---|---|
//! | write a connector as one function | [`Plugin::source_fn`] or [`Plugin::sink_fn`] |
//! | write one that keeps a connection or a buffer | [`Source`] or [`Sink`], with a configuration struct |
//! | bring your own ractor or actix actor | [`SourceMessage`] or [`SinkMessage`] |
//! | write a converter, transform or predicate | [`data`] |
//! | connect to a server over TLS | [`tls`] |
//! | retry with jitter, or write Avro files | [`Backoff`], [`AvroMapping`] |
//! | add any of them to a binary or a node | [`Plugin`] |
//! | run them as a program, or inside a service | [`run`], [`Worker::builder`] |
//! | manage connectors from code | [`Worker::request`] |
//!
//! The manual's `docs/connect/writing.md` has complete examples, and `odeon_testing::ConnectorTest` tests a connector
//! against an embedded broker.
//!
//! The source is in seven layers. A module uses only those listed before it, which `cargo xtask tidy` checks.
//!
//! | layer | modules |
//! |---|---|
//! | what a connector sees | `limits`, `access`, `api`, `tls` |
//! | connectors, and plugins in general | `connectors`, `registry`, `failure`, `plugin` |
//! | configuration and state | `providers`, `config`, `reference`, `authorization`, `topics`, `positions`, `control` |
//! | tasks, and what they share | `host`, `shared`, `rights`, `task` |
//! | the worker's actors | `worker` |
//! | the REST API | `rest` |
//! | a worker as a program | `process`, `program` |

mod access;
mod api;
mod authorization;
mod config;
mod connectors;
mod control;
mod failure;
mod host;
mod limits;
mod plugin;
mod positions;
#[doc(hidden)]
pub mod process;
#[doc(hidden)]
pub mod program;
mod providers;
mod reference;
mod registry;
mod rest;
mod rights;
mod shared;
mod task;
pub mod tls;
mod topics;
mod worker;

pub use access::Access;
#[doc(hidden)]
pub use access::secrets::Secrets;
#[doc(hidden)]
pub use api::{Bookmark, DatabaseCause, LogState, Obstacle, OffsetKeys, Unwritable, copies};
pub use api::{
    ConnectError, Offsets, Position, Reply, Result, Signal, Sink, SinkMessage, SinkRecord, Source,
    SourceBatch, SourceMessage, TaskContext,
};
pub use authorization::{Authorization, User};
#[doc(hidden)]
pub use config::parse_credentials;
pub use config::{NODE_KEY_PREFIX, WorkerConfig};
pub use host::Host;
pub use limits::MAX_REQUEST_BYTES;
pub use odeon_client::{Reject, RetryAfter, RetryHint, TopicPartition};
pub use odeon_connect_data as data;
pub use odeon_connect_data::{ConfigError, Data, Password, Properties, Record, Schema, Value};
pub use odeon_formats::client::Transport as RegistryTransport;
pub use odeon_kernel::Backoff;
pub use plugin::{FromRecord, Keyed, Plugin, ToRecord};
pub use program::run;
#[doc(hidden)]
pub use providers::resolve_own_references;
pub use reference::plugin_reference;
pub use registry::avro::AvroMapping;
pub use rest::{Request, Response};
pub use serde_json::json;
pub use worker::{RunningWorker, TaskMetrics, Worker, WorkerBuilder, WorkerError};
