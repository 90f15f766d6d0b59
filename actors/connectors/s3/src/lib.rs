//! The S3 sink of Odeon Connect, with the keys and object names of Confluent's S3 sink.
//!
//! A record takes this path:
//!
//! | step | module |
//! |---|---|
//! | gets a directory and is encoded | `encoder`, `partitioner`, `format` |
//! | waits on disk until its partition rotates | `partition`, `spool`, `rotation` |
//! | is written to an object, unless one has it already | `ledger`, `upload`, `store` |
//!
//! The documentation of `ledger` explains why delivery is exactly-once. The manual is `docs/connect/s3.md`.

mod config;
mod encoder;
mod format;
mod ledger;
mod naming;
mod partition;
mod partitioner;
mod rotation;
mod sink;
mod spool;
mod store;
mod upload;

use odeon_connect::Plugin;
#[doc(hidden)]
pub use store::Bucket;

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    vec![Plugin::sink::<sink::S3Sink>()]
}

/// Parses `path.format` and formats a time with it, for the fuzzer.
#[doc(hidden)]
pub fn fuzz_path_format(pattern: &str, timestamp_ms: i64) {
    partitioner::format_any(pattern, timestamp_ms);
}
