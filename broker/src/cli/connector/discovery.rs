//! Finds the REST API of a Connect worker through the brokers of its cluster.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use odeon_client::raw::Connections;
use odeon_client::{ClientConfig, HostPort};
use odeon_gateway::http::CONNECT_URL_TAG;
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::DescribeClusterRequest;

use crate::cli::http_client::is_loopback;
use crate::cli::{Failure, diagnosis};

pub(super) const HINT: &str = "Name a worker with --url, or with odeon.connect.url in the profile.";

/// Returns the URL of a worker, and the id of the cluster.
pub(super) async fn find(
    mut config: ClientConfig,
    timeout: Duration,
) -> Result<(String, String), Failure> {
    (config.api_timeout, config.request_timeout) = (timeout, timeout);
    let client = diagnosis::connect(config).await?;
    let (connections, cluster) = (&Connections::new(&client), client.cluster());
    let request = &DescribeClusterRequest {
        unknown_tagged_fields: vec![RawTaggedField {
            tag: CONNECT_URL_TAG,
            value: Default::default(),
        }],
        ..Default::default()
    };
    let describe = |id| async move { connections.to(id).await?.call(0, request, timeout).await };
    let mut responses: FuturesUnordered<_> =
        cluster.brokers.keys().copied().map(describe).collect();
    let mut cause = "no broker reports one".to_owned();
    while let Some(response) = responses.next().await {
        let Ok(response) = response.inspect_err(|error| cause = error.to_string()) else {
            continue;
        };
        for broker in &response.brokers {
            for field in
                broker.unknown_tagged_fields.iter().filter(|one| one.tag == CONNECT_URL_TAG)
            {
                let bound = String::from_utf8_lossy(&field.value);
                // Only an address of this machine can be bound.
                let is_local = UdpSocket::bind((broker.host.as_str(), 0)).is_ok();
                match reachable_url(&bound, &broker.host, is_local) {
                    Some(url) => return Ok((url, response.cluster_id.clone())),
                    None => cause = format!("that of {} listens only at {bound}", broker.host),
                }
            }
        }
    }
    Err(Failure::new(format!("found no Connect worker in the cluster: {cause}")).hint(HINT))
}

/// Uses the broker's advertised host, which is the name in its certificate, unless the port is bound to loopback.
fn reachable_url(bound: &str, host: &str, is_local: bool) -> Option<String> {
    let (scheme, address) = bound.split_once("://")?;
    let address: SocketAddr = address.parse().ok()?;
    match address.ip().is_loopback() {
        true => is_local.then(|| bound.to_owned()),
        false => {
            Some(format!("{scheme}://{}", HostPort { host: host.to_owned(), port: address.port() }))
        }
    }
}

/// Connectors' settings contain passwords, so a user who chose TLS must name a remote worker that lacks it.
pub(super) fn check_encryption(url: &str, brokers_use_tls: bool) -> Result<(), Failure> {
    if brokers_use_tls && !url.starts_with("https://") && !is_loopback(url) {
        let message = format!("the brokers use TLS, but their Connect worker at {url} does not");
        return Err(Failure::new(message).hint(HINT));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_with_tls_do_not_lead_to_a_remote_worker_without_it() {
        assert!(check_encryption("http://a:1", true).is_err());
        for (url, tls) in [("http://a:1", false), ("https://a:1", true), ("http://[::1]:1", true)] {
            assert!(check_encryption(url, tls).is_ok(), "{url}");
        }
    }

    #[test]
    fn the_loopback_address_of_another_machine_is_not_used() {
        assert_eq!(reachable_url("http://127.0.0.1:1", "a", false), None);
        assert_eq!(reachable_url("http://127.0.0.1:1", "a", true).unwrap(), "http://127.0.0.1:1");
        assert_eq!(reachable_url("https://[::]:1", "a", false).unwrap(), "https://a:1");
    }
}
