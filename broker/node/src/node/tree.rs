//! Builds the supervision tree of a node: `Ground`, `Roles` and `Edge`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::balancer::Balancer;
use odeon_actors::broker::{BrokerActor, BrokerArguments, BrokerStatus};
use odeon_actors::cleaner::{Cleaner, CleanerArguments};
use odeon_actors::controller::{
    self, ClusterController, ControllerArguments, ControllerHandle, ControllerLink,
};
use odeon_actors::coordinators::Coordinators;
use odeon_actors::failback_wait::FailbackWait;
use odeon_actors::limits::Limits;
use odeon_actors::mover::{Mover, MoverArguments};
use odeon_actors::node::{NodeHandle, NodeParts};
use odeon_actors::partition::{IsrChanger, RoutingTable};
use odeon_actors::peer_links::PeerLinks;
use odeon_actors::producer_ids::ProducerIds;
use odeon_actors::quorum_guard;
use odeon_actors::quota::{BrokerQuota, ReplicationQuotas};
use odeon_actors::storage::{Storage, StorageArguments};
use odeon_actors::tiering::{OffsetArchiver, RemoteStorage};
use odeon_console::{Console, ConsoleArguments, Metrics, NodeAgent, Sources};
use odeon_gateway::connection::ConnectionLimits;
use odeon_gateway::http::HttpAccess;
use odeon_gateway::listener::ListenerArguments;
use odeon_gateway::login::Logins;
use odeon_gateway::metrics::RequestMetrics;
use odeon_gateway::quotas::ClientQuotas;
use odeon_gateway::session::{FetchSessions, PARTITIONS_MAX};
use odeon_gateway::telemetry::Telemetry;
use odeon_gateway::tls::TlsListeners;
use odeon_gateway::{GatewayState, Listener, ListenerConfig, Listening};
use odeon_kernel::supervisor::{
    Backoff, Child, ChildSpec, Restart, RootSupervisor, StopOrder, Strategy, Supervisor,
    SupervisorHandle, SupervisorOptions, spawn_counted,
};
use odeon_kernel::{Blocking, ByteBudget, Rng, SharedClock, Slot, Stalls, View, Watch, watch};
use odeon_log::LogManager;
use odeon_mesh::{ClusterMesh, Mesh};
use odeon_metadata::{Endpoint, MetadataImage};
use odeon_model::Uuid;
use odeon_model::config::BrokerConfig;
use odeon_quorum::Quorum;

use super::application::{Application, Definition};
use super::connect::{NodeWorker, Prepared};
use super::health::Health;
use super::mesh::MeshGuard;
use super::open::Bound;
use super::registry::NodeRegistry;
use super::{NodeError, acls};

mod coordinators;

/// Request bytes in flight on one connection; a larger frame is admitted alone.
const CONNECTION_BYTES: usize = 2 << 20;
/// Requests in flight on one connection.
const CONNECTION_REQUESTS: usize = 1_024;

/// What a tree is started with.
pub(super) struct TreeArguments {
    pub(super) config: Arc<BrokerConfig>,
    pub(super) cluster_id: Arc<str>,
    pub(super) incarnation_id: Uuid,
    pub(super) clock: SharedClock,
    pub(super) rng: Arc<Rng>,
    pub(super) blocking: Blocking,
    pub(super) logs: Arc<LogManager>,
    pub(super) image: Watch<MetadataImage>,
    pub(super) quorum: Quorum,
    pub(super) mesh: Arc<dyn Mesh>,
    pub(super) cluster: Option<ClusterMesh>,
    pub(super) actors: Vec<Definition>,
    pub(super) health: Arc<Health>,
    pub(super) routing: Arc<RoutingTable>,
    pub(super) stalls: Stalls,
    pub(super) failback: FailbackWait,
    pub(super) scrub_progress: Arc<View<odeon_actors::storage::ScrubProgress>>,
    pub(super) tiering: Option<RemoteStorage>,
    pub(super) bound: Vec<Bound>,
    pub(super) console: Option<Listening>,
    pub(super) tls: Arc<TlsListeners>,
    pub(super) request_log: bool,
    pub(super) sasl: super::sasl::Prepared,
    pub(super) authorization: acls::Authorization,
    pub(super) system: tokio::runtime::Handle,
}

/// A running supervision tree.
pub(super) struct RunningTree {
    pub(super) handle: NodeHandle,
    pub(super) gateway: Arc<GatewayState>,
    pub(super) metrics: Metrics,
    pub(super) application: Application,
    pub(super) root: RootSupervisor,
    pub(super) listeners: Vec<(String, SocketAddr)>,
    pub(super) console: Option<SocketAddr>,
    pub(super) connect: Option<NodeWorker>,
    pub(super) registry: NodeRegistry,
    pub(super) status: Watch<BrokerStatus>,
    pub(super) stopping: Arc<watch::Sender<bool>>,
}

pub(super) async fn start_tree(
    parts: TreeArguments,
    connect: Option<Prepared>,
    node_alive: watch::Receiver<()>,
) -> Result<RunningTree, NodeError> {
    let clock = &parts.clock;
    let new_handle = || SupervisorHandle::new(clock.clone());
    let coordinators = new_handle();
    let handle = node_handle(&parts, &coordinators);
    odeon_actors::balancer::serve(&handle);
    let gateway = Arc::new(gateway_state(&parts, handle.clone()));
    acls::load_after_catching_up(&gateway, node_alive.clone());
    let properties = &parts.config.properties;
    let quotas = ReplicationQuotas::new(parts.config.node_id, &parts.image, properties, clock);
    let options = |name: &str| handle.supervisor_options(name);
    let broker = broker_arguments(&parts, &handle, &quotas);
    let watch = broker.status.watch();
    let stopping = broker.stopping.clone();
    let roles = roles(&parts, &gateway, broker, coordinators, options("Roles"));
    let ground_options = options("Ground").intensity(3, Duration::from_secs(60));
    let ground = ground(&parts, &quotas, ground_options, &new_handle());
    // The console is a descendant of the root and needs its handle, so the handle is created before the root starts.
    let (root_handle, edge_handle) = (new_handle(), new_handle());
    let application = Application::new(&parts.actors, &gateway, &node_alive);
    let connect = connect.map(|prepared| NodeWorker::new(prepared, &gateway, node_alive.clone()));
    super::limits::monitor(&gateway, connect.as_ref().map(|one| one.worker.clone()), node_alive);
    odeon_actors::recovered_offsets::serve(&*gateway.node.mesh, gateway.node.routing.clone());
    let metrics =
        super::metrics::start(&gateway, connect.as_ref(), &edge_handle, &parts.health, &watch);
    let registry = NodeRegistry::new(&gateway);
    let edge = edge(
        &parts,
        (&gateway, metrics.clone()),
        (connect.clone(), registry.clone(), application.clone()),
        &root_handle,
        watch.clone(),
        options("Edge"),
        &edge_handle,
    );
    let node = options("Node").strategy(Strategy::RestForOne).intensity(3, Duration::from_secs(60));
    let root = Supervisor::start_root_as(root_handle, node, vec![ground, roles, edge])
        .await
        .map_err(|error| NodeError::Failed(error.to_string()))?;
    let address = |bound: &Bound| (bound.listener.name.clone(), bound.listening.address());
    Ok(RunningTree {
        handle,
        gateway,
        metrics,
        application,
        root,
        listeners: parts.bound.iter().map(address).collect(),
        console: parts.console.as_ref().map(Listening::address),
        connect,
        registry,
        status: watch,
        stopping,
    })
}

/// Creates the handles of the node's actors, before the actors run. `supervisor` will have the coordinators.
fn node_handle(parts: &TreeArguments, supervisor: &SupervisorHandle) -> NodeHandle {
    let link = ControllerLink {
        mesh: parts.mesh.clone(),
        role: parts.quorum.role(),
        image: parts.image.clone(),
        clock: parts.clock.clone(),
        rng: parts.rng.clone(),
    };
    let controller = ControllerHandle::new(Slot::new(parts.clock.clone()), link);
    controller::serve(&*parts.mesh, controller.slot().clone());
    let producer_ids: Arc<ProducerIds> = Arc::default();
    let limits = Limits { producers: parts.logs.producer_limit().clone(), ..Limits::default() };
    limits.configure(&parts.image.get(), parts.config.node_id, &parts.config.properties);
    let coordinating =
        coordinators::coordinators(parts, &controller, &producer_ids, &limits, supervisor);
    NodeHandle::new(NodeParts {
        node_id: parts.config.node_id,
        cluster_id: parts.cluster_id.clone(),
        incarnation_id: parts.incarnation_id,
        config: parts.config.clone(),
        properties: parts.config.properties.clone(),
        clock: parts.clock.clone(),
        blocking: parts.blocking,
        image: parts.image.clone(),
        routing: parts.routing.clone(),
        controller,
        groups: coordinating.groups,
        transactions: coordinating.transactions,
        logs: parts.logs.clone(),
        quorum: parts.quorum.clone(),
        mesh: parts.mesh.clone(),
        producer_ids,
        tiering: parts.tiering.clone(),
        actors: Arc::default(),
        limits,
        stalls: parts.stalls.clone(),
        failback: parts.failback.clone(),
        scrub_progress: parts.scrub_progress.watch(),
        balancer: Arc::new(View::new(Default::default())),
    })
}

fn gateway_state(parts: &TreeArguments, node: NodeHandle) -> GatewayState {
    let network = &parts.config.network;
    let slots = usize::try_from(network.max_incremental_fetch_session_cache_slots).unwrap_or(0);
    let bytes = odeon_actors::settings::request_bytes(network.queued_max_request_bytes);
    let telemetry_max_bytes = node.broker_number("telemetry.max.bytes");
    let telemetry_max_bytes = telemetry_max_bytes.and_then(|bytes| i32::try_from(bytes).ok());
    GatewayState {
        peer_links: PeerLinks::start(parts.mesh.clone(), parts.clock.clone()),
        registry: odeon_registry::Registry::new(node.clone()),
        shares: odeon_actors::share_partition::SharePartitions::new(node.share_context()),
        share_sessions: Default::default(),
        connect_url: Default::default(),
        user_actors: Default::default(),
        node,
        tls: parts.tls.clone(),
        authorizer: parts.authorization.authorizer.clone(),
        acls: parts.authorization.acls.clone(),
        audit: parts.authorization.audit.clone(),
        quotas: ClientQuotas::default(),
        metrics: RequestMetrics::default(),
        telemetry: Telemetry::new(telemetry_max_bytes.unwrap_or(0), parts.rng.clone()),
        logins: Logins::new(parts.sasl.logins.clone(), parts.clock.clone()),
        pace: std::sync::Mutex::default(),
        warnings: odeon_gateway::warnings::Warnings::default(),
        topic_creation: std::sync::Mutex::default(),
        large_requests: odeon_gateway::request_limits::LargeRequests::default(),
        fetch_sessions: FetchSessions::new(
            slots,
            PARTITIONS_MAX,
            Rng::from_seed(parts.rng.next_u64()),
        ),
        budget: ByteBudget::new(bytes),
        responses: odeon_gateway::response_budget::ResponseBudget::new(
            odeon_actors::settings::response_bytes(&parts.config.properties),
        ),
        offload: odeon_gateway::offload::Offload::default(),
        request_log: parts.request_log,
    }
}

fn broker_arguments(
    parts: &TreeArguments,
    node: &NodeHandle,
    quotas: &ReplicationQuotas,
) -> BrokerArguments {
    // A node that is not a broker has nothing to wait for.
    let is_broker = parts.config.roles.broker;
    let status = Arc::new(View::new(BrokerStatus {
        broker_epoch: -1,
        unfenced: !is_broker,
        may_stop: !is_broker,
        disk_hung: false,
        rejection: None,
    }));
    BrokerArguments {
        failback: parts.failback.clone(),
        data: tokio::runtime::Handle::current(),
        node_id: parts.config.node_id,
        cluster_id: parts.cluster_id.clone(),
        incarnation_id: parts.incarnation_id,
        endpoints: endpoints(parts),
        config: parts.config.clone(),
        properties: parts.config.properties.clone(),
        image: parts.image.clone(),
        mesh: parts.mesh.clone(),
        controller: node.controller.clone(),
        logs: parts.logs.clone(),
        routing: parts.routing.clone(),
        replicas: SupervisorHandle::new(parts.clock.clone()),
        fetchers: Arc::default(),
        tiering: parts.tiering.clone(),
        quotas: quotas.clone(),
        changer: IsrChanger::new(
            parts.config.node_id,
            node.controller.clone(),
            parts.image.clone(),
            parts.clock.clone(),
        ),
        hung_dirs: parts.health.hung_dirs.subscribe(),
        disk_reports: parts.health.probed_dirs.subscribe(),
        leases: Arc::default(),
        stalls: parts.stalls.clone(),
        rng: parts.rng.clone(),
        coordinators: Coordinators {
            groups: node.groups.clone(),
            transactions: node.transactions.clone(),
        },
        status,
        stopping: Arc::new(watch::Sender::new(false)),
        blocking: parts.blocking,
        clock: parts.clock.clone(),
    }
}

fn edge(
    parts: &TreeArguments,
    (gateway, metrics): (&Arc<GatewayState>, Metrics),
    (connect, registry, application): (Option<NodeWorker>, NodeRegistry, Application),
    root: &SupervisorHandle,
    status: Watch<BrokerStatus>,
    options: SupervisorOptions,
    handle: &SupervisorHandle,
) -> ChildSpec {
    let listener = |bound: &Bound| {
        let arguments = ListenerArguments {
            config: listener_config(gateway, bound),
            listening: bound.listening.clone(),
            gateway: gateway.clone(),
            status: status.clone(),
        };
        (bound.listener.name.clone(), arguments)
    };
    let arguments: Vec<_> = parts.bound.iter().map(listener).collect();
    let sources = sources(parts, gateway.clone(), metrics, root, status);
    let agent = NodeAgent::start(gateway, root.clone());
    let console = parts.console.as_ref().map(|listening| ConsoleArguments {
        agent,
        worker: connect.as_ref().map(|connect| connect.worker.clone()),
        socket: listening.socket(),
        sources,
        access: HttpAccess::new(gateway, listening.address()),
    });
    let (clock, gateway) = (parts.clock.clone(), gateway.clone());
    let refreshers = parts.sasl.refreshers.clone();
    Supervisor::child(handle, options.clone(), Restart::Permanent, move || {
        let backoff = || Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        let listeners = arguments.clone().into_iter().map(|(name, arguments)| {
            let name = format!("Gateway {name}");
            let slot = Slot::new(clock.clone());
            ChildSpec::actor(name, Restart::Permanent, &slot, move || (Listener, arguments.clone()))
                .backoff(backoff())
        });
        let console = console.clone().map(|arguments| {
            let slot = Slot::new(clock.clone());
            ChildSpec::actor("Console", Restart::Permanent, &slot, move || {
                (Console, arguments.clone())
            })
            .backoff(backoff())
        });
        let connect = connect.as_ref().map(|connect| connect.child_spec(&options));
        let refreshers = refreshers.iter().map(|one| one.child_spec(&gateway.node));
        let audit = acls::audit_writer(&gateway).into_iter();
        audit
            .chain(listeners)
            .chain(refreshers)
            .chain(super::tls::reloader(&gateway))
            .chain(console)
            .chain([registry.child_spec()])
            .chain(connect)
            .chain(application.child_spec(&options))
            .collect()
    })
}

/// What the console reports.
fn sources(
    parts: &TreeArguments,
    gateway: Arc<GatewayState>,
    metrics: Metrics,
    root: &SupervisorHandle,
    status: Watch<BrokerStatus>,
) -> Sources {
    let health = parts.health.clone();
    Sources {
        metrics,
        clients: Arc::new(move || gateway.telemetry.prometheus(gateway.node.clock.monotonic())),
        problem: Arc::new(move || health.problem(&status.get())),
        tree: root.clone(),
        may_kill: parts.config.developer_kill_actors,
    }
}

fn listener_config(gateway: &GatewayState, bound: &Bound) -> ListenerConfig {
    let config = &gateway.node.config;
    ListenerConfig {
        name: Arc::from(&*bound.listener.name),
        security_protocol: Arc::from(bound.listener.protocol.name()),
        connection: connection_limits(config),
        sasl: gateway.logins.listener(&bound.listener.name),
        tls: gateway.tls.listener(&bound.listener.name).cloned(),
    }
}

pub(super) fn connection_limits(config: &BrokerConfig) -> ConnectionLimits {
    let network = &config.network;
    let count = |setting: i64| usize::try_from(setting).unwrap_or(0);
    ConnectionLimits {
        frame_bytes: count(network.socket_request_max_bytes),
        in_flight_bytes: CONNECTION_BYTES,
        in_flight_requests: CONNECTION_REQUESTS,
        // A negative value disables the timeout.
        idle: u64::try_from(network.connections_max_idle_ms)
            .map_or(super::NEVER, Duration::from_millis),
    }
}

fn ground(
    parts: &TreeArguments,
    quotas: &ReplicationQuotas,
    options: SupervisorOptions,
    handle: &SupervisorHandle,
) -> ChildSpec {
    let millis = |setting: i64| Duration::from_millis(u64::try_from(setting).unwrap_or(1));
    let storage = StorageArguments {
        logs: parts.logs.clone(),
        metadata_dir: parts.config.metadata_log_dir.as_str().into(),
        routing: parts.routing.clone(),
        retention_interval: millis(parts.config.logs.retention_check_interval_ms),
        checkpoint_interval: millis(parts.config.logs.flush_offset_checkpoint_interval_ms),
        scrub_bytes: usize::try_from(parts.config.logs.scrub_bytes_per_second).unwrap_or(0),
        scrub_progress: parts.scrub_progress.clone(),
        blocking: parts.blocking,
        clock: parts.clock.clone(),
    };
    let mover = MoverArguments {
        logs: parts.logs.clone(),
        quota: quotas.directories.clone(),
        stalls: parts.stalls.clone(),
        blocking: parts.blocking,
        clock: parts.clock.clone(),
    };
    let cleaner = cleaner_arguments(parts);
    let quorum = parts.quorum.clone();
    let clock = parts.clock.clone();
    let mesh = parts.cluster.clone().map(|mesh| MeshGuard {
        mesh,
        config: parts.config.clone(),
        image: parts.image.clone(),
        quorum: parts.quorum.clone(),
    });
    Supervisor::child(handle, options, Restart::Permanent, move || {
        let (storage, mover, quorum) = (storage.clone(), mover.clone(), quorum.clone());
        let cleaner = cleaner.clone().map(|arguments| {
            let slot = Slot::new(clock.clone());
            ChildSpec::actor("Cleaner", Restart::Permanent, &slot, move || {
                (Cleaner, arguments.clone())
            })
        });
        let mesh = mesh.clone().map(|guard| ChildSpec::task("Mesh", move || guard.clone().run()));
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
        let storage =
            ChildSpec::actor("Storage", Restart::Permanent, &Slot::new(clock.clone()), move || {
                (Storage, storage.clone())
            });
        let mover =
            ChildSpec::actor("Mover", Restart::Permanent, &Slot::new(clock.clone()), move || {
                (Mover, mover.clone())
            });
        let quorum = ChildSpec::task("Quorum", move || quorum_guard::run(quorum.clone()));
        // Failures of storage and the quorum are permanent. Without a backoff, their restarts soon stop the node.
        let others = [storage, mover.backoff(backoff), quorum];
        let cleaner = cleaner.map(|cleaner| cleaner.backoff(backoff));
        mesh.into_iter().chain(others).chain(cleaner).collect()
    })
}

/// Returns the log cleaner's arguments, if this node runs one.
fn cleaner_arguments(parts: &TreeArguments) -> Option<CleanerArguments> {
    let (node_id, properties) = (parts.config.node_id, parts.config.properties.clone());
    let quota = BrokerQuota::new(
        "log.cleaner.io.max.bytes.per.second",
        node_id,
        parts.image.clone(),
        properties.clone(),
        parts.clock.clone(),
    );
    parts.config.logs.cleaner_enable.then(|| CleanerArguments {
        logs: parts.logs.clone(),
        quota: Arc::new(quota),
        stalls: parts.stalls.clone(),
        node_id,
        image: parts.image.clone(),
        properties,
        blocking: parts.blocking,
        clock: parts.clock.clone(),
    })
}

/// The arguments of a node's roles, which are kept for restarts.
struct Roles {
    broker: BrokerArguments,
    node: NodeHandle,
    controller: ControllerArguments,
    coordinators: SupervisorHandle,
    shares: SupervisorHandle,
    system: tokio::runtime::Handle,
}

/// Returns the supervisor of the node's roles.
fn roles(
    parts: &TreeArguments,
    gateway: &GatewayState,
    broker: BrokerArguments,
    coordinators: SupervisorHandle,
    options: SupervisorOptions,
) -> ChildSpec {
    let roles = Roles {
        broker,
        node: gateway.node.clone(),
        controller: ControllerArguments {
            quorum: parts.quorum.clone(),
            mesh: parts.mesh.clone(),
            controller: gateway.node.controller.clone(),
            image: parts.image.clone(),
            config: parts.config.clone(),
            clock: parts.clock.clone(),
            rng: parts.rng.clone(),
            first_users: parts.sasl.first_users.clone(),
        },
        coordinators,
        shares: gateway.shares.supervisor().clone(),
        system: parts.system.clone(),
    };
    let children = move || roles.children();
    let handle = SupervisorHandle::new(parts.clock.clone());
    Supervisor::child(&handle, options, Restart::Permanent, children)
}

impl Roles {
    /// The supervisors and actors of a node's roles.
    fn children(&self) -> Vec<ChildSpec> {
        let clock = &self.broker.clock;
        let many = |name: &str| {
            self.node
                .supervisor_options(name)
                .stop_order(StopOrder::Concurrent)
                .intensity(20, Duration::from_secs(60))
        };
        let controller = {
            let (system, arguments) = (self.system.clone(), self.controller.clone());
            let slot = self.node.controller.slot().clone();
            ChildSpec::new("ClusterController", Restart::Permanent, move |parent| {
                on(system.clone(), ClusterController, arguments.clone(), slot.clone(), parent)
            })
        };
        let (system, arguments) = (self.system.clone(), self.broker.clone());
        let slot = Slot::new(clock.clone());
        let broker = move || {
            let (system, arguments, slot) = (system.clone(), arguments.clone(), slot.clone());
            ChildSpec::new("BrokerActor", Restart::Permanent, move |parent| {
                on(system.clone(), BrokerActor, arguments.clone(), slot.clone(), parent)
            })
        };
        // The broker actor tracks its replicas and coordinators, so it restarts when their supervisors do.
        let hosts = self
            .node
            .supervisor_options("Broker")
            .strategy(Strategy::RestForOne)
            .intensity(5, Duration::from_secs(60));
        let handles = (self.broker.replicas.clone(), self.coordinators.clone());
        let (replicas, coordinators) = (many("Replicas"), many("Coordinators"));
        let node = self.node.clone();
        let shares = (self.shares.clone(), many("Shares"));
        let hosted = move || {
            let child = |handle, options: &SupervisorOptions| {
                Supervisor::child(handle, options.clone(), Restart::Permanent, Vec::new)
            };
            let mut children = vec![
                child(&handles.0, &replicas),
                child(&handles.1, &coordinators),
                child(&shares.0, &shares.1),
                broker(),
            ];
            children.extend(tiering(&node));
            children
        };
        let handle = SupervisorHandle::new(clock.clone());
        let broker = Supervisor::child(&handle, hosts, Restart::Permanent, hosted);
        let broker = self.node.config.roles.broker.then_some(broker);
        let balancer = [Balancer::child_spec(&self.node)];
        [controller].into_iter().chain(broker).chain(balancer).collect()
    }
}

/// Returns the supervisor of tiered storage, if the node has a store.
fn tiering(node: &NodeHandle) -> Option<ChildSpec> {
    let storage = node.tiering.clone()?;
    let context = node.tiering_context();
    let handle = SupervisorHandle::new(node.clock.clone());
    let options = node.supervisor_options("Tiering");
    let children = move || {
        let mut children = storage.children(&context);
        children.push(OffsetArchiver::child_spec(&context, storage.store()));
        children
    };
    Some(Supervisor::child(&handle, options, Restart::Permanent, children))
}

/// Starts an actor on another runtime than its supervisor's.
async fn on<A>(
    runtime: tokio::runtime::Handle,
    actor: A,
    arguments: A::Arguments,
    slot: Slot<A::Msg>,
    parent: ractor::ActorCell,
) -> Result<Child, odeon_kernel::supervisor::StartError>
where
    A: ractor::Actor,
{
    let started = runtime.spawn(spawn_counted(actor, arguments, parent)).await??;
    slot.publish(started.0.clone());
    Ok(started.into())
}

/// The advertised listeners, with the bound ports in place of port 0.
fn endpoints(parts: &TreeArguments) -> Vec<Endpoint> {
    let network = &parts.config.network;
    let advertised = network.advertised_listeners.iter();
    advertised
        .filter(|listener| !network.controller_listener_names.contains(&listener.name))
        .map(|listener| {
            let bound = parts.bound.iter().find(|bound| bound.listener.name == listener.name);
            let bound_port = bound.map_or(0, |bound| bound.listening.address().port());
            let port = if listener.port == 0 { bound_port } else { listener.port };
            let host = if listener.host.is_empty() {
                odeon_kernel::system::host_name()
            } else {
                listener.host.clone()
            };
            let security_protocol = listener.protocol.code();
            Endpoint { name: listener.name.clone(), host, port, security_protocol }
        })
        .collect()
}
