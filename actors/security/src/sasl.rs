//! The broker's side of SASL, without sockets or clocks.
//!
//! | module | contents |
//! |---|---|
//! | [`settings`] | a listener's mechanisms, users and limits, from the node's properties |
//! | [`plain`] | PLAIN's message, and the users of a JAAS text |
//! | [`scram`] | SCRAM's messages and stored credentials |
//! | [`first_users`] | the text of `--add-scram` |
//! | [`oauthbearer`] | OAUTHBEARER's message |
//! | [`jwt`] | key sets, and the validation of bearer tokens |
//! | [`gssapi`] | GSSAPI's messages |
//! | [`kerberos_names`] | the rules that map Kerberos principals to user names |
//! | [`delegation`] | the passwords of delegation tokens |

pub use odeon_sasl::scram::ScramHash;

pub mod delegation;
pub mod first_users;
pub mod gssapi;
pub mod jwt;
pub mod kerberos_names;
pub mod oauthbearer;
pub mod plain;
pub mod scram;
pub mod settings;
#[cfg(test)]
mod tests;

pub use settings::SaslSettings;

/// The longest user name, in bytes.
pub const MAX_NAME_BYTES: usize = 4_096;

/// A SASL mechanism that Odeon implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    /// `PLAIN`.
    Plain,
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    Scram(ScramHash),
    /// `OAUTHBEARER`.
    OAuthBearer,
    /// `GSSAPI`, which is Kerberos.
    Gssapi,
}

impl Mechanism {
    /// All mechanisms.
    pub const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(ScramHash::Sha256),
        Self::Scram(ScramHash::Sha512),
        Self::OAuthBearer,
        Self::Gssapi,
    ];

    /// Returns the name that clients and `sasl.enabled.mechanisms` use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.mechanism(),
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// The inverse of [`Mechanism::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }
}

/// The result of a successful login.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// `User:NAME`.
    pub principal: String,
    /// When the credential expires, in milliseconds since the epoch. Passwords do not expire.
    pub expires_ms: Option<i64>,
    /// Whether the credential is a delegation token.
    pub is_delegated: bool,
}

impl Identity {
    /// Returns the identity of a user whose credential does not expire.
    pub fn user(name: &str) -> Self {
        Self { principal: format!("User:{name}"), expires_ms: None, is_delegated: false }
    }
}

/// Why a login failed. The text is for the broker's log; a client must not learn whether a user exists.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LoginError {
    /// A message does not follow the mechanism's syntax.
    #[error("the SASL message is malformed")]
    Malformed,
    /// The user or delegation token does not exist, or the password is wrong.
    #[error("unknown user or wrong password")]
    Credentials,
    /// The client asked to act as another user.
    #[error("the authorization id differs from the user name")]
    AuthorizationId,
    /// SCRAM's final message has another nonce than the challenge.
    #[error("the SCRAM nonce differs from the challenge's; librdkafka before 2.6.1 has this bug")]
    Nonce,
    /// A bearer token was rejected, for the given reason.
    #[error("the bearer token {0}")]
    Token(&'static str),
    /// A bearer token names a key that the key set lacks.
    #[error("the bearer token is signed with a key that is not in the key set")]
    UnknownKey,
    /// The identity provider has been unavailable since the node started.
    #[error("the node has no key set yet, because the identity provider is unavailable")]
    NoKeySet,
    /// The Kerberos library rejected a message, for the given reason.
    #[error("Kerberos rejected the client: {0}")]
    Kerberos(String),
    /// A Kerberos principal has no user name.
    #[error("no rule of sasl.kerberos.principal.to.local.rules maps the principal to a user name")]
    Unmapped,
    /// The node may not know of the latest changes to SCRAM users yet.
    #[error("the node has not caught up with the cluster's metadata yet")]
    CatchingUp,
    /// A re-authentication used another user or mechanism than the first login.
    #[error("re-authentication cannot change the user or the mechanism")]
    Changed,
    /// Too many password checks are waiting.
    #[error("too many password checks are waiting")]
    Busy,
}
