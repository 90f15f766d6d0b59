//! The steps of a start that decide which cluster a node belongs to, and that keep it in touch with that cluster.

use std::sync::Arc;

use odeon_kernel::{Blocking, Rng, SharedDisk, TaskGuard};
use odeon_mesh::ClusterMesh;
use odeon_model::config::BrokerConfig;
use odeon_quorum::{MeshPeers, bootstrap};

use super::directories::{self, State, Stored};
use super::find::{Plan, Search};
use super::health::Health;
use super::locate::Locator;
use super::tree::RunningTree;
use super::{MeshSource, Node, NodeError};

/// Finds out what the node has stored, without changing a file.
pub(super) async fn inspect(
    config: &Arc<BrokerConfig>,
    disk: &SharedDisk,
    blocking: Blocking,
) -> Result<Stored, NodeError> {
    let (config, disk) = (config.clone(), disk.clone());
    blocking
        .run(move || directories::inspect(&config, &disk))
        .await
}

/// Waits until the node knows its cluster. Only then may its directories be changed.
pub(super) async fn find_cluster(
    search: Search<'_>,
    disk: &SharedDisk,
    rng: &Arc<Rng>,
) -> Result<Plan, NodeError> {
    if let Some(mesh) = &search.joined.cluster {
        // A node without a metadata log accepts any peer, so that the search can report a wrong cluster.
        let cluster_id = search
            .stored
            .cluster_id
            .as_deref()
            .filter(|_| search.stored.state == State::Member);
        mesh.set_cluster_id(cluster_id.unwrap_or_default());
    }
    let plan = search.run().await?;
    if search.stored.state != State::New {
        let (config, disk, rng) = (search.config.clone(), disk.clone(), rng.clone());
        let stored = search.stored.clone();
        let repair = move || directories::repair(&config, &stored, &disk, &rng);
        search.blocking.run(repair).await?;
    }
    if search.stored.state == State::Member {
        bootstrap::announce_loading(&MeshPeers(search.joined.mesh.clone()));
    }
    search.startup.working("loading the partition logs");
    Ok(plan)
}

/// Starts the tasks that a node with peers needs.
pub(super) fn monitors(
    source: &MeshSource,
    cluster: Option<ClusterMesh>,
    health: Arc<Health>,
    tree: &RunningTree,
    disk: &SharedDisk,
    system: &tokio::runtime::Handle,
) -> Vec<TaskGuard<()>> {
    if matches!(source, MeshSource::Alone) {
        return Vec::new();
    }
    let watchdogs = super::disk_watchdog::start(&tree.handle, disk, &health.hung_dirs, system);
    let reporter = TaskGuard::spawn(health.clone().report(tree.status.clone()));
    let locator = cluster.map(|mesh| Locator {
        config: tree.handle.config.clone(),
        mesh,
        quorum: tree.handle.quorum.clone(),
        health,
        clock: tree.handle.clock.clone(),
    });
    let locator = locator.map(|locator| TaskGuard::spawn(locator.run()));
    locator
        .into_iter()
        .chain([reporter])
        .chain(watchdogs)
        .collect()
}

impl Node {
    /// Records the directories of a node whose metadata log has entries, for the next start to check.
    pub(super) async fn record_directories(&self) {
        let (config, disk) = (self.handle.config.clone(), self.disk.clone());
        let record = move || directories::record(&config, &disk);
        self.handle.blocking.run(record).await;
    }
}
