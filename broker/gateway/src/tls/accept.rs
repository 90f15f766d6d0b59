//! The TLS handshake of a client connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use odeon_tls::{CertificateInfo, explain_failure};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadHalf, WriteHalf};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::{ListenerTls, TlsListeners};
use crate::context::Peer;
use crate::response_writer::Outlet;

/// Without a buffer, `rustls` makes one system call for every 4 KiB that it reads.
pub(super) const READ_BUFFER_BYTES: usize = 64 << 10;
/// The encrypted bytes that one system call can write.
pub(super) const WRITE_BUFFER_BYTES: usize = 256 << 10;

type Stream<S> = TlsStream<BufReader<S>>;

/// Runs the handshake, and sets the peer's principal if the client presented a certificate. Returns `None` if the
/// connection must close.
pub(crate) async fn accept<S>(
    listeners: &TlsListeners,
    listener: &ListenerTls,
    stream: S,
    peer: &mut Peer,
) -> Option<(ReadHalf<Stream<S>>, TlsOutlet<WriteHalf<Stream<S>>>)>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let loaded = listener.current();
    let stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
    let handshake = TlsAcceptor::from(loaded.server.clone()?).accept(stream);
    let report = |cause: &str| listeners.report_failure(listener.name(), &peer.host, cause);
    let mut stream = match listeners.handshake(async { handshake.await.map(Box::new) }).await {
        Ok(stream) => stream,
        Err(error) => {
            report(&explain_failure(&error)?);
            return None;
        }
    };
    let (_, session) = stream.get_mut();
    session.set_buffer_limit(Some(WRITE_BUFFER_BYTES));
    // With SASL, the login names the principal, and the mapping rules do not apply.
    if let Some([certificate, ..]) = session.peer_certificates().filter(|_| !listener.uses_sasl()) {
        let certificate = CertificateInfo::read(certificate)?;
        let Some(principal) = loaded.context.principal(&certificate) else {
            report(&format!(
                "no rule of ssl.principal.mapping.rules matches the subject {}",
                certificate.subject
            ));
            return None;
        };
        peer.principal = principal;
    }
    let (read, write) = tokio::io::split(*stream);
    Some((read, TlsOutlet(write)))
}

/// The sending half of a TLS connection. It offers no socket, so records are never sent from their file.
pub(crate) struct TlsOutlet<W>(W);

impl<W: AsyncWrite + Unpin> Outlet for TlsOutlet<W> {}

impl<W: AsyncWrite + Unpin> AsyncWrite for TlsOutlet<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    /// Does not wait: a client that has stopped reading would never accept `close_notify`.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.0).poll_shutdown(context) {
            Poll::Pending => Poll::Ready(Ok(())),
            done => done,
        }
    }
}
