//! Keeps the nodes of `--cluster` and `--join` on different ports.

use std::collections::HashMap;
use std::net::IpAddr;

use odeon_model::config::HostPort;

use crate::cli::Failure;
use crate::internal::{connect, registry};

const CONSOLE_PORT: u16 = 9644;
/// Connect's ports begin two above the registry's, so the registries cannot use consecutive ports.
const REGISTRY_STEP: u16 = 100;
/// A node with a higher position on its host, as with `--join --node 1001`, has the defaults of the first.
const MAX_POSITION: u16 = 50;

/// The HTTP ports that a node tries first, unless an option or a setting names others.
#[derive(Debug, Clone, Copy)]
pub(super) struct DefaultPorts {
    pub(super) console: u16,
    pub(super) connect: u16,
    pub(super) registry: u16,
}

impl DefaultPorts {
    /// The ports follow from the node's position among the `nodes` on its host, so the start order does not matter.
    /// A node of `--join` is on the host of `listen`, and comes after the list.
    pub(super) fn new(nodes: &[HostPort], node: u32, listen: &HostPort) -> Self {
        let index = (node as usize).saturating_sub(1);
        let host = &nodes.get(index).unwrap_or(listen).host;
        let is_local = |other: &&HostPort| {
            other.host.eq_ignore_ascii_case(host)
                || other.host.eq_ignore_ascii_case("localhost")
                || other.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        let position = match nodes.iter().take(index).filter(is_local).count() {
            0 => 0,
            earlier => earlier + index.saturating_sub(nodes.len()),
        };
        let position = u16::try_from(position).ok();
        let position = position.filter(|at| *at <= MAX_POSITION).unwrap_or(0);
        Self {
            console: CONSOLE_PORT + position,
            connect: connect::DEFAULT_PORT + position,
            registry: registry::DEFAULT_PORT + position * REGISTRY_STEP,
        }
    }
}

/// Rejects a list in which two nodes on one host need the same port. Each node also uses the next higher one.
pub(super) fn check(nodes: &[HostPort]) -> Result<(), Failure> {
    let mut users = HashMap::new();
    // Port 0 is rejected later, with another message.
    for (node, address) in (1..).zip(nodes).filter(|(_, address)| address.port != 0) {
        let host = match address.host.to_ascii_lowercase() {
            host if host == "localhost" => "127.0.0.1".to_owned(),
            host => host,
        };
        let clients = u32::from(address.port);
        for (port, purpose) in [(clients, "clients"), (clients + 1, "its controller")] {
            let user = format!("node {node} ({address}) for {purpose}");
            if let Some(other) = users.insert((host.clone(), port), user.clone()) {
                let text = format!(
                    "the ports of --cluster overlap: port {port} is used by {other} and by {user}"
                );
                return Err(Failure::usage(text).hint(
                    "Each node also uses the next higher port, so choose ports at least 2 apart: 9092, 9094, 9096.",
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use odeon_client::parse_addresses;

    use super::*;

    #[test]
    fn ports_overlap_only_on_the_same_host_and_less_than_two_apart() {
        let checked =
            |list| check(&parse_addresses(list).unwrap()).map_err(|error| error.to_string());
        assert_eq!(checked("a:9092,b:9092,a:9094"), Ok(()));
        let expected = "the ports of --cluster overlap: port 9093 is used by node 1 (a:9092) for its controller \
                        and by node 3 (A:9093) for clients";
        assert_eq!(checked("a:9092,b:9093,A:9093"), Err(expected.to_owned()));
        for list in ["a:9092,a:9092", "a:9093,a:9092", "localhost:9092,127.0.0.1:9093"] {
            assert!(checked(list).is_err(), "{list}");
        }
    }
}
