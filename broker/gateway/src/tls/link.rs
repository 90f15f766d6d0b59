//! TLS for links between nodes, with the stores of the listener that a link shares with clients.

use std::io;
use std::sync::Arc;

use odeon_tls::rustls::pki_types::ServerName;
use odeon_tls::{CertificateInfo, ClientAuth, TlsContext, explain_failure};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::accept::{READ_BUFFER_BYTES, WRITE_BUFFER_BYTES};
use super::{ListenerTls, TlsListeners};

/// The ALPN protocol by which a link differs from a client connection.
pub(crate) const LINK_PROTOCOL: &[u8] = b"odeon-mesh/1";
/// The label of the `tls-exporter` channel binding (RFC 9266).
const EXPORTER_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// An encrypted connection between two nodes. Neither has proved yet that it is a node.
#[derive(Debug)]
pub struct TlsLink {
    /// The connection.
    pub stream: Box<TlsStream<BufReader<TcpStream>>>,
    /// A value that only the two ends of this connection know.
    pub binding: [u8; 32],
    /// The principal of the peer's certificate, if it presented one that a mapping rule matches.
    pub principal: Option<String>,
}

impl TlsListeners {
    /// Runs the server's side of a link's handshake. With `wants_certificate`, the peer is asked for a certificate even
    /// if the listener's clients are not.
    ///
    /// # Errors
    /// The handshake fails. The kind is `InvalidData` unless the connection merely broke.
    pub async fn accept_link(
        &self,
        listener: &ListenerTls,
        stream: TcpStream,
        wants_certificate: bool,
    ) -> io::Result<TlsLink> {
        let loaded = listener.current();
        let handshake = async move {
            let client_auth = match loaded.context.client_auth() {
                ClientAuth::None if wants_certificate => ClientAuth::Requested,
                configured => configured,
            };
            let mut config = loaded.context.server_config(client_auth).map_err(invalid)?;
            config.alpn_protocols = vec![LINK_PROTOCOL.to_vec()];
            config.require_ems = true;
            let mut stream = TlsAcceptor::from(Arc::new(config)).accept(buffered(stream)).await?;
            let session = stream.get_mut().1;
            session.set_buffer_limit(Some(WRITE_BUFFER_BYTES));
            let binding = session.export_keying_material([0; 32], EXPORTER_LABEL, Some(&[]));
            Ok(link(stream.into(), binding.map_err(invalid)?, &loaded.context))
        };
        self.handshake(Box::pin(handshake)).await.map_err(explained)
    }

    /// Runs the client's side of a link's handshake with the node at `host`.
    ///
    /// # Errors
    /// The handshake fails. The kind is `InvalidData` unless the connection merely broke.
    pub async fn dial_link(
        &self,
        listener: &ListenerTls,
        stream: TcpStream,
        host: &str,
    ) -> io::Result<TlsLink> {
        let (loaded, host) =
            (listener.current(), ServerName::try_from(host.to_owned()).map_err(invalid)?);
        let handshake = async move {
            let mut config = loaded.context.client_config().map_err(invalid)?;
            config.alpn_protocols = vec![LINK_PROTOCOL.to_vec()];
            config.require_ems = true;
            let mut stream =
                TlsConnector::from(Arc::new(config)).connect(host, buffered(stream)).await?;
            let session = stream.get_mut().1;
            session.set_buffer_limit(Some(WRITE_BUFFER_BYTES));
            let binding = session.export_keying_material([0; 32], EXPORTER_LABEL, Some(&[]));
            Ok(link(stream.into(), binding.map_err(invalid)?, &loaded.context))
        };
        self.handshake(Box::pin(handshake)).await.map_err(explained)
    }
}

fn buffered(stream: TcpStream) -> BufReader<TcpStream> {
    BufReader::with_capacity(READ_BUFFER_BYTES, stream)
}

fn link(
    stream: TlsStream<BufReader<TcpStream>>,
    binding: [u8; 32],
    context: &TlsContext,
) -> TlsLink {
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let certificate = certificate.and_then(|der| CertificateInfo::read(der));
    TlsLink {
        principal: certificate.and_then(|certificate| context.principal(&certificate)),
        stream: Box::new(stream),
        binding,
    }
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

fn explained(error: io::Error) -> io::Error {
    explain_failure(&error).map_or(error, invalid)
}
