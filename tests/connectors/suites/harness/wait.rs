//! Waiting for a condition, with a timeout.

use std::fmt::Debug;
use std::time::{Duration, Instant, SystemTime};

/// Generous, because debug builds and servers may share few cores.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
const LONGEST_INTERVAL: Duration = Duration::from_millis(500);

/// The time in the unit of a record's timestamp.
pub(crate) fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// Calls `check` until it returns `Ok`. After the timeout, it panics with `what` and the last error.
pub(crate) async fn wait_for<T, E: Debug>(
    what: &str,
    check: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    wait_within(TIMEOUT, what, check).await
}

/// Calls `check` until it returns true.
pub(crate) async fn wait_until(what: &str, mut check: impl AsyncFnMut() -> bool) {
    wait_for(what, async || check().await.then_some(()).ok_or(false)).await;
}

/// [`wait_for`] with another timeout.
pub(crate) async fn wait_within<T, E: Debug>(
    timeout: Duration,
    what: &str,
    check: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    wait_every(LONGEST_INTERVAL, timeout, what, check).await
}

/// [`wait_within`] with at most `longest` between calls, for a wait whose duration is measured.
pub(crate) async fn wait_every<T, E: Debug>(
    longest: Duration,
    timeout: Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let (start, mut interval) = (Instant::now(), longest.min(Duration::from_millis(20)));
    loop {
        match check().await {
            Ok(value) => return value,
            Err(last) if start.elapsed() > timeout => {
                panic!("timed out after {timeout:?} waiting for {what}; last result: {last:?}")
            }
            Err(_) => tokio::time::sleep(interval).await,
        }
        interval = longest.min(interval * 2);
    }
}
