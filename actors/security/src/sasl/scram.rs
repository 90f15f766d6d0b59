//! The broker's side of SCRAM (RFC 5802), and stored credentials. Kafka: `ScramSaslServer`.
//!
//! ```text
//! client                                         broker
//!   n,,n=NAME,r=NONCE             ------------->   ClientFirst::parse
//!                                 <-------------   r=NONCE...,s=SALT,i=ITERATIONS    ClientFirst::challenge
//!   c=biws,r=NONCE...,p=PROOF     ------------->
//!                                 <-------------   v=SIGNATURE                       Challenge::verify
//! ```

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_sasl::scram::{self, is_equal, unescape_name};
pub use odeon_sasl::scram::{DEFAULT_ITERATIONS, ITERATIONS, ScramKeys};
use odeon_schema::metadata::UserScramCredentialRecord;

use super::{LoginError, MAX_NAME_BYTES, ScramHash};

/// The longest message: two escaped names of the greatest length, and a nonce.
const MAX_MESSAGE_BYTES: usize = 32 << 10;

/// A client's first message.
#[derive(Debug)]
pub struct ClientFirst {
    /// The user's name, or the id of a delegation token.
    pub user: String,
    /// Whether the message has the extension `tokenauth=true`.
    pub is_token: bool,
    /// The GS2 header, which the final message repeats.
    header: String,
    /// The message without its header.
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Parses the message. Unknown extensions are ignored.
    ///
    /// # Errors
    /// The message is malformed, requires channel binding, or has an authorization id other than the user.
    pub fn parse(message: &[u8]) -> Result<Self, LoginError> {
        let parsed = text(message).and_then(Self::split);
        let (first, authorization_id) = parsed.ok_or(LoginError::Malformed)?;
        match authorization_id.is_empty() || authorization_id == first.user {
            true => Ok(first),
            false => Err(LoginError::AuthorizationId),
        }
    }

    fn split(message: &str) -> Option<(Self, String)> {
        // `y`: the client supports channel binding and assumes, rightly, that the broker does not.
        let rest = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?;
        let (authorization_id, bare) = rest.split_once(',')?;
        let authorization_id = match authorization_id {
            "" => String::new(),
            named => unescape_name(named.strip_prefix("a=")?)?,
        };
        let mut attributes = bare.split(',');
        let user = unescape_name(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=")?;
        let is_valid = (1..=MAX_NAME_BYTES).contains(&user.len())
            && !nonce.is_empty()
            && nonce.bytes().all(|byte| byte.is_ascii_graphic());
        let is_token = attributes
            .filter_map(|extension| extension.strip_prefix("tokenauth="))
            .any(|value| value.eq_ignore_ascii_case("true"));
        let first = Self {
            user,
            is_token,
            header: message.strip_suffix(bare)?.to_owned(),
            bare: bare.to_owned(),
            nonce: nonce.to_owned(),
        };
        is_valid.then_some((first, authorization_id))
    }

    /// Makes the challenge. `random` must be unpredictable.
    pub fn challenge(
        self,
        random: [u8; scram::SALT_BYTES],
        salt: &[u8],
        iterations: u32,
    ) -> Challenge {
        let own = scram::salt(&random);
        let nonce = format!("{}{}", self.nonce, String::from_utf8_lossy(&own));
        Challenge {
            message: format!("r={nonce},s={},i={iterations}", BASE64_STANDARD.encode(salt)),
            salt: salt.to_vec(),
            nonce,
            first: self,
        }
    }
}

/// An exchange that waits for the client's final message.
pub struct Challenge {
    /// The client's first message.
    pub first: ClientFirst,
    /// The broker's first message.
    pub message: String,
    /// The salt in that message.
    pub salt: Vec<u8>,
    nonce: String,
}

impl Challenge {
    /// Checks the client's final message and returns the broker's. `keys` is `None` for an unknown user, who gets
    /// the same checks as a user with a wrong password.
    ///
    /// # Errors
    /// The message is malformed, or has another nonce or a wrong proof.
    pub fn verify(
        &self,
        hash: ScramHash,
        keys: Option<&ScramKeys>,
        message: &[u8],
    ) -> Result<String, LoginError> {
        let split = || {
            let (unproved, proof) = text(message)?.rsplit_once(",p=")?;
            let mut attributes = unproved.split(',');
            let header = BASE64_STANDARD.decode(attributes.next()?.strip_prefix("c=")?);
            let nonce = attributes.next()?.strip_prefix("r=")?;
            let proof = BASE64_STANDARD.decode(proof).ok()?;
            (header.ok()? == self.first.header.as_bytes()).then_some((unproved, nonce, proof))
        };
        let (unproved, nonce, proof) = split().ok_or(LoginError::Malformed)?;
        if nonce != self.nonce {
            return Err(LoginError::Nonce);
        }
        let signed = format!("{},{},{unproved}", self.first.bare, self.message);
        let decoy = hash.keys(&[]);
        let is_proved = keys.unwrap_or(&decoy).accepts_proof(signed.as_bytes(), &proof);
        let keys = keys.filter(|_| is_proved).ok_or(LoginError::Credentials)?;
        let signature = keys.server_signature(signed.as_bytes());
        Ok(format!("v={}", BASE64_STANDARD.encode(signature)))
    }
}

impl fmt::Debug for Challenge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Challenge").field(&self.first.user).finish()
    }
}

fn text(message: &[u8]) -> Option<&str> {
    let text = str::from_utf8(message).ok()?;
    (text.len() <= MAX_MESSAGE_BYTES && !text.contains('\0')).then_some(text)
}

/// Returns the salt for a name that has no stored credential. It depends only on the arguments, so that repeated
/// attempts, on any node, do not reveal that the user is unknown. `key` must be unknown to unauthenticated clients.
pub fn made_up_salt(key: &str, hash: ScramHash, user: &str) -> Vec<u8> {
    scram::salt(&hash.hmac(key.as_bytes(), user.as_bytes()))
}

/// Returns the record to store for a salted password, which itself is not stored.
pub fn credential(
    user: &str,
    hash: ScramHash,
    salt: &[u8],
    salted_password: &[u8],
    iterations: u32,
) -> UserScramCredentialRecord {
    let keys = hash.keys(salted_password);
    UserScramCredentialRecord {
        name: user.to_owned(),
        mechanism: hash.code(),
        salt: salt.to_vec().into(),
        stored_key: keys.stored_key.into(),
        server_key: keys.server_key.into(),
        iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
        ..Default::default()
    }
}

/// Returns the keys of a stored credential.
pub fn keys_of(hash: ScramHash, credential: &UserScramCredentialRecord) -> ScramKeys {
    ScramKeys {
        hash,
        stored_key: credential.stored_key.to_vec(),
        server_key: credential.server_key.to_vec(),
    }
}

/// Checks a password against a stored credential. This takes milliseconds of CPU time, also without a credential.
pub fn verify_password(
    hash: ScramHash,
    credential: Option<&UserScramCredentialRecord>,
    password: &str,
) -> bool {
    let (salt, iterations) = credential.map_or((&b"unknown"[..], DEFAULT_ITERATIONS), |stored| {
        (&stored.salt[..], stored.iterations.unsigned_abs())
    });
    let keys = hash.keys(&hash.salted_password(password.as_bytes(), salt, iterations));
    credential.is_some_and(|stored| is_equal(&stored.stored_key, &keys.stored_key))
}
