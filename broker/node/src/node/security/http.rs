//! The security of a node's HTTP ports, as far as it shows when the node starts.

use std::net::SocketAddr;

use odeon_gateway::http::HttpSettings;
use odeon_model::config::BrokerConfig;

use crate::node::Node;

/// Warns of a console that requires a login but cannot accept one.
pub(in crate::node) fn warn_of_closed_console(config: &BrokerConfig, address: SocketAddr) {
    if HttpSettings::read(config).lacks_tls(address.ip()) {
        tracing::warn!(
            %address,
            "the console requires a login but has no TLS, so it rejects every login; see odeon.http.tls and \
             odeon.http.ssl.keystore.location"
        );
    }
}

impl Node {
    /// The URL of the node's HTTP port at `address`.
    #[doc(hidden)]
    pub fn http_url(&self, address: SocketAddr) -> String {
        match HttpSettings::read(&self.handle.config).uses_tls(address.ip()) {
            true => format!("https://{address}/"),
            false => format!("http://{address}/"),
        }
    }
}
