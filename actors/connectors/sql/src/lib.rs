//! The SQL sink and the polling SQL source of Odeon Connect, for PostgreSQL, MySQL and MariaDB.
//!
//! They have the class names and keys of Confluent's and Debezium's JDBC connectors. The manual's
//! `docs/connect/sql.md` describes them.

mod database;
mod dialect;
mod limit;
mod sink;
mod source;
mod table;
mod time;
mod url;

use odeon_connect::Plugin;

#[doc(hidden)]
pub use sink::direct;
#[doc(hidden)]
pub use url::{capture, fuzz_url};

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    // Both sinks have the simple name `JdbcSinkConnector`, which selects the first.
    vec![
        Plugin::sink::<sink::SqlSink<sink::ConfluentConfig>>(),
        Plugin::sink::<sink::SqlSink<sink::DebeziumConfig>>(),
        Plugin::source::<source::SqlSource>(),
    ]
}
