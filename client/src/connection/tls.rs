//! The TLS handshake of a connection. TLS errors are distinguished from network errors, because only network errors are
//! retriable.

use std::fmt;
use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::{ClientError, ReloadingStores, TlsConfig};

#[derive(Clone)]
pub(crate) struct Tls(TlsConnector);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    pub(crate) fn new(config: &TlsConfig) -> Result<Self, ClientError> {
        Ok(Self(Arc::new(config.rustls_config()?).into()))
    }

    /// Runs the handshake with the broker at `host`. `stores` take precedence over those of the configuration.
    ///
    /// # Errors
    /// An I/O error or a TLS error, such as an untrusted certificate. [`is_tls_error`] distinguishes them.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        host: &str,
        stores: Option<&ReloadingStores>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        if let Some(stores) = stores
            && let Some(config) = stores.current().await
        {
            return TlsConnector::from(config).connect(name, stream).await;
        }
        self.0.connect(name, stream).await
    }
}

pub(super) fn is_tls_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
}
