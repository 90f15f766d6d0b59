//! One run of a SASL mechanism: passes the client's messages to `odeon-security` with the credentials they need.

use std::mem;

use odeon_kernel::rng::unpredictable;
use odeon_security::sasl::scram::{self, Challenge, ClientFirst, DEFAULT_ITERATIONS};
use odeon_security::sasl::{Mechanism, ScramHash, delegation, oauthbearer, plain};

use super::verify::compute;
use super::{Identity, ListenerSasl, LoginError};
use crate::context::GatewayState;

const OTHER_USER: &str =
    "Authentication failed: Client requested an authorization id that is different from username";

pub(super) struct Exchange {
    pub(super) mechanism: Mechanism,
    /// The name that the client gave, once it is known.
    pub(super) user: String,
    state: State,
}

enum State {
    First,
    Challenged(ScramHash, Box<Challenge>),
    /// The login has failed, and the client learns it in the response to its next message.
    Failed(LoginError),
}

/// The broker's reply to a message.
pub(super) enum Step {
    /// The client must send another message.
    Challenge(String),
    /// The client is authenticated, and receives this last message.
    Done(Identity, String),
}

impl Exchange {
    pub(super) fn new(mechanism: Mechanism) -> Self {
        Self {
            mechanism,
            user: String::new(),
            state: State::First,
        }
    }

    /// Processes the client's next message.
    pub(super) async fn step(
        &mut self,
        gateway: &GatewayState,
        sasl: &ListenerSasl,
        message: &[u8],
    ) -> Result<Step, LoginError> {
        let state = mem::replace(&mut self.state, State::Failed(LoginError::Malformed));
        match (state, self.mechanism) {
            (State::Failed(error), _) => Err(error),
            (State::Challenged(hash, challenge), _) => {
                scram_final(gateway, hash, &challenge, message).await
            }
            (State::First, Mechanism::Plain) => {
                let (user, password) = plain::parse(message)?;
                user.clone_into(&mut self.user);
                Ok(Step::Done(
                    sasl.check_plain(user, password).await?,
                    String::new(),
                ))
            }
            (State::First, Mechanism::Scram(hash)) => {
                let challenge = scram_challenge(gateway, hash, ClientFirst::parse(message)?);
                self.user.clone_from(&challenge.first.user);
                let message = challenge.message.clone();
                self.state = State::Challenged(hash, Box::new(challenge));
                Ok(Step::Challenge(message))
            }
            (State::First, Mechanism::OAuthBearer) => {
                let first = oauthbearer::parse(message)?;
                match sasl.check_bearer(gateway, first.token).await {
                    Ok(identity) => {
                        let is_own = |name| identity.principal.strip_prefix("User:") == Some(name);
                        match first.authorization_id.is_none_or(is_own) {
                            true => Ok(Step::Done(identity, String::new())),
                            false => Err(LoginError::AuthorizationId),
                        }
                    }
                    Err(error) => {
                        self.state = State::Failed(error);
                        Ok(Step::Challenge(oauthbearer::REJECTION.to_owned()))
                    }
                }
            }
        }
    }

    /// Returns the failure that the client has yet to acknowledge, if there is one.
    pub(super) fn failure(&self) -> Option<LoginError> {
        match self.state {
            State::Failed(error) => Some(error),
            _ => None,
        }
    }

    /// Returns the message for the client, in Kafka's words. It is the same for an unknown user and a wrong password.
    pub(super) fn describe(&self, error: LoginError) -> String {
        match (error, self.mechanism) {
            (LoginError::AuthorizationId, _) => OTHER_USER.to_owned(),
            (LoginError::Changed | LoginError::Busy | LoginError::Nonce, _) => {
                format!("Authentication failed: {error}")
            }
            (LoginError::Token(_) | LoginError::UnknownKey, _) => oauthbearer::REJECTION.to_owned(),
            (LoginError::Credentials, Mechanism::Plain) => {
                "Authentication failed: Invalid username or password".to_owned()
            }
            (_, mechanism) => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                mechanism.name()
            ),
        }
    }
}

/// The salt of an unknown user, and of every delegation token. Only clients that are logged in learn the cluster id.
fn made_up_salt(gateway: &GatewayState, hash: ScramHash, user: &str) -> Vec<u8> {
    scram::made_up_salt(&gateway.node.cluster_id, hash, user)
}

fn scram_challenge(gateway: &GatewayState, hash: ScramHash, first: ClientFirst) -> Challenge {
    let image = gateway.node.image.get();
    let made_up = made_up_salt(gateway, hash, &first.user);
    match image
        .scram_credential(hash.code(), &first.user)
        .filter(|_| !first.is_token)
    {
        Some(stored) => first.challenge(
            unpredictable(),
            &stored.salt,
            stored.iterations.unsigned_abs(),
        ),
        None => first.challenge(unpredictable(), &made_up, DEFAULT_ITERATIONS),
    }
}

/// Looks the credential up again, so that one that was deleted since the challenge no longer counts.
async fn scram_final(
    gateway: &GatewayState,
    hash: ScramHash,
    challenge: &Challenge,
    message: &[u8],
) -> Result<Step, LoginError> {
    let (node, user) = (&gateway.node, &challenge.first.user);
    let (keys, identity) = match (challenge.first.is_token, gateway.logins.delegation()) {
        (false, _) => {
            let image = node.image.get();
            let stored = image.scram_credential(hash.code(), user);
            (
                stored.map(|stored| scram::keys_of(hash, stored)),
                Some(Identity::user(user)),
            )
        }
        (true, None) => (None, None),
        (true, Some(settings)) => {
            let (settings, id, salt) = (
                settings.clone(),
                user.clone(),
                made_up_salt(gateway, hash, user),
            );
            let keys = compute(gateway, move || settings.scram_keys(&id, hash, &salt)).await?;
            let image = node.image.get();
            let token = image.delegation_token(user);
            (
                Some(keys),
                token.and_then(|token| delegation::identity(token, node.clock.now_ms())),
            )
        }
    };
    let last = challenge.verify(hash, keys.as_ref(), message)?;
    Ok(Step::Done(identity.ok_or(LoginError::Credentials)?, last))
}
