//! Delegation tokens (KIP-48). A token's password is derived from its id and is never stored.

use std::fmt;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_metadata::MetadataImage;
use odeon_model::config::{BrokerLayers, ConfigMap};
use odeon_sasl::scram::{DEFAULT_ITERATIONS, ScramKeys, is_equal};
use odeon_schema::metadata::DelegationTokenRecord;

use super::{Identity, ScramHash};

/// The `delegation.token.*` settings of a node that has tokens enabled.
#[derive(Clone)]
pub struct DelegationSettings {
    secret: Arc<str>,
    max_lifetime_ms: i64,
    renew_period_ms: i64,
}

impl DelegationSettings {
    /// Returns `None` if `delegation.token.secret.key` is not set.
    pub fn read(properties: &ConfigMap) -> Option<Self> {
        let secret = properties.get("delegation.token.secret.key")?.trim();
        let number = |key| BrokerLayers::of_statics(properties).value(key)?.as_i64();
        Some(Self {
            secret: Some(secret).filter(|secret| !secret.is_empty())?.into(),
            max_lifetime_ms: number("delegation.token.max.lifetime.ms")?,
            renew_period_ms: number("delegation.token.expiry.time.ms")?,
        })
    }

    /// Returns the time after which a token that is created now cannot be renewed. A `requested_ms` of 0 or less
    /// selects the longest lifetime.
    pub fn max_timestamp(&self, now_ms: i64, requested_ms: i64) -> i64 {
        after(now_ms, requested_ms, self.max_lifetime_ms)
    }

    /// Returns when a token that is created or renewed now expires, unless its lifetime ends earlier.
    pub fn expiry_timestamp(&self, now_ms: i64, requested_ms: i64) -> i64 {
        after(now_ms, requested_ms, self.renew_period_ms)
    }

    /// Returns a token's HMAC, whose base64 form is its password.
    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        ScramHash::Sha512.hmac(self.secret.as_bytes(), token_id.as_bytes())
    }

    /// Finds the token that has this HMAC. This computes one HMAC for each token.
    pub fn find<'a>(
        &self,
        image: &'a MetadataImage,
        hmac: &[u8],
    ) -> Option<&'a Arc<DelegationTokenRecord>> {
        let mut tokens = image.delegation_tokens();
        tokens.find(|token| is_equal(&self.hmac(&token.token_id), hmac))
    }

    /// Derives the SCRAM keys of a token's password. This takes milliseconds of CPU time.
    pub fn scram_keys(&self, token_id: &str, hash: ScramHash, salt: &[u8]) -> ScramKeys {
        let password = BASE64_STANDARD.encode(self.hmac(token_id));
        hash.keys(&hash.salted_password(password.as_bytes(), salt, DEFAULT_ITERATIONS))
    }
}

impl fmt::Debug for DelegationSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegationSettings").finish_non_exhaustive()
    }
}

/// Returns the identity that a token logs in as, or `None` if it has expired.
pub fn identity(token: &DelegationTokenRecord, now_ms: i64) -> Option<Identity> {
    let expires_ms = token.expiration_timestamp.min(token.max_timestamp);
    (now_ms < expires_ms).then(|| Identity {
        principal: token.owner.clone(),
        expires_ms: Some(expires_ms),
        is_delegated: true,
    })
}

fn after(now_ms: i64, requested_ms: i64, limit_ms: i64) -> i64 {
    now_ms.saturating_add(if requested_ms > 0 { requested_ms.min(limit_ms) } else { limit_ms })
}
