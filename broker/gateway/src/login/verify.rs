//! Checks of a password or a bearer token against a listener's users.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_security::sasl::{MAX_NAME_BYTES, Mechanism, ScramHash, scram};
use tokio::sync::Semaphore;

use super::report::Attempt;
use super::{Identity, ListenerSasl, LoginError};
use crate::context::GatewayState;

/// The most threads that derive keys or check signatures at a time.
const THREADS: usize = 2;
/// The most checks that wait for those threads.
const WAITING: usize = 4_096;
/// How long a password from outside SASL waits for the node to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Bounds the CPU time that unauthenticated clients can cause.
#[derive(Debug)]
pub(super) struct Work {
    waiting: Semaphore,
    running: Arc<Semaphore>,
}

impl Default for Work {
    fn default() -> Self {
        Self { waiting: Semaphore::new(WAITING), running: Arc::new(Semaphore::new(THREADS)) }
    }
}

/// Runs a costly check on the blocking pool, away from the threads that serve partitions.
pub(super) async fn compute<T: Send + 'static>(
    gateway: &GatewayState,
    check: impl FnOnce() -> T + Send + 'static,
) -> Result<T, LoginError> {
    let work = &gateway.logins.work;
    let _waiting = work.waiting.try_acquire().map_err(|_| LoginError::Busy)?;
    let running = Arc::clone(&work.running).acquire_owned().await;
    let running = running.map_err(|_| LoginError::Busy)?;
    // The permit goes with the work, which continues if the connection is closed.
    let check = move || (check(), running).0;
    Ok(gateway.node.blocking.run(check).await)
}

/// Waits until the node knows of every change to SCRAM users and delegation tokens that was made before it started.
pub(super) async fn catch_up(gateway: &GatewayState) {
    let (node, mut flag) = (&gateway.node, gateway.logins.is_caught_up.subscribe());
    let is_registered = (node.image.get().broker(node.node_id))
        .is_some_and(|own| own.incarnation_id == node.incarnation_id);
    if !is_registered {
        let _ = flag.wait_for(|is_caught_up| *is_caught_up).await;
    }
}

impl ListenerSasl {
    /// Checks a password that arrived outside SASL, such as by HTTP's Basic scheme, against the users of every
    /// mechanism that this listener enables. `host` is the client's address.
    ///
    /// The result is counted and logged like that of a SASL login, and a failure is delayed. A check against a SCRAM
    /// credential takes milliseconds of CPU time on one of two threads.
    ///
    /// # Errors
    /// [`LoginError::Credentials`], [`LoginError::Busy`] or [`LoginError::CatchingUp`].
    pub async fn verify_password(
        &self,
        gateway: &GatewayState,
        host: &str,
        user: &str,
        password: &str,
    ) -> Result<Identity, LoginError> {
        let result = match self.check_plain(user, password).await {
            Ok(identity) => Ok(identity),
            Err(_) => self.check_scram(gateway, user, password).await,
        };
        let attempt = Attempt { sasl: self, host, mechanism: "password", user };
        attempt.conclude(gateway, result.as_ref()).await;
        result
    }

    /// Checks a bearer token that arrived outside SASL. Otherwise like [`ListenerSasl::verify_password`].
    ///
    /// # Errors
    /// The token is invalid, or the listener does not enable OAUTHBEARER.
    pub async fn verify_bearer(
        &self,
        gateway: &GatewayState,
        host: &str,
        token: &str,
    ) -> Result<Identity, LoginError> {
        let result = self.check_bearer(gateway, token).await;
        let attempt = Attempt { sasl: self, host, mechanism: "bearer", user: "" };
        attempt.conclude(gateway, result.as_ref()).await;
        result
    }

    /// Checks a password against the JAAS text or, for a user whom it does not define, with the embedder's check.
    pub(super) async fn check_plain(
        &self,
        user: &str,
        password: &str,
    ) -> Result<Identity, LoginError> {
        let users = &self.settings.plain;
        let is_complete = (1..=MAX_NAME_BYTES).contains(&user.len()) && !password.is_empty();
        let is_valid = match &self.password_check {
            _ if !is_complete || !self.settings.has(Mechanism::Plain) => false,
            Some(check) if !users.contains(user) => {
                (check.0)(user.to_owned(), password.to_owned()).await
            }
            _ => users.verify(user, password),
        };
        is_valid.then(|| Identity::user(user)).ok_or(LoginError::Credentials)
    }

    async fn check_scram(
        &self,
        gateway: &GatewayState,
        user: &str,
        password: &str,
    ) -> Result<Identity, LoginError> {
        for hash in ScramHash::ALL {
            if !self.settings.has(Mechanism::Scram(hash)) {
                continue;
            }
            let caught_up = timeout(&*gateway.node.clock, CATCH_UP_TIMEOUT, catch_up(gateway));
            caught_up.await.map_err(|_| LoginError::CatchingUp)?;
            let image = gateway.node.image.get();
            let credential = image.scram_credential(hash.code(), user).cloned();
            let password = password.to_owned();
            if compute(gateway, move || {
                scram::verify_password(hash, credential.as_deref(), &password)
            })
            .await?
            {
                return Ok(Identity::user(user));
            }
        }
        Err(LoginError::Credentials)
    }

    pub(super) async fn check_bearer(
        &self,
        gateway: &GatewayState,
        token: &str,
    ) -> Result<Identity, LoginError> {
        let rules = self.settings.tokens.as_ref();
        let rules = rules.ok_or(LoginError::Token("is not accepted on this listener"))?;
        let clock = &gateway.node.clock;
        if rules.issuer.is_some() && self.keys.is_empty() {
            self.keys.demand(&**clock).await;
            if self.keys.is_empty() {
                return Err(LoginError::NoKeySet);
            }
        }
        let check = || {
            let (rules, token, keys, now_ms) =
                (rules.clone(), token.to_owned(), self.keys.get(), clock.now_ms());
            compute(gateway, move || rules.verify(&token, &keys, now_ms))
        };
        match check().await? {
            Err(LoginError::UnknownKey) => {
                self.keys.demand(&**clock).await;
                check().await?
            }
            result => result,
        }
    }
}
