//! RenewDelegationToken (key 39).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served (KIP-48) |
//! | 2 | flexible |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_model::ErrorCode;
use odeon_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::delegation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Postpones a token's expiry, for its owner or one of its renewers.
pub async fn handle(
    context: &RequestContext,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let period_ms = request.renew_period_ms;
    let renewed = delegation::set_expiry(context, request.hmac, |settings, now_ms| {
        Some(settings.expiry_timestamp(now_ms, period_ms))
    });
    let renewed = renewed.await;
    RenewDelegationTokenResponse {
        error_code: renewed.err().unwrap_or(ErrorCode::None).code(),
        expiry_timestamp_ms: renewed.unwrap_or(-1),
        ..Default::default()
    }
}
