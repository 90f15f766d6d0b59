//! Default settings for a standalone node and for a cluster, shared by `odeon start` and the builder.

use odeon_model::config::{ConfigMap, HostPort};

/// The default capacity of a node that keeps its data in memory, in bytes.
pub const MEMORY_BYTES: u64 = 1 << 30;

/// Returns the configuration of a single node that is both broker and controller. It has one plaintext listener
/// at `listen` (port 0 selects a free port), stores its data in `data`, and keeps one replica of each internal
/// topic. Other properties have Kafka's defaults.
///
/// The controller listens on a free port, because no other node connects to it. See
/// [`NodeOptions`](crate::NodeOptions).
pub fn default_properties(listen: &HostPort, data: &str) -> ConfigMap {
    let properties = [
        ("node.id", "1".to_owned()),
        ("process.roles", "broker,controller".to_owned()),
        ("listeners", format!("{},{LONE_CONTROLLER}", client_listener(listen))),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("controller.quorum.voters", LONE_VOTERS.to_owned()),
        ("log.dirs", data.to_owned()),
        ("offsets.topic.replication.factor", "1".to_owned()),
        ("transaction.state.log.replication.factor", "1".to_owned()),
        ("transaction.state.log.min.isr", "1".to_owned()),
        // Kafka's default would delay the first consumer of each group by three seconds.
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
    ];
    let properties = properties.into_iter();
    properties.map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Returns the configuration of a single throwaway node. It is like [`default_properties`], but internal topics
/// have one partition instead of 50.
pub fn ephemeral_properties(listen: &HostPort) -> ConfigMap {
    let mut properties = default_properties(listen, "memory");
    for name in ["offsets.topic.num.partitions", "transaction.state.log.num.partitions"] {
        properties.insert(name.to_owned(), "1".to_owned());
    }
    properties
}

/// Returns the configuration of node number `node` (starting at 1) in a cluster whose nodes serve clients at
/// `nodes`. Every node is both broker and controller, and uses the next higher port for its controller. Topics
/// have three replicas and `min.insync.replicas=2`, if the cluster has enough nodes.
///
/// Returns `None` if `node` is out of range or a controller port would be invalid.
///
/// ```
/// use odeon_node::HostPort;
///
/// let nodes = ["a", "b", "c"].map(|host| HostPort { host: host.to_owned(), port: 9092 });
/// let properties = odeon_node::cluster_properties(&nodes, 1, "odeon-data").unwrap();
/// assert_eq!(properties["controller.quorum.voters"], "1@a:9093,2@b:9093,3@c:9093");
/// ```
pub fn cluster_properties(nodes: &[HostPort], node: usize, data: &str) -> Option<ConfigMap> {
    let controllers = nodes.iter().map(|clients| {
        let port = clients.port.checked_add(1).filter(|port| *port > 1)?;
        let host = clients.host.clone();
        Some(HostPort { host, port })
    });
    let controllers: Vec<HostPort> = controllers.collect::<Option<_>>()?;
    let at = node.checked_sub(1)?;
    let (clients, controller) = (nodes.get(at)?, controllers.get(at)?);
    let voters = (1..).zip(&controllers);
    let voters: Vec<_> = voters.map(|(id, at)| format!("{id}@{at}")).collect();
    let mut properties = default_properties(clients, data);
    let properties_of_many = [
        ("node.id", node.to_string()),
        ("listeners", format!("PLAINTEXT://{clients},CONTROLLER://{controller}")),
        ("controller.quorum.voters", voters.join(",")),
    ];
    for (name, value) in properties_of_many {
        properties.insert(name.to_owned(), value);
    }
    properties.extend(replica_properties(nodes.len()));
    Some(properties)
}

/// Turns [`cluster_properties`] into those of an additional broker, which keeps the cluster's defaults for topics.
pub fn make_additional_broker(properties: &mut ConfigMap, node: u32, listen: &HostPort) {
    properties.insert("node.id".to_owned(), node.to_string());
    properties.insert("process.roles".to_owned(), "broker".to_owned());
    properties.insert("listeners".to_owned(), client_listener(listen));
}

fn client_listener(listen: &HostPort) -> String {
    match is_every_interface(&listen.host) {
        // Without a host, the node advertises the machine's name.
        true => format!("PLAINTEXT://:{}", listen.port),
        false => format!("PLAINTEXT://{listen}"),
    }
}

/// The replication settings for a cluster of this size, including those of internal topics.
pub fn replica_properties(nodes: usize) -> ConfigMap {
    let replicas = nodes.min(3);
    let in_sync = replicas.saturating_sub(1).max(1);
    let properties = [
        ("default.replication.factor", replicas),
        ("min.insync.replicas", in_sync),
        ("offsets.topic.replication.factor", replicas),
        ("transaction.state.log.replication.factor", replicas),
        ("transaction.state.log.min.isr", in_sync),
    ];
    let properties = properties.into_iter();
    properties.map(|(name, value)| (name.to_owned(), value.to_string())).collect()
}

const LONE_VOTERS: &str = "1@127.0.0.1:0";
const LONE_CONTROLLER: &str = "CONTROLLER://127.0.0.1:0";

/// Applies the user's settings over the defaults. A standalone node's controller settings are adjusted to match, so
/// that the user can set the client listeners or the node id alone.
pub fn apply_overrides(properties: &mut ConfigMap, mut overrides: ConfigMap) {
    let is_default = |key: &str, part: &str| {
        let value = properties.get(key);
        value.is_some_and(|value| value.contains(part))
    };
    if !overrides.contains_key("controller.listener.names")
        && overrides
            .get("process.roles")
            .is_none_or(|roles| roles.contains("broker") && roles.contains("controller"))
        && is_default("listeners", LONE_CONTROLLER)
        && let Some(listeners) = overrides.get_mut("listeners")
        && !listeners.to_uppercase().contains("CONTROLLER://")
    {
        *listeners = format!("{listeners},{LONE_CONTROLLER}");
    }
    let listeners = overrides.get("listeners").or(properties.get("listeners"));
    if listeners.is_some_and(|listeners| listeners.contains(LONE_CONTROLLER))
        && let Some(map) = overrides.get_mut("listener.security.protocol.map")
        && !map.split(',').any(|entry| entry.trim().to_uppercase().starts_with("CONTROLLER"))
    {
        map.push_str(",CONTROLLER:PLAINTEXT");
    }
    if is_default("controller.quorum.voters", LONE_VOTERS)
        && let Some(id) = overrides.get("broker.id").cloned()
    {
        overrides.entry("node.id".to_owned()).or_insert(id);
    }
    // The default voter would hide the bootstrap servers, and the node would bootstrap a cluster of its own.
    if overrides.contains_key("controller.quorum.bootstrap.servers")
        && is_default("controller.quorum.voters", LONE_VOTERS)
    {
        overrides.entry("controller.quorum.voters".to_owned()).or_default();
    }
    if !overrides.contains_key("controller.quorum.voters")
        && is_default("controller.quorum.voters", LONE_VOTERS)
        && let Some(id) = overrides.get("node.id")
    {
        let voters = LONE_VOTERS.replacen('1', id.trim(), 1);
        overrides.insert("controller.quorum.voters".to_owned(), voters);
    }
    if overrides.contains_key("log.dir") && !overrides.contains_key("log.dirs") {
        properties.remove("log.dirs");
    }
    properties.extend(overrides);
}

/// Whether a host stands for all interfaces.
pub fn is_every_interface(host: &str) -> bool {
    host.is_empty()
        || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;
    use odeon_model::config::BrokerConfig;

    fn config(host: &str, port: u16) -> BrokerConfig {
        let listen = HostPort { host: host.to_owned(), port };
        let (config, unknown) =
            BrokerConfig::from_properties(&default_properties(&listen, "some/dir")).unwrap();
        assert!(unknown.is_empty(), "{unknown:?}");
        config
    }

    #[test]
    fn the_defaults_are_valid_for_a_standalone_node() {
        let config = config("127.0.0.1", 9092);
        assert!(config.roles.broker && config.roles.controller);
        assert_eq!(config.node_id, 1);
        assert_eq!(config.log_dirs, ["some/dir"]);
        assert_eq!(config.offsets.topic_replication_factor, 1);
        assert_eq!(config.transactions.log_min_isr, 1);
        let advertised = &config.network.advertised_listeners;
        let shown: Vec<_> = advertised.iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["PLAINTEXT://127.0.0.1:9092"]);
    }

    #[test]
    fn the_nodes_of_a_cluster_agree_about_its_voters() {
        let at = |port| HostPort { host: "127.0.0.1".to_owned(), port };
        let nodes = [at(9092), at(9094), at(9096)];
        let voters = "1@127.0.0.1:9093,2@127.0.0.1:9095,3@127.0.0.1:9097";
        for node in 1..=3 {
            let properties = cluster_properties(&nodes, node, "some/dir").unwrap();
            assert_eq!(properties["controller.quorum.voters"], voters);
            let (config, unknown) = BrokerConfig::from_properties(&properties).unwrap();
            assert!(unknown.is_empty(), "{unknown:?}");
            assert_eq!(config.node_id, node as i32);
            assert_eq!(config.offsets.topic_replication_factor, 3);
            assert_eq!(config.transactions.log_min_isr, 2);
        }
        assert_eq!(cluster_properties(&nodes, 0, "d"), None);
        assert_eq!(cluster_properties(&nodes, 4, "d"), None);
        assert_eq!(cluster_properties(&[at(65535)], 1, "d"), None);
    }

    #[test]
    fn a_standalone_controller_follows_the_configured_listeners_and_node_id() {
        let listen = HostPort { host: "127.0.0.1".to_owned(), port: 0 };
        let mut properties = default_properties(&listen, "some/dir");
        let overrides = [("listeners", "PLAINTEXT://:9092"), ("node.id", "5")];
        let overrides = overrides.map(|(key, value)| (key.to_owned(), value.to_owned()));
        apply_overrides(&mut properties, overrides.into());
        let (config, _) = BrokerConfig::from_properties(&properties).unwrap();
        assert_eq!(config.node_id, 5);
        assert_eq!(config.quorum.voters[0].id, 5);
        assert_eq!(config.network.listeners.len(), 2);
    }

    #[test]
    fn bootstrap_servers_replace_the_default_voter() {
        let listen = odeon_client::parse_address("127.0.0.1:0").unwrap();
        let mut properties = default_properties(&listen, "some/dir");
        let servers = ("controller.quorum.bootstrap.servers".to_owned(), "a:9093".to_owned());
        apply_overrides(&mut properties, [servers].into());
        let (config, _) = BrokerConfig::from_properties(&properties).unwrap();
        assert_eq!(config.quorum.voters, []);
    }

    #[test]
    fn log_dir_replaces_the_default_log_dirs() {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let mut properties: ConfigMap = [pair("log.dirs", "a")].into();
        apply_overrides(&mut properties, [pair("log.dir", "b")].into());
        assert_eq!(properties, [pair("log.dir", "b")].into());
    }

    #[test]
    fn every_interface_is_listened_on_and_never_advertised() {
        for host in ["0.0.0.0", "::"] {
            let config = config(host, 0);
            let listener = &config.network.advertised_listeners[0];
            assert_eq!((listener.host.as_str(), listener.port), ("", 0), "{host}");
        }
    }

    #[test]
    fn an_ipv6_address_keeps_its_brackets() {
        let config = config("::1", 9092);
        assert_eq!(config.network.listeners[0].host, "::1");
    }
}
