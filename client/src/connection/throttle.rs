//! Quotas (KIP-219): a broker responds immediately with a throttle time, and then ignores the connection for that
//! long. The client sends nothing meanwhile, and the time does not count towards the timeouts of requests in flight.

use std::time::Duration;

use odeon_kernel::clock::{self, Elapsed};
use odeon_kernel::locks;
use odeon_model::ErrorCode;
use odeon_protocol::ApiKey;

use super::Connection;
use crate::ClientError;

impl Connection {
    /// When the broker reads from this connection again, on the client's monotonic clock.
    pub(crate) fn throttled_until(&self) -> Duration {
        *locks::lock(&self.inner.link.throttled_until)
    }

    /// Records the throttle time of a response that has just arrived.
    pub(super) fn throttle(&self, time: Duration) {
        if !time.is_zero() {
            let now = self.inner.options.clock.monotonic();
            let mut until = locks::lock(&self.inner.link.throttled_until);
            *until = (*until).max(now + time);
        }
    }

    /// Waits until a request may be sent.
    ///
    /// # Errors
    /// `THROTTLING_QUOTA_EXCEEDED` after `limit`, so that the caller can check its own deadline. The connection
    /// stays open, because a new one would evade the quota.
    pub(super) async fn wait_for_quota(
        &self,
        api: ApiKey,
        limit: Duration,
    ) -> Result<(), ClientError> {
        let until = self.throttled_until();
        if until.is_zero() {
            return Ok(());
        }
        let clock = &self.inner.options.clock;
        let left = until.saturating_sub(clock.monotonic());
        if !left.is_zero() {
            clock.sleep(left.min(limit)).await;
        }
        if left <= limit {
            return Ok(());
        }
        Err(ClientError::refused(
            format!("send {api:?} to {}", self.address()),
            ErrorCode::ThrottlingQuotaExceeded.code(),
            Some(format!(
                "the broker throttles this client for another {} ms",
                (left - limit).as_millis()
            )),
        ))
    }

    /// Runs `work` until `timeout` has passed since both its start and the end of the last throttle time.
    pub(super) async fn timeout_unthrottled<F: Future + Unpin>(
        &self,
        timeout: Duration,
        mut work: F,
    ) -> Result<F::Output, Elapsed> {
        let clock = &*self.inner.options.clock;
        let mut left = timeout;
        loop {
            let result = clock::timeout(clock, left, &mut work).await;
            let until = self.throttled_until();
            if result.is_ok() || until.is_zero() {
                return result;
            }
            left = until.saturating_add(timeout).saturating_sub(clock.monotonic());
            if left.is_zero() {
                return result;
            }
        }
    }
}
