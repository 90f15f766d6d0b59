//! OAUTHBEARER's messages (RFC 7628).

use super::LoginError;

/// The challenge that tells a client that its token was rejected.
pub const REJECTION: &str = r#"{"status":"invalid_token"}"#;

/// A client's first message: `n,a=AUTHORIZATION_ID,\x01auth=Bearer TOKEN\x01\x01`.
#[expect(missing_debug_implementations, reason = "the token is a secret")]
pub struct ClientFirst<'a> {
    /// The user that the client wants to act as, if it names one.
    pub authorization_id: Option<&'a str>,
    /// The bearer token.
    pub token: &'a str,
}

/// Parses a client's first message. Extensions (KIP-342) are ignored, as by Kafka's own validator.
///
/// # Errors
/// The message is malformed.
pub fn parse(message: &[u8]) -> Result<ClientFirst<'_>, LoginError> {
    let split = || {
        let text = str::from_utf8(message).ok()?.strip_prefix("n,")?;
        let (authorization_id, pairs) = text.split_once(",\x01")?;
        let authorization_id = match authorization_id {
            "" => None,
            named => Some(named.strip_prefix("a=")?),
        };
        let pairs = pairs.strip_suffix("\x01\x01")?.split('\x01');
        let mut values = pairs.filter_map(|pair| pair.strip_prefix("auth="));
        let (scheme, token) = values.next()?.split_once(' ')?;
        let first = ClientFirst { authorization_id, token: token.trim_start_matches(' ') };
        (scheme.eq_ignore_ascii_case("bearer") && values.next().is_none()).then_some(first)
    };
    split().ok_or(LoginError::Malformed)
}
