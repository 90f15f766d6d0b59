//! The HTTP sink of Odeon Connect, with the keys of Confluent's and Aiven's HTTP sinks.
//!
//! Requests go only to hosts that the worker allows: redirects are not followed, and a record can change neither the
//! host of a URL nor the names of headers. The manual is `docs/connect/http.md`.

mod body;
mod client;
mod config;
mod login;
mod sink;
mod status;
mod target;
#[cfg(test)]
mod tests;
pub mod transport;

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::sink::<sink::HttpSink>()]
}
