//! Change data capture from MySQL and MariaDB for Odeon Connect, with Debezium's configuration and events.
//!
//! `source` adapts `capture` to the worker. A capture takes a `snapshot` and then runs the `stream`, which follows the
//! `binlog` and keeps the `definitions` of tables up to date with the `ddl` in it. Both decode values to a `cell`,
//! which `columns` converts. [`connection`] is also for other connectors.

mod binlog;
mod capture;
mod captured;
mod cell;
mod charset;
mod columns;
mod config;
pub mod connection;
#[doc(hidden)]
pub mod copy;
mod ddl;
mod definitions;
#[doc(hidden)]
pub mod fuzz;
mod gtid;
mod labels;
mod lookahead;
mod position;
mod protocol;
mod reader;
mod requirements;
mod schema_changes;
mod server;
mod snapshot;
mod source;
mod state;
mod stream;
mod table;

use odeon_connect::Plugin;

use source::BinlogSource;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::source::<BinlogSource<false>>(), Plugin::source::<BinlogSource<true>>()]
}
