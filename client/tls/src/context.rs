//! Loaded stores and settings, and the `rustls` configurations that are built from them.

use std::sync::Arc;

use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

use crate::settings::{CLIENT_AUTH, IDENTIFICATION, TRUST_STORE};
use crate::verify::Verifier;
use crate::{
    CertificateInfo, KeyStore, PrincipalMapper, StoreFiles, TlsError, TlsSettings, TrustStore,
};
use crate::{format_time, suites};

const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
/// A certificate that expires within this number of seconds causes a warning.
const EXPIRY_WARNING_SECONDS: i64 = 30 * 86_400;

/// Whether a server asks for a client certificate (`ssl.client.auth`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// The server does not ask.
    None,
    /// A client may present no certificate, but not an invalid one.
    Requested,
    /// A client must present a valid certificate.
    Required,
}

/// The stores and settings of one listener or client, loaded and checked.
#[derive(Debug, Clone)]
pub struct TlsContext {
    settings: TlsSettings,
    provider: Arc<CryptoProvider>,
    key_store: Option<KeyStore>,
    trust_store: Option<TrustStore>,
    mapper: PrincipalMapper,
    warnings: Vec<String>,
}

impl TlsContext {
    /// Loads `files`, which [`TlsSettings::read_files`] returned. Decrypting a store can take a second of CPU time.
    ///
    /// # Errors
    /// A store cannot be loaded, or a setting cannot be honoured.
    pub fn load(settings: &TlsSettings, files: &StoreFiles) -> Result<Self, TlsError> {
        settings.check_values()?;
        let mut warnings = Vec::new();
        let mapper = settings.get(MAPPING_RULES).map(PrincipalMapper::parse).transpose();
        Ok(Self {
            provider: Arc::new(suites::provider(settings, &mut warnings)?),
            mapper: mapper
                .map_err(|problem| settings.error(MAPPING_RULES, problem))?
                .unwrap_or_default(),
            key_store: settings.key_store(files)?,
            trust_store: settings.trust_store(files)?,
            settings: settings.clone(),
            warnings,
        })
    }

    /// Returns the settings that were loaded.
    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// Returns the key store, if one is configured.
    pub fn key_store(&self) -> Option<&KeyStore> {
        self.key_store.as_ref()
    }

    /// Returns the trust store, if one is configured. Without one, the operating system's is used.
    pub fn trust_store(&self) -> Option<&TrustStore> {
        self.trust_store.as_ref()
    }

    /// Returns `ssl.client.auth`.
    pub fn client_auth(&self) -> ClientAuth {
        if self.settings.is(CLIENT_AUTH, "required") {
            ClientAuth::Required
        } else if self.settings.is(CLIENT_AUTH, "requested") {
            ClientAuth::Requested
        } else {
            ClientAuth::None
        }
    }

    /// Returns `User:` and the mapped subject of a certificate, or `None` if no mapping rule matches.
    pub fn principal(&self, certificate: &CertificateInfo) -> Option<String> {
        Some(format!("User:{}", self.mapper.map(&certificate.subject)?))
    }

    /// Returns what an operator should know about a server with these settings. `host` is its advertised host, and
    /// `now` is in seconds since the Unix epoch.
    pub fn warnings(&self, host: Option<&str>, now: i64) -> Vec<String> {
        let mut warnings = self.warnings.clone();
        if self.client_auth() != ClientAuth::None && self.trust_store.is_none() {
            warnings.push(format!(
                "{TRUST_STORE} is not set, so any certificate authority that the operating system trusts can issue \
                 client certificates"
            ));
        }
        let Some(certificate) = self.key_store().map(KeyStore::certificate) else {
            return warnings;
        };
        if let Some(host) = host.filter(|host| !certificate.covers(host)) {
            let names = certificate.alternative_names();
            warnings.push(format!(
                "the certificate is not valid for the advertised host {host}, so clients that verify host names \
                 will reject it; its alternative names are {names:?}"
            ));
        }
        let (start, end) =
            (format_time(certificate.not_before), format_time(certificate.not_after));
        if certificate.not_after < now {
            warnings.push(format!("the certificate expired at {end}"));
        } else if certificate.not_after - now < EXPIRY_WARNING_SECONDS {
            warnings.push(format!("the certificate expires within 30 days, at {end}"));
        } else if now < certificate.not_before {
            warnings.push(format!("the certificate is not valid before {start}"));
        }
        warnings
    }

    /// Checks that this context may replace `old` on a running listener.
    ///
    /// # Errors
    /// The certificate has another subject or fewer alternative names, and `ssl.allow.dn.changes` or
    /// `ssl.allow.san.changes` does not allow that.
    pub fn check_replaces(&self, old: &Self) -> Result<(), TlsError> {
        let (Some(new), Some(old)) = (self.key_store(), old.key_store()) else {
            return Ok(());
        };
        let (new, old) = (new.certificate(), old.certificate());
        if !new.subject.eq_ignore_ascii_case(&old.subject)
            && !self.settings.is("ssl.allow.dn.changes", "true")
        {
            return Err(self.settings.key_store_error(format!(
                "the new certificate's subject is not {:?}; ssl.allow.dn.changes=true allows that",
                old.subject
            )));
        }
        let (kept, mut lost) = (new.alternative_names(), old.alternative_names());
        lost.retain(|name| !kept.contains(name));
        if !lost.is_empty() && !self.settings.is("ssl.allow.san.changes", "true") {
            return Err(self.settings.key_store_error(format!(
                "the new certificate lacks the alternative names {lost:?}; ssl.allow.san.changes=true allows that"
            )));
        }
        Ok(())
    }

    /// Builds a server configuration. Sessions are never resumed, so every connection is checked against the current
    /// trust store and time.
    ///
    /// # Errors
    /// There is no key store, or no enabled cipher suite fits its key.
    pub fn server_config(&self, client_auth: ClientAuth) -> Result<ServerConfig, TlsError> {
        let missing =
            || self.settings.key_store_error("not set, but a TLS listener needs a key store");
        let key = self.key_store.as_ref().ok_or_else(missing)?.certified.clone();
        let mut enabled = self.provider.cipher_suites.iter();
        if !enabled.any(|suite| suite.usable_for_signature_algorithm(key.key.algorithm())) {
            let problem =
                format!("none of these suites works with an {:?} key", key.key.algorithm());
            return Err(self.settings.error(suites::SUITES, problem));
        }
        let builder = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&suites::versions(&self.provider))
            .map_err(|error| self.settings.error(suites::SUITES, error))?;
        let builder = match client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            _ => builder.with_client_cert_verifier(self.verifier(client_auth)?),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.ignore_client_order = self.settings.get(suites::SUITES).is_some();
        Ok(config)
    }

    /// Builds a client configuration, which presents the key store's certificate if a server asks for one.
    ///
    /// # Errors
    /// There are no trusted certificates.
    pub fn client_config(&self) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&suites::versions(&self.provider))
            .map_err(|error| self.settings.error(suites::SUITES, error))?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(ClientAuth::None)?);
        let mut config = match &self.key_store {
            Some(store) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(
                store.certified.clone(),
            ))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    fn verifier(&self, client_auth: ClientAuth) -> Result<Arc<Verifier>, TlsError> {
        let trusted = self.trust_store.clone().unwrap_or_else(TrustStore::system);
        if trusted.certificates().is_empty() {
            return Err(self
                .settings
                .error(TRUST_STORE, "not set, and the operating system has no trust store"));
        }
        let mut verifier = Verifier::new(trusted, &self.provider);
        verifier.requires_client_certificate = client_auth == ClientAuth::Required;
        verifier.checks_host_name = self.settings.value(IDENTIFICATION) != Some("");
        Ok(Arc::new(verifier))
    }
}
