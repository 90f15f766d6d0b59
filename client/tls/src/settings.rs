//! Kafka's `ssl.*` properties for one listener or client, and the files that they name.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};

use crate::{KeyStore, MAX_STORE_BYTES, StoreError, TlsError, TrustStore};

pub(crate) const CLIENT_AUTH: &str = "ssl.client.auth";
pub(crate) const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
pub(crate) const KEY_STORE: &str = "ssl.keystore.location";
pub(crate) const TRUST_STORE: &str = "ssl.truststore.location";
const KEY: &str = "ssl.keystore.key";
const CHAIN: &str = "ssl.keystore.certificate.chain";
const CERTIFICATES: &str = "ssl.truststore.certificates";
const KEY_PASSWORD: &str = "ssl.key.password";
const KEY_STORE_PASSWORD: &str = "ssl.keystore.password";
const TRUST_STORE_PASSWORD: &str = "ssl.truststore.password";

/// Properties whose values never appear in a message.
const SECRET: [&str; 6] =
    [KEY, CHAIN, CERTIFICATES, KEY_PASSWORD, KEY_STORE_PASSWORD, TRUST_STORE_PASSWORD];

/// The other properties, with the values that can be honoured. An empty list allows any value.
const PUBLIC: [(&str, &[&str]); 17] = [
    ("ssl.allow.dn.changes", &["true", "false"]),
    ("ssl.allow.san.changes", &["true", "false"]),
    ("ssl.cipher.suites", &[]),
    (CLIENT_AUTH, &["required", "requested", "none"]),
    ("ssl.enabled.protocols", &[]),
    (IDENTIFICATION, &["https"]),
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    (KEY_STORE, &[]),
    ("ssl.keystore.type", &["JKS", "PKCS12", "PEM"]),
    ("ssl.principal.mapping.rules", &[]),
    ("ssl.protocol", &["TLSv1.3", "TLSv1.2", "TLS"]),
    ("ssl.provider", &["SunJSSE"]),
    (
        "ssl.secure.random.implementation",
        &["NativePRNG", "NativePRNGNonBlocking", "NativePRNGBlocking", "DRBG", "SHA1PRNG"],
    ),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunX509"]),
    (TRUST_STORE, &[]),
    ("ssl.truststore.type", &["JKS", "PKCS12", "PEM"]),
];

fn keys() -> impl Iterator<Item = &'static str> {
    SECRET.into_iter().chain(PUBLIC.map(|(key, _)| key))
}

/// The `ssl.*` properties that apply to one listener or client. `Debug` shows only their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsSettings(BTreeMap<&'static str, Setting>);

#[derive(Clone, PartialEq, Eq)]
struct Setting {
    /// The name as it was written, with the listener's prefix if it had one.
    name: String,
    value: String,
}

/// The contents of the files that [`TlsSettings`] name. Compare two values to detect a change.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreFiles {
    key_store: Option<Vec<u8>>,
    trust_store: Option<Vec<u8>>,
}

impl TlsSettings {
    /// Selects a listener's settings: for each key, `listener.name.<listener>.<key>` overrides `<key>`. As in Kafka,
    /// a listener that `uses_sasl` takes `ssl.client.auth` only with its prefix.
    pub fn of_listener(
        properties: &BTreeMap<String, String>,
        listener: &str,
        uses_sasl: bool,
    ) -> Self {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        let select = |key: &'static str| {
            let general =
                properties.get_key_value(key).filter(|_| !(uses_sasl && key == CLIENT_AUTH));
            let (name, value) = properties.get_key_value(&format!("{prefix}{key}")).or(general)?;
            let (name, value) = (name.clone(), value.trim().to_owned());
            Some((key, Setting { name, value }))
        };
        Self(keys().filter_map(select).collect())
    }

    /// Selects only the keys `<prefix>.ssl.*`.
    pub fn below(properties: &BTreeMap<String, String>, prefix: &str) -> Self {
        let select = |key: &'static str| {
            let (name, value) = properties.get_key_value(&format!("{prefix}.{key}"))?;
            let (name, value) = (name.clone(), value.trim().to_owned());
            Some((key, Setting { name, value }))
        };
        Self(keys().filter_map(select).collect())
    }

    /// Selects the `ssl.*` keys of a Java client's properties.
    ///
    /// # Errors
    /// An `ssl.*` key is unknown.
    pub fn of_client(properties: &BTreeMap<String, String>) -> Result<Self, TlsError> {
        let mut settings = BTreeMap::new();
        for (name, value) in properties.iter().filter(|(name, _)| name.starts_with("ssl.")) {
            let unknown =
                || TlsError::new(name.escape_debug(), "not a TLS property of Kafka's Java client");
            let key = keys().find(|key| key == name).ok_or_else(unknown)?;
            let (name, value) = (name.clone(), value.trim().to_owned());
            settings.insert(key, Setting { name, value });
        }
        Ok(Self(settings))
    }

    /// Returns the value of `key`, which has no listener prefix, as it was set. It may be empty.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|setting| setting.value.as_str())
    }

    /// Like [`Self::value`], but an empty value counts as not set.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.value(key).filter(|value| !value.is_empty())
    }

    pub(crate) fn is(&self, key: &str, value: &str) -> bool {
        self.get(key).is_some_and(|set| set.eq_ignore_ascii_case(value))
    }

    pub(crate) fn name<'a>(&'a self, key: &'a str) -> &'a str {
        self.0.get(key).map_or(key, |setting| &setting.name)
    }

    pub(crate) fn error(&self, key: &str, problem: impl fmt::Display) -> TlsError {
        match self.get(key).filter(|_| !SECRET.contains(&key)) {
            Some(value) => {
                let value: String = value.chars().filter(|c| !c.is_control()).take(300).collect();
                TlsError::new(format_args!("{}={value}", self.name(key)), problem)
            }
            None => TlsError::new(self.name(key), problem),
        }
    }

    /// Returns an error about the key store, wherever it comes from.
    pub(crate) fn key_store_error(&self, problem: impl fmt::Display) -> TlsError {
        let is_inline = self.is_inline(KEY, KEY_STORE) == Ok(true);
        self.error(if is_inline { KEY } else { KEY_STORE }, problem)
    }

    /// Rejects values that select a Java implementation with another behaviour.
    pub(crate) fn check_values(&self) -> Result<(), TlsError> {
        for (key, allowed) in PUBLIC {
            if self.get(key).is_some()
                && !allowed.is_empty()
                && !allowed.iter().any(|value| self.is(key, value))
            {
                return Err(self.error(key, format!("not supported; use {}", allowed.join(", "))));
            }
        }
        Ok(())
    }

    /// Returns whether a store is given as PEM text instead of as a file. A listener's own key overrides a general one.
    fn is_inline(&self, inline: &str, location: &str) -> Result<bool, TlsError> {
        if self.get(inline).is_none() || self.get(location).is_none() {
            return Ok(self.get(inline).is_some());
        }
        match (self.name(inline) != inline, self.name(location) != location) {
            (true, false) => Ok(true),
            (false, true) => Ok(false),
            _ => Err(self.error(
                location,
                format!("{} is set too; set only one of them", self.name(inline)),
            )),
        }
    }

    /// Reads the key store and trust store files. Blocks.
    ///
    /// # Errors
    /// A file cannot be read, or is larger than [`MAX_STORE_BYTES`].
    pub fn read_files(&self) -> Result<StoreFiles, TlsError> {
        let read = |inline: &str, location: &str| match self.get(location) {
            Some(path) if !self.is_inline(inline, location)? => read_file(path)
                .map(Some)
                .map_err(|error| self.error(location, format!("cannot read the file: {error}"))),
            _ => Ok(None),
        };
        Ok(StoreFiles {
            key_store: read(KEY, KEY_STORE)?,
            trust_store: read(CERTIFICATES, TRUST_STORE)?,
        })
    }

    pub(crate) fn key_store(&self, files: &StoreFiles) -> Result<Option<KeyStore>, TlsError> {
        let key_password = self.get(KEY_PASSWORD);
        let store = match (&files.key_store, self.get(KEY), self.get(CHAIN)) {
            (Some(bytes), ..) => KeyStore::read(bytes, self.get(KEY_STORE_PASSWORD), key_password),
            (None, Some(key), Some(chain)) => {
                KeyStore::from_pem(key.as_bytes(), chain.as_bytes(), key_password)
            }
            (None, Some(_), None) => {
                return Err(self.error(KEY, format!("{CHAIN} must be set too")));
            }
            (None, None, Some(_)) => {
                return Err(self.error(CHAIN, format!("{KEY} must be set too")));
            }
            (None, None, None) => return Ok(None),
        };
        store.map(Some).map_err(|error| self.key_store_error(error))
    }

    pub(crate) fn trust_store(&self, files: &StoreFiles) -> Result<Option<TrustStore>, TlsError> {
        let (key, bytes) = match (&files.trust_store, self.get(CERTIFICATES)) {
            (Some(bytes), _) => (TRUST_STORE, bytes.as_slice()),
            (None, Some(text)) => (CERTIFICATES, text.as_bytes()),
            (None, None) => return Ok(None),
        };
        let store = TrustStore::read(bytes, self.get(TRUST_STORE_PASSWORD));
        store.map(Some).map_err(|error| self.error(key, error))
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "stores are real files, also when a node keeps its data in memory"
)]
fn read_file(path: &str) -> io::Result<Vec<u8>> {
    // Opening a pipe would block.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_STORE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_STORE_BYTES {
        return Err(io::Error::other(StoreError::TooLarge));
    }
    Ok(bytes)
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.values().map(|setting| &setting.name)).finish()
    }
}

impl fmt::Debug for StoreFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreFiles").finish_non_exhaustive()
    }
}
