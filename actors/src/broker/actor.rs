//! The BrokerActor's shell: it starts the broker's background tasks, and starts and stops replicas.
//!
//! It acts only on images that contain this process's registration.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use odeon_kernel::supervisor::{AddChildError, SupervisorHandle};
use odeon_kernel::{
    Blocking, Rng, SharedClock, Stall, Stalls, TaskGuard, View, Watch, locks, watch,
};
use odeon_log::{LogError, LogManager};
use odeon_mesh::Mesh;
use odeon_metadata::{BrokerImage, Endpoint, MetadataDelta, MetadataImage};
use odeon_model::config::{BrokerConfig, ConfigMap, TopicConfig};
use odeon_model::{BrokerEpoch, NodeId, TopicId, TopicPartition, Uuid};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::reconcile::{Action, Which, actions, renewed};
use super::session::Session;
use super::{directories, handover, log_reports, suspension, transfer};
use crate::controller::{ControllerHandle, Refusal};
use crate::coordinators::Coordinators;
use crate::failback_wait::FailbackWait;
use crate::impaired_disks;
use crate::impaired_disks::probes::DiskReport;
use crate::partition::replication::fetcher::{self, Fetchers};
use crate::partition::replication::server::ReplicaServer;
use crate::partition::{IsrChanger, RoutingTable, Summaries};
use crate::quota::ReplicationQuotas;
use crate::settings::{broker_setting, topic_config};

/// How many partitions change their role concurrently. Each change waits for other actors or for a disk.
const CONCURRENT_ACTIONS: u64 = 32;
/// A node with little memory runs fewer of them, because each may start a thread with a stack of its own.
const MEMORY_PER_ACTION: u64 = 32 << 20;
/// The backoff after a replica failed to start.
const RETRY: Duration = Duration::from_secs(1);

mod hosting;
mod manifests;
mod strays;

/// Why a replica does not run.
#[derive(Debug, thiserror::Error)]
enum ReplicaError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Start(#[from] AddChildError),
    #[error("no replica fetcher is running for node {0}")]
    NoFetcher(NodeId),
    #[error("the topic is tiered, but this broker has no remote store")]
    NoStore,
    #[error("the partition's manifest is not loaded yet")]
    AwaitsManifest,
}

/// The state of a broker's session with the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerStatus {
    /// The epoch of the registration, -1 before the first.
    pub broker_epoch: BrokerEpoch,
    /// Whether the controller lets it serve.
    pub unfenced: bool,
    /// Whether its controlled shutdown is complete.
    pub may_stop: bool,
    /// Whether the controller has acted on a report that a disk hangs.
    pub disk_hung: bool,
    /// Why the controller last rejected the registration, until it accepts one.
    pub rejection: Option<Refusal>,
}

/// The actor. See [`super`].
#[derive(Debug)]
pub struct BrokerActor;

/// The actor's arguments, which are reused for each restart.
#[derive(Debug, Clone)]
pub struct BrokerArguments {
    /// The runtime for log I/O, so that a blocked disk does not stall heartbeats.
    pub data: tokio::runtime::Handle,
    /// This node.
    pub node_id: NodeId,
    /// The cluster it belongs to.
    pub cluster_id: Arc<str>,
    /// The id of this run of the process.
    pub incarnation_id: Uuid,
    /// Where clients reach it.
    pub endpoints: Vec<Endpoint>,
    /// The node's settings.
    pub config: Arc<BrokerConfig>,
    /// Whether the node waits for a failback. This actor ends the wait.
    pub failback: FailbackWait,
    /// The node's static settings as text.
    pub properties: Arc<ConfigMap>,
    /// The committed metadata.
    pub image: Watch<MetadataImage>,
    /// The links to the other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// The active controller.
    pub controller: ControllerHandle,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The remote store, if tiered storage is enabled.
    pub tiering: Option<crate::tiering::RemoteStorage>,
    /// The routing table, which this actor maintains.
    pub routing: Arc<RoutingTable>,
    /// The supervisor of leaders, followers and fetchers.
    pub replicas: SupervisorHandle,
    /// The rate limits for throttled replicas.
    pub quotas: ReplicationQuotas,
    /// The running replica fetchers.
    pub fetchers: Arc<Fetchers>,
    /// Sends the leaders' ISR changes to the controller.
    pub changer: IsrChanger,
    /// The node's lease counter, which makes each new lease fence the earlier ones.
    pub leases: Arc<AtomicU64>,
    /// Generates the ids of replication sessions.
    pub rng: Arc<Rng>,
    /// The coordinators, which start and stop with the leaders of their partitions.
    pub coordinators: Coordinators,
    /// Set to begin a controlled shutdown.
    pub stopping: Arc<watch::Sender<bool>>,
    /// Where the broker publishes its status.
    pub status: Arc<View<BrokerStatus>>,
    /// Where operations that keep failing are reported.
    pub stalls: Stalls,
    /// The pool for blocking I/O.
    pub blocking: Blocking,
    /// The node's clock.
    pub clock: SharedClock,
    /// The directories whose disk does not complete writes.
    pub hung_dirs: watch::Receiver<BTreeSet<PathBuf>>,
    /// The results of the probes of each log directory.
    pub disk_reports: watch::Receiver<BTreeMap<Uuid, DiskReport>>,
}

/// The actor's messages, which it sends to itself.
#[derive(Debug)]
pub enum BrokerMsg {
    /// Apply the latest image, and retry the actions that failed.
    Reconcile,
}

impl ractor::Message for BrokerMsg {}

/// A running broker actor.
#[derive(Debug)]
pub struct BrokerState {
    arguments: BrokerArguments,
    acted_on: View<MetadataImage>,
    summaries: Summaries,
    /// The logs that existed at the start, until they are checked for strays. A later one may belong to an import
    /// whose topic is not created yet.
    unchecked_logs: Option<Vec<odeon_log::Log>>,
    /// Replicas that could not be started.
    retries: Vec<Action>,
    /// Those of them that fail with an error.
    failing: Mutex<BTreeMap<TopicPartition, Stall>>,
    removing: strays::Removing,
    manifests: manifests::Manifests,
    /// The next attempt to start them.
    retrying: Option<TaskGuard<()>>,
    _watching: TaskGuard<()>,
    _suspension: TaskGuard<()>,
    _session: TaskGuard<()>,
    _directories: TaskGuard<()>,
    _log_reports: TaskGuard<()>,
    _loss_reports: TaskGuard<()>,
    _impaired_disks: TaskGuard<()>,
    _session_expiry: TaskGuard<()>,
}

#[ractor::async_trait]
impl Actor for BrokerActor {
    type Msg = BrokerMsg;
    type State = BrokerState;
    type Arguments = BrokerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<BrokerMsg>,
        arguments: BrokerArguments,
    ) -> Result<BrokerState, ActorProcessingErr> {
        let unchecked_logs = Some(arguments.logs.logs());
        let server = ReplicaServer::new(
            arguments.routing.clone(),
            arguments.image.clone(),
            arguments.quotas.leader.clone(),
            arguments.clock.clone(),
            arguments.blocking,
            arguments.data.clone(),
            arguments.config.replication.replica_selector_class.is_some(),
        );
        server.serve(&*arguments.mesh);
        let lag_max_ms = arguments.config.replication.lag_time_max_ms;
        let lag_max = Duration::from_millis(u64::try_from(lag_max_ms).unwrap_or(0));
        handover::serve(&arguments);
        transfer::serve(&arguments);
        let removing = strays::Removing::new(myself.clone());
        let (actor, manifests) = (myself.clone(), manifests::Manifests::new(myself.clone()));
        let reconcile = move || drop(actor.cast(BrokerMsg::Reconcile));
        let suspension = TaskGuard::spawn(suspension::monitor(arguments.clone(), reconcile));
        let mut image = arguments.image.clone();
        let watching = TaskGuard::spawn(async move {
            while myself.cast(BrokerMsg::Reconcile).is_ok() && image.changed().await.is_ok() {}
        });
        let session = TaskGuard::spawn(Session::new(arguments.clone()).run());
        let directories = TaskGuard::spawn(directories::report_directories(arguments.clone()));
        // A restart starts over: replicas that still run are found by their routes.
        let acted_on = View::new(MetadataImage::new(arguments.cluster_id.clone()));
        let log_reports = TaskGuard::spawn(log_reports::run(arguments.clone(), acted_on.watch()));
        Ok(BrokerState {
            _loss_reports: TaskGuard::spawn(handover::share(arguments.clone())),
            _impaired_disks: TaskGuard::spawn(transfer::leave_impaired_disks(arguments.clone())),
            summaries: Summaries::new(arguments.clock.clone()),
            arguments,
            acted_on,
            unchecked_logs,
            retries: Vec::new(),
            failing: Mutex::default(),
            removing,
            manifests,
            retrying: None,
            _watching: watching,
            _suspension: suspension,
            _session: session,
            _session_expiry: server.expire_sessions(lag_max),
            _directories: directories,
            _log_reports: log_reports,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<BrokerMsg>,
        BrokerMsg::Reconcile: BrokerMsg,
        state: &mut BrokerState,
    ) -> Result<(), ActorProcessingErr> {
        state.reconcile().await;
        // This replaces a retry that is already scheduled.
        state.retrying = (!state.retries.is_empty()).then(|| {
            let clock = state.arguments.clock.clone();
            TaskGuard::spawn(async move {
                clock.sleep(RETRY).await;
                let _ = myself.cast(BrokerMsg::Reconcile);
            })
        });
        Ok(())
    }
}

impl BrokerState {
    /// Brings the running replicas in line with the latest image.
    async fn reconcile(&mut self) {
        let image = self.arguments.image.get();
        if let Some(recovered_ms) = crate::controller::recovery_times(&image).into_iter().max() {
            self.arguments.logs.keep_restored(recovered_ms);
        }
        // Before our registration is applied, an epoch in the image may be our predecessor's.
        let registered = image
            .broker(self.arguments.node_id)
            .is_some_and(|broker| broker.incarnation_id == self.arguments.incarnation_id);
        if !registered {
            return;
        }
        if let Some(unchecked) = self.unchecked_logs.take() {
            self.remove_stale_routes().await;
            self.remove_strays(&image, unchecked).await;
        }
        self.finish_handovers(&image).await;
        let again = std::mem::take(&mut self.retries).into_iter();
        let again = again.filter_map(|action| renewed(action, &image)).collect();
        let desired = DesiredState::new(&image, &self.arguments);
        if self.arguments.failback.end_at_promotion(&self.acted_on.get(), &image) {
            for topic in image.topics() {
                self.configure(&desired, &topic.name, topic.id);
            }
        }
        let mut retries = self.act_on_all(&desired, again).await;
        let acted_on = self.acted_on.get();
        let new = actions(self.arguments.node_id, &acted_on, &image);
        self.log_offline_replicas(&new);
        // Deletions run first, because a new topic may have the name of a deleted one.
        let (deletions, others) =
            new.into_iter().partition(|action| matches!(action, Action::Delete(_)));
        for actions in [deletions, others] {
            retries.extend(self.act_on_all(&desired, actions).await);
        }
        let suspended =
            suspension::actions(self.arguments.node_id, &self.arguments.routing, &image);
        retries.extend(self.act_on_all(&desired, suspended).await);
        self.manifests.retain(&retries);
        self.retries = retries;
        self.forget_failed_starts();
        self.hand_off_failed_leaders();
        self.forget_offsets(&image);
        let joins = |broker: &BrokerImage| {
            let before = acted_on.broker(broker.id);
            let is_known =
                before.is_some_and(|before| before.is_active() && before.epoch == broker.epoch);
            broker.is_active() && !is_known
        };
        if image.brokers().any(|broker| joins(broker))
            || impaired_disks::have_changed(&acted_on, &image)
        {
            // Further replicas may join their ISRs now.
            let led = self.arguments.routing.all();
            led.iter().for_each(|route| route.leader.check_isr());
        }
        self.acted_on.publish_arc(image.clone());
        self.save_bookmarks(&image).await;
    }

    /// Removes the committed offsets of deleted topics, whether or not this broker had a replica of them.
    fn forget_offsets(&self, image: &MetadataImage) {
        let delta = MetadataDelta::between(&self.acted_on.get(), image);
        let gone = delta.deleted_topics.iter().map(|topic| &*topic.name);
        let gone: Vec<String> =
            gone.filter(|name| image.topic(name).is_none()).map(str::to_owned).collect();
        if !gone.is_empty() {
            self.arguments.coordinators.groups.topics_deleted(&gone);
        }
    }

    /// Removes the routes to replicas and fetchers that stopped with their supervisor, so that they are started again.
    async fn remove_stale_routes(&self) {
        let arguments = &self.arguments;
        let routing = &arguments.routing;
        let living = arguments.replicas.which_children(usize::MAX).await;
        let living: BTreeSet<Arc<str>> = match living {
            Ok((children, _)) => children.into_iter().map(|child| child.name).collect(),
            // The supervisor is restarting and has no children.
            Err(_) => BTreeSet::new(),
        };
        let followed = routing.followers().into_iter().map(|one| one.view);
        for view in routing.all().into_iter().map(|route| route.view).chain(followed) {
            let which = Which {
                topic: view.topic.clone(),
                topic_id: view.topic_id,
                partition: view.partition,
            };
            if !living.contains(&*which.name().to_string()) {
                self.stop(&which).await;
            }
        }
        arguments.fetchers.retain(|source| living.contains(&*fetcher::child_name(source)));
        arguments.coordinators.remove_stopped().await;
    }

    /// Logs each offline replica once, not with every retry.
    fn log_offline_replicas(&self, new: &[Action]) {
        for action in new {
            if let Action::Lead(which, partition) | Action::Follow(which, partition) = action
                && self.is_replica_offline(which, partition)
            {
                let partition = which.name();
                tracing::warn!(%partition, "partition is offline on this broker: its log directory failed, and the \
                     replica cannot safely be recreated");
            }
        }
    }

    /// Runs actions concurrently, at most one for each partition. Returns those to retry.
    async fn act_on_all(&self, desired: &DesiredState<'_>, actions: Vec<Action>) -> Vec<Action> {
        self.start_fetchers(&actions).await;
        let affordable = crate::settings::usable_memory_bytes() / MEMORY_PER_ACTION;
        stream::iter(actions)
            .map(|action| self.act(desired, action))
            .buffer_unordered(affordable.clamp(2, CONCURRENT_ACTIONS) as usize)
            .filter_map(std::future::ready)
            .collect()
            .await
    }

    /// Runs an action, and returns it if it has to be retried.
    async fn act(&self, desired: &DesiredState<'_>, action: Action) -> Option<Action> {
        let (node, suspension) = (self.arguments.node_id, self.arguments.routing.suspension());
        match &action {
            Action::Lead(which, partition) | Action::Follow(which, partition)
                if suspension.as_ref().is_some_and(|one| one.covers(node, partition)) =>
            {
                self.stop(which).await;
                return Some(action);
            }
            Action::Lead(which, partition) | Action::Follow(which, partition)
                if self.is_replica_offline(which, partition)
                    || self.lacks_memory_for(desired, which) =>
            {
                return Some(action);
            }
            Action::Lead(which, partition) => match self.lead(desired, which, partition).await {
                Ok(()) => {}
                Err(ReplicaError::AwaitsManifest) => return Some(action),
                Err(error) => {
                    self.note_failed_start(which, "the leader", &error);
                    return Some(action);
                }
            },
            Action::Follow(which, partition) => {
                if let Err(error) = self.follow(desired, which, partition).await {
                    self.note_failed_start(which, "a follower", &error);
                    return Some(action);
                }
            }
            Action::SetReplicas(which, partition) => {
                let routing = &self.arguments.routing;
                if let Some(route) = routing.get(which.topic_id, which.partition) {
                    route.leader.set_replicas(partition.clone());
                }
            }
            Action::Configure { topic, topic_id } => self.configure(desired, topic, *topic_id),
            Action::Delete(which) => self.remove(desired.image, which, false).await,
            Action::SetAside(which) => self.remove(desired.image, which, true).await,
        }
        None
    }

    fn configure(&self, desired: &DesiredState<'_>, topic: &Arc<str>, topic_id: TopicId) {
        let arguments = &self.arguments;
        let config = desired.config(topic, topic_id);
        let expiration_ms = desired.producer_id_expiration_ms;
        arguments.coordinators.configure(topic, &config);
        let Some(found) = desired.image.topic_by_id(topic_id) else {
            return;
        };
        for partition in found.partitions.keys() {
            let known = arguments.routing.view(topic_id, *partition);
            if let Some(view) = known {
                view.throttle(arguments.node_id, &config);
            }
            if let Some(route) = arguments.routing.get(topic_id, *partition) {
                route.leader.configure(config.clone(), expiration_ms);
            } else if let Some(known) = arguments.routing.follower(topic_id, *partition) {
                known.follower.configure(config.clone(), expiration_ms);
            }
        }
    }
}

/// The target of one reconciliation: a metadata image and the settings resolved from it.
struct DesiredState<'a> {
    image: &'a MetadataImage,
    /// `producer.id.expiration.ms`, which may change while the broker runs.
    producer_id_expiration_ms: i64,
    arguments: &'a BrokerArguments,
    /// Each topic's settings, resolved once and shared by its replicas.
    configs: Mutex<HashMap<TopicId, Arc<TopicConfig>>>,
}

impl<'a> DesiredState<'a> {
    fn new(image: &'a MetadataImage, arguments: &'a BrokerArguments) -> Self {
        let (node, statics) = (arguments.node_id, &arguments.properties);
        let expiration = broker_setting(image, node, statics, "producer.id.expiration.ms");
        Self {
            image,
            producer_id_expiration_ms: expiration
                .and_then(|text| text.parse().ok())
                .unwrap_or(arguments.config.logs.producer_id_expiration_ms),
            arguments,
            configs: Mutex::default(),
        }
    }

    fn config(&self, topic: &str, topic_id: TopicId) -> Arc<TopicConfig> {
        let (node, statics) = (self.arguments.node_id, &self.arguments.properties);
        let mut configs = locks::lock(&self.configs);
        let config = configs.entry(topic_id).or_insert_with(|| {
            let config = topic_config(self.image, node, statics, topic);
            Arc::new(self.arguments.failback.restrict(self.image, topic, config))
        });
        config.clone()
    }
}
