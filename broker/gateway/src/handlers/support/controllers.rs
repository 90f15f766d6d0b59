//! The cluster as a controller listener describes it: the voters of the metadata quorum, and no topics.

use odeon_model::NodeId;
use odeon_model::config::HostPort;
use odeon_protocol::messages::MetadataResponse;
use odeon_protocol::messages::metadata_response::MetadataResponseBroker;

use crate::context::RequestContext;

/// The controllers that this node knows of. No other node is consulted, so this works without a quorum.
#[derive(Debug)]
pub(super) struct Controllers {
    /// The voters that have an address.
    pub(super) nodes: Vec<(NodeId, HostPort)>,
    /// The active controller if it is among `nodes`, otherwise -1.
    pub(super) active: NodeId,
}

impl Controllers {
    pub(super) fn known(context: &RequestContext) -> Self {
        let status = context.node().quorum.status();
        let nodes = status.voters.iter().filter_map(|voter| {
            let advertised =
                advertised(context).filter(|_| voter.node_id == context.node().node_id);
            Some((voter.node_id, advertised.or_else(|| address(&voter.endpoint))?))
        });
        let mut nodes: Vec<_> = nodes.collect();
        // While a voter's disk is replaced, its id appears with two directory ids.
        nodes.dedup_by_key(|(id, _)| *id);
        let is_listed = nodes.iter().any(|(id, _)| *id == status.leader_id);
        let active = if is_listed { status.leader_id } else { -1 };
        Self { nodes, active }
    }
}

/// This node's entry in `advertised.listeners` for the listener that received the request.
fn advertised(context: &RequestContext) -> Option<HostPort> {
    let mut listeners = context.node().config.network.advertised_listeners.iter();
    let listener = listeners.find(|listener| listener.name == *context.peer.listener)?;
    (!listener.host.is_empty() && listener.port != 0)
        .then(|| HostPort { host: listener.host.clone(), port: listener.port })
}

/// Parses a voter's endpoint, which is `host:port` or empty.
pub(super) fn address(endpoint: &str) -> Option<HostPort> {
    let (host, port) = endpoint.rsplit_once(':')?;
    Some(HostPort { host: host.trim_matches(['[', ']']).to_owned(), port: port.parse().ok()? })
}

/// The response to every Metadata request on a controller listener.
pub(super) fn metadata(context: &RequestContext) -> MetadataResponse {
    let Controllers { nodes, active } = Controllers::known(context);
    let nodes = nodes.into_iter().map(|(node_id, address)| MetadataResponseBroker {
        node_id,
        host: address.host,
        port: address.port.into(),
        ..Default::default()
    });
    MetadataResponse {
        brokers: nodes.collect(),
        cluster_id: Some(context.node().cluster_id.to_string()),
        controller_id: active,
        ..Default::default()
    }
}
