//! TLS from a connector to its server.
//!
//! A connector maps its own keys to [`TlsOptions`]. Stores are read through [`Access`], so a configuration cannot name
//! a file outside the worker's directories. Certificates are verified by the rules of Odeon's own client.

#[cfg(test)]
mod tests;
mod unverified;

use std::io::Read;
use std::sync::Arc;

use odeon_connect_data::{ConfigError, Password, Properties};
use odeon_tls::{MAX_STORE_BYTES, StoreFiles, TlsContext, TlsSettings, pem};

use crate::access::Access;

pub use odeon_tls::{KeyStore, TrustStore, rustls};

/// How much of a server's identity is checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Verification {
    /// The certificate is trusted and names the host.
    #[default]
    Full,
    /// The certificate is trusted, whatever host it names.
    Authority,
    /// Any certificate is accepted. The connection is encrypted, but an active attacker can intercept it.
    None,
}

/// The stores and the verification of a connection. The default verifies fully, with the system's trust store.
///
/// Each method takes the connector's `key` that named the file, for its error.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    verification: Verification,
    trust_store: Option<TrustStore>,
    key_store: Option<KeyStore>,
}

impl TlsOptions {
    /// Options with the system's trust store and no client certificate.
    pub fn new(verification: Verification) -> Self {
        Self { verification, ..Self::default() }
    }

    /// Trusts only the certificates of a PEM, DER, PKCS#12 or JKS file.
    ///
    /// # Errors
    /// The path is not allowed, or the store cannot be read.
    pub fn trust_store(
        mut self,
        access: &Access,
        key: &str,
        path: &str,
        password: Option<&Password>,
    ) -> Result<Self, ConfigError> {
        let store = TrustStore::read(&read(access, key, path)?, password.map(Password::expose));
        self.trust_store = Some(store.map_err(|error| ConfigError::invalid(key, path, error))?);
        Ok(self)
    }

    /// Presents the client certificate of a PEM, PKCS#12 or JKS file.
    ///
    /// # Errors
    /// The path is not allowed, or the store cannot be read.
    pub fn key_store(
        mut self,
        access: &Access,
        key: &str,
        path: &str,
        password: Option<&Password>,
        key_password: Option<&Password>,
    ) -> Result<Self, ConfigError> {
        let (password, key_password) =
            (password.map(Password::expose), key_password.map(Password::expose));
        let store = KeyStore::read(&read(access, key, path)?, password, key_password);
        self.key_store = Some(store.map_err(|error| ConfigError::invalid(key, path, error))?);
        Ok(self)
    }

    /// Presents a client certificate from two files, each given as the connector's key and the path: a PEM chain, and
    /// a private key in PEM or in PKCS#8 DER.
    ///
    /// # Errors
    /// A path is not allowed, a file cannot be read, or the private key does not belong to the certificate.
    pub fn certificate_and_key(
        mut self,
        access: &Access,
        certificate: (&str, &str),
        private_key: (&str, &str),
        key_password: Option<&Password>,
    ) -> Result<Self, ConfigError> {
        const DER_SEQUENCE: u8 = 0x30;
        let chain = read(access, certificate.0, certificate.1)?;
        let (key, path) = private_key;
        let mut private = read(access, key, path)?;
        if private.first() == Some(&DER_SEQUENCE) {
            let label = key_password.map_or("PRIVATE KEY", |_| "ENCRYPTED PRIVATE KEY");
            private = pem::encode(label, &private).into_bytes();
        }
        let store = KeyStore::from_pem(&private, &chain, key_password.map(Password::expose));
        self.key_store = Some(store.map_err(|error| ConfigError::invalid(key, path, error))?);
        Ok(self)
    }

    /// How the server is verified.
    pub fn verification(&self) -> Verification {
        self.verification
    }

    /// The trusted certificates, for a library that does not take a `rustls` configuration.
    pub fn trusted(&self) -> TrustStore {
        self.trust_store.clone().unwrap_or_else(TrustStore::system)
    }

    /// The client certificate and its key, for such a library.
    pub fn identity(&self) -> Option<&KeyStore> {
        self.key_store.as_ref()
    }

    /// Builds the `rustls` configuration.
    ///
    /// # Errors
    /// The server must be verified, and neither the options nor the system have a trust store.
    pub fn client_config(&self) -> Result<rustls::ClientConfig, ConfigError> {
        if self.verification == Verification::None {
            return unverified::client_config(self.key_store.as_ref());
        }
        let mut properties = Properties::new();
        let mut set = |key: &str, value| properties.insert(format!("ssl.{key}"), value);
        if self.verification == Verification::Authority {
            set("endpoint.identification.algorithm", String::new());
        }
        if let Some(store) = &self.trust_store {
            set("truststore.certificates", store.pem());
        }
        if let Some(store) = &self.key_store {
            set("keystore.key", store.key_pem());
            set("keystore.certificate.chain", store.chain_pem());
        }
        TlsSettings::of_client(&properties)
            .and_then(|settings| TlsContext::load(&settings, &StoreFiles::default()))
            .and_then(|context| context.client_config())
            .map_err(unusable)
    }

    /// The same in an `Arc`, as most libraries take it.
    ///
    /// # Errors
    /// See [`client_config`](Self::client_config).
    pub fn shared_client_config(&self) -> Result<Arc<rustls::ClientConfig>, ConfigError> {
        self.client_config().map(Arc::new)
    }
}

fn unusable(error: impl std::fmt::Display) -> ConfigError {
    ConfigError::new("", format!("failed to configure TLS: {error}"))
}

/// Reads one byte more than a store may have, so that the store's parser rejects a larger file.
fn read(access: &Access, key: &str, path: &str) -> Result<Vec<u8>, ConfigError> {
    let mut bytes = Vec::new();
    access
        .open(path)
        .and_then(|file| file.take(MAX_STORE_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| ConfigError::invalid(key, path, error))?;
    Ok(bytes)
}
