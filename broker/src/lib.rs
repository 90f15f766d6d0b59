//! Odeon: a Kafka-compatible broker built from actors.
//!
//! This crate has the [command line](cli) of the `odeon` binary, and re-exports all of `odeon-node`. A service that
//! only embeds a [`Node`] builds faster with that crate. Use `odeon-client` to produce, consume and deliver records to
//! actors, and `odeon-testing` to start a broker in a test.

pub mod cli;
#[cfg(any(test, doctest))]
mod manual;

pub use odeon_node::*;
