//! A node's own address: where other nodes reach it, and whether a configured address is its own.

use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

use odeon_kernel::system::host_name;
use odeon_model::config::{BrokerConfig, HostPort, Listener};

use crate::defaults::is_every_interface;

/// Returns the `host:port` at which other nodes reach this one, or an empty string if it is not known.
pub(super) fn own_endpoint(config: &BrokerConfig) -> String {
    let mut voters = config.quorum.voters.iter();
    let own = voters.find(|voter| voter.id == config.node_id);
    let listed = own.map(|own| own.address.clone());
    let listed = listed.filter(|address| !is_every_interface(&address.host));
    let address = match config.roles.controller {
        true => listed.or_else(|| controller_address(config)),
        false => {
            let network = &config.network;
            let mut advertised = network.advertised_listeners.iter();
            let listener = advertised.find(|one| one.name == network.inter_broker_listener_name);
            listener.and_then(reachable)
        }
    };
    address.map_or_else(String::new, |address| address.to_string())
}

fn controller_address(config: &BrokerConfig) -> Option<HostPort> {
    advertised_controller(config).or_else(|| controller_listener(config).and_then(reachable))
}

fn controller_listener(config: &BrokerConfig) -> Option<&Listener> {
    let name = config.network.controller_listener_names.first()?;
    let mut listeners = config.network.listeners.iter();
    listeners.find(|listener| listener.name == *name)
}

/// The controller's entry of `advertised.listeners`, which the typed configuration leaves out.
fn advertised_controller(config: &BrokerConfig) -> Option<HostPort> {
    let wanted = config.network.controller_listener_names.first()?;
    let entries = config.properties.get("advertised.listeners")?.split(',');
    let mut entries = entries.filter_map(|entry| entry.trim().split_once("://"));
    let (_, address) = entries.find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
    let address = odeon_client::parse_address(address).ok()?;
    (address.port != 0 && !is_every_interface(&address.host)).then_some(address)
}

fn reachable(listener: &Listener) -> Option<HostPort> {
    let host = match is_every_interface(&listener.host) {
        true => host_name(),
        false => listener.host.clone(),
    };
    let port = listener.port;
    (port != 0).then_some(HostPort { host, port })
}

/// Whether `address` leads to this node's controller. Blocks if a host name has to be resolved.
pub(super) fn is_own(config: &BrokerConfig, address: &HostPort) -> bool {
    let Some(listener) = controller_listener(config) else {
        return false;
    };
    let is_named = |host: &str| host.eq_ignore_ascii_case(&address.host);
    if advertised_controller(config)
        .is_some_and(|own| own.port == address.port && is_named(&own.host))
    {
        return true;
    }
    if listener.port != address.port {
        return false;
    }
    if is_named(&listener.host) {
        return true;
    }
    if is_every_interface(&listener.host) {
        // Only an address of this machine can be bound. A name with other addresses too stands for several nodes.
        let is_local = |ip: &IpAddr| UdpSocket::bind((*ip, 0)).is_ok();
        let ips = resolve(&address.host);
        return is_named(&host_name())
            || ips.iter().any(IpAddr::is_loopback)
            || (!ips.is_empty() && ips.iter().all(is_local));
    }
    let own = resolve(&listener.host);
    resolve(&address.host).iter().any(|ip| own.contains(ip))
}

fn resolve(host: &str) -> Vec<IpAddr> {
    let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
    addresses.map(|address| address.ip()).collect()
}

/// Whether the node looks for its cluster at a bootstrap server other than itself. Blocks like [`is_own`].
pub(super) fn has_other_bootstrap_server(config: &BrokerConfig) -> bool {
    let mut servers = config.quorum.bootstrap_servers.iter();
    config.quorum.voters.is_empty() && servers.any(|server| !is_own(config, server))
}

#[cfg(test)]
mod tests {
    use odeon_model::parse_properties;

    use super::*;

    fn controller(lines: &str) -> BrokerConfig {
        let text = format!(
            "process.roles=controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=localhost:9093\n{lines}"
        );
        BrokerConfig::from_properties(&parse_properties(&text).unwrap()).unwrap().0
    }

    #[test]
    fn a_bootstrap_server_is_this_node_only_if_both_host_and_port_match() {
        let cases = [
            (":9093", "localhost:9093", true),
            (":9093", "127.0.0.1:9093", true),
            (":9093", "127.0.0.1:9095", false),
            (":9093", "192.0.2.1:9093", false),
            ("127.0.0.1:9093", "localhost:9093", true),
            ("127.0.0.2:9093", "127.0.0.1:9093", false),
            (":9093\nadvertised.listeners=controller://Proxy:19093", "proxy:19093", true),
        ];
        for (listener, server, expected) in cases {
            let config = controller(&format!("listeners=CONTROLLER://{listener}"));
            let server = odeon_client::parse_address(server).unwrap();
            assert_eq!(is_own(&config, &server), expected, "{listener} {server}");
        }
    }

    #[test]
    fn the_endpoint_is_the_voter_entry_then_the_advertised_listener_then_the_listener() {
        let listener = "listeners=CONTROLLER://10.0.0.1:9093\n";
        let advertised = format!("{listener}advertised.listeners=CONTROLLER://a:1\n");
        let cases = [
            (listener.to_owned(), "10.0.0.1:9093"),
            (advertised.clone(), "a:1"),
            (format!("{advertised}controller.quorum.voters=1@b:2"), "b:2"),
            (format!("{advertised}controller.quorum.voters=1@0.0.0.0:2"), "a:1"),
        ];
        for (lines, expected) in cases {
            assert_eq!(own_endpoint(&controller(&lines)), expected);
        }
    }
}
