//! The broker of this container, which `--zookeeper` stands for.
//!
//! The node records its address in a file, because a script sees neither its flags nor its configuration file.

use std::net::Ipv4Addr;
use std::path::Path;
use std::{env, io};

use odeon_client::https::is_loopback;
use odeon_kernel::{Disk, RealDisk};

use crate::Node;
use crate::cli::{Failure, output};

/// This directory is empty at each start of a container.
const PATH: &str = "/dev/shm/odeon-broker";
const ZOOKEEPER_VARIABLES: [&str; 2] = ["KAFKA_ZOOKEEPER_CONNECT", "KAFKA_CFG_ZOOKEEPER_CONNECT"];

/// Records a client listener of a node in the image. It prefers one without TLS and SASL, and then the inter-broker
/// listener, whose advertised address is reachable from the container.
pub(in crate::cli) fn record(node: &Node) {
    let network = &node.handle().config.network;
    let listeners = network.listeners.iter();
    let listeners = listeners.filter(|one| !network.controller_listener_names.contains(&one.name));
    let best = listeners.min_by_key(|one| {
        let is_secured = one.protocol.uses_tls() || one.protocol.uses_sasl();
        (is_secured, one.name != network.inter_broker_listener_name)
    });
    let bound =
        best.and_then(|best| node.listeners().into_iter().find(|(name, _)| *name == best.name));
    let Some((_, mut address)) = bound else { return };
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    if let Err(error) = RealDisk.write_atomic(Path::new(PATH), address.to_string().as_bytes()) {
        tracing::warn!(%error, "failed to write {PATH}; Kafka's scripts will reject --zookeeper");
    }
}

/// Returns the address to use in place of a ZooKeeper's. An error recommends `bootstrap_flag`.
pub(super) fn in_place_of(zookeeper: &str, bootstrap_flag: &str) -> Result<String, Failure> {
    let rejected = |reason: &str| {
        Failure::new(format!("Odeon does not use ZooKeeper, and {reason}"))
            .hint(format!("Use {bootstrap_flag} with a broker's address."))
    };
    if !env::var("ODEON_IMAGE").is_ok_and(|value| value == "true") {
        return Err(rejected("accepts its address only inside a broker's container"));
    }
    let address = RealDisk.read(Path::new(PATH)).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => rejected("no broker is ready in this container"),
        _ => rejected(&format!("cannot read its broker's address from {PATH}: {error}")),
    })?;
    let values = ZOOKEEPER_VARIABLES.iter().filter_map(|variable| env::var(variable).ok());
    let own = values.rev().find(|value| !value.is_empty());
    if !is_same_cluster(zookeeper, own.as_deref().unwrap_or("localhost")) {
        let reason = format!("{zookeeper} has another server or path than KAFKA_ZOOKEEPER_CONNECT");
        return Err(rejected(&reason));
    }
    let address = String::from_utf8_lossy(&address).into_owned();
    output::note(&format!(
        "warning: using this container's broker, {address}, in place of ZooKeeper"
    ));
    Ok(address)
}

/// Whether two values of `zookeeper.connect` have the same path and a server in common. A loopback address in `named`
/// stands for any host.
pub(super) fn is_same_cluster(named: &str, own: &str) -> bool {
    let ((named, named_path), (own, own_path)) = (parse(named), parse(own));
    let is_own = |&(host, port): &(&str, &str)| {
        let is_local = host.is_empty() || is_loopback(host);
        own.iter().any(|own| own.1 == port && (is_local || own.0.eq_ignore_ascii_case(host)))
    };
    named_path == own_path && named.iter().any(is_own)
}

/// Returns the hosts with their ports, and the path.
fn parse(connect: &str) -> (Vec<(&str, &str)>, &str) {
    let (servers, path) = connect.split_once('/').unwrap_or((connect, ""));
    let servers = servers.split(',').map(str::trim);
    (servers.map(|server| server.rsplit_once(':').unwrap_or((server, "2181"))).collect(), path)
}
