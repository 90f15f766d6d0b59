//! The connectors of `odeon copy`, which keep a copy of a PostgreSQL or MySQL database exact.
//!
//! One mechanism, the pass, loads, verifies and repairs a table. The source reads the table in chunks, and writes the
//! digests of its rows among its changes. The sink therefore compares each row at the right moment, whatever its lag.
//! [`odeon_connect_cdc::copy::wire`] defines the messages between them.

pub mod checks;
pub mod names;
pub mod settings;
mod sink;
mod source;

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::source::<source::CopySource>(), Plugin::sink::<sink::CopySink>()]
}
