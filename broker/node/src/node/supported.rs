//! Rejects a configuration that uses a feature that Odeon does not support, and reports settings without effect.

use odeon_actors::settings::values_in_force;
use odeon_model::config::{
    BrokerConfig, IgnoredSetting, SecurityInUse, SecurityProtocol, review_broker,
};

use super::{MeshSource, NodeError};

/// Rejects a configuration that this version cannot honour.
pub(super) fn check_supported(config: &BrokerConfig, mesh: &MeshSource) -> Result<(), NodeError> {
    let refuse = |text: String| Err(NodeError::Unsupported(text));
    if config.properties.get("config.providers").is_some_and(|list| !list.trim().is_empty()) {
        return refuse(
            "config.providers: the references are not resolved; use resolve_config".into(),
        );
    }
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
    check_inter_broker_protocol(config)?;
    check_keys(config)?;
    odeon_gateway::http::HttpSettings::check(config).map_err(NodeError::Unsupported)
}

/// `security.inter.broker.protocol` selects the listener of that name, which the protocol map can redefine.
fn check_inter_broker_protocol(config: &BrokerConfig) -> Result<(), NodeError> {
    let key = "security.inter.broker.protocol";
    let requested = config.properties.get(key);
    let Some(requested) = requested.and_then(|name| SecurityProtocol::from_name(name.trim()))
    else {
        return Ok(());
    };
    let mut listeners = config.network.listeners.iter();
    match listeners.find(|listener| listener.name == requested.name()) {
        Some(listener) if listener.protocol != requested => Err(NodeError::Unsupported(format!(
            "{key} is {requested}, but listener.security.protocol.map gives that listener {}",
            listener.protocol
        ))),
        _ => Ok(()),
    }
}

fn ignored_settings(config: &BrokerConfig) -> Vec<IgnoredSetting> {
    review_broker(&config.properties, &SecurityInUse::of(config.layers()))
}

/// Rejects unsupported settings if ignoring them would allow more, or do something else, than they specify.
fn check_keys(config: &BrokerConfig) -> Result<(), NodeError> {
    let mut rejected = ignored_settings(config);
    rejected.retain(|setting| setting.is_rejected);
    if rejected.is_empty() {
        return Ok(());
    }
    let rejected: Vec<_> = rejected.iter().map(ToString::to_string).collect();
    Err(NodeError::Unsupported(format!(
        "the node does not start with settings that it cannot honour and that are not safe to ignore; correct or \
         remove {}",
        rejected.join("; ")
    )))
}

/// Logs the settings that are set but have no effect, or whose value Odeon limits.
pub(super) fn warn_of_ignored(config: &BrokerConfig) {
    for warning in warnings(config) {
        tracing::warn!("{warning}");
    }
}

/// One line for each reason, and one for each limited value.
fn warnings(config: &BrokerConfig) -> Vec<String> {
    let mut by_reason = std::collections::BTreeMap::<_, Vec<_>>::new();
    for setting in ignored_settings(config) {
        by_reason.entry(setting.reason).or_default().push(setting.key);
    }
    let ignored = by_reason.iter();
    let ignored =
        ignored.map(|(reason, keys)| format!("not honoured: {}: {reason}", keys.join(", ")));
    let in_force = values_in_force(&config.properties).into_iter();
    let limited = in_force.filter_map(|(key, in_force)| {
        let set: i64 = config.properties.get(key)?.trim().parse().ok()?;
        let differs = set.to_string() != in_force;
        differs.then(|| format!("{key} is set to {set}, but the node uses {in_force}"))
    });
    ignored.chain(limited).collect()
}

#[cfg(test)]
mod tests {
    use odeon_model::config::HostPort;
    use odeon_model::parse_properties;

    use super::*;
    use crate::default_properties;

    fn config(lines: &str) -> BrokerConfig {
        let listen = HostPort { host: "127.0.0.1".to_owned(), port: 0 };
        let mut properties = default_properties(&listen, "data");
        properties.extend(parse_properties(lines).unwrap());
        BrokerConfig::from_properties(&properties).unwrap().0
    }

    #[test]
    fn the_default_configuration_causes_no_warning() {
        assert_eq!(warnings(&config("")), [""; 0]);
    }

    #[test]
    fn ignored_unknown_and_limited_settings_are_named_and_the_node_may_start() {
        let config = config(
            "num.io.threads=8\nnum.network.threads=3\nnum.partition=2\ncontroller.quorum.election.timeout.ms=5",
        );
        let expected = [
            "not honoured: num.io.threads, num.network.threads: Odeon has no such thread pool or queue",
            "not honoured: num.partition: unknown setting; did you mean num.partitions?",
            "controller.quorum.election.timeout.ms is set to 5, but the node uses 150",
        ];
        assert_eq!(warnings(&config), expected);
        check_supported(&config, &MeshSource::Alone).unwrap();
    }

    #[test]
    fn the_protocol_map_cannot_weaken_the_inter_broker_protocol() {
        let config = config(
            "listeners=SSL://:0,CONTROLLER://:0\nsecurity.inter.broker.protocol=SSL
             listener.security.protocol.map=ssl:plaintext,CONTROLLER:PLAINTEXT",
        );
        let error = check_supported(&config, &MeshSource::Alone).unwrap_err();
        assert!(error.to_string().starts_with("security.inter.broker.protocol is SSL"));
    }
}
