//! The phases of a node's start, once its sockets are bound. [`run`] calls them in order.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::broker::BrokerStatus;
use odeon_actors::failback_wait::FailbackWait;
use odeon_actors::node::NodeHandle;
use odeon_actors::tiering::{RemoteStorage, SharedStore};
use odeon_gateway::Listening;
use odeon_gateway::tls::TlsListeners;
use odeon_kernel::supervisor::RootExit;
use odeon_kernel::{Seams, SharedDisk, TaskGuard, Watch, watch};
use odeon_log::LogManager;
use odeon_mesh::ClusterMesh;
use odeon_metadata::MetadataImage;
use odeon_model::Uuid;
use odeon_model::config::BrokerConfig;
use odeon_quorum::{MeshPeers, bootstrap};

use super::application::Definition;
use super::directories::{self, State, Stored};
use super::find::{Plan, Search};
use super::health::{Health, StartingConsole, Startup};
use super::locate::Locator;
use super::mesh::{self, Joined, Membership};
use super::open::{self, Bound, Opened};
use super::tree::{self, RunningTree, TreeArguments};
use super::{MeshSource, NEVER, Node, NodeError, NodeOptions, SystemRuntime};
use super::{acls, connect, registry, sasl, supported, tiering, tls};

/// Starts a node, and returns when it is ready.
pub(super) async fn run(
    options: NodeOptions,
    (seams, store): (Seams, Option<SharedStore>),
    mut bound: Vec<Bound>,
    (console, registry): (Option<Listening>, registry::Port),
    (connect, awaits_failback): (Option<connect::Prepared>, bool),
    sasl: sasl::Prepared,
    actors: Vec<Definition>,
) -> Result<Node, NodeError> {
    let started = seams.clock.monotonic();
    let request_log = options.request_log;
    let start = Start::prepare(options, seams, store, console.as_ref()).await?;
    let joined = start.join_mesh(&mut bound).await?;
    let membership = Membership::new(&joined.mesh);
    let plan = start.find_cluster(&joined).await?;
    let logs = start.open_logs().await?;
    let opened = start.open_quorum(plan, &logs, &joined).await?;
    let timers = open::timers(&start.config);
    let health = Arc::new(Health::new(&opened.quorum, &joined.mesh, &start.seams.clock, &timers));
    let first_users = sasl.first_users.clone();
    let tree = TreeArguments {
        config: start.config.clone(),
        cluster_id: opened.cluster_id,
        incarnation_id: start.incarnation_id,
        clock: start.seams.clock.clone(),
        rng: start.seams.rng.clone(),
        blocking: start.seams.blocking,
        logs,
        image: opened.image,
        quorum: opened.quorum,
        mesh: joined.mesh,
        cluster: joined.cluster,
        actors,
        health: health.clone(),
        routing: Arc::default(),
        stalls: start.stalls.clone(),
        failback: match awaits_failback && start.config.roles.broker {
            true => FailbackWait::begin(&start.stalls),
            false => FailbackWait::default(),
        },
        scrub_progress: Arc::new(odeon_kernel::View::new(Default::default())),
        tiering: start.tiering.clone(),
        bound,
        console,
        tls: start.tls.clone(),
        request_log,
        sasl,
        authorization: start.authorization.clone(),
        system: start.system.handle.clone(),
    };
    let node = Box::pin(start.start_actors(tree, connect, membership)).await?;
    node.record_directories().await;
    let node = Box::pin(node.serve_registry(registry)).await?;
    sasl::report_first_users(&first_users, &node.handle.image.get());
    tracing::info!(
        node_id = node.handle.node_id,
        cluster_id = &*node.handle.cluster_id,
        elapsed_ms = (node.handle.clock.monotonic() - started).as_millis(),
        "node is ready"
    );
    // Nothing may be awaited after this: a stop signal cancels the start, which is an unclean shutdown.
    health.set_started();
    Ok(node)
}

/// What the phases share.
struct Start {
    /// Identifies this run of the node, both in the cluster and in the mesh.
    incarnation_id: Uuid,
    system: SystemRuntime,
    tiering: Option<RemoteStorage>,
    tls: Arc<TlsListeners>,
    stalls: odeon_kernel::Stalls,
    stored: Stored,
    console: Option<StartingConsole>,
    startup: Startup,
    authorization: acls::Authorization,
    config: Arc<BrokerConfig>,
    source: MeshSource,
    seams: Seams,
}

impl Start {
    /// Loads what the settings refer to, and finds out what the node has stored without changing it.
    async fn prepare(
        options: NodeOptions,
        seams: Seams,
        store: Option<SharedStore>,
        console: Option<&Listening>,
    ) -> Result<Self, NodeError> {
        supported::warn_of_ignored(&options.config);
        let authorization = acls::Authorization::new(&options, &seams.clock)?;
        let config = Arc::new(options.config);
        let startup = Startup::new(&seams.clock);
        let console = console.map(|console| startup.serve(console));
        let (settings, disk) = (config.clone(), seams.disk.clone());
        let inspect = move || directories::inspect(&settings, &disk);
        let stored = seams.blocking.run(inspect).await?;
        Ok(Self {
            tls: tls::load(&config, &seams.clock, &authorization.audit, seams.blocking).await?,
            tiering: tiering::open(&config, store, &stored, &seams.clock, &seams.rng).await?,
            system: SystemRuntime::start(seams.system.clone())?,
            incarnation_id: Uuid::from_random(seams.rng.bytes16()),
            stalls: odeon_kernel::Stalls::new(seams.clock.clone()),
            stored,
            console,
            startup,
            authorization,
            config,
            source: options.mesh,
            seams,
        })
    }

    async fn join_mesh(&self, bound: &mut [Bound]) -> Result<Joined, NodeError> {
        let entry = mesh::Entry {
            config: &self.config,
            incarnation_id: self.incarnation_id,
            clock: &self.seams.clock,
            disk: &self.seams.disk,
            system: &self.system.handle,
            tls: &self.tls,
            stalls: &self.stalls,
            bound,
        };
        mesh::join(self.source.clone(), entry).await
    }

    /// Waits until the node knows its cluster. Only then may its directories be changed.
    async fn find_cluster(&self, joined: &Joined) -> Result<Plan, NodeError> {
        let is_member = self.stored.state == State::Member;
        if let Some(mesh) = &joined.cluster {
            // A node without a metadata log accepts any peer, so that the search can report a wrong cluster.
            let cluster_id = self.stored.cluster_id.as_deref().filter(|_| is_member);
            mesh.set_cluster_id(cluster_id.unwrap_or_default());
        }
        let search = Search {
            config: &self.config,
            stored: &self.stored,
            source: &self.source,
            joined,
            startup: &self.startup,
            clock: &self.seams.clock,
            blocking: self.seams.blocking,
        };
        let plan = search.run().await?;
        if self.stored.state != State::New {
            let (config, stored) = (self.config.clone(), self.stored.clone());
            let Seams { disk, rng, .. } = self.seams.clone();
            let repair = move || directories::repair(&config, &stored, &disk, &rng);
            self.seams.blocking.run(repair).await?;
        }
        if is_member {
            bootstrap::announce_loading(&MeshPeers(joined.mesh.clone()));
        }
        Ok(plan)
    }

    async fn open_logs(&self) -> Result<Arc<LogManager>, NodeError> {
        self.startup.working("loading the partition logs");
        let config = self.config.clone();
        let seams = self.seams.clone();
        let open = move || open::logs(seams.blocking, &config, &seams.disk, seams.clock, seams.rng);
        self.seams.blocking.run(open).await
    }

    async fn open_quorum(
        &self,
        plan: Plan,
        logs: &Arc<LogManager>,
        joined: &Joined,
    ) -> Result<Opened, NodeError> {
        let node_id = self.config.node_id;
        let parts = open::QuorumParts {
            config: self.config.clone(),
            disk: self.seams.disk.clone(),
            clock: self.seams.clock.clone(),
            rng: self.seams.rng.clone(),
            blocking: self.seams.blocking,
            logs: logs.clone(),
            mesh: joined.mesh.clone(),
            plan,
            startup: self.startup.clone(),
            observer: self.authorization.observer(node_id, self.incarnation_id),
        };
        let opened = open::quorum_on(&self.system.handle, parts).await?;
        open::check_standalone(&self.source, &opened.quorum, node_id)?;
        if let Some(cluster) = &joined.cluster {
            cluster.set_cluster_id(&opened.cluster_id);
        }
        Ok(opened)
    }

    /// Starts the supervision tree, and waits until the node serves.
    async fn start_actors(
        self,
        tree: TreeArguments,
        connect: Option<connect::Prepared>,
        membership: Membership,
    ) -> Result<Node, NodeError> {
        let health = tree.health.clone();
        let cluster = tree.cluster.clone();
        let node_alive = watch::Sender::new(());
        let running = tree::start_tree(tree, connect, node_alive.subscribe()).await?;
        if let Some(console) = self.console {
            console.stop().await;
        }
        let Seams { disk, rng, .. } = self.seams;
        let system = &self.system.handle;
        let monitors = monitors(&self.source, cluster, health.clone(), &running, &disk, system);
        let mut node = Node {
            handle: running.handle,
            gateway: running.gateway,
            metrics: running.metrics,
            application: running.application,
            root: running.root,
            listeners: running.listeners,
            console: running.console,
            data_dirs: self.config.log_dirs.iter().map(PathBuf::from).collect(),
            status: running.status,
            stopping: running.stopping,
            connect: running.connect,
            registry: running.registry,
            node_alive,
            membership,
            monitors,
            disk,
            rng,
            system: self.system,
        };
        let ready = async {
            node.until_ready(&health).await?;
            tls::apply_stored(&node.gateway).await
        };
        if let Err(error) = ready.await {
            // An orderly stop keeps the directories that were closed cleanly before in that state.
            Box::pin(node.abandon()).await;
            return Err(error);
        }
        Ok(node)
    }
}

/// Starts the probes of the disks, and the tasks that a node with peers needs.
fn monitors(
    source: &MeshSource,
    cluster: Option<ClusterMesh>,
    health: Arc<Health>,
    tree: &RunningTree,
    disk: &SharedDisk,
    system: &tokio::runtime::Handle,
) -> Vec<TaskGuard<()>> {
    let has_peers = !matches!(source, MeshSource::Alone);
    let watchdogs = super::disk_watchdog::start(
        &tree.handle,
        disk,
        has_peers.then_some(&health.hung_dirs),
        &health.probed_dirs,
        system,
    );
    if !has_peers {
        return watchdogs;
    }
    let reporter = TaskGuard::spawn(health.clone().report(tree.status.clone()));
    let node = &tree.handle;
    let joining = super::health::joining::monitor(
        node.quorum.clone(),
        node.stalls.clone(),
        node.clock.clone(),
    );
    let locator = cluster.map(|mesh| Locator {
        config: tree.handle.config.clone(),
        mesh,
        quorum: tree.handle.quorum.clone(),
        health,
        clock: tree.handle.clock.clone(),
    });
    let locator = locator.map(|locator| TaskGuard::spawn(locator.run()));
    locator.into_iter().chain([reporter, TaskGuard::spawn(joining)]).chain(watchdogs).collect()
}

impl Node {
    /// Records the directories of a node whose metadata log has entries, for the next start to check.
    async fn record_directories(&self) {
        let (config, disk) = (self.handle.config.clone(), self.disk.clone());
        let record = move || directories::record(&config, &disk);
        self.handle.blocking.run(record).await;
    }

    async fn until_ready(&mut self, health: &Health) -> Result<(), NodeError> {
        let (mut status, mut image) = (self.status.clone(), self.handle.image.clone());
        let own = self.handle.node_id;
        let is_broker = self.handle.config.roles.broker;
        let limit_ms = self.handle.config.initial_broker_registration_timeout_ms;
        let limit = match u64::try_from(limit_ms) {
            Ok(limit_ms) if is_broker => Duration::from_millis(limit_ms),
            // A controller waits indefinitely, because the other voters may be started by hand.
            _ => NEVER,
        };
        let ready = async {
            if !is_broker {
                // A controller is ready once it has applied a metadata entry, as leader or follower.
                return image.wait_for(|image| image.position().index > 0).await.map(drop);
            }
            let epoch = status.wait_for(|status| status.unfenced).await?.broker_epoch;
            // The controller may be on another node, so this node's image can show the unfencing later.
            let shown = |image: &MetadataImage| {
                let broker = image.broker(own);
                broker.is_some_and(|broker| broker.epoch >= epoch && !broker.fenced)
            };
            image.wait_for(shown).await.map(drop)
        };
        let mut failure = self.handle.quorum.failed();
        let failed = async { failure.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            biased;
            Some(reason) = failed => Err(NodeError::Failed(reason)),
            exit = self.root.ended() => Err(NodeError::Failed(match exit {
                RootExit::Failed(reason) => reason,
                RootExit::Stopped => "the supervision tree was stopped".to_owned(),
            })),
            // The views close only when the quorum or the tree ends, and those report the reason.
            Ok(()) = ready => Ok(()),
            error = give_up(&self.handle, health, &self.status, limit) => Err(error),
        }
    }
}

/// Completes when waiting cannot help, or after `limit`. The time starts again while the metadata log is waiting for
/// disk space.
async fn give_up(
    node: &NodeHandle,
    health: &Health,
    status: &Watch<BrokerStatus>,
    limit: Duration,
) -> NodeError {
    let mut left = limit;
    while !left.is_zero() {
        let step = left.min(Duration::from_secs(1));
        node.clock.sleep(step).await;
        if let Some(error) = health.fatal(&status.get(), &node.image.get()) {
            return error;
        }
        left = if node.quorum.is_out_of_space() { limit } else { left - step };
    }
    health.timed_out(&status.get(), limit)
}
