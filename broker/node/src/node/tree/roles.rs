//! The roles of a node: controller, broker, and what the broker hosts.

use std::time::Duration;

use odeon_actors::balancer::Balancer;
use odeon_actors::broker::{BrokerActor, BrokerArguments};
use odeon_actors::controller::{ClusterController, ControllerArguments};
use odeon_actors::node::NodeHandle;
use odeon_actors::tiering::OffsetArchiver;
use odeon_gateway::GatewayState;
use odeon_kernel::Slot;
use odeon_kernel::supervisor::{
    Child, ChildSpec, Restart, StopOrder, Strategy, Supervisor, SupervisorHandle,
    SupervisorOptions, spawn_counted,
};
use odeon_metadata::Endpoint;

use super::TreeArguments;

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
pub(super) fn roles(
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
pub(super) fn endpoints(parts: &TreeArguments) -> Vec<Endpoint> {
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
