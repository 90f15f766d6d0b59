//! Starts nodes and other programs for the test suites and for `cargo xtask`.
//!
//! It depends on no Odeon crate, so it builds in seconds and runs any release's binary.

#![allow(clippy::disallowed_methods, reason = "processes have real files and clocks")]

use std::time::{Duration, Instant};

pub mod minio;
mod node;
mod ports;
mod process;
#[cfg(feature = "proxy")]
pub mod proxy;

pub use node::NodeFiles;
pub use ports::{free_port, free_port_pairs};
pub use process::{Process, READY_LIMIT, ignored_test, proc_kib, send_signal, status_kib};

/// Calls `check` until it succeeds, at growing intervals.
///
/// # Errors
/// The last error of `check`, after `timeout`.
pub fn poll<T, E>(timeout: Duration, mut check: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let start = Instant::now();
    loop {
        let result = check();
        if result.is_ok() || start.elapsed() > timeout {
            return result;
        }
        std::thread::sleep(
            (start.elapsed() / 20).clamp(Duration::from_millis(5), Duration::from_millis(250)),
        );
    }
}

/// Calls `condition` until it is true.
///
/// # Panics
/// After `timeout`, with `what` in the message.
#[track_caller]
pub fn poll_until(what: &str, timeout: Duration, mut condition: impl FnMut() -> bool) {
    let result = poll(timeout, || condition().then_some(()).ok_or(()));
    assert!(result.is_ok(), "timed out after {timeout:?} waiting for {what:?}");
}

/// Checks `condition` at a fixed interval. Returns whether it held within `timeout`.
pub fn poll_every(
    interval: Duration,
    timeout: Duration,
    mut condition: impl FnMut() -> bool,
) -> bool {
    let start = Instant::now();
    while !condition() {
        if start.elapsed() >= timeout {
            return false;
        }
        std::thread::sleep(interval);
    }
    true
}
