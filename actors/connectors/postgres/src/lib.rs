//! Change data capture from PostgreSQL for Odeon Connect, with the configuration and events of Debezium's connector.
//!
//! | Part | Modules |
//! |---|---|
//! | The connector, and the background task that reads for it | `source`, `reader`, `snapshot`, `stream` |
//! | Following DDL | `monitor`, `review`, `inventory`, `relations`, `keys`, `truncation`, `ambiguity`, `unpublished` |
//! | Reading tables | `scan`, `chunks`, `visibility` |
//! | The server's state | `catalog`, `layout`, `publication`, `slot`, `history`, `witness`, `locks`, `check` |
//! | The wire protocol, because `tokio-postgres` has no replication mode | `session` |
//! | Pure decoding | `pgoutput`, `position`, `types`, `values`, `defaults`, `table`, `shape` |
//! | Connections for other connectors | [`connection`] |
//!
//! The slot never advances to a position that Kafka has not committed. A slot that is ahead of the stored position
//! therefore proves that changes are missing.

mod ambiguity;
mod catalog;
mod check;
mod chunks;
mod config;
pub mod connection;
#[doc(hidden)]
pub mod copy;
mod defaults;
mod fuzz;
mod history;
mod inventory;
mod keys;
mod layout;
mod locks;
mod monitor;
mod pgoutput;
mod position;
mod publication;
mod reader;
mod relations;
mod review;
mod scan;
mod session;
mod shape;
mod slot;
mod snapshot;
mod source;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod truncation;
mod types;
mod unpublished;
mod values;
mod visibility;
mod witness;

#[doc(hidden)]
pub use fuzz::decode_anything;

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::source::<source::PostgresSource>()]
}
