//! The client against a running cluster. `cargo xtask compat odeon-client` runs these tests.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test fails by a panic, and reads real files"
)]

mod cluster;
mod security;
