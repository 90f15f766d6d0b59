//! The security settings of a worker: its connection to the cluster, and the TLS of its REST API.

use odeon_client::{ClientConfig, ClientError, HostPort, ReloadingStores};
use odeon_connect_data::{ConfigError, Properties};

use super::below;

/// The prefix of the `ssl.*` keys of the REST API.
pub(super) const HTTPS_PREFIX: &str = "listeners.https.";

/// Whether a key is one of a Kafka client's security settings.
pub(super) fn is_client_key(key: &str) -> bool {
    ["security.", "ssl.", "sasl."].iter().any(|prefix| key.starts_with(prefix))
}

/// Returns the `ssl.*` keys of an `https` listener, with [`HTTPS_PREFIX`]. As in Kafka Connect, the keys without that
/// prefix count only if none has it.
pub(super) fn https_settings(properties: &Properties) -> Properties {
    let mut settings = below(properties, HTTPS_PREFIX);
    if settings.is_empty() {
        settings.clone_from(properties);
        settings.retain(|key, _| key.starts_with("ssl."));
    }
    let prefixed = |(key, value)| (format!("{HTTPS_PREFIX}{key}"), value);
    settings.into_iter().map(prefixed).collect()
}

/// Reads the settings of the worker's clients, and the stores that they name.
pub(super) fn client(
    properties: &Properties,
    bootstrap: Vec<HostPort>,
    uses_https: bool,
) -> Result<ClientConfig, ConfigError> {
    let mut own = properties.clone();
    own.retain(|key, _| is_client_key(key));
    let (client, unused) = ClientConfig::from_properties(&own).map_err(|error| match error {
        ClientError::InvalidConfig(message) => ConfigError::new("security.protocol", message),
        other => ConfigError::new("security.protocol", other.to_string()),
    })?;
    let shares_stores = uses_https && below(properties, HTTPS_PREFIX).is_empty();
    let is_of_rest = |key: &&String| shares_stores && key.starts_with("ssl.");
    if let Some(key) = unused.iter().find(|key| !is_of_rest(key)) {
        let protocol = own.get("security.protocol").map_or("PLAINTEXT", |name| name.trim());
        let message = format!(
            "{key} is a security setting that has no effect with security.protocol={protocol}"
        );
        return Err(ConfigError::new(key, message));
    }
    Ok(ReloadingStores::new(&own).apply(ClientConfig { bootstrap, ..client }))
}
