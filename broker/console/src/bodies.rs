//! Bounds the memory of the request bodies of one HTTP port, both as received and as parsed.
//!
//! Bytes are charged as they arrive, so announcing a large body reserves nothing. Small bodies are always received.

use std::time::Duration;

use actix_web::http::header::CONTENT_LENGTH;
use actix_web::{HttpRequest, web};
use bytes::Bytes;
use futures_util::StreamExt;
use odeon_kernel::budget::{ByteBudget, Permit};

use crate::api::ApiError;

/// How long a client may take to send a body.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The start of each body is not charged.
const UNCHARGED_BYTES: usize = 16 << 10;
const MAX_RECEIVED_BYTES: u64 = 32 << 20;
/// The most that one parsed body may take. Four of that size are handled concurrently.
pub(crate) const MAX_PARSED_BYTES: usize = 16 << 20;

pub(crate) struct Bodies {
    received: ByteBudget,
    parsed: ByteBudget,
}

impl Default for Bodies {
    fn default() -> Self {
        Self {
            received: ByteBudget::new(MAX_RECEIVED_BYTES),
            parsed: ByteBudget::new(4 * MAX_PARSED_BYTES as u64),
        }
    }
}

struct Received(Vec<u8>, Permit);

impl AsRef<[u8]> for Received {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Bodies {
    /// Receives a body, which is charged until it is dropped.
    pub(crate) async fn read(
        &self,
        request: &HttpRequest,
        mut payload: web::Payload,
        max_bytes: usize,
    ) -> Result<Bytes, ApiError> {
        let too_large = || ApiError::new(413, format!("the body exceeds {max_bytes} bytes"));
        let length = request.headers().get(CONTENT_LENGTH);
        if length.and_then(|length| length.to_str().ok()?.parse().ok()) > Some(max_bytes) {
            return Err(too_large());
        }
        let receive = async {
            let mut body = Received(Vec::new(), self.received.acquire(0).await);
            while let Some(chunk) = payload.next().await {
                let chunk = chunk.map_err(|error| {
                    ApiError::new(400, format!("failed to read the body: {error}"))
                })?;
                let bytes = body.0.len() + chunk.len();
                if bytes > max_bytes {
                    return Err(too_large());
                } else if bytes > UNCHARGED_BYTES && !body.1.try_grow(chunk.len() as u64) {
                    return Err(ApiError::new(429, "too many large requests are in progress"));
                }
                body.0.extend_from_slice(&chunk);
            }
            Ok(Bytes::from_owner(body))
        };
        let received = actix_rt::time::timeout(TIMEOUT, receive).await;
        received.map_err(|_| ApiError::new(408, "the body did not arrive in time"))?
    }

    /// Waits for the memory to parse and handle a body. Cancel safe.
    pub(crate) async fn admit(&self, parsed_bytes: usize) -> Result<Permit, ApiError> {
        match parsed_bytes <= MAX_PARSED_BYTES {
            true => Ok(self.parsed.acquire(parsed_bytes as u64).await),
            false => Err(ApiError::new(413, "the body has too many JSON values")),
        }
    }
}

/// Estimates the memory of a JSON text as a `serde_json::Value`, with the copies of its strings that a handler makes.
pub(crate) fn parsed_bytes(json: &[u8]) -> usize {
    let (mut total, mut in_string, mut bytes) = (4 * json.len(), false, json.iter());
    while let Some(byte) = bytes.next() {
        match (byte, in_string) {
            (b'"', _) => in_string = !in_string,
            (b'\\', true) => _ = bytes.next(),
            // An object allocates a whole B-tree node, and an array four elements.
            (b'{', false) => total += 640,
            (b'[' | b',', false) => total += 128,
            _ => {}
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_punctuation_outside_strings_counts_as_values() {
        for (json, expected) in [(r#""{[,\"{""#, 0), (r#"["\\",{}]"#, 896), ("\"\\", 0)] {
            assert_eq!(parsed_bytes(json.as_bytes()), 4 * json.len() + expected, "{json}");
        }
    }
}
