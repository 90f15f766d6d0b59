//! Odeon Connect: source and sink connectors as supervised actors.

mod access;
mod api;
mod connectors;
mod providers;

pub use access::Access;
pub use api::{
    ConnectError, Offsets, Position, Reply, Result, Sink, SinkMessage, SinkRecord, Source,
    SourceBatch, SourceMessage, TaskContext,
};
pub use odeon_connect_data as data;
pub use odeon_connect_data::{ConfigError, Data, Password, Properties, Record, Schema, Value};
