//! Builds a [`TlsConfig`] from Java's key stores and client properties.

use std::collections::BTreeMap;
use std::fmt::Display;

use odeon_tls::{KeyStore, TlsContext, TlsSettings, TrustStore, pem};

use crate::{ClientCertificate, ClientError, TlsConfig};

/// `TlsConfig` cannot gain fields, so the properties that have none are kept in `authorities`, as PEM sections with
/// this label and the content `key=value`. Replacing `authorities` restores their defaults.
const OPTION: &str = "ODEON TLS OPTION";
const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
const OPTIONS: [&str; 3] = ["ssl.cipher.suites", "ssl.enabled.protocols", IDENTIFICATION];

fn invalid(error: impl Display) -> ClientError {
    ClientError::InvalidConfig(format!("invalid TLS configuration: {error}"))
}

impl TlsConfig {
    /// Reads the `ssl.*` keys of a Java client's properties, and the stores that they name. Other keys are ignored.
    /// Blocks while it reads the files.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`]: a store cannot be loaded, or an `ssl.*` key is unknown or cannot be honoured.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self, ClientError> {
        let context = load(properties)?;
        let mut config = Self {
            authorities: context.trust_store().map(|store| store.pem().into()),
            certificate: context.key_store().map(certificate),
        };
        for key in OPTIONS {
            if let Some(value) = context.settings().value(key) {
                config.add_option(key, value);
            }
        }
        Ok(config)
    }

    /// Adds the certificates of a PEM, PKCS#12 or JKS trust store (`ssl.truststore.location`,
    /// `ssl.truststore.password`) to [`authorities`](Self::authorities).
    ///
    /// ```no_run
    /// # fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let tls = odeon_client::TlsConfig::default()
    ///     .trust_store(&std::fs::read("truststore.jks")?, Some("changeit"))?
    ///     .key_store(&std::fs::read("client.p12")?, Some("changeit"), None)?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`]: the store cannot be loaded.
    pub fn trust_store(
        mut self,
        store: &[u8],
        password: Option<&str>,
    ) -> Result<Self, ClientError> {
        let store = TrustStore::read(store, password)
            .map_err(|error| invalid(format!("trust store: {error}")))?;
        self.authorities.get_or_insert_default().extend(store.pem().bytes());
        Ok(self)
    }

    /// Sets [`certificate`](Self::certificate) from a PEM, PKCS#12 or JKS key store (`ssl.keystore.location`,
    /// `ssl.keystore.password`, `ssl.key.password`).
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`]: the store cannot be loaded.
    pub fn key_store(
        mut self,
        store: &[u8],
        password: Option<&str>,
        key_password: Option<&str>,
    ) -> Result<Self, ClientError> {
        let store = KeyStore::read(store, password, key_password);
        self.certificate =
            Some(certificate(&store.map_err(|error| invalid(format!("key store: {error}")))?));
        Ok(self)
    }

    /// Accepts a trusted certificate for any host, like an empty `ssl.endpoint.identification.algorithm`. Anyone who
    /// has such a certificate can then pose as a broker. Assigning to `authorities` afterwards undoes this.
    #[must_use]
    pub fn without_host_name_check(mut self) -> Self {
        self.add_option(IDENTIFICATION, "");
        self
    }

    fn add_option(&mut self, key: &str, value: &str) {
        let section = pem::encode(OPTION, format!("{key}={value}").as_bytes());
        self.authorities.get_or_insert_default().extend(section.bytes());
    }

    pub(crate) fn rustls_config(&self) -> Result<odeon_tls::rustls::ClientConfig, ClientError> {
        let mut properties = BTreeMap::new();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if let Some(authorities) = &self.authorities {
            let sections = pem::sections(authorities, |_| true);
            let sections =
                sections.map_err(|error| invalid(format!("CA certificates: {error}")))?;
            let (options, others): (Vec<_>, Vec<_>) =
                sections.iter().partition(|(label, _)| label == OPTION);
            for (_, option) in &options {
                if let Some((key, value)) =
                    text(option).split_once('=').filter(|(key, _)| OPTIONS.contains(key))
                {
                    properties.insert(key.to_owned(), value.to_owned());
                }
            }
            if !others.is_empty() {
                properties.insert("ssl.truststore.certificates".to_owned(), text(authorities));
            } else if options.is_empty() {
                return Err(invalid("CA certificates: none found"));
            }
        }
        if let Some(own) = &self.certificate {
            let store = KeyStore::from_pem(&own.key, &own.chain, None);
            let store = store.map_err(|error| invalid(format!("client certificate: {error}")))?;
            properties.insert("ssl.keystore.key".to_owned(), store.key_pem());
            properties.insert("ssl.keystore.certificate.chain".to_owned(), store.chain_pem());
        }
        load(&properties)?.client_config().map_err(invalid)
    }
}

fn load(properties: &BTreeMap<String, String>) -> Result<TlsContext, ClientError> {
    let settings = TlsSettings::of_client(properties).map_err(invalid)?;
    TlsContext::load(&settings, &settings.read_files().map_err(invalid)?).map_err(invalid)
}

fn certificate(store: &KeyStore) -> ClientCertificate {
    ClientCertificate { chain: store.chain_pem().into(), key: store.key_pem().into() }
}
