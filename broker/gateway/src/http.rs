//! TLS, logins and authorization for a node's HTTP ports. The servers themselves are in `odeon-console`.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_security::sasl::Mechanism;
use odeon_tls::ClientAuth;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::audit::Origin;
use crate::context::{GatewayState, Peer};
use crate::login::{ListenerSasl, LoginError, Revocation};
use crate::tls::{self, ListenerTls, TlsListeners};
use crate::{Operation, Resource};

mod relay;
mod sessions;
mod settings;
mod worker_tls;

pub use relay::Relayed;
pub use sessions::Login;
pub use settings::{ConsoleMode, HttpSettings};
pub(crate) use settings::{OWN_STORE, has_own_store};
pub(crate) use worker_tls::WORKER_STORE;
pub use worker_tls::WorkerTls;

/// What the audit log calls the HTTP ports.
pub const LISTENER: &str = "HTTP";
const ANONYMOUS: &str = "User:ANONYMOUS";
/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;

/// What a connection says about its client.
#[derive(Debug, Clone, Default)]
pub struct Channel {
    is_encrypted: bool,
    /// The principal of the client's certificate.
    principal: Option<String>,
}

impl Channel {
    /// Rejects plain HTTP.
    ///
    /// # Errors
    /// Status 400.
    pub fn require_tls(&self) -> Result<(), Rejection> {
        let rejection = || Rejection::new(400, "this port uses TLS; use https://");
        self.is_encrypted.then_some(()).ok_or_else(rejection)
    }
}

/// A tagged field that is empty in a DescribeCluster request. In the responding broker's entry of the response, it
/// holds the URL of that node's Connect REST API, if it has one.
pub const CONNECT_URL_TAG: u32 = 20_295;

/// A connection to a port that uses TLS.
#[expect(missing_debug_implementations, reason = "the halves of a stream have none")]
pub struct Accepted {
    /// The receiving half.
    pub read: Box<dyn AsyncRead + Unpin>,
    /// The sending half.
    pub write: Box<dyn AsyncWrite + Unpin>,
    /// For [`HttpAccess::identify`].
    pub channel: Channel,
}

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// `User:NAME`, or `User:ANONYMOUS` where no login is required.
    pub principal: String,
    /// The client's address without its port.
    pub host: String,
    /// The name of a SCRAM user who logged in with a password.
    scram_user: Option<String>,
}

/// Why a request is not served.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// The HTTP status code.
    pub status: u16,
    /// The reason, which contains no secret.
    pub message: String,
}

impl Rejection {
    fn new(status: u16, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { status, message }
    }
}

impl From<LoginError> for Rejection {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Busy | LoginError::CatchingUp | LoginError::NoKeySet => {
                Self::new(503, error.to_string())
            }
            _ => Self::new(401, "the login failed"),
        }
    }
}

/// The security of one HTTP port.
#[derive(Debug)]
pub struct HttpAccess {
    gateway: Arc<GatewayState>,
    settings: HttpSettings,
    is_loopback: bool,
    /// `None` if the port serves plain HTTP.
    tls: Option<Arc<ListenerTls>>,
    sasl: Option<Arc<ListenerSasl>>,
    sessions: Mutex<sessions::Sessions>,
}

impl HttpAccess {
    /// The security of the port that listens at `address`.
    pub fn new(gateway: &Arc<GatewayState>, address: SocketAddr) -> Arc<Self> {
        let settings = HttpSettings::read(&gateway.node.config);
        let store = settings.store(address.ip());
        let listener = settings.listener.as_deref();
        Arc::new(Self {
            tls: store.and_then(|name| gateway.tls.listener(name)).cloned(),
            sasl: listener.and_then(|name| gateway.logins.listener(name)),
            is_loopback: address.ip().to_canonical().is_loopback(),
            gateway: gateway.clone(),
            sessions: Mutex::default(),
            settings,
        })
    }

    /// Returns the gateway that serves the port's requests.
    pub fn gateway(&self) -> &Arc<GatewayState> {
        &self.gateway
    }

    /// Returns the settings of the node's HTTP ports.
    pub fn settings(&self) -> &HttpSettings {
        &self.settings
    }

    /// Whether connections must go through [`HttpAccess::accept`].
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether requests need a login. `ssl.client.auth` can become `required` while the node runs.
    pub fn requires_login(&self) -> bool {
        let listeners = settings::serving_listeners(&self.gateway.node.config);
        let mut stores = (listeners.iter()).filter_map(|one| self.gateway.tls.listener(&one.name));
        self.settings.requires_login()
            || stores.any(|tls| tls.current().context.client_auth() == ClientAuth::Required)
    }

    /// Runs the TLS handshake, within the limits on connections that have not logged in. A client that sends plain HTTP
    /// is accepted too, for health checks; [`HttpAccess::identify`] rejects its requests.
    pub async fn accept(&self, stream: TcpStream, address: IpAddr) -> Option<Accepted> {
        let mut pending = self.gateway.logins.admit(address.to_canonical());
        let handshake = Box::pin(handshake(&self.gateway.tls, self.tls.as_ref()?, stream, address));
        pending.guard(handshake).await?
    }

    /// Rejects plain HTTP on a port that uses TLS.
    ///
    /// # Errors
    /// Status 400.
    pub fn check_channel(&self, channel: &Channel) -> Result<(), Rejection> {
        match self.uses_tls() {
            true => channel.require_tls(),
            false => Ok(()),
        }
    }

    /// Finds out who sent a request, from its `Authorization` header or else its certificate.
    ///
    /// # Errors
    /// A login is required, and the request has none or an invalid one.
    pub async fn identify(
        &self,
        channel: &Channel,
        address: IpAddr,
        authorization: Option<&str>,
    ) -> Result<Caller, Rejection> {
        self.check_channel(channel)?;
        let host = address.to_canonical().to_string();
        let principal = match (self.sasl_for(channel)?, authorization, &channel.principal) {
            (Some(sasl), Some(header), _) => return self.log_in(sasl, &host, header).await,
            (_, _, Some(principal)) => principal.clone(),
            _ if !self.requires_login() => ANONYMOUS.to_owned(),
            (Some(_), ..) => return Err(Rejection::new(401, "a login is required")),
            (None, ..) => return Err(Rejection::new(403, "a client certificate is required")),
        };
        Ok(Caller::new(principal, host))
    }

    /// Runs a request that changes nothing and may wait for long, until its sender's SCRAM user is removed.
    ///
    /// # Errors
    /// Status 401.
    pub async fn until_removed<T>(
        &self,
        caller: &Caller,
        request: impl Future<Output = T>,
    ) -> Result<T, Rejection> {
        let mut revocation = match self.sasl.clone().zip(caller.scram_user.clone()) {
            Some((sasl, user)) => Revocation::of(&self.gateway, sasl, user, false),
            None => Revocation::default(),
        };
        tokio::select! {
            biased;
            () = revocation.wait() => Err(Rejection::new(401, "the user has been removed")),
            result = request => Ok(result),
        }
    }

    /// Returns `user` if that is a SCRAM user of this port.
    fn scram_user(&self, user: &str) -> Option<String> {
        let image = self.gateway.node.image.get();
        self.sasl.as_ref()?.has_scram_user(&image, user).then(|| user.to_owned())
    }

    /// The port's users, if it has any. Fails if their passwords and tokens would cross a network in clear text.
    fn sasl_for(&self, channel: &Channel) -> Result<Option<&ListenerSasl>, Rejection> {
        if self.sasl.is_some() && !channel.is_encrypted && !self.is_loopback {
            let message = "a login is required, but this port accepts passwords and tokens only over TLS or on a \
                           loopback address; see odeon.http.tls";
            return Err(Rejection::new(403, message));
        }
        Ok(self.sasl.as_deref())
    }

    async fn log_in(
        &self,
        sasl: &ListenerSasl,
        host: &str,
        header: &str,
    ) -> Result<Caller, Rejection> {
        let (gateway, mut scram_user) = (&self.gateway, None);
        let result = match Credentials::parse(header) {
            Some(Credentials::Basic(user, password)) => {
                scram_user = self.scram_user(&user);
                Box::pin(sasl.verify_password(gateway, host, &user, &password)).await
            }
            Some(Credentials::Bearer(token)) => {
                Box::pin(sasl.verify_bearer(gateway, host, token)).await
            }
            None => {
                let message = "the Authorization header is neither valid Basic nor Bearer";
                return Err(Rejection::new(401, message));
            }
        };
        Ok(Caller { principal: result?.principal, host: host.to_owned(), scram_user })
    }

    /// The values of `WWW-Authenticate` in a response with status 401.
    pub fn challenges(&self) -> Vec<&'static str> {
        let has_tokens =
            (self.sasl.as_ref()).is_some_and(|sasl| sasl.settings.has(Mechanism::OAuthBearer));
        let mut challenges = vec![r#"Basic realm="Odeon", charset="UTF-8""#];
        challenges.extend(has_tokens.then_some(r#"Bearer realm="Odeon""#));
        challenges
    }

    /// Checks an operation on the cluster. A denial is audited.
    ///
    /// # Errors
    /// Status 403.
    pub fn authorize(&self, caller: &Caller, operation: Operation) -> Result<(), Rejection> {
        let origin = caller.origin();
        // A custom authorizer on a node without logins has never been asked about HTTP requests.
        let applies = self.gateway.acls.is_some() || self.requires_login();
        if !applies || self.gateway.allows(origin, operation, Resource::CLUSTER) {
            return Ok(());
        }
        let message = format!("{} lacks {operation:?} on the cluster", caller.principal);
        Err(Rejection::new(403, message))
    }

    /// Whether `caller` may perform an operation on a resource that it named. A denial is audited.
    pub fn allows(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        self.gateway.allows(caller.origin(), operation, resource)
    }

    /// Like [`HttpAccess::allows`], for an optional part of a response. A denial is not audited.
    pub fn shows(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        let (gateway, requester) = (&self.gateway, caller.origin().requester());
        (gateway.authorizer).allows_unnamed(requester, operation, resource)
            || gateway.acls.as_ref().is_some_and(|acls| acls.only_logs())
    }

    /// Writes to the audit log that `caller` killed an actor.
    pub fn audit_kill(&self, caller: &Caller, actor: &str) {
        let event = crate::audit::AuditEvent::new("actor_killed", caller.origin());
        self.gateway.audit.record(event.with("actor", actor));
    }
}

/// Runs the TLS handshake, unless the client sends plain HTTP.
async fn handshake(
    listeners: &TlsListeners,
    stores: &ListenerTls,
    stream: TcpStream,
    address: IpAddr,
) -> Option<Accepted> {
    let mut first = [0];
    stream.peek(&mut first).await.ok()?;
    if first != [HANDSHAKE_RECORD] {
        let (read, write) = stream.into_split();
        return Some(Accepted {
            read: Box::new(read),
            write: Box::new(write),
            channel: Channel::default(),
        });
    }
    let mut peer = Peer {
        principal: String::new(),
        is_delegated: false,
        host: address.to_canonical().to_string(),
        port: 0,
        software: OnceLock::new(),
        listener: LISTENER.into(),
        security_protocol: "SSL".into(),
    };
    let (read, write) = tls::accept(listeners, stores, stream, &mut peer).await?;
    Some(Accepted {
        read: Box::new(read),
        write: Box::new(write),
        channel: Channel {
            is_encrypted: true,
            principal: Some(peer.principal).filter(|principal| !principal.is_empty()),
        },
    })
}

impl Caller {
    /// A caller whom another node has identified.
    pub fn new(principal: String, host: String) -> Self {
        Self { principal, host, scram_user: None }
    }

    pub(crate) fn origin(&self) -> Origin<'_> {
        Origin { principal: &self.principal, host: &self.host, listener: LISTENER, client_id: "" }
    }
}

/// The contents of an `Authorization` header.
enum Credentials<'a> {
    Basic(String, String),
    Bearer(&'a str),
}

impl<'a> Credentials<'a> {
    fn parse(header: &'a str) -> Option<Self> {
        let (scheme, value) = header.trim().split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Bearer(value.trim()));
        }
        let pair = Some(value.trim()).filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let pair = String::from_utf8(BASE64_STANDARD.decode(pair).ok()?).ok()?;
        let (user, password) = pair.split_once(':')?;
        Some(Self::Basic(user.to_owned(), password.to_owned()))
    }
}
