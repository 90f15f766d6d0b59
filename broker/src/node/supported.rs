//! Rejects a configuration that uses a feature that Odeon does not support.

use odeon_model::config::BrokerConfig;

use super::{MeshSource, NodeError};

/// Refuses what this version does not do, instead of doing something else.
pub(super) fn check_supported(config: &BrokerConfig, mesh: &MeshSource) -> Result<(), NodeError> {
    let refuse = |text: String| Err(NodeError::Unsupported(text));
    check_keys(config)?;
    let quorum = &config.quorum;
    let is_lost = quorum.voters.is_empty() && quorum.bootstrap_servers.is_empty();
    if is_lost && (!config.roles.controller || quorum.auto_join) {
        return refuse(
            "controller.quorum.voters or controller.quorum.bootstrap.servers must be set, so \
                 that the node can find its cluster"
                .into(),
        );
    }
    let mut voters = quorum.voters.iter();
    if matches!(mesh, MeshSource::Alone) && voters.any(|voter| voter.id != config.node_id) {
        return refuse(
            "controller.quorum.voters names other nodes, but this node is standalone".into(),
        );
    }
    for listener in &config.network.listeners {
        if listener.protocol.uses_tls() || listener.protocol.uses_sasl() {
            return refuse(format!(
                "listener {} uses {}, but this version supports only PLAINTEXT",
                listener.name,
                listener.protocol.name()
            ));
        }
    }
    Ok(())
}

/// Refuses settings without which more would be allowed, or something else would be done, than they say.
fn check_keys(config: &BrokerConfig) -> Result<(), NodeError> {
    const CLASSES: [&str; 4] = [
        "authorizer.class.name",
        "create.topic.policy.class.name",
        "alter.config.policy.class.name",
        "client.quota.callback.class",
    ];
    let value = |key: &str| config.properties.get(key).map_or("", |value| value.trim());
    let refuse = |key: &str, why: &str| {
        let text = format!("{key}={}: {why}", value(key));
        Err(NodeError::Unsupported(text))
    };
    if let Some(key) = CLASSES.iter().find(|key| !value(key).is_empty()) {
        return refuse(
            key,
            "Odeon cannot load Java classes. Remove this property to start the node; the \
                 checks of that class will then not apply",
        );
    }
    if !value("config.providers").is_empty() {
        return refuse(
            "config.providers",
            "references such as ${env:NAME} are not supported",
        );
    }
    if value("remote.log.storage.system.enable") == "true" {
        return refuse(
            "remote.log.storage.system.enable",
            "tiered storage is not supported",
        );
    }
    Ok(())
}
