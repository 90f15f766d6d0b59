//! Finds members of the quorum that are not at the address that this node has for them.
//!
//! The configuration and the local metadata log can both be outdated, for example after controllers moved while
//! this node was down. Every known address is a candidate, and one counts only after a handshake has shown the node
//! to be there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::SharedClock;
use odeon_mesh::{ClusterMesh, IdentifyError};
use odeon_model::NodeId;
use odeon_model::config::BrokerConfig;
use odeon_quorum::bootstrap::Presence;
use odeon_quorum::{MeshPeers, Quorum};

use super::health::Health;
use super::probes::{Probes, linked_nodes};

const INTERVAL: Duration = Duration::from_secs(1);
const PRESENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// A task that runs for as long as its node.
pub(super) struct Locator {
    pub(super) config: Arc<BrokerConfig>,
    pub(super) mesh: ClusterMesh,
    pub(super) quorum: Quorum,
    pub(super) health: Arc<Health>,
    pub(super) clock: SharedClock,
}

impl Locator {
    pub(super) async fn run(self) {
        let mut probes = Probes::new(Some(self.mesh.clone()), self.clock.clone());
        self.check_bootstrap_servers().await;
        loop {
            self.round(&mut probes).await;
            self.clock.sleep(INTERVAL).await;
        }
    }

    /// A node with a metadata log does not need its bootstrap servers, so it would not notice that they belong to
    /// another cluster.
    async fn check_bootstrap_servers(&self) {
        let quorum = &self.config.quorum;
        let servers = quorum.bootstrap_servers.iter().filter(|_| quorum.voters.is_empty());
        let checks = servers.map(async |server| {
            let found = self.mesh.identify(&server.to_string()).await;
            if let Err(reason @ (IdentifyError::Incompatible(_) | IdentifyError::OtherCluster(_))) = found {
                tracing::warn!(%server, %reason, "a bootstrap server is not part of this node's cluster");
            }
        });
        join_all(checks).await;
    }

    async fn round(&self, probes: &mut Probes) {
        let links = self.mesh.status().into_iter();
        let seen: BTreeSet<NodeId> = links.filter(|link| link.seen).map(|link| link.node).collect();
        let is_settled = |node: NodeId| node == self.config.node_id || seen.contains(&node);
        let status = self.quorum.status();
        let members = status.voters.iter().chain(&status.observers);
        let mut wanted: Vec<_> = members.map(|one| (one.node_id, one.endpoint.clone())).collect();
        let has_leader = self.health.has_leader();
        if has_leader && wanted.iter().all(|(node, _)| is_settled(*node)) {
            return;
        }
        let configured = self.config.quorum.voters.iter();
        wanted.extend(configured.map(|one| (one.id, one.address.to_string())));
        if !has_leader {
            wanted.extend(self.voters_known_to(&linked_nodes(&self.mesh)).await);
        }
        wanted.retain(|(node, address)| !is_settled(*node) && !address.is_empty());
        let servers = self.config.quorum.bootstrap_servers.iter();
        let mut addresses: Vec<String> = servers.map(ToString::to_string).collect();
        addresses.extend(wanted.into_iter().map(|(_, address)| address));
        for (node, address) in probes.probe(addresses.iter(), is_settled).await {
            self.quorum.add_contact(node, &address);
        }
        let is_isolated = seen.iter().all(|node| *node == self.config.node_id);
        let is_observer =
            |address: &String| status.observers.iter().any(|one| one.endpoint == *address);
        let of_voters = addresses.iter().filter(|address| !is_observer(address));
        let other_cluster = probes.other_cluster(of_voters).filter(|_| is_isolated);
        self.health.set_other_cluster(other_cluster);
        let problem = |address: String| {
            probes.problem_at(&address).map(|problem| (address, problem.to_string()))
        };
        self.health
            .set_unreachable(addresses.into_iter().filter_map(problem).collect::<BTreeMap<_, _>>());
    }

    /// The voters in the logs of other nodes, which may be more recent than this node's.
    async fn voters_known_to(&self, nodes: &BTreeSet<NodeId>) -> Vec<(NodeId, String)> {
        let peers = MeshPeers(Arc::new(self.mesh.clone()));
        let mut known = Vec::new();
        for node in nodes {
            let presence = Presence::of(&peers, *node, PRESENCE_TIMEOUT).await;
            if let Some(Presence::Member { voters, .. }) = presence {
                known.extend(voters);
            }
        }
        known
    }
}
