//! When a client may ask for its subscription, and when it may push. Pure.

use std::time::Duration;

use odeon_model::ErrorCode;
use odeon_protocol::messages::PushTelemetryRequest;
use odeon_records::Compression;

use super::Offer;

/// When a client may send its next request under one subscription.
///
/// Kafka: `ClientMetricsInstance`.
#[derive(Debug)]
pub(super) struct Schedule {
    subscription_id: i32,
    interval: Duration,
    /// When it last asked or pushed in time.
    last_request: Option<Duration>,
    /// When it last pushed in time.
    pushed: Option<Duration>,
    /// It has requested the subscription since its last push. It may then push early, because clients jitter their
    /// first push.
    has_asked: bool,
    /// Its last push failed because it lacks the current subscription, so it may request that immediately.
    must_ask: bool,
    has_ended: bool,
}

impl Schedule {
    /// A client that has done nothing yet.
    pub(super) fn new(offer: &Offer) -> Self {
        let interval_ms = u64::try_from(offer.demand.interval_ms).unwrap_or(0);
        Self {
            subscription_id: offer.subscription_id,
            interval: Duration::from_millis(interval_ms),
            last_request: None,
            pushed: None,
            has_asked: false,
            must_ask: false,
            has_ended: false,
        }
    }

    /// Whether this schedule belongs to the client's current subscription.
    pub(super) fn is_of(&self, offer: &Offer) -> bool {
        self.subscription_id == offer.subscription_id
    }

    /// How long the client may be idle before it is evicted.
    pub(super) fn idle_timeout(&self) -> Duration {
        const LEAST: Duration = Duration::from_secs(60);
        LEAST.max(self.interval * 3)
    }

    fn is_due(&self, last: Option<Duration>, now: Duration) -> bool {
        last.is_none_or(|last| now.saturating_sub(last) >= self.interval)
    }

    /// Records a request for the subscription.
    ///
    /// # Errors
    /// `THROTTLING_QUOTA_EXCEEDED`: too early.
    pub(super) fn ask(&mut self, now: Duration) -> Result<(), ErrorCode> {
        if !self.must_ask && !self.is_due(self.last_request, now) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        (self.has_asked, self.must_ask) = (true, false);
        self.last_request = Some(now);
        Ok(())
    }

    /// Validates and records a push, and returns its compression type.
    ///
    /// # Errors
    /// As [`Telemetry::push`](super::Telemetry::push).
    pub(super) fn push(
        &mut self,
        push: &PushTelemetryRequest,
        max_bytes: usize,
        now: Duration,
    ) -> Result<Compression, ErrorCode> {
        if self.has_ended {
            return Err(ErrorCode::InvalidRequest);
        }
        self.has_ended = push.terminating;
        let in_time = self.has_asked || self.is_due(self.pushed, now);
        if !in_time && !push.terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.has_asked = false;
        (self.last_request, self.pushed) = (Some(now), Some(now));
        if push.subscription_id != self.subscription_id {
            self.must_ask = true;
            return Err(ErrorCode::UnknownSubscriptionId);
        }
        let compression = u8::try_from(push.compression_type).ok();
        let Some(compression) = compression.and_then(|id| Compression::from_id(id).ok()) else {
            self.must_ask = true;
            return Err(ErrorCode::UnsupportedCompressionType);
        };
        if push.metrics.len() > max_bytes {
            return Err(ErrorCode::TelemetryTooLarge);
        }
        Ok(compression)
    }
}
