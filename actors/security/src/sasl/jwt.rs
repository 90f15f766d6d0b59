//! JSON Web Key Sets (RFC 7517), and the validation of JSON Web Tokens (RFC 7519).
//!
//! `jsonwebtoken` verifies signatures. The claims are checked here, because it would read the system clock.

use std::fmt;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::{Map, Value};

use super::{Identity, LoginError, MAX_NAME_BYTES};

/// The largest key set.
pub const MAX_KEY_SET_BYTES: usize = 1 << 20;
/// The longest token.
pub const MAX_TOKEN_BYTES: usize = 64 << 10;
/// The most signature checks for one token. Only a token without a key id can match several keys.
const MAX_CANDIDATES: usize = 8;
const MALFORMED: LoginError = LoginError::Token("is not a JSON Web Token");

type Object = Map<String, Value>;

/// An identity provider's public signing keys.
#[derive(Default)]
pub struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    /// The algorithms that the key may be used with.
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

impl KeySet {
    /// Returns whether there is no key. A key set that was parsed has at least one.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses a key set. Symmetric keys, encryption keys and keys of unknown types are skipped.
    ///
    /// # Errors
    /// The document is too large, is no key set, or has no usable key. The error repeats none of it.
    pub fn parse(document: &[u8]) -> Result<Self, &'static str> {
        if document.len() > MAX_KEY_SET_BYTES {
            return Err("the key set is larger than 1 MiB");
        }
        let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
        let set: Value =
            serde_json::from_slice(document).map_err(|_| "the key set is not valid JSON")?;
        let keys = set["keys"].as_array().ok_or("the key set has no \"keys\" array")?;
        let keys: Vec<Key> = keys.iter().filter_map(Key::parse).collect();
        match keys.is_empty() {
            true => Err("the key set has no RSA, P-256, P-384 or Ed25519 signing key"),
            false => Ok(Self(keys)),
        }
    }

    fn verify(&self, header: &Object, signed: &str, signature: &str) -> Result<(), LoginError> {
        let algorithm = text(header, "alg").and_then(|name| name.parse().ok());
        let algorithm: Algorithm =
            algorithm.ok_or(LoginError::Token("is unsigned or has an unknown algorithm"))?;
        let id = text(header, "kid");
        let mut named =
            self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id).peekable();
        named.peek().ok_or(LoginError::UnknownKey)?;
        let is_signed = named
            .filter(|key| key.algorithms.contains(&algorithm))
            .take(MAX_CANDIDATES)
            .any(|key| {
                jsonwebtoken::crypto::verify(signature, signed.as_bytes(), &key.key, algorithm)
                    .unwrap_or(false)
            });
        is_signed.then_some(()).ok_or(LoginError::Token("has an invalid signature"))
    }
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|key| &key.id)).finish()
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let field = |name: &str| jwk[name].as_str();
        // Some providers pad these values, or use the standard alphabet.
        let number = |name: &str| {
            Some(field(name)?.trim_end_matches('=').replace('+', "-").replace('/', "_"))
        };
        let point = || DecodingKey::from_ec_components(&number("x")?, &number("y")?).ok();
        let (mut algorithms, key) = match (field("kty")?, field("crv")) {
            ("RSA", _) => {
                let [n, e] =
                    ["n", "e"].map(|name| BASE64_URL_SAFE_NO_PAD.decode(number(name)?).ok());
                // Java's BigInteger puts a zero byte before the modulus.
                let n: Vec<u8> = n?.into_iter().skip_while(|byte| *byte == 0).collect();
                let key = DecodingKey::from_rsa_raw_components(&n, &e?);
                (vec![RS256, RS384, RS512, PS256, PS384, PS512], key)
            }
            ("EC", Some("P-256")) => (vec![ES256], point()?),
            ("EC", Some("P-384")) => (vec![ES384], point()?),
            ("OKP", Some("Ed25519")) => {
                (vec![EdDSA], DecodingKey::from_ed_components(&number("x")?).ok()?)
            }
            _ => return None,
        };
        if let Some(name) = field("alg") {
            algorithms.retain(|algorithm| name.parse().ok() == Some(*algorithm));
        }
        let is_usable =
            field("use").is_none_or(|purpose| purpose == "sig") && !algorithms.is_empty();
        let id = field("kid").map(str::to_owned);
        is_usable.then_some(Self { id, algorithms, key })
    }
}

/// Where a listener's tokens must come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The address of the key set (`sasl.oauthbearer.jwks.endpoint.url`).
    pub key_set_url: String,
    /// The required `iss` claim (`sasl.oauthbearer.expected.issuer`).
    pub name: String,
    /// The `aud` claim must have one of these (`sasl.oauthbearer.expected.audience`).
    pub audiences: Vec<String>,
    /// The time between two fetches of the key set (`sasl.oauthbearer.jwks.endpoint.refresh.ms`).
    pub refresh_ms: u64,
    /// The first backoff after a failed fetch (`sasl.oauthbearer.jwks.endpoint.retry.backoff.ms`).
    pub retry_backoff_ms: u64,
    /// The longest backoff (`sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms`).
    pub retry_backoff_max_ms: u64,
}

/// What a listener requires of a bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRules {
    /// `None` only with `odeon.sasl.oauthbearer.allow.unsigned`: the listener then takes unsigned tokens.
    pub issuer: Option<Issuer>,
    /// The claim that holds the user's name (`sasl.oauthbearer.sub.claim.name`).
    pub subject_claim: String,
    /// The tolerated clock difference (`sasl.oauthbearer.clock.skew.seconds`).
    pub clock_skew_ms: i64,
}

impl TokenRules {
    /// Validates a token at the time `now_ms`.
    ///
    /// # Errors
    /// [`LoginError::UnknownKey`] if a newer key set might help, and otherwise [`LoginError::Token`].
    pub fn verify(&self, token: &str, keys: &KeySet, now_ms: i64) -> Result<Identity, LoginError> {
        require(token.len() <= MAX_TOKEN_BYTES, "is longer than 64 KiB")?;
        let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
        let header = object(header)?;
        require(!header.contains_key("crit"), "has a critical header extension")?;
        let Some(issuer) = &self.issuer else {
            let is_unsigned = text(&header, "alg") == Some("none") && signature.is_empty();
            require(is_unsigned, "is signed, but the listener has no key set")?;
            return self.identity(&object(claims)?, now_ms);
        };
        keys.verify(&header, signed, signature)?;
        let claims = object(claims)?;
        require(text(&claims, "iss") == Some(&issuer.name), "has another issuer")?;
        let audiences = match claims.get("aud") {
            Some(Value::Array(several)) => &several[..],
            Some(one) => std::slice::from_ref(one),
            None => &[],
        };
        let is_expected =
            |audience: &Value| issuer.audiences.iter().any(|expected| audience == expected);
        require(audiences.iter().any(is_expected), "has another audience")?;
        self.identity(&claims, now_ms)
    }

    fn identity(&self, claims: &Object, now_ms: i64) -> Result<Identity, LoginError> {
        let time_ms = |name: &str| Some((claims.get(name)?.as_f64()? * 1_000.0) as i64);
        let expires_ms = time_ms("exp").ok_or(LoginError::Token("has no expiry time"))?;
        let tolerated_ms = expires_ms.saturating_add(self.clock_skew_ms);
        require(now_ms < tolerated_ms, "has expired")?;
        let has_begun = |begin_ms: i64| begin_ms <= now_ms.saturating_add(self.clock_skew_ms);
        require(
            !claims.contains_key("nbf") || time_ms("nbf").is_some_and(has_begun),
            "is not valid yet",
        )?;
        let subject = text(claims, &self.subject_claim).map(str::trim);
        let subject = subject.filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()));
        Ok(Identity {
            // A token that only the clock skew admits still gets a session that can be used.
            expires_ms: Some(if now_ms < expires_ms { expires_ms } else { tolerated_ms }),
            ..Identity::user(subject.ok_or(LoginError::Token("has no subject"))?)
        })
    }
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), LoginError> {
    holds.then_some(()).ok_or(LoginError::Token(otherwise))
}

/// Decodes a token's header or claims. `serde_json` limits the nesting to 128 levels.
fn object(part: &str) -> Result<Object, LoginError> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(part.trim_end_matches('='));
    serde_json::from_slice(&json.map_err(|_| MALFORMED)?).map_err(|_| MALFORMED)
}

fn text<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}
