//! Which node is at which address, according to handshakes that are repeated with a backoff.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::SharedClock;
use odeon_mesh::{ClusterMesh, IdentifyError, Identity, Incarnation, LinkEvent, Mesh};
use odeon_model::NodeId;

/// The backoff for an address at which nothing listens.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(200);
/// The backoff for any other address. The server there may log each probe.
const BACKOFF: Duration = Duration::from_secs(5);

/// Returns the nodes to which a link is up, with their incarnations.
pub(super) fn links(mesh: &dyn Mesh) -> BTreeMap<NodeId, Incarnation> {
    let (mut events, mut nodes) = (mesh.links(), BTreeMap::new());
    while let Ok(event) = events.try_recv() {
        match event {
            LinkEvent::Up(node, incarnation) => nodes.insert(node, incarnation),
            LinkEvent::Down(node, _) | LinkEvent::Dead(node, _) => nodes.remove(&node),
        };
    }
    nodes
}

/// Returns the nodes to which a link is up.
pub(super) fn linked_nodes(mesh: &dyn Mesh) -> BTreeSet<NodeId> {
    links(mesh).into_keys().collect()
}

/// The latest probe of each address.
#[derive(Debug)]
pub(super) struct Probes {
    /// `None` within one process, where nodes have no addresses.
    mesh: Option<ClusterMesh>,
    clock: SharedClock,
    latest: BTreeMap<String, Probe>,
}

#[derive(Debug)]
struct Probe {
    result: Result<Identity, IdentifyError>,
    next: Duration,
}

impl Probes {
    pub(super) fn new(mesh: Option<ClusterMesh>, clock: SharedClock) -> Self {
        let latest = BTreeMap::new();
        Self { mesh, clock, latest }
    }

    /// Probes the addresses that are due, apart from those of nodes that are `settled`. Returns the other nodes
    /// that were found and are not settled.
    pub(super) async fn probe(
        &mut self,
        addresses: impl Iterator<Item = &String>,
        settled: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, String)> {
        let Some(mesh) = &self.mesh else {
            return Vec::new();
        };
        let is_done = |found: &Identity| found.is_self || settled(found.node);
        let now = self.clock.monotonic();
        let mut due: BTreeSet<String> = addresses.cloned().collect();
        due.retain(|address| {
            let latest = self.latest.get(address);
            latest
                .is_none_or(|probe| now >= probe.next && !probe.result.as_ref().is_ok_and(is_done))
        });
        let probes: Vec<_> = due.iter().map(|address| mesh.identify(address)).collect();
        let results = join_all(probes).await;
        let mut found = Vec::new();
        for (address, result) in due.into_iter().zip(results) {
            let backoff = match &result {
                Err(IdentifyError::Unreachable(_)) => UNREACHABLE_BACKOFF,
                _ => BACKOFF,
            };
            let other = result.as_ref().ok().filter(|found| !is_done(found));
            found.extend(other.map(|other| (other.node, address.clone())));
            let next = self.clock.monotonic() + backoff;
            self.latest.insert(address, Probe { result, next });
        }
        found
    }

    pub(super) fn node_at(&self, address: &str) -> Option<NodeId> {
        Some(self.latest.get(address)?.result.as_ref().ok()?.node)
    }

    pub(super) fn problem_at(&self, address: &str) -> Option<&IdentifyError> {
        self.latest.get(address)?.result.as_ref().err()
    }

    /// Returns one of the addresses and the cluster there, if all but this node's own belong to other clusters.
    pub(super) fn other_cluster<'a>(
        &self,
        addresses: impl Iterator<Item = &'a String>,
    ) -> Option<(String, String)> {
        let mut found = None;
        for address in addresses {
            match &self.latest.get(address)?.result {
                Err(IdentifyError::OtherCluster(id)) => found = Some((address.clone(), id.clone())),
                Ok(identity) if identity.is_self => {}
                _ => return None,
            }
        }
        found
    }

    /// Whether some address can be reached only as a Kafka client.
    pub(super) fn lacks_mesh(&self) -> bool {
        let mut probes = self.latest.values();
        self.mesh.is_none() || probes.any(|probe| probe.result == Err(IdentifyError::NoMesh))
    }
}
