//! Time. This is the only module that reads the operating system's clocks.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// A source of time. A simulation injects its own implementation.
pub trait Clock: Send + Sync + Debug + 'static {
    /// Wall-clock time in milliseconds since the Unix epoch. It may jump.
    fn now_ms(&self) -> i64;

    /// Time since an arbitrary fixed point. It never decreases.
    fn monotonic(&self) -> Duration;

    /// Completes once `duration` has passed. Cancel safe: dropping the future cancels the timer.
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

/// A shared handle to a clock.
pub type SharedClock = Arc<dyn Clock>;

/// The timeout expired before the work completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub struct Elapsed;

/// Runs `work` for at most `limit`. If `work` is ready when the limit expires, its output is returned.
///
/// As cancel safe as `work`, which is dropped on a timeout.
///
/// # Errors
/// [`Elapsed`] when `work` was not done in time.
pub async fn timeout<F: Future>(
    clock: &dyn Clock,
    limit: Duration,
    work: F,
) -> Result<F::Output, Elapsed> {
    tokio::select! {
        biased;
        output = work => Ok(output),
        // The timer is created on the first poll, so work that is ready immediately needs none.
        () = async { clock.sleep(limit).await } => Err(Elapsed),
    }
}

/// The operating system's clocks and tokio's timer.
///
/// Monotonic time is tokio's, so that a paused test runtime also pauses it.
#[derive(Debug, Clone)]
pub struct SystemClock {
    start: tokio::time::Instant,
}

impl SystemClock {
    /// A clock whose monotonic time starts now.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn new() -> Self {
        Self { start: tokio::time::Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    fn now_ms(&self) -> i64 {
        let since_epoch = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or(Duration::ZERO);
        i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    fn monotonic(&self) -> Duration {
        tokio::time::Instant::now().saturating_duration_since(self.start)
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }
}
