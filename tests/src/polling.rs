//! Waits for a state that no event announces.

use std::fmt::Debug;
use std::time::Duration;

use odeon_kernel::SharedClock;

/// Calls `check` until it succeeds, in real time.
///
/// # Panics
/// After `limit`, even during a call of `check`. The message has `what` and the last error.
pub async fn poll<T, E: Debug>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let mut last = None;
    let polling = async {
        loop {
            match check().await {
                Ok(value) => return value,
                Err(error) => last = Some(error),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let result = tokio::time::timeout(limit, polling).await;
    result.unwrap_or_else(|_| panic!("timed out waiting for {what:?}; last state: {last:?}"))
}

/// Calls `condition` until it is true.
///
/// # Panics
/// As [`poll`].
pub async fn poll_until(what: &str, limit: Duration, mut condition: impl AsyncFnMut() -> bool) {
    poll(what, limit, async || condition().await.then_some(()).ok_or(false)).await;
}

/// Checks `condition` at a fixed interval of `clock`, which may be simulated. Returns whether it held within `limit`.
pub async fn poll_every(
    clock: &SharedClock,
    interval: Duration,
    limit: Duration,
    mut condition: impl FnMut() -> bool,
) -> bool {
    let deadline = clock.monotonic() + limit;
    while !condition() {
        if clock.monotonic() >= deadline {
            return false;
        }
        clock.sleep(interval).await;
    }
    true
}
