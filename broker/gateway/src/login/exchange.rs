//! One run of a SASL mechanism: passes the client's messages to `odeon-security` with the credentials they need.

use std::mem;
use std::sync::Arc;

use odeon_kernel::rng::unpredictable;
use odeon_metadata::MetadataImage;
use odeon_security::sasl::scram::{self, Challenge, ClientFirst, DEFAULT_ITERATIONS};
use odeon_security::sasl::{Mechanism, ScramHash, delegation, gssapi, oauthbearer, plain};

use super::verify::{catch_up, compute};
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
    Kerberos(Box<gssapi::Exchange>),
    /// The login has failed, and the client learns it in the response to its next message.
    Failed(LoginError),
}

/// The broker's reply to a message.
pub(super) enum Step {
    /// The client must send another message.
    Challenge(Vec<u8>),
    /// The client is authenticated, and receives this last message.
    Done(Identity, Vec<u8>),
}

impl Exchange {
    pub(super) fn new(mechanism: Mechanism) -> Self {
        Self { mechanism, user: String::new(), state: State::First }
    }

    /// Processes the client's next message.
    pub(super) async fn step(
        &mut self,
        gateway: &GatewayState,
        sasl: &Arc<ListenerSasl>,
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
                Ok(Step::Done(sasl.check_plain(user, password).await?, Vec::new()))
            }
            (State::First, Mechanism::Scram(hash)) => {
                let first = ClientFirst::parse(message)?;
                // The login's deadline closes the connection, which a client retries, unlike a failed login.
                catch_up(gateway).await;
                let challenge = scram_challenge(gateway, hash, first);
                self.user.clone_from(&challenge.first.user);
                let message = challenge.message.clone();
                self.state = State::Challenged(hash, Box::new(challenge));
                Ok(Step::Challenge(message.into()))
            }
            (State::First, Mechanism::OAuthBearer) => {
                let first = oauthbearer::parse(message)?;
                match sasl.check_bearer(gateway, first.token).await {
                    Ok(identity) => {
                        let is_own = |name| identity.principal.strip_prefix("User:") == Some(name);
                        match first.authorization_id.is_none_or(is_own) {
                            true => Ok(Step::Done(identity, Vec::new())),
                            false => Err(LoginError::AuthorizationId),
                        }
                    }
                    Err(LoginError::NoKeySet) => Err(LoginError::NoKeySet),
                    Err(error) => {
                        self.state = State::Failed(error);
                        Ok(Step::Challenge(oauthbearer::REJECTION.into()))
                    }
                }
            }
            (State::First, Mechanism::Gssapi) => {
                let acceptor = sasl.kerberos.as_deref().ok_or(LoginError::Malformed)?;
                let exchange = Box::new(gssapi::Exchange::new(acceptor));
                self.kerberos(gateway, sasl, exchange, message).await
            }
            (State::Kerberos(exchange), _) => self.kerberos(gateway, sasl, exchange, message).await,
        }
    }

    /// The Kerberos library reads the keytab and writes its replay cache, so it runs on the blocking pool.
    async fn kerberos(
        &mut self,
        gateway: &GatewayState,
        sasl: &Arc<ListenerSasl>,
        mut exchange: Box<gssapi::Exchange>,
        message: &[u8],
    ) -> Result<Step, LoginError> {
        let (sasl, message) = (sasl.clone(), message.to_vec());
        let step = move || {
            let settings = sasl.settings.kerberos.as_ref().ok_or(LoginError::Malformed);
            let step = settings.and_then(|settings| exchange.step(&message, &settings.names));
            (exchange, step)
        };
        let (exchange, step) = compute(gateway, step).await?;
        self.user.clone_from(&exchange.client);
        Ok(match step? {
            gssapi::Step::Challenge(message) => {
                self.state = State::Kerberos(exchange);
                Step::Challenge(message)
            }
            gssapi::Step::Done(identity) => Step::Done(identity, Vec::new()),
        })
    }

    /// Returns the failure that the client has yet to acknowledge, if there is one.
    pub(super) fn failure(&self) -> Option<&LoginError> {
        match &self.state {
            State::Failed(error) => Some(error),
            _ => None,
        }
    }

    /// Returns the message for the client, in Kafka's words. It is the same for an unknown user and a wrong password.
    pub(super) fn describe(&self, error: &LoginError) -> String {
        match (error, self.mechanism) {
            (LoginError::AuthorizationId, _) => OTHER_USER.to_owned(),
            (
                LoginError::Changed | LoginError::Busy | LoginError::Nonce | LoginError::Unmapped,
                _,
            ) => {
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

/// The salt of an unknown user, and of every delegation token.
///
/// Its key must be the same on all nodes and after a restart, and unknown to clients before their login. The cluster id
/// is not enough: operators choose it, and a link's handshake reveals it. A password or the cluster secret could be
/// guessed from the salt. So the key includes the random id of a log directory of the first broker.
fn made_up_salt(image: &MetadataImage, cluster_id: &str, hash: ScramHash, user: &str) -> Vec<u8> {
    let directory = image.brokers().find_map(|one| one.log_dirs.iter().min());
    let directory = directory.map(ToString::to_string).unwrap_or_default();
    scram::made_up_salt(&format!("{cluster_id}{directory}"), hash, user)
}

fn scram_challenge(gateway: &GatewayState, hash: ScramHash, first: ClientFirst) -> Challenge {
    let image = gateway.node.image.get();
    let made_up = made_up_salt(&image, &gateway.node.cluster_id, hash, &first.user);
    match image.scram_credential(hash.code(), &first.user).filter(|_| !first.is_token) {
        Some(stored) => {
            first.challenge(unpredictable(), &stored.salt, stored.iterations.unsigned_abs())
        }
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
            (stored.map(|stored| scram::keys_of(hash, stored)), Some(Identity::user(user)))
        }
        (true, None) => (None, None),
        (true, Some(settings)) => {
            let (settings, id, salt) = (settings.clone(), user.clone(), challenge.salt.clone());
            let keys = compute(gateway, move || settings.scram_keys(&id, hash, &salt)).await?;
            let image = node.image.get();
            let token = image.delegation_token(user);
            (Some(keys), token.and_then(|token| delegation::identity(token, node.clock.now_ms())))
        }
    };
    let last = challenge.verify(hash, keys.as_ref(), message)?;
    Ok(Step::Done(identity.ok_or(LoginError::Credentials)?, last.into()))
}
