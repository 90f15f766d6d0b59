//! The controller's commands for SCRAM credentials and delegation tokens.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A change to one user's credential for one SCRAM mechanism.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramChange {
    /// The user's name.
    pub user: String,
    /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
    pub mechanism: i8,
    /// The new credential, or `None` to delete the existing one.
    pub credential: Option<ScramCredential>,
}

/// What is stored of a SCRAM password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    /// The salt.
    pub salt: Vec<u8>,
    /// RFC 5802's `StoredKey`.
    pub stored_key: Vec<u8>,
    /// RFC 5802's `ServerKey`.
    pub server_key: Vec<u8>,
    /// PBKDF2's iteration count.
    pub iterations: i32,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").finish_non_exhaustive()
    }
}

/// A change to a delegation token. Times are milliseconds since the epoch, by the clock of the requesting broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenCommand {
    /// Creates a token.
    Create(NewToken),
    /// Renews, shortens or removes a token.
    SetExpiry {
        /// The token's id.
        id: String,
        /// The requester, who must be the token's owner or one of its renewers.
        principal: String,
        /// The time of the request.
        now_ms: i64,
        /// When the token expires, unless its lifetime ends earlier. `None` removes the token.
        expiry_ms: Option<i64>,
    },
}

/// A delegation token to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    /// A random id.
    pub id: String,
    /// The principal that the token logs in as.
    pub owner: String,
    /// The principal that requested the token.
    pub requester: String,
    /// The principals that may renew it, apart from the owner.
    pub renewers: Vec<String>,
    /// When it was requested.
    pub issued_ms: i64,
    /// When it expires unless it is renewed.
    pub expiry_ms: i64,
    /// The end of its lifetime, beyond which it cannot be renewed.
    pub max_ms: i64,
}
