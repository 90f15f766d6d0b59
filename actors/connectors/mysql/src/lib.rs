//! Change data capture from MySQL and MariaDB for Odeon Connect.

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    Vec::new()
}

#[allow(dead_code)]
pub mod connection;
