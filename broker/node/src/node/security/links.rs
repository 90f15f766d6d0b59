//! The security of the links between nodes: when they are encrypted, and with which listener's stores.
//!
//! The link between two nodes and their data connections, which carry the records, go to the controller listener of a
//! voter and to the inter-broker listener of any other node. So if only one of the two listeners uses TLS, its stores
//! also protect the connections that arrive at the other:
//!
//! | Listener that is plaintext | Links to it | Links that it accepts |
//! |---|---|---|
//! | controller, on a broker | TLS; plaintext if that fails, for nodes that are only controllers | only TLS |
//! | inter-broker, on a controller | only TLS | only TLS |
//!
//! The fallback cannot expose records, because no broker with this configuration accepts a plaintext link.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use odeon_gateway::Takeover;
use odeon_gateway::tls::{ListenerTls, TlsLink, TlsListeners};
use odeon_kernel::SharedClock;
use odeon_kernel::clock::timeout;
use odeon_mesh::{Channel, ClusterMesh, Destination, LinkSecurity, Opening, PREAMBLE, Wire};
use odeon_model::config::{BrokerConfig, SecurityProtocol};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::node::NodeError;
use crate::node::open::Bound;

mod credentials;

use credentials::{Credentials, Rules};
pub(in crate::node) use credentials::{SECRET, SECRET_FILE};

const ALLOW_PLAINTEXT: &str = "odeon.cluster.allow.plaintext";
/// How long TLS is tried before a plaintext connection. A starting node of release 0.1.0-alpha does not respond.
const FALLBACK_AFTER: Duration = Duration::from_secs(1);

/// The security of the links that go to one listener, on this node or on others.
#[derive(Debug, Clone)]
struct Route {
    listener: String,
    tls: Option<Arc<ListenerTls>>,
    dials_tls: bool,
    dials_plaintext: bool,
    accepts_plaintext: bool,
    credentials: Credentials,
}

/// The security of a node's links.
#[derive(Debug)]
pub(in crate::node) struct Links {
    to_controllers: Arc<Route>,
    to_brokers: Arc<Route>,
    /// The listeners of this node that accept links.
    accepting: BTreeMap<String, Arc<Route>>,
    tls: Arc<TlsListeners>,
    clock: SharedClock,
}

impl Links {
    /// Decides how links are secured. Blocks while it reads the secret and the JAAS file.
    pub(in crate::node) fn new(entry: &crate::node::mesh::Entry<'_>) -> Result<Self, NodeError> {
        let (config, tls) = (entry.config, entry.tls);
        let network = &config.network;
        let mut addresses = entry.bound.iter().map(|bound| bound.listening.address().ip());
        let is_local = addresses.all(|address| address.to_canonical().is_loopback());
        let rules = Rules::read(config, entry.disk, is_local).map_err(NodeError::Unsupported)?;
        let route = |name: &str| {
            route(config, tls, &rules, name).map(Arc::new).map_err(NodeError::Unsupported)
        };
        let inter_broker = &network.inter_broker_listener_name;
        let to_controllers =
            route(network.controller_listener_names.first().unwrap_or(inter_broker))?;
        let to_brokers = match route(inter_broker) {
            // Such a node may lack the brokers' settings. It needs none, since the brokers connect to it.
            Err(_) if !config.roles.broker => to_controllers.clone(),
            to_brokers => to_brokers?,
        };
        let mut accepting = BTreeMap::new();
        for name in entry.bound.iter().map(|bound| &bound.listener.name) {
            if network.controller_listener_names.contains(name) || name == inter_broker {
                accepting.insert(name.clone(), route(name)?);
            } else if allows_plaintext(config) {
                // During a migration, other nodes may have another `inter.broker.listener.name`.
                accepting.extend(route(name).map(|route| (name.clone(), route)));
            }
        }
        if allows_plaintext(config) {
            tracing::warn!("{ALLOW_PLAINTEXT} is true, so links between nodes may be unencrypted");
        } else if !is_local
            && rules.is_secured
            && accepting.values().any(|route| route.accepts_plaintext)
        {
            tracing::warn!(
                "clients are secured, but links between nodes are not encrypted; use SSL or SASL_SSL on the \
                 controller listener and the inter-broker listener"
            );
        }
        Ok(Self {
            to_controllers,
            to_brokers,
            accepting,
            tls: tls.clone(),
            clock: entry.clock.clone(),
        })
    }

    /// Lets other nodes connect to the controller listeners and the inter-broker listener.
    pub(in crate::node) fn share(
        &self,
        mesh: &ClusterMesh,
        bound: &mut [Bound],
    ) -> Result<(), NodeError> {
        for Bound { listener, listening } in bound {
            let Some(route) = self.accepting.get(&listener.name) else {
                continue;
            };
            let acceptor =
                Acceptor { mesh: mesh.clone(), route: route.clone(), tls: self.tls.clone() };
            let shared = listening.share(Arc::new(acceptor), self.clock.clone());
            shared.map_err(|error| {
                NodeError::Failed(format!("listener {}: {error}", listener.name))
            })?;
        }
        Ok(())
    }

    async fn open(&self, route: &Route, mut stream: TcpStream, host: &str) -> io::Result<Channel> {
        if let Some(stores) = route.tls.as_ref().filter(|_| route.dials_tls) {
            let address = stream.peer_addr()?;
            let handshake = self.tls.dial_link(stores, stream, host);
            if !route.dials_plaintext {
                return route.encrypted(handshake.await?);
            }
            match timeout(&*self.clock, FALLBACK_AFTER, handshake).await {
                Ok(Ok(link)) => return route.encrypted(link),
                // The peer speaks TLS, so a certificate needs attention.
                Ok(Err(error)) if is_explained(&error) => {
                    self.tls.report_failure(&route.listener, host, &error.to_string())
                }
                _ => {}
            }
            stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
        }
        route.plain(stream)
    }
}

pub(in crate::node) fn has_secured_controller_listener(config: &BrokerConfig) -> bool {
    let name = config.network.controller_listener_names.first();
    name.is_some_and(|name| credentials::protocol(config, name) != SecurityProtocol::Plaintext)
}

fn allows_plaintext(config: &BrokerConfig) -> bool {
    let value = config.properties.get(ALLOW_PLAINTEXT);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn is_explained(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

fn route(
    config: &BrokerConfig,
    listeners: &TlsListeners,
    rules: &Rules<'_>,
    name: &str,
) -> Result<Route, String> {
    let (network, roles) = (&config.network, &config.roles);
    let is_controller_listener = network.controller_listener_names.iter().any(|one| one == name);
    let (other, has_other_role) = match is_controller_listener {
        true => (Some(&network.inter_broker_listener_name), roles.broker),
        false => (network.controller_listener_names.first(), roles.controller),
    };
    let (own, other) =
        (listeners.listener(name), other.and_then(|other| listeners.listener(other)));
    let needs_tls = own.is_some() || has_other_role && other.is_some();
    let is_transition = allows_plaintext(config);
    Ok(Route {
        listener: name.to_owned(),
        tls: own.or(other).cloned(),
        dials_tls: needs_tls,
        dials_plaintext: !needs_tls || is_transition || is_controller_listener && own.is_none(),
        accepts_plaintext: !needs_tls || is_transition,
        credentials: rules.credentials(name, is_controller_listener, own.map(|own| &**own))?,
    })
}

impl Route {
    fn encrypted(&self, link: TlsLink) -> io::Result<Channel> {
        let mut keys = self.credentials.keys(link.principal.as_deref())?;
        keys.binding = Some(link.binding);
        let wire = Wire::Encrypted(link.stream);
        Ok(Channel { wire, keys })
    }

    fn plain(&self, stream: TcpStream) -> io::Result<Channel> {
        let (wire, keys) = (Wire::Plain(stream), self.credentials.keys(None)?);
        Ok(Channel { wire, keys })
    }
}

impl LinkSecurity for Links {
    fn dial(
        self: Arc<Self>,
        stream: TcpStream,
        address: &str,
        destination: Destination,
    ) -> Opening {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']).to_owned();
        Box::pin(async move {
            let route = match destination {
                Destination::Controller => &self.to_controllers,
                Destination::Broker => &self.to_brokers,
            };
            self.open(route, stream, &host)
                .await
                .inspect_err(|error| report(&self.tls, route, &host, error))
        })
    }
}

fn report(tls: &TlsListeners, route: &Route, host: &str, error: &io::Error) {
    if is_explained(error) {
        tls.report_failure(&route.listener, host, &format!("link between nodes: {error}"));
    }
}

/// Takes over the links that arrive at one listener.
#[derive(Debug)]
struct Acceptor {
    mesh: ClusterMesh,
    route: Arc<Route>,
    tls: Arc<TlsListeners>,
}

impl Takeover for Acceptor {
    fn preamble(&self) -> [u8; 8] {
        PREAMBLE
    }

    fn take(&self, stream: TcpStream, is_tls: bool) {
        let Ok(peer) = stream.peer_addr() else { return };
        let (route, tls) = (self.route.clone(), self.tls.clone());
        let open = move |stream| -> Opening {
            Box::pin(async move {
                let opened = accept(&route, &tls, stream, is_tls).await;
                opened.inspect_err(|error| {
                    report(&tls, &route, &peer.ip().to_canonical().to_string(), error)
                })
            })
        };
        self.mesh.accept(stream, open);
    }
}

async fn accept(
    route: &Route,
    tls: &TlsListeners,
    stream: TcpStream,
    is_tls: bool,
) -> io::Result<Channel> {
    let reject = |cause: String| Err(io::Error::new(io::ErrorKind::InvalidData, cause));
    let stores = match (&route.tls, is_tls) {
        (_, false) if route.accepts_plaintext => return route.plain(stream),
        (_, false) => {
            return reject(format!(
                "the peer does not use TLS; see {ALLOW_PLAINTEXT} for a migration"
            ));
        }
        // The peer may fall back to plaintext, so this is no failure yet.
        (None, true) => return Err(io::ErrorKind::Unsupported.into()),
        (Some(stores), true) => stores,
    };
    let link = tls.accept_link(stores, stream, route.credentials.wants_certificate()).await?;
    let mut channel = route.encrypted(link)?;
    let mut preamble = [0; PREAMBLE.len()];
    channel.wire.read_exact(&mut preamble).await?;
    if preamble != PREAMBLE {
        return reject("the peer does not use this version of the cluster protocol".to_owned());
    }
    Ok(channel)
}
