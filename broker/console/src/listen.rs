//! Serves routes on a socket, with or without TLS.
//!
//! actix-web's own TLS takes one fixed configuration. Here the gateway runs each handshake, so that reloaded stores,
//! principal mapping and the limits on handshakes are those of the Kafka listeners.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_http::HttpService;
use actix_http::error::DispatchError;
use actix_rt::net::TcpStream;
use actix_service::{Service, ServiceFactoryExt, fn_service, map_config};
use actix_web::dev::{AppConfig, Extensions, Server};
use actix_web::{App, HttpServer, web};
use odeon_gateway::http::{Channel, HttpAccess, WorkerTls};
use tokio::io::{AsyncRead, AsyncWrite, Join, ReadBuf};

use crate::unsent::Unsent;

/// A connection whose client reads nothing of a response for this long is closed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Adds a server's routes and their data.
pub(crate) type Routes = Arc<dyn Fn(&mut web::ServiceConfig) + Send + Sync>;

/// What secures a port.
#[derive(Debug, Clone)]
pub enum PortSecurity {
    /// The port of a node, with the node's users, ACLs and TLS settings.
    Node(Arc<HttpAccess>),
    /// The port of `odeon connect`, with its TLS if it has any.
    Worker(Option<Arc<WorkerTls>>),
}

impl PortSecurity {
    /// Whether the port uses TLS.
    pub fn uses_tls(&self) -> bool {
        match self {
            Self::Node(access) => access.uses_tls(),
            Self::Worker(tls) => tls.is_some(),
        }
    }
}

type Connection = Join<Reader, Box<dyn AsyncWrite + Unpin>>;

/// The receiving half of a connection, which carries the result of the handshake to the requests.
struct Reader {
    read: Box<dyn AsyncRead + Unpin>,
    channel: Channel,
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(context, buffer)
    }
}

/// Starts a server with one worker thread. Connections beyond `max_connections` wait.
pub(crate) fn serve(
    socket: TcpListener,
    security: PortSecurity,
    max_connections: usize,
    routes: Routes,
) -> io::Result<Server> {
    // Accepted connections inherit the options.
    odeon_gateway::response_writer::limit_unsent(&socket, Some(WRITE_TIMEOUT));
    let app = move || {
        let unsent = Rc::new(Unsent::default());
        let app = App::new().configure(|config| routes(config));
        app.wrap_fn(move |request, service| {
            let (response, unsent) = (service.call(request), unsent.clone());
            async move { Ok(response.await?.map_body(|_, body| unsent.track(body))) }
        })
    };
    if !security.uses_tls() {
        let server = HttpServer::new(app)
            .workers(1)
            .max_connections(max_connections)
            .disable_signals()
            .shutdown_timeout(1);
        return Ok(server.listen(socket)?.run());
    }
    let service = move || {
        let http = HttpService::build()
            .client_disconnect_timeout(Duration::from_secs(1))
            .on_connect_ext(|connection: &Connection, data: &mut Extensions| {
                data.insert(connection.reader().channel.clone());
            })
            .h1(map_config(app(), |()| AppConfig::default()));
        let security = security.clone();
        fn_service(move |stream: TcpStream| accept(security.clone(), stream)).and_then(http)
    };
    let server = Server::build()
        .workers(1)
        .max_concurrent_connections(max_connections)
        .disable_signals()
        .shutdown_timeout(1);
    Ok(server.listen("https", socket, service)?.run())
}

async fn accept(
    security: PortSecurity,
    stream: TcpStream,
) -> Result<(Connection, Option<SocketAddr>), DispatchError> {
    let peer = stream.peer_addr()?;
    stream.set_nodelay(true)?;
    let accepted = match security {
        PortSecurity::Node(access) => access.accept(stream, peer.ip()).await,
        PortSecurity::Worker(Some(tls)) => tls.accept(stream, peer.ip()).await,
        PortSecurity::Worker(None) => None,
    };
    let accepted = accepted.ok_or_else(|| io::Error::other("the TLS handshake failed"))?;
    let reader = Reader { read: accepted.read, channel: accepted.channel };
    Ok((tokio::io::join(reader, accepted.write), Some(peer)))
}
