//! The Elasticsearch and OpenSearch sink of Odeon Connect.
//!
//! The sink turns each record into an action of the bulk API, and sends one request at a time. The manual's
//! `docs/connect/search.md` describes its behaviour.

mod action;
mod check;
mod client;
mod config;
mod document;
mod indices;
mod mapping;
mod names;
mod replays;
mod response;
mod sink;
#[cfg(test)]
mod tests;
mod unchanged;

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::sink::<sink::SearchSink>()]
}
