//! SaslHandshake (key 17).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served; the mechanism's messages follow as bare frames |
//! | 1 | the messages follow in SaslAuthenticate requests (KIP-152) |
//!
//! [`crate::login`] processes the handshakes that start a login or a re-authentication. This handler gets the rest: on
//! a listener without SASL, in a session without an end, or within a second of the last re-authentication.
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_model::ErrorCode;
use odeon_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Rejects a handshake on a connection that cannot log in again.
pub async fn handle(_: &RequestContext, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), mechanisms: Vec::new() }
}
