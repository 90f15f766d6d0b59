//! PLAIN (RFC 4616): the client's message, and the users of a JAAS text.

use std::collections::HashMap;
use std::fmt;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use odeon_sasl::jaas::{LoginModule, PLAIN_MODULE};
use odeon_sasl::scram::is_equal;

use super::{LoginError, MAX_NAME_BYTES};

/// Splits `AUTHORIZATION_ID \0 USER \0 PASSWORD` into the user and the password.
///
/// # Errors
/// The message is malformed, or its authorization id is neither empty nor the user.
pub fn parse(message: &[u8]) -> Result<(&str, &str), LoginError> {
    let text = str::from_utf8(message).map_err(|_| LoginError::Malformed)?;
    let parts: Vec<&str> = text.splitn(4, '\0').collect();
    let [authorization_id, user, password] = parts[..] else {
        return Err(LoginError::Malformed);
    };
    if user.is_empty() || user.len() > MAX_NAME_BYTES || password.is_empty() {
        return Err(LoginError::Malformed);
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Err(LoginError::AuthorizationId);
    }
    Ok((user, password))
}

/// The users that the `user_NAME="password"` options of `PlainLoginModule` define.
///
/// Passwords are compared by their digests, so that the time taken reveals nothing about their length.
#[derive(Clone, Default)]
pub struct PlainUsers(HashMap<String, Digest>);

impl PlainUsers {
    /// Collects the users. If several modules define a user, the first one counts.
    pub fn from_modules(modules: &[LoginModule]) -> Self {
        let plain = modules.iter().filter(|module| module.class == PLAIN_MODULE);
        let options = plain.rev().flat_map(|module| &module.options);
        let users = options.filter_map(|(key, password)| {
            let name = key.strip_prefix("user_")?;
            Some((name.to_owned(), digest(&SHA256, password.as_bytes())))
        });
        Self(users.collect())
    }

    /// Returns whether a user is defined.
    pub fn contains(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    /// Returns whether `user` is defined with this password, which must not be empty.
    pub fn verify(&self, user: &str, password: &str) -> bool {
        let given = digest(&SHA256, password.as_bytes());
        let stored = self.0.get(user);
        let matches = is_equal(stored.unwrap_or(&given).as_ref(), given.as_ref());
        matches && stored.is_some() && !password.is_empty()
    }
}

impl fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlainUsers({})", self.0.len())
    }
}
