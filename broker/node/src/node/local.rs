//! Clients that connect without a listener: over a stream that the caller supplies, or from this process.

use std::sync::{Arc, OnceLock, Weak};

use odeon_actors::node::NodeHandle;
use odeon_client::{Client, ClientConfig, ClientError, Session, Transport, TypedRequest};
use odeon_gateway::context::Peer;
use odeon_gateway::{GatewayState, LocalRequest, connection, serve_local};
use odeon_kernel::watch;
use odeon_model::config::{HostPort, Listener};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::{Node, open, tree};

/// The most requests of one session that can wait for earlier ones to start.
const QUEUE: usize = 1_000;
/// The client host of connections from this process.
const HOST: &str = "127.0.0.1";

impl Node {
    /// Serves one client on a stream that the caller accepted, with the settings of the first listener, until
    /// the client disconnects. Dropping the future closes the connection. If that listener uses SASL, the client
    /// must log in; TLS is left to the caller.
    pub fn serve<S>(&self, stream: S, host: &str) -> impl Future<Output = ()> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let config = &self.handle.config;
        let limits = tree::connection_limits(config);
        let peer = peer(open::client_listeners(config).next(), host);
        let gateway = self.gateway.clone();
        async move {
            let Some(sasl) = gateway.logins.listener(&peer.listener) else {
                return connection::serve(stream, gateway, peer, limits).await;
            };
            let address = peer.host.parse().unwrap_or(std::net::Ipv4Addr::UNSPECIFIED.into());
            let (pending, (read, write)) =
                (gateway.logins.admit(address), tokio::io::split(stream));
            Box::pin(connection::serve_secured(
                read,
                write,
                gateway,
                peer,
                limits,
                Some(sasl),
                pending,
            ))
            .await;
        }
    }

    /// Returns a client that reaches this node without a socket, and other nodes over the network:
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = odeon_node::Node::builder().start().await?;
    /// let producer = node.client().await?.producer(Default::default())?;
    /// producer.send(odeon_client::Record::to("orders").value("paid")).await?;
    /// node.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The node has no client listener, or does not respond.
    pub async fn client(&self) -> Result<Client, ClientError> {
        Client::with_config(self.client_config()).await
    }

    /// Returns the configuration that [`Node::client`] uses, so that you can change it.
    ///
    /// The client's requests are handled on the runtime that calls this method. The authorizer, limits and
    /// quotas apply as for a local client of the first listener. With the built-in ACLs, the client is a super user on
    /// this node unless `odeon.acl.local.principal` is set. The client stops working when the node stops.
    pub fn client_config(&self) -> ClientConfig {
        let principal = super::acls::local_principal(&self.handle.config);
        client_config(
            &self.gateway,
            None,
            principal,
            self.node_alive.subscribe(),
            Handle::current(),
        )
    }
}

/// The settings of a client in the node's process. Its requests run on `runtime` until `node_alive` ends. It is a
/// client of `listener`, by default of the first client listener.
pub(super) fn client_config(
    gateway: &Arc<GatewayState>,
    listener: Option<&Listener>,
    principal: &str,
    node_alive: watch::Receiver<()>,
    runtime: Handle,
) -> ClientConfig {
    let listener = listener.or_else(|| open::client_listeners(&gateway.node.config).next());
    ClientConfig {
        transport: Some(Arc::new(LocalPath {
            gateway: Arc::downgrade(gateway),
            listener: listener.cloned(),
            principal: principal.to_owned(),
            node_alive,
            runtime,
        })),
        ..ClientConfig::new(address(&gateway.node, listener).into_iter().collect())
    }
}

fn peer(listener: Option<&Listener>, host: &str) -> Peer {
    Peer {
        principal: "User:ANONYMOUS".to_owned(),
        is_delegated: false,
        host: host.to_owned(),
        port: 0,
        software: OnceLock::new(),
        listener: Arc::from(listener.map_or("", |listener| &*listener.name)),
        security_protocol: Arc::from(listener.map_or("", |listener| listener.protocol.name())),
    }
}

/// Returns this node's advertised address.
fn address(node: &NodeHandle, listener: Option<&Listener>) -> Option<HostPort> {
    let image = node.image.get();
    let endpoint = image.broker(node.node_id)?.endpoint(&listener?.name)?;
    Some(HostPort { host: endpoint.host.clone(), port: endpoint.port })
}

/// The transport to a node in this process. It keeps none of the node's state alive after the node has stopped.
#[derive(Debug)]
struct LocalPath {
    gateway: Weak<GatewayState>,
    listener: Option<Listener>,
    principal: String,
    node_alive: watch::Receiver<()>,
    runtime: Handle,
}

impl Transport for LocalPath {
    fn open(&self, to: &HostPort, client_id: &Arc<str>) -> Option<Box<dyn Session>> {
        let (gateway, listener) = (self.gateway.upgrade()?, self.listener.as_ref());
        if self.node_alive.has_changed().is_err()
            || address(&gateway.node, listener).as_ref() != Some(to)
        {
            return None;
        }
        let config = &gateway.node.config;
        let peer = Peer { principal: self.principal.clone(), ..peer(listener, HOST) };
        let limits = tree::connection_limits(config);
        let (requests, queue) = mpsc::channel(QUEUE);
        let mut node_alive = self.node_alive.clone();
        let _on_its_runtime = self.runtime.enter();
        odeon_kernel::spawn(async move {
            tokio::select! {
                biased;
                _ = node_alive.changed() => {}
                () = serve_local(queue, gateway, peer, limits) => {}
            }
        });
        Some(Box::new(LocalSession { requests, client_id: client_id.clone() }))
    }
}

struct LocalSession {
    requests: mpsc::Sender<LocalRequest>,
    client_id: Arc<str>,
}

impl Session for LocalSession {
    fn submit(&self, request: TypedRequest) -> bool {
        let request = LocalRequest {
            api: request.api,
            version: request.version,
            client_id: self.client_id.clone(),
            body: request.body,
            bytes: request.bytes,
            answer: request.answer,
        };
        self.requests.try_send(request).is_ok()
    }

    fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }
}
