//! TLS below a connection.

use std::fmt::{self, Display};
use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};

use crate::{ClientError, TlsConfig};

/// Makes TLS connections.
#[derive(Clone)]
pub(crate) struct Tls(TlsConnector);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    pub(crate) fn new(config: &TlsConfig) -> Result<Self, ClientError> {
        let wrong = |what: &str, error: &dyn Display| {
            ClientError::InvalidConfig(format!("invalid TLS configuration: {what}: {error}"))
        };
        let mut roots = RootCertStore::empty();
        match &config.authorities {
            Some(pem) => {
                for certificate in CertificateDer::pem_slice_iter(pem) {
                    let certificate =
                        certificate.map_err(|error| wrong("CA certificates", &error))?;
                    let added = roots.add(certificate);
                    added.map_err(|error| wrong("CA certificates", &error))?;
                }
            }
            None => {
                let machine = rustls_native_certs::load_native_certs();
                // Some may be too old to be understood.
                roots.add_parsable_certificates(machine.certs);
            }
        }
        if roots.is_empty() {
            return Err(wrong("CA certificates", &"none found"));
        }
        // Other crates may bring other providers, so that there is no default.
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| wrong("protocol versions", &error))?
            .with_root_certificates(roots);
        let config = match &config.certificate {
            None => builder.with_no_client_auth(),
            Some(own) => {
                let chain = CertificateDer::pem_slice_iter(&own.chain);
                let chain = chain.collect::<Result<Vec<_>, _>>();
                let chain = chain.map_err(|error| wrong("client certificate", &error))?;
                let key = PrivateKeyDer::from_pem_slice(&own.key);
                let key = key.map_err(|error| wrong("private key", &error))?;
                let builder = builder.with_client_auth_cert(chain, key);
                builder.map_err(|error| wrong("client certificate", &error))?
            }
        };
        Ok(Self(Arc::new(config).into()))
    }

    /// Agrees with the broker at `host` on how to speak.
    ///
    /// # Errors
    /// The connection's; [`is_about_trust`] tells whether the two do not trust each other.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        host: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        self.0.connect(name, stream).await
    }
}

/// Whether an error is TLS's and not the network's.
pub(super) fn is_about_trust(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|cause| cause.is::<rustls::Error>())
}
