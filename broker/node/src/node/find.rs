//! How a node without a metadata log finds its cluster, or the nodes with which it bootstraps a new one.
//!
//! The search changes no file. Each round identifies the nodes at the configured addresses (`probes.rs`), requests
//! their [`Presence`], and decides (`find/decision.rs`). A new cluster is then bootstrapped by
//! [`odeon_quorum::bootstrap::agree`], exactly as if its voters had been configured.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_client::{Client, ClientConfig, ClientError};
use odeon_kernel::{Blocking, SharedClock};
use odeon_model::NodeId;
use odeon_model::config::{BrokerConfig, HostPort};
use odeon_quorum::bootstrap::Presence;
use odeon_quorum::{MeshPeers, Peers};

use super::directories::{State, Stored};
use super::health::Startup;
use super::mesh::Joined;
use super::probes::{Probes, linked_nodes};
use super::{MeshSource, NodeError, address};

mod decision;

use decision::{Decision, Round, Server, decide};

/// How long a node may take to report its presence.
const PRESENCE_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout of DescribeQuorum, and the interval between two such requests.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// How long a sole voter listens before it bootstraps. The running nodes of a cluster that it has forgotten
/// reconnect at least once a second.
const LISTEN: Duration = Duration::from_secs(3);

/// Voters and their addresses.
pub(super) type Voters = Vec<(NodeId, String)>;

/// What the quorum is started with.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    /// The id that the cluster must have, if it is known.
    pub(super) cluster_id: Option<String>,
    /// Whether that cluster exists, so that this node must not bootstrap it.
    pub(super) exists: bool,
    /// The configured or discovered voters. Empty if only the metadata log knows them.
    pub(super) voters: Voters,
}

/// A node that is looking for its cluster.
pub(super) struct Search<'a> {
    pub(super) config: &'a Arc<BrokerConfig>,
    pub(super) stored: &'a Stored,
    pub(super) source: &'a MeshSource,
    pub(super) joined: &'a Joined,
    pub(super) startup: &'a Startup,
    pub(super) clock: &'a SharedClock,
    pub(super) blocking: Blocking,
}

impl Search<'_> {
    /// Searches for as long as it takes.
    pub(super) async fn run(&self) -> Result<Plan, NodeError> {
        let (config, own) = (self.config, self.config.node_id);
        let listed = config.quorum.voters.iter();
        let mut voters: Voters = listed.map(|one| (one.id, one.address.to_string())).collect();
        let plan =
            |exists, voters| Plan { cluster_id: self.stored.cluster_id.clone(), exists, voters };
        if self.stored.state == State::Member {
            return Ok(plan(true, voters));
        }
        let servers = self.other_bootstrap_servers().await;
        if voters.is_empty() && servers.is_empty() {
            voters.push((own, address::own_endpoint(config)));
        }
        if matches!(self.source, MeshSource::Alone) && !servers.is_empty() {
            return Err(NodeError::Unsupported(
                "controller.quorum.bootstrap.servers names other nodes, but this node is standalone".to_owned(),
            ));
        }
        let is_sole_voter = matches!(&voters[..], [(id, _)] if *id == own);
        let must_listen = is_sole_voter && self.joined.cluster.is_some();
        // Configured voters find each other in `agree`.
        if self.stored.state == State::New && !voters.is_empty() && !must_listen {
            return Ok(plan(false, voters));
        }
        Box::pin(self.search(voters, servers)).await
    }

    /// The bootstrap servers apart from this node. They only count if no voters are configured.
    async fn other_bootstrap_servers(&self) -> Vec<String> {
        let quorum = &self.config.quorum;
        if !quorum.voters.is_empty() || quorum.bootstrap_servers.is_empty() {
            return Vec::new();
        }
        let config = self.config.clone();
        let others = move || {
            let servers = config.quorum.bootstrap_servers.iter();
            let others = servers.filter(|server| !address::is_own(&config, server));
            others.map(HostPort::to_string).collect()
        };
        self.blocking.run(others).await
    }

    async fn search(&self, configured: Voters, servers: Vec<String>) -> Result<Plan, NodeError> {
        let own = self.config.node_id;
        let peers = MeshPeers(self.joined.mesh.clone());
        let mut probes = Probes::new(self.joined.cluster.clone(), self.clock.clone());
        let started = self.clock.monotonic();
        let (mut described, mut next_describe) = (Voters::new(), started);
        let mut presences = BTreeMap::new();
        let mut proposed: Vec<NodeId> = configured.iter().map(|(id, _)| *id).collect();
        for (node, address) in &configured {
            peers.learn(*node, address);
        }
        loop {
            self.presence(&proposed).announce(&peers);
            let others = configured.iter().filter(|(id, _)| *id != own);
            let addresses: Vec<&String> =
                others.map(|(_, address)| address).chain(&servers).collect();
            let responds = |node| presences.contains_key(&node);
            for (node, address) in probes.probe(addresses.iter().copied(), responds).await {
                peers.learn(node, &address);
            }
            let found: Vec<Server> =
                addresses.iter().map(|address| server(&probes, address, &configured)).collect();
            let mut nodes = linked_nodes(&*self.joined.mesh);
            nodes.remove(&own);
            let requests = nodes.iter().map(async |node| {
                Some((*node, Presence::of(&peers, *node, PRESENCE_TIMEOUT).await?))
            });
            presences = join_all(requests).await.into_iter().flatten().collect();
            let round = Round {
                own,
                is_controller: self.config.roles.controller,
                own_endpoint: &address::own_endpoint(self.config),
                stored: self.stored,
                known_voters: if configured.is_empty() { &described } else { &configured },
                servers: &found,
                presences: &presences,
                has_listened: self.joined.cluster.is_none()
                    || self.clock.monotonic() >= started + LISTEN,
            };
            let (cluster_id, exists, voters) = match decide(&round) {
                Decision::Join { cluster_id, voters } => {
                    tracing::info!(cluster_id, ?voters, "joining an existing cluster");
                    (Some(cluster_id), true, voters)
                }
                Decision::Bootstrap(voters) => (self.stored.cluster_id.clone(), false, voters),
                Decision::Refuse(text) => return Err(NodeError::ExistingCluster(text)),
                Decision::Wait { voters, reason } => {
                    proposed = voters;
                    self.startup.waiting(reason);
                    let is_old = |one: &Presence| matches!(one, Presence::Member { voters, .. } if voters.is_empty());
                    let needs_kafka_api = probes.lacks_mesh() || presences.values().any(is_old);
                    if needs_kafka_api
                        && !servers.is_empty()
                        && self.clock.monotonic() >= next_describe
                    {
                        described = self.describe_quorum().await.unwrap_or_default();
                        described.iter().for_each(|(node, address)| peers.learn(*node, address));
                        next_describe = self.clock.monotonic() + DESCRIBE_TIMEOUT;
                    }
                    self.clock.sleep(ROUND_INTERVAL).await;
                    continue;
                }
            };
            // A configured address takes precedence. A sole voter may have found a cluster with more voters.
            let voters: BTreeMap<_, _> = voters.into_iter().chain(configured).collect();
            let voters = voters.into_iter().collect();
            return Ok(Plan { cluster_id, exists, voters });
        }
    }

    fn presence(&self, voters: &[NodeId]) -> Presence {
        match self.stored.state {
            State::LostMetadata(_) => Presence::LostMetadata,
            _ if !self.config.roles.controller => Presence::NewBroker,
            _ => Presence::NewController { voters: voters.to_vec() },
        }
    }

    /// Requests the voters as a Kafka client. Nodes of release 0.1.0-alpha report their addresses only this way, and a
    /// listener for clients accepts nothing else.
    async fn describe_quorum(&self) -> Result<Voters, ClientError> {
        // Such nodes have no secured listeners, and a plaintext response would bypass this node's settings.
        if super::links::has_secured_controller_listener(self.config) {
            return Ok(Voters::new());
        }
        let mut client = ClientConfig::new(self.config.quorum.bootstrap_servers.clone());
        client.client_id = format!("node-{}", self.config.node_id);
        client.clock = self.clock.clone();
        client.connect_timeout = DESCRIBE_TIMEOUT;
        client.request_timeout = DESCRIBE_TIMEOUT;
        client.api_timeout = DESCRIBE_TIMEOUT;
        let client = Client::with_config(client).await?;
        let addresses = client.admin().quorum().await?.addresses.into_iter();
        Ok(addresses.map(|(id, address)| (id, address.to_string())).collect())
    }
}

fn server(probes: &Probes, address: &str, configured: &Voters) -> Server {
    let listed = configured.iter().find(|(_, listed)| listed == address);
    Server {
        address: address.to_owned(),
        node: listed.map(|(id, _)| *id).or(probes.node_at(address)),
        problem: probes.problem_at(address).map(ToString::to_string),
    }
}
