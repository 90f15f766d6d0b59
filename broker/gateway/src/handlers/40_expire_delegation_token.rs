//! ExpireDelegationToken (key 40).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served (KIP-48) |
//! | 2 | flexible |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_model::ErrorCode;
use odeon_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::delegation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Makes a token expire after the given period, or removes it if the period is negative.
pub async fn handle(
    context: &RequestContext,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let period_ms = request.expiry_time_period_ms;
    let expired = delegation::set_expiry(context, request.hmac, |_, now_ms| {
        (period_ms >= 0).then(|| now_ms.saturating_add(period_ms))
    });
    let expired = expired.await;
    ExpireDelegationTokenResponse {
        error_code: expired.err().unwrap_or(ErrorCode::None).code(),
        expiry_timestamp_ms: expired.unwrap_or(-1),
        ..Default::default()
    }
}
