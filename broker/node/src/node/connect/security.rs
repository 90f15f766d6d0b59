//! The security settings of a node's Connect worker: its credentials for other nodes, and its REST API.

use std::net::SocketAddr;

use odeon_client::{ClientConfig, ReloadingStores};
use odeon_connect::{NODE_KEY_PREFIX, Properties, WorkerConfig};
use odeon_gateway::http::HttpSettings;
use odeon_kernel::Blocking;
use odeon_model::config::{BrokerConfig, Listener, SecurityProtocol};

use super::ConnectOptions;
use crate::connect::Rest;
use crate::node::{MeshSource, NodeError, NodeOptions, acls, open};

const PROTOCOL: &str = "odeon.connect.security.protocol";

/// Whether a node's key is a Kafka client's security property with the worker's prefix.
pub(super) fn is_client_key(key: &str) -> bool {
    let key = key.strip_prefix(NODE_KEY_PREFIX).unwrap_or_default();
    ["security.", "ssl.", "sasl."].iter().any(|prefix| key.starts_with(prefix))
}

fn client_properties(config: &BrokerConfig) -> Properties {
    let own = config.properties.iter().filter(|(key, _)| is_client_key(key));
    own.map(|(key, value)| (key[NODE_KEY_PREFIX.len()..].to_owned(), value.clone())).collect()
}

/// The worker's key store and trust store.
pub(super) fn stores(config: &BrokerConfig) -> ReloadingStores {
    ReloadingStores::new(&client_properties(config))
}

/// The first client listener that has the worker's protocol, if that is set.
pub(super) fn listener(config: &BrokerConfig) -> Option<&Listener> {
    let protocol = config.properties.get(PROTOCOL)?.trim();
    open::client_listeners(config).find(|one| one.protocol.name().eq_ignore_ascii_case(protocol))
}

/// Reads the settings with which the worker reaches other nodes. Returns `None` if the worker needs credentials and has
/// none, and nothing asks for a worker.
pub(super) async fn client(
    node: &NodeOptions,
    options: &ConnectOptions,
) -> Result<Option<ClientConfig>, NodeError> {
    let config = &node.config;
    let Some(first) = open::client_listeners(config).next() else {
        return Ok(Some(ClientConfig::new(Vec::new())));
    };
    let own = client_properties(config);
    if own.is_empty() {
        let is_secured = acls::is_enabled(config) || first.protocol != SecurityProtocol::Plaintext;
        return match is_secured && has_peers(node) {
            true => without_credentials(node, options).map(|()| None),
            false => Ok(Some(ClientConfig::new(Vec::new()))),
        };
    }
    let Some(Listener { protocol, .. }) = listener(config) else {
        let offered: Vec<_> =
            open::client_listeners(config).map(|one| one.protocol.name()).collect();
        return Err(NodeError::Unsupported(format!(
            "{PROTOCOL} must be {}: a node's worker reaches other nodes at a client listener",
            offered.join(" or ")
        )));
    };
    let read = Blocking::Pool.run(move || ClientConfig::from_properties(&own));
    let (client, ignored) = read.await.map_err(|error| {
        NodeError::Unsupported(format!(
            "the Connect worker's client settings ({NODE_KEY_PREFIX}*): {error}"
        ))
    })?;
    match ignored.first() {
        Some(key) => Err(NodeError::Unsupported(format!(
            "{NODE_KEY_PREFIX}{key} cannot be honoured with {PROTOCOL}={protocol}"
        ))),
        None => Ok(Some(client)),
    }
}

/// Whether the node's configuration names or looks for other nodes.
fn has_peers(node: &NodeOptions) -> bool {
    let (config, voters) = (&node.config, &node.config.quorum.voters);
    let is_only_voter = !voters.is_empty() && voters.iter().all(|voter| voter.id == config.node_id);
    !matches!(node.mesh, MeshSource::Alone) && !is_only_voter
}

fn without_credentials(node: &NodeOptions, options: &ConnectOptions) -> Result<(), NodeError> {
    let mut keys = node.config.properties.keys();
    let key = keys.find(|key| key.starts_with(NODE_KEY_PREFIX));
    let request = match (key, &options.rest) {
        (Some(key), _) => key,
        (None, Rest::At(_)) => "the address of Connect's REST API",
        (None, _) if !options.plugins.is_empty() => "the Connect plugins",
        (None, _) => {
            tracing::info!(
                "Connect does not run on this node, because its worker has no credentials; see {PROTOCOL}"
            );
            return Ok(());
        }
    };
    Err(NodeError::Unsupported(format!(
        "in a secured cluster, a node's Connect worker needs credentials for the other nodes; set {PROTOCOL} and its \
         ssl.* or sasl.* keys, or remove {request}"
    )))
}

/// Rejects a REST API at which no user could log in, or whose own users would be ignored.
pub(super) fn check_rest(
    http: &HttpSettings,
    config: &WorkerConfig,
    rest: &Rest,
    address: SocketAddr,
) -> Result<(), NodeError> {
    if http.requires_login() && config.has_credentials() {
        return Err(NodeError::Unsupported(
            "odeon.connect.rest.credentials.file cannot be honoured: on a node that requires a login, Connect's REST \
             API has the node's users"
                .to_owned(),
        ));
    }
    let was_chosen = matches!(rest, Rest::At(_)) || config.listener().is_some();
    let ip = address.ip().to_canonical();
    let exposes_passwords = config.has_credentials() && !ip.is_loopback() && !http.uses_tls(ip);
    if was_chosen && http.lacks_tls(ip) || exposes_passwords {
        return Err(NodeError::Unsupported(format!(
            "Connect's REST API at {address} requires a login, which needs TLS there; see odeon.http.tls and \
             odeon.http.ssl.keystore.location"
        )));
    }
    Ok(())
}
