//! Sessions of the console: a browser logs in once, and then sends a random token with each request.
//!
//! A session lives in the memory of one node. It ends at its expiry, at a logout, or as soon as the user's SCRAM
//! credentials change.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use odeon_kernel::locks;
use odeon_kernel::rng::unpredictable;
use odeon_schema::metadata::UserScramCredentialRecord;
use odeon_security::sasl::ScramHash;

use super::{Caller, Channel, HttpAccess, Rejection};

const MAX_SESSIONS: usize = 10_000;
/// Keeps one user from ending the sessions of all others.
const MAX_SESSIONS_PER_USER: usize = 100;

/// What a user enters into the login form.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub enum Login<'a> {
    /// A user's name and password.
    Password(&'a str, &'a str),
    /// A bearer token.
    Token(&'a str),
}

type Credentials = Vec<Arc<UserScramCredentialRecord>>;

struct Session {
    principal: String,
    /// On the monotonic clock.
    expires: Duration,
    /// For a login by password, the user's name and SCRAM credentials at that time.
    user: Option<(String, Credentials)>,
}

/// Sessions by token.
#[derive(Default)]
pub(super) struct Sessions(HashMap<String, Session>);

impl std::fmt::Debug for Sessions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Sessions({})", self.0.len())
    }
}

impl Sessions {
    fn insert(&mut self, token: String, session: Session, now: Duration) {
        self.0.retain(|_, other| other.expires > now);
        let is_own = |other: &Session| other.principal == session.principal;
        let has_most = self.0.values().filter(|one| is_own(one)).count() >= MAX_SESSIONS_PER_USER;
        if has_most || self.0.len() >= MAX_SESSIONS {
            let candidates = self.0.iter().filter(|(_, one)| !has_most || is_own(one));
            if let Some((oldest, _)) = candidates.min_by_key(|(_, one)| one.expires) {
                self.0.remove(&oldest.clone());
            }
        }
        self.0.insert(token, session);
    }

    fn get(&self, token: &str, now: Duration) -> Option<&Session> {
        self.0.get(token).filter(|session| session.expires > now)
    }
}

impl HttpAccess {
    /// Checks a login like [`HttpAccess::identify`], and returns the token of a new session.
    ///
    /// # Errors
    /// The login is invalid, or the port accepts no passwords and tokens.
    pub async fn open_session(
        &self,
        channel: &Channel,
        address: IpAddr,
        login: Login<'_>,
    ) -> Result<String, Rejection> {
        self.check_channel(channel)?;
        let sasl = self.sasl_for(channel)?;
        let sasl = sasl.ok_or_else(|| Rejection::new(400, "this node has no users to log in"))?;
        let (gateway, host) = (&self.gateway, address.to_canonical().to_string());
        let (identity, user) = match login {
            Login::Password(user, password) => {
                // Read before the check, so that a change during the check ends the session.
                let credentials = self.credentials(user);
                let identity = Box::pin(sasl.verify_password(gateway, &host, user, password));
                (identity.await?, Some((user.to_owned(), credentials)))
            }
            Login::Token(token) => {
                let identity = Box::pin(sasl.verify_bearer(gateway, &host, token));
                (identity.await?, None)
            }
        };
        let clock = &gateway.node.clock;
        let valid_for = identity.expires_ms.map_or(Duration::MAX, |expires_ms| {
            let left_ms = expires_ms.saturating_sub(clock.now_ms());
            Duration::from_millis(left_ms.try_into().unwrap_or(0))
        });
        let now = clock.monotonic();
        let session = Session {
            principal: identity.principal,
            expires: now.saturating_add(valid_for.min(self.settings.session)),
            user,
        };
        let token = BASE64_URL_SAFE_NO_PAD.encode(unpredictable::<32>());
        locks::lock(&self.sessions).insert(token.clone(), session, now);
        Ok(token)
    }

    /// Returns the user of a session, unless it has ended.
    pub fn resume_session(
        &self,
        channel: &Channel,
        address: IpAddr,
        token: &str,
    ) -> Option<Caller> {
        self.check_channel(channel).ok()?;
        let sessions = locks::lock(&self.sessions);
        let session = sessions.get(token, self.gateway.node.clock.monotonic())?;
        let scram_user = session.user.as_ref().and_then(|(user, _)| self.scram_user(user));
        let is_current = (session.user.as_ref())
            .is_none_or(|(user, credentials)| self.credentials(user) == *credentials);
        is_current.then(|| Caller {
            principal: session.principal.clone(),
            host: address.to_canonical().to_string(),
            scram_user,
        })
    }

    /// Ends a session.
    pub fn close_session(&self, token: &str) {
        locks::lock(&self.sessions).0.remove(token);
    }

    fn credentials(&self, user: &str) -> Credentials {
        let image = self.gateway.node.image.get();
        let hashes = ScramHash::ALL.into_iter();
        (hashes.filter_map(|hash| image.scram_credential(hash.code(), user).cloned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(principal: &str, expires_s: u64) -> Session {
        Session {
            principal: principal.to_owned(),
            expires: Duration::from_secs(expires_s),
            user: None,
        }
    }

    #[test]
    fn a_session_ends_at_its_expiry() {
        let mut sessions = Sessions::default();
        sessions.insert("t".to_owned(), session("User:a", 10), Duration::ZERO);
        assert!(sessions.get("t", Duration::from_secs(9)).is_some());
        assert!(sessions.get("t", Duration::from_secs(10)).is_none());
    }

    #[test]
    fn a_user_with_too_many_sessions_loses_only_the_own_oldest() {
        let mut sessions = Sessions::default();
        sessions.insert("b".to_owned(), session("User:b", 1), Duration::ZERO);
        for index in 0..=MAX_SESSIONS_PER_USER as u64 {
            let session = session("User:a", 2 + index);
            sessions.insert(format!("a{index}"), session, Duration::ZERO);
        }
        let has = |token| sessions.get(token, Duration::ZERO).is_some();
        assert_eq!([has("b"), has("a0"), has("a1")], [true, false, true]);
    }
}
