//! How a worker without a broker authenticates to its cluster.

use odeon_client::{ClientCertificate, Sasl, TlsConfig};
use odeon_connect_data::{ConfigError, Password};
use odeon_kernel::{Disk, RealDisk};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SecurityKeys {
    /// How the worker connects to brokers.
    #[serde(default)]
    security_protocol: Protocol,
    /// The SASL mechanism.
    sasl_mechanism: Option<Mechanism>,
    /// A login module with `username="..."` and `password="..."`.
    sasl_jaas_config: Option<Password>,
    /// The format of `ssl.truststore.location`.
    ssl_truststore_type: Option<Pem>,
    /// A PEM file with the authorities to trust. Default: those of the system.
    ssl_truststore_location: Option<String>,
    /// The authorities to trust, as PEM text.
    ssl_truststore_certificates: Option<String>,
    /// The format of `ssl.keystore.location`.
    ssl_keystore_type: Option<Pem>,
    /// A PEM file with the worker's certificate chain and its unencrypted private key.
    ssl_keystore_location: Option<String>,
    /// The worker's certificate chain, as PEM text.
    ssl_keystore_certificate_chain: Option<String>,
    /// The worker's unencrypted private key, as PEM text.
    ssl_keystore_key: Option<Password>,
    /// A broker's certificate must always match its host name.
    #[expect(dead_code, reason = "it has one allowed value")]
    ssl_endpoint_identification_algorithm: Option<Https>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum Protocol {
    #[default]
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

#[derive(Debug, Deserialize, JsonSchema)]
enum Mechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    Scram256,
    #[serde(rename = "SCRAM-SHA-512")]
    Scram512,
}

#[derive(Debug, Deserialize, JsonSchema)]
enum Pem {
    #[serde(rename = "PEM")]
    Pem,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Https {
    Https,
}

impl SecurityKeys {
    pub(super) fn tls(&self) -> Result<Option<TlsConfig>, ConfigError> {
        if !matches!(self.security_protocol, Protocol::Ssl | Protocol::SaslSsl) {
            return Ok(None);
        }
        let trusted = store(
            "truststore",
            &self.ssl_truststore_location,
            &self.ssl_truststore_type,
        )?;
        let own = store(
            "keystore",
            &self.ssl_keystore_location,
            &self.ssl_keystore_type,
        )?;
        let text = |text: &str| pem_lines(text).into_bytes();
        let chain = self.ssl_keystore_certificate_chain.as_deref().map(text);
        let key = self.ssl_keystore_key.as_ref().map(|key| text(key.expose()));
        let certificate = match (chain.or_else(|| own.clone()), key.or(own)) {
            (Some(chain), Some(key)) => Some(ClientCertificate { chain, key }),
            (None, None) => None,
            _ => {
                let message =
                    "ssl.keystore.key and ssl.keystore.certificate.chain must be set together";
                return Err(ConfigError::new("ssl.keystore.key", message));
            }
        };
        Ok(Some(TlsConfig {
            authorities: self
                .ssl_truststore_certificates
                .as_deref()
                .map(text)
                .or(trusted),
            certificate,
        }))
    }

    pub(super) fn sasl(&self) -> Result<Option<Sasl>, ConfigError> {
        if !matches!(
            self.security_protocol,
            Protocol::SaslPlaintext | Protocol::SaslSsl
        ) {
            return Ok(None);
        }
        let login = self.sasl_jaas_config.as_ref().map_or("", Password::expose);
        let (Some(user), Some(password)) = (option(login, "username"), option(login, "password"))
        else {
            let message = "sasl.jaas.config must contain username=\"...\" and password=\"...\"";
            return Err(ConfigError::new("sasl.jaas.config", message));
        };
        match self.sasl_mechanism {
            Some(Mechanism::Plain) => Ok(Some(Sasl::plain(user, password))),
            Some(Mechanism::Scram256) => Ok(Some(Sasl::scram_sha_256(user, password))),
            Some(Mechanism::Scram512) => Ok(Some(Sasl::scram_sha_512(user, password))),
            None => {
                let message = "sasl.mechanism must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; \
                               Kafka's default, GSSAPI, is not implemented";
                Err(ConfigError::new("sasl.mechanism", message))
            }
        }
    }
}

fn store(
    which: &str,
    location: &Option<String>,
    kind: &Option<Pem>,
) -> Result<Option<Vec<u8>>, ConfigError> {
    let Some(location) = location else {
        return Ok(None);
    };
    let key = format!("ssl.{which}.location");
    if kind.is_none() {
        let message =
            format!("{key} needs ssl.{which}.type=PEM; JKS and PKCS#12 stores are not implemented");
        return Err(ConfigError::new(key, message));
    }
    let read = RealDisk.read(location.as_ref());
    read.map(Some)
        .map_err(|error| ConfigError::invalid(&key, location, error))
}

/// Restores the line breaks around PEM markers, which a continued line of a properties file loses.
fn pem_lines(text: &str) -> String {
    let parts = text.split("-----").map(str::trim).enumerate();
    let lines = parts.map(|(at, part)| match at % 2 {
        0 => part.split_whitespace().collect(),
        _ => format!("-----{part}-----"),
    });
    lines
        .filter(|line| !line.is_empty())
        .map(|line| line + "\n")
        .collect()
}

/// The value of an option of a JAAS login module, quoted or not.
pub(super) fn option(login: &str, name: &str) -> Option<String> {
    let pattern = r#"(\w+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;]+))"#;
    let options = regex_lite::Regex::new(pattern).ok()?;
    let found = options
        .captures_iter(login)
        .find(|option| &option[1] == name)?;
    let mut characters = (2..=4).find_map(|group| found.get(group))?.as_str().chars();
    let mut value = String::new();
    while let Some(character) = characters.next() {
        value.push(if character == '\\' {
            characters.next()?
        } else {
            character
        });
    }
    Some(value)
}
