//! A schema registry with Confluent's REST API and Confluent's format of the topic `_schemas`.
//!
//! The state is a replay of that topic. A pure function turns the state and a request into a response and the records
//! that must be committed first. [`MemoryRegistry`] applies them directly. `Registry`, behind the feature `node`,
//! appends them to the topic on the condition that no other change came first.

#![cfg_attr(not(feature = "node"), allow(dead_code, reason = "only a node uses some of the state"))]

mod ids;
mod message;
#[cfg(feature = "node")]
mod node;
mod record;
mod routes;
mod saved;
mod state;
mod subject;
#[cfg(test)]
mod tests;

use std::sync::Mutex;

pub use message::{MAX_REQUEST_BYTES, Request, Response, Right, Rights, Unrestricted};
#[cfg(feature = "node")]
pub use node::{ImportNotes, Registry, SavedSchemas, Statistics};
pub use odeon_formats::client::Transport;

/// A registry without a broker, for tests.
#[derive(Debug, Default)]
pub struct MemoryRegistry(Mutex<state::State>);

impl Transport for MemoryRegistry {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let mut state = odeon_kernel::locks::lock(&self.0);
        let (response, records) =
            routes::decide(&state, &Request::new(method, path, body), &Unrestricted, usize::MAX);
        for (key, value) in records {
            state.apply(&key, value.as_deref(), 0);
        }
        Ok((response.status, response.body.into_bytes()))
    }
}
