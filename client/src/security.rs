//! A client's TLS and SASL settings. Their `Debug` output never contains a password, a token or a private key.

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

pub(crate) use odeon_sasl::scram::ScramHash;

mod reloading;
mod stores;
pub(crate) mod token_endpoint;

pub use reloading::ReloadingStores;
pub use token_endpoint::TokenEndpoint;

/// TLS configuration (`security.protocol=SSL`, or `SASL_SSL` together with [`Sasl`]). A broker's certificate
/// must be valid for the host name that the client connects to. For PKCS#12 and JKS stores, see
/// [`trust_store`](Self::trust_store), [`key_store`](Self::key_store) and [`from_properties`](Self::from_properties).
///
/// ```no_run
/// # fn example() -> std::io::Result<()> {
/// use odeon_client::{ClientConfig, TlsConfig, parse_addresses};
///
/// let mut config = ClientConfig::new(parse_addresses("kafka:9093").unwrap());
/// config.tls = Some(TlsConfig {
///     authorities: Some(std::fs::read("ca.pem")?),
///     ..Default::default()
/// });
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct TlsConfig {
    /// The trusted CA certificates, as PEM (`ssl.truststore.certificates`). Default: `None`, which uses the
    /// system's trust store.
    pub authorities: Option<Vec<u8>>,
    /// The client certificate for mutual TLS, for brokers that set `ssl.client.auth`. Default: `None`.
    pub certificate: Option<ClientCertificate>,
}

/// A certificate and its key, for [`TlsConfig::certificate`].
#[derive(Clone)]
pub struct ClientCertificate {
    /// The certificate followed by its intermediate certificates, as PEM (`ssl.keystore.certificate.chain`).
    pub chain: Vec<u8>,
    /// The unencrypted private key, as PEM (`ssl.keystore.key`).
    pub key: Vec<u8>,
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").finish_non_exhaustive()
    }
}

/// A SASL mechanism and its credentials (`sasl.mechanism`, `sasl.jaas.config`).
///
/// ```
/// use odeon_client::{ClientConfig, Sasl, parse_addresses};
///
/// let mut config = ClientConfig::new(parse_addresses("kafka:9094").unwrap());
/// config.sasl = Some(Sasl::scram_sha_512("alice", "secret"));
/// ```
#[derive(Clone)]
pub struct Sasl {
    pub(crate) mechanism: Mechanism,
}

#[derive(Clone)]
pub(crate) enum Mechanism {
    Plain(Credentials),
    Scram(ScramHash, Credentials),
    OAuthBearer(TokenSource),
}

#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) username: String,
    pub(crate) password: String,
    /// Whether these are the id and the HMAC of a delegation token.
    pub(crate) is_token: bool,
}

type Token = Result<String, Box<dyn Error + Send + Sync>>;
/// Gets a token for each connection.
pub(crate) type TokenSource =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Token> + Send>> + Send + Sync>;

impl Sasl {
    /// `PLAIN`: sends the password to the broker. Without TLS, anyone on the network can read it.
    pub fn plain(username: impl Into<String>, password: impl Into<String>) -> Self {
        let credentials = Credentials::new(username, password);
        Self { mechanism: Mechanism::Plain(credentials) }
    }

    /// `SCRAM-SHA-256`: both sides prove that they know the password.
    pub fn scram_sha_256(username: impl Into<String>, password: impl Into<String>) -> Self {
        let credentials = Credentials::new(username, password);
        Self { mechanism: Mechanism::Scram(ScramHash::Sha256, credentials) }
    }

    /// `SCRAM-SHA-512`: both sides prove that they know the password.
    pub fn scram_sha_512(username: impl Into<String>, password: impl Into<String>) -> Self {
        let credentials = Credentials::new(username, password);
        Self { mechanism: Mechanism::Scram(ScramHash::Sha512, credentials) }
    }

    /// SCRAM with a delegation token: its id, and its HMAC in base64. The client acts as the token's owner.
    pub fn delegation_token(hash: ScramHash, token_id: &str, hmac: &str) -> Self {
        Self::scram(hash, token_id, hmac, true)
    }

    pub(crate) fn scram(hash: ScramHash, username: &str, password: &str, is_token: bool) -> Self {
        let credentials = Credentials { is_token, ..Credentials::new(username, password) };
        Self { mechanism: Mechanism::Scram(hash, credentials) }
    }

    /// `OAUTHBEARER`: authenticates with a token from an issuer that the brokers trust. `tokens` is called for
    /// each connection and each re-authentication; it may cache a token while the token is valid.
    ///
    /// ```
    /// use odeon_client::Sasl;
    ///
    /// # async fn ask_the_identity_provider() -> Result<String, std::io::Error> { Ok(String::new()) }
    /// let sasl = Sasl::oauth_bearer(|| async { ask_the_identity_provider().await });
    /// ```
    pub fn oauth_bearer<F, T, E>(tokens: F) -> Self
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = Result<String, E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let source: TokenSource = Arc::new(move || {
            let token = tokens();
            Box::pin(async move { token.await.map_err(Into::into) })
        });
        Self { mechanism: Mechanism::OAuthBearer(source) }
    }

    /// The value of `sasl.mechanism`.
    pub(crate) fn name(&self) -> &'static str {
        match self.mechanism {
            Mechanism::Plain(_) => "PLAIN",
            Mechanism::Scram(hash, _) => hash.mechanism(),
            Mechanism::OAuthBearer(_) => "OAUTHBEARER",
        }
    }
}

/// Omits the credentials.
impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sasl").field(&self.name()).finish()
    }
}

impl Credentials {
    fn new(username: impl Into<String>, password: impl Into<String>) -> Self {
        Self { username: username.into(), password: password.into(), is_token: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_omits_secrets() {
        let certificate = ClientCertificate { chain: Vec::new(), key: b"secret".to_vec() };
        let shown = format!("{:?} {certificate:?}", Sasl::plain("alice", "secret"));
        assert_eq!(shown, "Sasl(\"PLAIN\") ClientCertificate { .. }");
    }
}
