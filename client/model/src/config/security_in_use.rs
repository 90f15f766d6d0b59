//! Which settings are about security, and whether a node uses the feature that each belongs to.

use std::collections::BTreeMap;

use super::broker::View;
use super::broker_check::protocols;
use super::layers::BrokerLayers;
use super::listeners::{SecurityProtocol, normalize};
use super::registry::without_listener_prefix;
use super::support::{TICKET_REQUESTS, TOKEN_REQUESTS, matches_any};

/// When a security setting matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relevance {
    /// On every node: ignoring it would allow more than the configuration says, or change its meaning.
    Always,
    /// When a listener uses TLS.
    Tls,
    /// When a listener uses SASL.
    Sasl,
    /// When a listener uses SASL with this mechanism.
    Mechanism(&'static str),
    /// When a listener uses TLS or SASL, or the node has an authorizer.
    Secured,
}

/// The first row that matches decides.
#[rustfmt::skip]
const SECURITY_KEYS: &[(Relevance, &str)] = &[
    (Relevance::Always,
        "alter.config.policy.class.name authorizer.class.name client.quota.callback.class config.providers
         create.topic.policy.class.name listener.security.protocol.map odeon.audit.* odeon.cluster.secret*
         odeon.http.* remote.log.storage.system.enable rsm.config.encryption.* rsm.config.storage.s3.ss*
         security.inter.broker.protocol"),
    (Relevance::Tls, "odeon.ssl.* ssl.*"),
    (Relevance::Mechanism("GSSAPI"), "sasl.kerberos.*"),
    (Relevance::Mechanism("OAUTHBEARER"), "sasl.oauthbearer.*"),
    (Relevance::Sasl, "connections.max.reauth.ms delegation.token.* odeon.sasl.* sasl.*"),
    (Relevance::Secured,
        "allow.everyone.if.no.acl.found odeon.acl.* principal.builder.class security.providers super.users"),
];

/// Returns when a broker setting matters for security; `None` if it is no security setting.
pub(super) fn relevance(key: &str) -> Option<Relevance> {
    let key = without_listener_prefix(key).unwrap_or(key);
    if matches_any(TOKEN_REQUESTS, key) || matches_any(TICKET_REQUESTS, key) {
        return None;
    }
    let mut rows = SECURITY_KEYS.iter();
    rows.find(|(_, patterns)| matches_any(patterns, key)).map(|(relevance, _)| *relevance)
}

/// Returns the listener in `listener.name.<listener>.<key>`, as it is written.
pub(super) fn listener_of(key: &str) -> Option<&str> {
    Some(key.strip_prefix("listener.name.")?.split_once('.')?.0)
}

/// The security features that a node's settings switch on.
#[derive(Debug, Clone, Default)]
pub struct SecurityInUse {
    listeners: BTreeMap<String, SecurityProtocol>,
    /// Names in `listener.security.protocol.map`, which may be those of other nodes' listeners.
    mapped: BTreeMap<String, SecurityProtocol>,
    mechanisms: Vec<String>,
    has_authorizer: bool,
}

impl SecurityInUse {
    /// Reads a node's settings. Entries that are not valid are skipped.
    pub fn of(layers: BrokerLayers<'_>) -> Self {
        let view = View { layers };
        let controller = view.list("controller.listener.names");
        let controller: Vec<_> = controller.iter().map(|name| normalize(name)).collect();
        let map = protocols(&view, &controller).unwrap_or_default();
        let own = view.list("listeners");
        let own = own.iter().filter_map(|entry| Some(normalize(entry.split_once("://")?.0)));
        let listeners = own.chain(controller).filter_map(|name| {
            let protocol = *map.get(&name)?;
            Some((name, protocol))
        });
        let key = "sasl.enabled.mechanisms";
        let mut mechanisms = view.list(key);
        for (name, text) in layers.merged() {
            if without_listener_prefix(&name) == Some(key) {
                mechanisms.extend(text.split(',').map(normalize));
            }
        }
        Self {
            listeners: listeners.collect(),
            mapped: map,
            mechanisms,
            has_authorizer: !view.text("authorizer.class.name").is_empty(),
        }
    }

    /// Adds a listener of another node.
    pub fn add_listener(&mut self, name: &str, protocol: SecurityProtocol) {
        self.listeners.insert(normalize(name), protocol);
    }

    /// Returns the listeners that the node opens, and the controller listeners that it connects to.
    pub fn listeners(&self) -> impl Iterator<Item = (&str, SecurityProtocol)> {
        let listeners = self.listeners.iter();
        listeners.map(|(name, protocol)| (name.as_str(), *protocol))
    }

    /// Returns the protocol that `listener.security.protocol.map` gives a listener, which may be another node's.
    pub fn protocol_of(&self, name: &str) -> Option<SecurityProtocol> {
        self.mapped.get(name).copied()
    }

    pub(super) fn knows_listener(&self, name: &str) -> bool {
        let name = normalize(name);
        self.listeners.contains_key(&name) || self.mapped.contains_key(&name)
    }

    /// Whether the feature is in use on the given listener, or without one on any.
    pub(super) fn uses(&self, relevance: Relevance, listener: Option<&str>) -> bool {
        let mut protocols = self
            .listeners()
            .filter(|(name, _)| listener.is_none_or(|wanted| name.eq_ignore_ascii_case(wanted)))
            .map(|(_, protocol)| protocol);
        match relevance {
            Relevance::Always => true,
            Relevance::Tls => protocols.any(SecurityProtocol::uses_tls),
            Relevance::Sasl => protocols.any(SecurityProtocol::uses_sasl),
            Relevance::Mechanism(name) => {
                let mut enabled = self.mechanisms.iter();
                protocols.any(SecurityProtocol::uses_sasl)
                    && enabled.any(|one| one.eq_ignore_ascii_case(name))
            }
            Relevance::Secured => {
                self.has_authorizer || protocols.any(|one| one != SecurityProtocol::Plaintext)
            }
        }
    }
}
