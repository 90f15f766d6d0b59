//! One listening socket: accepts, applies the connection limits, starts a `Connection` per client.
//!
//! ```text
//! Edge
//! `- Gateway LISTENER            permanent; the socket outlives a restart
//!    `- Connection               temporary, one a client: its faults end with it
//! ```

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odeon_actors::broker::BrokerStatus;
use odeon_actors::node::NodeHandle;
use odeon_kernel::locks;
use odeon_kernel::supervisor::MessageCounter;
use odeon_kernel::system::{has_last_descriptor, send_unpaced};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{SharedClock, TaskGuard, Watch, spawn};
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::net::{TcpListener, TcpStream, lookup_host};

use crate::connection::ConnectionLimits;
use crate::context::{GatewayState, Peer};
use crate::login::ListenerSasl;
use crate::port_demux::{ClientQueue, Takeover};
use crate::tls::ListenerTls;

mod socket;

/// A listener's configuration.
#[derive(Debug, Clone)]
pub struct ListenerConfig {
    /// Its name, as in `listeners`.
    pub name: Arc<str>,
    /// Its security protocol, as in `listener.security.protocol.map`.
    pub security_protocol: Arc<str>,
    /// Limits of each connection.
    pub connection: ConnectionLimits,
    /// How clients log in, if the listener uses SASL.
    pub sasl: Option<Arc<ListenerSasl>>,
    /// Its stores, if it uses TLS.
    pub tls: Option<Arc<ListenerTls>>,
}

/// The connection limits. The settings can change while the listener runs, and apply to new connections.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Limits {
    /// `max.connections`.
    connections: usize,
    /// `max.connections.per.ip`.
    per_ip: usize,
    /// `max.connections.per.ip.overrides`: `address:count`, separated by commas.
    overrides: String,
}

impl Limits {
    fn now(node: &NodeHandle) -> Self {
        let count = |name| {
            let count = node.broker_number(name).unwrap_or(i64::MAX);
            usize::try_from(count).unwrap_or(0)
        };
        Self {
            connections: count("max.connections"),
            per_ip: count("max.connections.per.ip"),
            overrides: node.broker_text("max.connections.per.ip.overrides").unwrap_or_default(),
        }
    }

    /// How many connections an address may have. Overrides that name a host are not looked up.
    fn of(&self, ip: IpAddr) -> usize {
        let entries = self.overrides.split(',');
        let own = entries
            .filter_map(|entry| entry.trim().rsplit_once(':'))
            .find(|(host, _)| host.trim_matches(['[', ']']).parse() == Ok(ip))
            .and_then(|(_, count)| count.trim().parse().ok());
        own.unwrap_or(self.per_ip)
    }
}

/// A bound socket. It is bound before any actor runs, so that a taken port stops the start with a
/// clear message, and it outlives a restart of its listener.
#[derive(Debug, Clone)]
pub struct Listening {
    socket: Arc<std::net::TcpListener>,
    address: SocketAddr,
    client_queue: Option<ClientQueue>,
}

impl Listening {
    /// Binds `host:port`; port 0 takes any free one. No host, or `::`, means every interface, IPv6 too where there
    /// is any; of a name's addresses those of IPv4 come first, as with Java.
    ///
    /// # Errors
    /// The address is in use, may not be used, or does not resolve.
    pub async fn bind(host: &str, port: u16) -> io::Result<Self> {
        let mut addresses: Vec<SocketAddr> = match host {
            "" => vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()],
            host => lookup_host((host, port)).await?.collect(),
        };
        if !host.is_empty() {
            addresses.sort_by_key(SocketAddr::is_ipv6);
        }
        let listener = match TcpListener::bind(&addresses[..]).await {
            Err(error) if falls_back_to_ipv4(host, &error) => {
                tracing::info!(port, %error, "IPv6 is unavailable, so the port accepts only IPv4");
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?
            }
            bound => bound?,
        };
        let address = listener.local_addr()?;
        Ok(Self { socket: Arc::new(listener.into_std()?), address, client_queue: None })
    }

    /// From now on, connections that begin with a preamble are given to `takeover`; the others
    /// wait for the [`Listener`]. To be called on the runtime that shall sort them.
    ///
    /// # Errors
    /// The socket cannot be used.
    pub fn share(&mut self, takeover: Arc<dyn Takeover>, clock: SharedClock) -> io::Result<()> {
        self.client_queue = Some(ClientQueue::open(self.socket.try_clone()?, takeover, clock)?);
        Ok(())
    }

    fn incoming(&self) -> io::Result<Incoming> {
        Ok(match &self.client_queue {
            Some(client_queue) => Incoming::Sorted(client_queue.clone()),
            None => Incoming::All(TcpListener::from_std(self.socket.try_clone()?)?),
        })
    }

    /// The socket itself, for a server that is not a [`Listener`].
    pub fn socket(&self) -> Arc<std::net::TcpListener> {
        self.socket.clone()
    }

    /// The address bound, with the real port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The source of a socket's connections.
enum Incoming {
    All(TcpListener),
    Sorted(ClientQueue),
}

impl Incoming {
    async fn next(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::All(socket) => socket.accept().await,
            Self::Sorted(client_queue) => client_queue.next().await,
        }
    }
}

/// The actor. See the module.
#[derive(Debug)]
pub struct Listener;

/// What a listener is started with.
#[derive(Debug, Clone)]
pub struct ListenerArguments {
    /// The configuration.
    pub config: ListenerConfig,
    /// Its socket.
    pub listening: Listening,
    /// What all connections share.
    pub gateway: Arc<GatewayState>,
    /// Clients wait in the socket's backlog until the broker is first unfenced. Before that, its metadata may be
    /// older than what its previous incarnation served.
    pub status: Watch<BrokerStatus>,
}

/// A listener's messages. Only its own accept loop sends them.
#[derive(Debug)]
pub enum ListenerMsg {
    /// A connection was accepted.
    Accepted(TcpStream, SocketAddr),
}

impl ractor::Message for ListenerMsg {}

/// A listener's state.
#[derive(Debug)]
pub struct ListenerState {
    arguments: ListenerArguments,
    accepting: tokio::task::JoinHandle<()>,
    connections: HashMap<ActorId, IpAddr>,
    /// Counts the requests of all connections as this actor's messages.
    requests: MessageCounter,
    by_ip: HashMap<IpAddr, usize>,
}

impl Drop for ListenerState {
    fn drop(&mut self) {
        self.accepting.abort();
        // The connections end with the listener, which then cannot count their closing.
        let open = &self.arguments.gateway.metrics.connections_open;
        open.fetch_sub(self.connections.len() as _, Ordering::Relaxed);
    }
}

#[ractor::async_trait]
impl Actor for Listener {
    type Msg = ListenerMsg;
    type State = ListenerState;
    type Arguments = ListenerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ListenerMsg>,
        arguments: ListenerArguments,
    ) -> Result<ListenerState, ActorProcessingErr> {
        let incoming = arguments.listening.incoming()?;
        let (gateway, clock) = (arguments.gateway.clone(), arguments.gateway.node.clock.clone());
        let mut status = arguments.status.clone();
        // The controller does not depend on this node's broker, and operators need it most when that is fenced.
        let waits = gateway.role_of(&arguments.config.name) == crate::apis::ListenerRole::Broker;
        let accepting = spawn(async move {
            if waits && status.wait_for(|status| status.unfenced).await.is_err() {
                return;
            }
            // The first client already gets the stores that were set at run time.
            let _ = gateway.tls.refresh(&gateway.node).await;
            loop {
                match incoming.next().await {
                    Ok((stream, address)) => {
                        let wait = creation_wait(&gateway);
                        if !wait.is_zero() {
                            clock.sleep(wait).await;
                        }
                        if myself.cast(ListenerMsg::Accepted(stream, address)).is_err() {
                            return;
                        }
                    }
                    Err(error) => {
                        // Out of descriptors, usually: others will close theirs.
                        tracing::warn!(%error, "failed to accept a client connection");
                        clock.sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        });
        Ok(ListenerState {
            arguments,
            accepting,
            connections: HashMap::new(),
            by_ip: HashMap::new(),
            requests: MessageCounter::current(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ListenerMsg>,
        message: ListenerMsg,
        state: &mut ListenerState,
    ) -> Result<(), ActorProcessingErr> {
        let ListenerMsg::Accepted(stream, address) = message;
        let config = &state.arguments.config;
        let metrics = &state.arguments.gateway.metrics;
        // On a dual-stack socket, an IPv4 client has an IPv4-mapped IPv6 address.
        let ip = address.ip().to_canonical();
        let from_ip = state.by_ip.get(&ip).copied().unwrap_or(0);
        let limits = Limits::now(&state.arguments.gateway.node);
        let is_too_many = state.connections.len() >= limits.connections || from_ip >= limits.of(ip);
        if is_too_many || has_last_descriptor(&stream) {
            metrics.connections_refused.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(%address, "rejected a client connection: the connection limit is reached");
            return Ok(());
        }
        if ip.is_loopback() {
            send_unpaced(&stream);
        }
        let arguments = ConnectionArguments {
            stream,
            peer: Peer {
                principal: "User:ANONYMOUS".to_owned(),
                is_delegated: false,
                host: ip.to_string(),
                port: address.port(),
                software: OnceLock::new(),
                listener: config.name.clone(),
                security_protocol: config.security_protocol.clone(),
            },
            config: config.clone(),
            ip,
            gateway: state.arguments.gateway.clone(),
            requests: state.requests.clone(),
        };
        let started = Actor::spawn_linked(None, Connection, arguments, myself.get_cell()).await;
        match started {
            Ok((connection, _)) => {
                metrics.connections_accepted.fetch_add(1, Ordering::Relaxed);
                metrics.connections_open.fetch_add(1, Ordering::Relaxed);
                state.connections.insert(connection.get_id(), ip);
                *state.by_ip.entry(ip).or_default() += 1;
            }
            Err(error) => tracing::debug!(%address, %error, "failed to start a client connection"),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<ListenerMsg>,
        event: SupervisionEvent,
        state: &mut ListenerState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(connection, error) => {
                tracing::error!(%error, "a client connection failed");
                state.forget(&connection);
            }
            SupervisionEvent::ActorTerminated(connection, _, _) => state.forget(&connection),
            _ => {}
        }
        Ok(())
    }
}

/// Whether `host` is every interface, and `error` is not about the port. A kernel without IPv6 gives `EAFNOSUPPORT`,
/// which has no `ErrorKind`.
fn falls_back_to_ipv4(host: &str, error: &io::Error) -> bool {
    host.parse::<Ipv6Addr>().is_ok_and(|address| address.is_unspecified())
        && !matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied)
}

/// The delay of a connection that was just accepted. Later ones stay in the socket's backlog meanwhile.
fn creation_wait(gateway: &GatewayState) -> Duration {
    let per_second = gateway.node.broker_number("max.connection.creation.rate");
    let per_second = per_second.and_then(|rate| u64::try_from(rate).ok());
    let now = gateway.node.clock.monotonic();
    let mut pace = locks::lock(&gateway.pace);
    pace.admit(now, per_second.unwrap_or(u64::MAX))
}

impl ListenerState {
    fn forget(&mut self, connection: &ActorCell) {
        let Some(ip) = self.connections.remove(&connection.get_id()) else {
            return;
        };
        self.arguments.gateway.metrics.connections_open.fetch_sub(1, Ordering::Relaxed);
        if let Some(count) = self.by_ip.get_mut(&ip) {
            *count -= 1;
            if *count == 0 {
                self.by_ip.remove(&ip);
            }
        }
    }
}

/// One client, for as long as it stays. Its work runs in a task (see [`crate::connection`]); the actor
/// is the task's place in the tree: ending it ends the task.
#[derive(Debug)]
struct Connection;

struct ConnectionArguments {
    stream: TcpStream,
    peer: Peer,
    config: ListenerConfig,
    ip: IpAddr,
    gateway: Arc<GatewayState>,
    requests: MessageCounter,
}

#[derive(Debug)]
struct Served(Result<(), String>);

impl ractor::Message for Served {}

#[ractor::async_trait]
impl Actor for Connection {
    type Msg = Served;
    type State = TaskGuard<()>;
    type Arguments = ConnectionArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Served>,
        arguments: ConnectionArguments,
    ) -> Result<TaskGuard<()>, ActorProcessingErr> {
        let ConnectionArguments { stream, peer, config, ip, gateway, requests } = arguments;
        stream.set_nodelay(true)?;
        Ok(TaskGuard::spawn(async move {
            let serving = socket::serve(stream, ip, gateway, peer, config);
            let outcome = requests.scope(catch_panic(serving)).await;
            let _ = myself.cast(Served(outcome));
        }))
    }

    async fn handle(
        &self,
        myself: ActorRef<Served>,
        Served(outcome): Served,
        _: &mut TaskGuard<()>,
    ) -> Result<(), ActorProcessingErr> {
        myself.stop(None);
        outcome.map_err(ActorProcessingErr::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ipv6_wildcard_falls_back_to_ipv4_and_not_from_a_taken_port() {
        let no_ipv6 = io::Error::other("Address family not supported by protocol");
        assert!(falls_back_to_ipv4("::", &no_ipv6));
        assert!(!falls_back_to_ipv4("::1", &no_ipv6));
        assert!(!falls_back_to_ipv4("::", &io::ErrorKind::AddrInUse.into()));
    }

    #[tokio::test]
    async fn a_wildcard_accepts_each_address_family_that_the_machine_has() {
        for host in ["", "::"] {
            let listening = Listening::bind(host, 0).await.unwrap();
            for loopback in ["127.0.0.1", "::1"] {
                let exists = TcpListener::bind((loopback, 0)).await.is_ok();
                let connected = TcpStream::connect((loopback, listening.address().port())).await;
                assert_eq!(connected.is_ok(), exists, "{host:?} from {loopback}");
            }
        }
    }

    #[test]
    fn an_address_with_an_override_has_its_own_limit() {
        let limits = Limits {
            connections: 10,
            per_ip: 5,
            overrides: "10.0.0.1:2, [::1]:0,somewhere:7,10.0.0.3:x".to_owned(),
        };
        let of = |ip: &str| limits.of(ip.parse().unwrap());
        assert_eq!(["10.0.0.1", "::1", "10.0.0.2", "10.0.0.3"].map(of), [2, 0, 5, 5]);
    }
}
