//! SaslAuthenticate (key 36).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-152) |
//! | 1 | the session's lifetime (KIP-368) |
//! | 2 | flexible |
//!
//! [`crate::login`] processes the requests that follow a successful handshake. This handler gets the rest.
//!
//! Deviations: SCRAM rejects an unknown user at the final message, like a wrong password. Kafka does so at the first,
//! which reveals that the user does not exist.

use std::ops::RangeInclusive;

use odeon_model::ErrorCode;
use odeon_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// Rejects a SASL message outside a login.
pub async fn handle(_: &RequestContext, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("No SASL login is in progress on this connection".to_owned()),
        ..Default::default()
    }
}
