//! A connection's SASL requests: the login, and re-authentication (KIP-368). Kafka: `SaslServerAuthenticator`.
//!
//! ```text
//! ApiVersions*  SaslHandshake v1  SaslAuthenticate+      the mechanism's messages are wrapped in requests
//! ApiVersions*  SaslHandshake v0  bare frames            the messages have only a length
//! ```
//!
//! Any other request before the login closes the connection without being decoded.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_model::ErrorCode;
use odeon_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use odeon_protocol::{ApiKey, Request, decode_request_header, encode_response};
use odeon_security::sasl::Mechanism;
use tokio::io::AsyncRead;

use super::exchange::{Exchange, Step};
use super::report::{self, Attempt};
use super::{Identity, ListenerSasl, LoginError, Revocation};
use crate::context::{GatewayState, Peer};
use crate::dispatch::{self, Outcome};
use crate::frame::{Frame, FrameError, Frames};
use crate::response_writer::{self, Outlet};

/// The least time between two re-authentications of a connection.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The most ApiVersions requests before the handshake. A client needs two if its first version is too new.
const API_VERSIONS_MAX: usize = 4;
/// How long a client may take to accept a response. Before the login, the login's deadline is shorter.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The SASL state of one connection.
pub(crate) struct Session {
    gateway: Arc<GatewayState>,
    sasl: Arc<ListenerSasl>,
    host: String,
    /// The exchange that a handshake has started.
    exchange: Option<Exchange>,
    /// Whether the exchange's messages are bare frames.
    is_bare: bool,
    /// The last successful login.
    login: Option<(Mechanism, Identity)>,
    /// When the session ends, monotonic.
    ends_at: Option<Duration>,
    /// When the last re-authentication began.
    renewed_at: Option<Duration>,
    /// The removal of the last login's credential.
    pub(crate) revocation: Revocation,
}

/// What a connection that is logged in does with a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Screening {
    /// Dispatch it to its handler.
    Dispatch,
    /// Pass it to [`Session::receive`], after all earlier requests have their responses.
    Authenticate,
    /// Close the connection, after all earlier requests have their responses.
    Close,
}

/// The response to a frame, and whether the connection stays open.
type Reply = (Vec<Bytes>, bool);

/// Reads frames until the client is logged in, and then sets the principal of `peer`. Returns `None` if the connection
/// must be closed.
pub(crate) async fn log_in<R: AsyncRead + Unpin>(
    frames: &mut Frames<R>,
    write: &mut impl Outlet,
    gateway: &Arc<GatewayState>,
    sasl: Arc<ListenerSasl>,
    peer: Peer,
) -> Option<(Session, Peer)> {
    let (anonymous, limit_bytes) = (Arc::new(peer), sasl.settings.max_frame_bytes);
    let mut session = Session {
        gateway: Arc::clone(gateway),
        sasl,
        host: anonymous.host.clone(),
        exchange: None,
        is_bare: false,
        login: None,
        ends_at: None,
        renewed_at: None,
        revocation: Revocation::default(),
    };
    let mut api_versions = 0;
    let identity = loop {
        if let Some((_, identity)) = &session.login {
            break identity.clone();
        }
        let frame = match frames.next(limit_bytes, &gateway.logins.budget).await {
            Ok(frame) => frame,
            Err(FrameError::Size { announced, .. }) => {
                session.misuse(match announced.to_be_bytes() {
                    [0x16, 0x03, ..] => "the client uses TLS, and the listener does not",
                    _ => "a request before the login exceeds sasl.server.max.receive.size",
                });
                return None;
            }
            Err(_) => return None,
        };
        let is_first = session.exchange.is_none() && api_versions < API_VERSIONS_MAX;
        let stays_open = if is_first && frame.api() == Some(ApiKey::ApiVersions) {
            api_versions += 1;
            let response = api_versions_response(gateway, &anonymous, frame).await?;
            session.send(write, response).await
        } else {
            session.receive(frame, write).await
        };
        if !stays_open {
            return None;
        }
    };
    let mut peer = Arc::into_inner(anonymous)?;
    (peer.principal, peer.is_delegated) = (identity.principal, identity.is_delegated);
    Some((session, peer))
}

async fn api_versions_response(
    gateway: &Arc<GatewayState>,
    peer: &Arc<Peer>,
    frame: Frame,
) -> Option<Vec<Bytes>> {
    let (now, mut state) = (gateway.node.clock.monotonic(), Default::default());
    let request = dispatch::Request::parse(gateway, peer, frame, now, &mut state)?;
    match dispatch::start(request).await.outcome.await {
        Outcome::Answer { segments, .. } => Some(segments),
        _ => None,
    }
}

impl Session {
    /// Classifies a frame that arrives after the login.
    pub(crate) fn screen(&self, api: Option<ApiKey>, now: Duration) -> Screening {
        let Some(ends_at) = self.ends_at else {
            // The handlers of the SASL requests respond with ILLEGAL_SASL_STATE.
            return Screening::Dispatch;
        };
        let may_renew = self.renewed_at.is_none_or(|at| now >= at + RENEWAL_INTERVAL);
        if self.exchange.is_some() || (may_renew && api == Some(ApiKey::SaslHandshake)) {
            Screening::Authenticate
        } else if now < ends_at {
            Screening::Dispatch
        } else {
            tracing::debug!(host = self.host, "closed a connection whose SASL session has expired");
            Screening::Close
        }
    }

    /// Processes one frame of a login or a re-authentication, and sends the response. Returns whether the connection
    /// stays open.
    pub(crate) async fn receive(&mut self, frame: Frame, write: &mut impl Outlet) -> bool {
        let reply = match frame.api() {
            _ if frame.bytes.len() > self.sasl.settings.max_frame_bytes => None,
            _ if self.is_bare => self.bare_message(&frame.bytes).await,
            Some(ApiKey::SaslHandshake) => self.handshake(frame.bytes),
            Some(ApiKey::SaslAuthenticate) if self.exchange.is_some() => {
                self.authenticate(frame.bytes).await
            }
            _ => {
                self.misuse(
                    "the client sent a request without logging in; check its security.protocol",
                );
                None
            }
        };
        match reply {
            Some((response, stays_open)) => self.send(write, response).await && stays_open,
            None => false,
        }
    }

    fn handshake(&mut self, frame: Bytes) -> Option<Reply> {
        let (request, call) = Call::decode::<SaslHandshakeRequest>(frame)?;
        let settings = &self.sasl.settings;
        let is_renewal = self.login.is_some();
        let code = match Mechanism::from_name(&request.mechanism).filter(|one| settings.has(*one)) {
            _ if self.exchange.is_some() || (is_renewal && call.version == 0) => {
                ErrorCode::IllegalSaslState
            }
            None => {
                self.misuse(
                    "the client's sasl.mechanism is not in the listener's sasl.enabled.mechanisms",
                );
                ErrorCode::UnsupportedSaslMechanism
            }
            Some(mechanism) => {
                self.exchange = Some(Exchange::new(mechanism));
                self.is_bare = call.version == 0;
                self.renewed_at = is_renewal.then(|| self.gateway.node.clock.monotonic());
                ErrorCode::None
            }
        };
        let response = SaslHandshakeResponse {
            error_code: code.code(),
            mechanisms: settings.mechanisms.iter().map(|(one, _)| one.name().to_owned()).collect(),
        };
        Some((call.encode::<SaslHandshakeRequest>(&response)?, code == ErrorCode::None))
    }

    async fn authenticate(&mut self, frame: Bytes) -> Option<Reply> {
        let (request, call) = Call::decode::<SaslAuthenticateRequest>(frame)?;
        let mut response = SaslAuthenticateResponse { error_message: None, ..Default::default() };
        match self.step(&request.auth_bytes).await? {
            Ok((message, lifetime)) => {
                response.auth_bytes = message.into();
                if call.version >= 1 {
                    response.session_lifetime_ms =
                        i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX);
                }
            }
            Err(message) => {
                response.error_code = ErrorCode::SaslAuthenticationFailed.code();
                response.error_message = Some(message);
            }
        }
        Some((call.encode::<SaslAuthenticateRequest>(&response)?, response.error_code == 0))
    }

    /// A bare frame cannot carry an error, so a failure only closes the connection.
    async fn bare_message(&mut self, message: &[u8]) -> Option<Reply> {
        let (message, _) = self.step(message).await?.ok()?;
        // Unlike the other mechanisms, GSSAPI ends with the client's message.
        if matches!(self.login, Some((Mechanism::Gssapi, _))) {
            return Some((Vec::new(), true));
        }
        let length = u32::try_from(message.len()).ok()?.to_be_bytes();
        Some((vec![[&length[..], &message].concat().into()], true))
    }

    /// Advances the exchange. Returns the broker's message with the session's lifetime, which is zero until the login
    /// is complete and for a session without an end; or the error message for the client.
    async fn step(&mut self, message: &[u8]) -> Option<Result<(Vec<u8>, Duration), String>> {
        let mut exchange = self.exchange.take()?;
        let (mechanism, was_reported) = (exchange.mechanism, exchange.failure().is_some());
        let step = match &self.login {
            Some((first, _)) if *first != mechanism => Err(LoginError::Changed),
            _ => exchange.step(&self.gateway, &self.sasl, message).await,
        };
        let attempt = Attempt {
            sasl: &self.sasl,
            host: &self.host,
            mechanism: mechanism.name(),
            user: &exchange.user,
        };
        let error = match step {
            Ok(Step::Challenge(message)) => {
                // Some clients disconnect after OAUTHBEARER's error challenge, so its failure is reported now.
                if let Some(error) = exchange.failure() {
                    attempt.conclude(&self.gateway, Err(error)).await;
                }
                self.exchange = Some(exchange);
                return Some(Ok((message, Duration::ZERO)));
            }
            Ok(Step::Done(identity, message)) if self.is_same_user(&identity) => {
                attempt.conclude(&self.gateway, Ok(&identity)).await;
                if let Mechanism::Scram(_) = mechanism {
                    let (sasl, is_token) = (Arc::clone(&self.sasl), identity.is_delegated);
                    self.revocation = Revocation::of(&self.gateway, sasl, exchange.user, is_token);
                }
                return Some(Ok((message, self.begin(mechanism, identity))));
            }
            Ok(Step::Done(..)) => LoginError::Changed,
            Err(error) => error,
        };
        if !was_reported {
            attempt.conclude(&self.gateway, Err(&error)).await;
        }
        // Clients retry after a closed connection, but not after a failed login.
        (error != LoginError::NoKeySet).then(|| Err(exchange.describe(&error)))
    }

    fn is_same_user(&self, next: &Identity) -> bool {
        let mut first = self.login.iter();
        first.all(|(_, first)| {
            first.principal == next.principal && first.is_delegated == next.is_delegated
        })
    }

    /// Starts or renews the session, and returns its lifetime.
    fn begin(&mut self, mechanism: Mechanism, identity: Identity) -> Duration {
        let clock = &self.gateway.node.clock;
        let left_ms = identity.expires_ms.map(|end| end.saturating_sub(clock.now_ms()).max(1));
        let left = left_ms.map(|ms| Duration::from_millis(ms.unsigned_abs()));
        let lifetime = left.into_iter().chain(self.sasl.settings.max_session(mechanism)).min();
        self.ends_at = lifetime.map(|lifetime| clock.monotonic().saturating_add(lifetime));
        self.login = Some((mechanism, identity));
        self.is_bare = false;
        lifetime.unwrap_or_default()
    }

    async fn send(&self, write: &mut impl Outlet, response: Vec<Bytes>) -> bool {
        let clock = &self.gateway.node.clock;
        let progress = Default::default();
        let sent = response_writer::send(write, response, Vec::new(), &progress);
        let sent = odeon_kernel::clock::timeout(&**clock, WRITE_TIMEOUT, sent).await;
        matches!(sent, Ok(Ok(())))
    }

    fn misuse(&self, reason: &str) {
        report::misuse(&self.gateway, &self.sasl, &self.host, reason);
    }
}

/// What a response needs from its request's header.
struct Call {
    version: i16,
    correlation_id: i32,
}

impl Call {
    fn decode<R: Request>(frame: Bytes) -> Option<(R, Self)> {
        let mut frame = decode_request_header(frame).ok()?;
        let call = Self {
            version: frame.header.request_api_version,
            correlation_id: frame.header.correlation_id,
        };
        Some((R::decode(&mut frame.body, call.version).ok()?, call))
    }

    fn encode<R: Request>(&self, response: &R::Response) -> Option<Vec<Bytes>> {
        encode_response(self.correlation_id, R::KEY, self.version, response).ok()
    }
}
