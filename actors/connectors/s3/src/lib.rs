//! The S3 sink of Odeon Connect.

use odeon_connect::Plugin;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    Vec::new()
}
