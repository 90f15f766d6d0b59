//! Fetches a key set from a file or over HTTP or HTTPS, with limits on size and time and without following redirects.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use odeon_client::https::{self, is_loopback};
use odeon_model::config::ConfigError;
use odeon_sasl::jaas::OAUTHBEARER_MODULE;
use odeon_security::sasl::Mechanism;
use odeon_security::sasl::jwt::{Issuer, KeySet, MAX_KEY_SET_BYTES};
use odeon_security::sasl::settings::Sources;
use odeon_tls::{TlsContext, TlsSettings};
use percent_encoding::percent_decode_str;
use ureq::http::Uri;

use crate::NodeError;

const KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";
/// The time for one fetch, from connecting to the last byte.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Where a listener's key set comes from.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// Names the listener and the place in errors, without the URL's credentials and query.
    description: String,
    place: Place,
}

#[derive(Clone)]
enum Place {
    File(PathBuf),
    Http(ureq::Agent, Uri),
}

impl Endpoint {
    pub(super) fn new(issuer: &Issuer, sources: Sources<'_>) -> Result<Self, ConfigError> {
        let (url, listener) = (&issuer.key_set_url, sources.listener);
        if let Some(path) = url.strip_prefix("file:") {
            let path = path.strip_prefix("//localhost").or(path.strip_prefix("//")).unwrap_or(path);
            let path = percent_decode_str(path).decode_utf8_lossy().into_owned();
            return Ok(Self {
                description: format!("{KEY} of listener {listener} ({path})"),
                place: Place::File(path.into()),
            });
        }
        let invalid = || {
            let message =
                format!("{KEY} of listener {listener} must be an https:, http: or file: URL");
            ConfigError::new(KEY, message)
        };
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let host = uri.host().ok_or_else(invalid)?;
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(0)
            .proxy(None)
            .build();
        let agent = match uri.scheme_str() {
            Some("https") => https::agent(config, tls_config(sources)?),
            Some("http") => {
                if !is_loopback(host) {
                    tracing::warn!(
                        listener,
                        "{KEY} uses http, so an attacker on the network can forge tokens"
                    );
                }
                config.into()
            }
            _ => return Err(invalid()),
        };
        Ok(Self {
            description: format!("{KEY} of listener {listener} (host {host})"),
            place: Place::Http(agent, uri),
        })
    }

    /// Fetches and parses the key set. Blocks. An error of the kind `InvalidData` means that the response is unusable
    /// or the server is not trusted.
    pub(super) fn fetch(&self) -> io::Result<KeySet> {
        let document = match &self.place {
            Place::File(path) => read_file(path, MAX_KEY_SET_BYTES),
            Place::Http(agent, uri) => get(agent, uri),
        };
        let keys = document.and_then(|document| KeySet::parse(&document).map_err(unusable));
        keys.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.description)))
    }

    /// The fetch at the node's start. Returns `None` during an outage of the provider, which must not stop the node.
    pub(super) fn fetch_first(&self) -> Result<Option<KeySet>, NodeError> {
        match (self.fetch(), &self.place) {
            (Ok(keys), _) => Ok(Some(keys)),
            (Err(error), Place::File(_)) => Err(NodeError::Unsupported(error.to_string())),
            // The URL may be wrong, but a proxy in front of a provider that is down can respond in the same way.
            (Err(error), _) if error.kind() == io::ErrorKind::InvalidData => {
                Err(NodeError::Failed(error.to_string()))
            }
            (Err(error), _) => {
                tracing::warn!(%error, "the identity provider is unavailable; no token is accepted until it responds");
                Ok(None)
            }
        }
    }
}

fn unusable(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.description)
    }
}

/// As in Kafka, the `ssl.*` options of the listener's login module configure the connection.
fn tls_config(sources: Sources<'_>) -> Result<odeon_tls::rustls::ClientConfig, ConfigError> {
    let modules = sources.modules(Mechanism::OAuthBearer)?.into_iter();
    let options = modules
        .filter(|module| module.class == OAUTHBEARER_MODULE)
        .flat_map(|module| module.options);
    let config = TlsSettings::of_client(&options.collect())
        .and_then(|settings| TlsContext::load(&settings, &settings.read_files()?)?.client_config());
    config.map_err(|error| {
        ConfigError::new(KEY, format!("{KEY} of listener {}: {error}", sources.listener))
    })
}

fn get(agent: &ureq::Agent, uri: &Uri) -> io::Result<Vec<u8>> {
    let response = agent.get(uri).call().map_err(ureq::Error::into_io)?;
    match response.status().as_u16() {
        200 => read_bounded(response.into_body().into_reader(), MAX_KEY_SET_BYTES),
        300..400 => Err(unusable("the server responded with a redirect, which is not followed")),
        status @ (408 | 429 | 500..) => {
            Err(io::Error::other(format!("the server is unavailable (status {status})")))
        }
        status => Err(unusable(format!("the server responded with status {status}"))),
    }
}

/// Reads a file of at most `max_bytes`.
#[expect(
    clippy::disallowed_methods,
    reason = "the file is the operator's, even if the node's disk is in memory"
)]
pub(super) fn read_file(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    read_bounded(std::fs::File::open(path)?, max_bytes)
}

fn read_bounded(reader: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    match bytes.len() <= max_bytes {
        true => Ok(bytes),
        false => Err(unusable(format!("it is larger than the limit of {max_bytes} bytes"))),
    }
}
