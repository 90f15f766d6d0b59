//! What a node opens before any actor runs: sockets, log directories, the quorum.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use odeon_actors::controller::{ImageObserver, ImageStateMachine};
use odeon_gateway::Listening;
use odeon_kernel::system::descriptor_limit;
use odeon_kernel::{Blocking, Rng, SharedClock, SharedDisk, Watch, watch};
use odeon_log::{LogConfig, LogManager, ManagerConfig};
use odeon_mesh::Mesh;
use odeon_metadata::MetadataImage;
use odeon_model::Uuid;
use odeon_model::config::{BrokerConfig, Listener};
use odeon_quorum::bootstrap::{self, Applicant, Founding};
use odeon_quorum::{MeshPeers, Peers, Quorum, QuorumConfig, StartError, Timers};

use super::address::own_endpoint;
use super::directories::metadata_log;
use super::find::Plan;
use super::health::Startup;
use super::{MeshSource, NodeError};

/// The most log files that are kept open. Each takes over a kilobyte of kernel memory.
const OPEN_FILES: usize = 100_000;

/// A log with this much to recover is served before its sync, which takes a disk about a tenth of a second.
const SYNC_LATER_BYTES: u64 = 32 << 20;

/// Simulations write little, and their journals must fill up too.
const SIMULATED_JOURNAL_BYTES: u64 = 32 << 10;

/// A listener and its socket.
#[derive(Debug, Clone)]
pub(super) struct Bound {
    pub(super) listener: Listener,
    pub(super) listening: Listening,
}

/// The listeners that clients use. The controllers' listener is bound with the mesh.
pub(super) fn client_listeners(config: &BrokerConfig) -> impl Iterator<Item = &Listener> {
    let network = &config.network;
    let listeners = network.listeners.iter();
    listeners.filter(|listener| !network.controller_listener_names.contains(&listener.name))
}

/// Binds every listener, including the controller's, so that a port in use is detected before any file is opened.
pub(super) async fn bind(config: &BrokerConfig) -> Result<Vec<Bound>, NodeError> {
    let mut bound = Vec::new();
    for listener in &config.network.listeners {
        let listening = bind_one(&listener.name, &listener.host, listener.port).await?;
        let options = odeon_actors::settings::listen_options(&config.properties);
        options.apply(&listening.socket()).map_err(|source| NodeError::Listen {
            address: listening.address().to_string(),
            listener: listener.name.clone(),
            source,
        })?;
        bound.push(Bound { listener: listener.clone(), listening });
    }
    Ok(bound)
}

pub(super) async fn bind_one(name: &str, host: &str, port: u16) -> Result<Listening, NodeError> {
    Listening::bind(host, port).await.map_err(|source| NodeError::Listen {
        address: format!("{host}:{port}"),
        listener: name.to_owned(),
        source,
    })
}

/// Returns the maximum size of each log directory's journal.
fn journal_bytes(config: &BrokerConfig, disk: &SharedDisk, is_real: bool) -> u64 {
    let configured = odeon_actors::settings::journal_bytes(&config.properties);
    match (disk.needs_reserve(), is_real) {
        // No later process reads this disk.
        (false, _) => 0,
        (true, true) => configured,
        (true, false) => configured.min(SIMULATED_JOURNAL_BYTES),
    }
}

/// Opens and loads the log directories. Blocks; `blocking` determines whether recovery may use several threads.
pub(super) fn logs(
    blocking: Blocking,
    config: &BrokerConfig,
    disk: &SharedDisk,
    clock: SharedClock,
    rng: Arc<Rng>,
) -> Result<Arc<LogManager>, NodeError> {
    let dirs: Vec<PathBuf> = config.log_dirs.iter().map(PathBuf::from).collect();
    // A simulation has one thread, and little to recover.
    let is_real = matches!(blocking, Blocking::Pool);
    let threads = usize::try_from(config.logs.num_recovery_threads_per_data_dir);
    let manager = LogManager::open(
        ManagerConfig {
            dirs,
            node_id: config.node_id,
            cluster_id: None,
            defaults: LogConfig::default(),
            // The other half is for connections and briefly opened files.
            max_open_files: (descriptor_limit() / 2).min(OPEN_FILES),
            recovery_threads: if is_real { threads.unwrap_or(1) } else { 1 },
            sync_later_bytes: if is_real { SYNC_LATER_BYTES } else { 0 },
            journal_bytes: journal_bytes(config, disk, is_real),
        },
        disk.clone(),
        clock,
        rng,
    )?;
    let loaded = manager.load_all()?;
    for (partition, error) in &loaded.failed {
        tracing::error!(%partition, %error, "failed to load a partition's log; this replica is offline");
    }
    for (partition, report) in &loaded.recovered {
        // After a crash, tens of thousands of logs may be recovered, so only those that lost bytes are logged.
        if report.cut_bytes > 0 || report.lost_synced {
            tracing::info!(%partition, ?report, "recovered a partition's log");
        }
    }
    tracing::info!(
        logs = loaded.loaded,
        recovered = loaded.recovered.len(),
        journaled = loaded.journaled,
        unclean_dirs = loaded.unclean_dirs,
        "loaded the partition logs"
    );
    Ok(Arc::new(manager))
}

/// The arguments for opening the quorum.
pub(super) struct QuorumParts {
    pub(super) config: Arc<BrokerConfig>,
    pub(super) disk: SharedDisk,
    pub(super) clock: SharedClock,
    pub(super) rng: Arc<Rng>,
    pub(super) blocking: Blocking,
    pub(super) logs: Arc<LogManager>,
    pub(super) mesh: Arc<dyn Mesh>,
    pub(super) plan: Plan,
    pub(super) startup: Startup,
    pub(super) observer: Option<ImageObserver>,
}

/// The result of opening the quorum.
pub(super) struct Opened {
    pub(super) cluster_id: Arc<str>,
    pub(super) quorum: Quorum,
    pub(super) image: Watch<MetadataImage>,
}

/// Opens the quorum on the runtime that will run its tasks.
pub(super) async fn quorum_on(
    runtime: &tokio::runtime::Handle,
    parts: QuorumParts,
) -> Result<Opened, NodeError> {
    let opened = runtime.spawn(quorum(parts)).await;
    opened.map_err(|error| NodeError::Failed(error.to_string()))?
}

/// Fails if a standalone node's metadata log names other voters, which it could never reach.
pub(super) fn check_standalone(
    mesh: &MeshSource,
    quorum: &Quorum,
    own: i32,
) -> Result<(), NodeError> {
    let voters = quorum.status().voters.into_iter();
    let voters = voters.map(|voter| voter.node_id);
    let others: Vec<_> = voters.filter(|one| *one != own).collect();
    if others.is_empty() || !matches!(mesh, MeshSource::Alone) {
        return Ok(());
    }
    Err(NodeError::Unsupported(format!(
        "this data belongs to node {own} of a cluster with the other voters {others:?}; it \
             cannot run standalone"
    )))
}

/// Returns the id of the directory that holds the metadata log, and whether it is separate from the log directories.
async fn metadata_directory(parts: &QuorumParts) -> Result<(Uuid, bool), NodeError> {
    let path = PathBuf::from(&parts.config.metadata_log_dir);
    if let Some(listed) = parts.logs.directories().find(|dir| dir.path() == path) {
        // A voter must not start without the directory that stores its votes, or it could vote twice.
        return match listed.offline_reason() {
            None => Ok((listed.id(), false)),
            Some(reason) => Err(NodeError::Failed(reason)),
        };
    }
    let (disk, rng, node_id) = (parts.disk.clone(), parts.rng.clone(), parts.config.node_id);
    let cluster_id = parts.logs.cluster_id();
    let claim =
        move || odeon_log::claim_directory(&disk, &rng, node_id, cluster_id.as_deref(), &path);
    Ok((parts.blocking.run(claim).await?, true))
}

/// Returns the quorum's timeouts. They allow for busy disks and networks: a vote needs its response within three
/// quarters of `election_min`, and an append within three quarters of `heartbeat`. A leader whose process is confirmed
/// to have exited is still replaced immediately.
pub(super) fn timers(config: &BrokerConfig) -> Timers {
    let election_min = odeon_actors::settings::election_timeout(config.quorum.election_timeout_ms);
    Timers {
        heartbeat: election_min / 3,
        election_min,
        election_max: election_min * 5 / 3,
        ..Timers::default()
    }
}

/// Joins the cluster that was found, or waits for the other voters to join or bootstrap one.
async fn agree(parts: &QuorumParts, directory_id: Uuid) -> Result<Founding, NodeError> {
    let Plan { cluster_id, exists, voters } = parts.plan.clone();
    if let Some(cluster_id) = cluster_id.clone().filter(|_| exists) {
        let voters = Vec::new();
        return Ok(Founding { cluster_id, voters });
    }
    let (missing, mut changes) = watch::channel(Vec::new());
    let agreed = bootstrap::agree(Applicant {
        node_id: parts.config.node_id,
        directory_id,
        cluster_id,
        voters: voters.clone(),
        dir: metadata_log(&parts.config),
        disk: parts.disk.clone(),
        clock: parts.clock.clone(),
        rng: parts.rng.clone(),
        peers: Arc::new(MeshPeers(parts.mesh.clone())),
        blocking: parts.blocking,
        missing,
    });
    let mut agreed = std::pin::pin!(agreed);
    loop {
        tokio::select! {
            biased;
            founding = &mut agreed => return founding.map_err(with_advice),
            Ok(()) = changes.changed() => {
                let missing = changes.borrow_and_update().clone();
                parts.startup.waiting(waiting_for(&voters, &missing));
            }
        }
    }
}

fn with_advice(error: StartError) -> NodeError {
    NodeError::Quorum(match error {
        StartError::Foreign(why) => StartError::Foreign(format!(
            "{why}. Check odeon.cluster.id, --data (log.dirs) and --cluster (controller.quorum.voters)"
        )),
        other => other,
    })
}

fn waiting_for(voters: &[(i32, String)], missing: &[i32]) -> String {
    let missing = voters.iter().filter(|(id, _)| missing.contains(id));
    let missing: Vec<_> = missing.map(|(id, address)| format!("{id}@{address}")).collect();
    match missing.is_empty() {
        true => "waiting for the voter with the lowest id to bootstrap the cluster".to_owned(),
        false if voters.len() == 1 => format!(
            "waiting for the quorum voters {}. If that node is running, give both nodes the same \
             odeon.cluster.secret: a single node may accept no others without one",
            missing[0]
        ),
        false => format!(
            "waiting for the quorum voters {}. This node joins a cluster as soon as one of them has one; a new \
             cluster needs all of them",
            missing.join(", ")
        ),
    }
}

/// Joins or bootstraps the cluster, assigns the log directories to it, and starts the Raft replica.
async fn quorum(parts: QuorumParts) -> Result<Opened, NodeError> {
    let config = &parts.config;
    let metadata_dir = Path::new(&config.metadata_log_dir);
    let (directory_id, is_apart) = metadata_directory(&parts).await?;
    let dir = metadata_log(config);
    let peers = Arc::new(MeshPeers(parts.mesh.clone()));
    for (node, address) in &parts.plan.voters {
        peers.learn(*node, address);
    }
    let founding = agree(&parts, directory_id).await?;
    parts.startup.working("opening the metadata log");
    let cluster_id: Arc<str> = founding.cluster_id.as_str().into();
    let (logs, joined) = (parts.logs.clone(), cluster_id.clone());
    let (disk, apart) = (parts.disk.clone(), is_apart.then(|| metadata_dir.to_owned()));
    let join = move || {
        logs.join_cluster(&joined)?;
        apart.map_or(Ok(()), |dir| odeon_log::join_directory(&disk, &dir, &joined))
    };
    parts.blocking.run(join).await?;
    super::permissions::restrict_metadata(&parts.disk, &dir, parts.blocking).await?;
    let (machine, image) = ImageStateMachine::new(cluster_id.clone());
    let mut quorum = QuorumConfig::new(
        config.node_id,
        directory_id,
        founding.cluster_id,
        founding.voters,
        dir,
        parts.disk.clone(),
        parts.clock.clone(),
        peers,
        Box::new(machine.observed_by(parts.observer)),
    );
    quorum.blocking = parts.blocking;
    quorum.timers = timers(config);
    quorum.contacts = parts.plan.voters.iter().map(|(id, _)| *id).collect();
    quorum.endpoint = own_endpoint(config);
    quorum.auto_join = config.quorum.auto_join;
    quorum.limits.snapshot_bytes = u64::try_from(config.quorum.max_record_bytes_between_snapshots)
        .unwrap_or(quorum.limits.snapshot_bytes);
    let quorum = Quorum::start(quorum).await?;
    Ok(Opened { cluster_id, quorum, image })
}
