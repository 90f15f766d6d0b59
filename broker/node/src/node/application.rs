//! The user's actors in a node's tree.
//!
//! ```text
//! spec.rs       the public description of an actor, and its ractor and actix adapters
//! host.rs       the supervised child that stands for an actor, and watches its thread
//! thread.rs     everything that runs the user's code
//! singleton.rs  which node runs a singleton;  claims.rs  the topic that records it
//! condition.rs  whether an actor keeps failing to start
//! reference.rs  the sending side of requests;  service.rs  the receiving side;  codec.rs  their encoding
//! ```
//!
//! The user's code runs only on its actor's thread, and every wait for that thread has a time limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use odeon_gateway::GatewayState;
use odeon_gateway::context::UserActors;
use odeon_kernel::supervisor::{
    Backoff, ChildSpec, Restart, StopOrder, Supervisor, SupervisorHandle, SupervisorOptions,
};
use odeon_kernel::watch;
use odeon_model::config::SecurityProtocol;

use super::{MeshSource, Node, NodeError, NodeOptions, open};

mod claims;
mod codec;
mod condition;
mod host;
mod reference;
mod service;
mod singleton;
mod spec;
mod thread;

use host::Entry;
use reference::Router;
pub use reference::{AskError, NamedRef};
pub(super) use spec::Definition;
pub use spec::{ActorContext, ActorSpec};

const MAX_ACTORS: usize = 256;
const MAX_NAME_BYTES: usize = 100;

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(10))
}

/// Rejects actors that could not run on this node.
pub(super) fn check(actors: &[Definition], node: &NodeOptions) -> Result<(), NodeError> {
    let listener = open::client_listeners(&node.config).next();
    let needs_credentials = !matches!(node.mesh, MeshSource::Alone)
        && listener.is_some_and(|listener| listener.protocol != SecurityProtocol::Plaintext);
    let mut names = BTreeSet::new();
    for actor in actors {
        let name = &actor.name;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let kinds: BTreeSet<_> = actor.handlers.iter().map(|(kind, _)| kind).collect();
        let problem =
            if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
                format!("a name has 1 to {MAX_NAME_BYTES} ASCII letters, digits, '.', '_' and '-'")
            } else if !names.insert(name) {
                "the node has another actor with this name".to_owned()
            } else if names.len() > MAX_ACTORS {
                format!("a node runs at most {MAX_ACTORS} actors")
            } else if kinds.len() < actor.handlers.len() {
                "two of its request types have the same name".to_owned()
            } else if actor.stall_timeout < Duration::from_millis(10) {
                "its stall timeout must be at least 10 ms".to_owned()
            } else if !node.config.roles.broker {
                "the node is not a broker".to_owned()
            } else if actor.is_singleton && needs_credentials && actor.credentials.is_none() {
                "a singleton in a secured cluster needs ActorSpec::credentials".to_owned()
            } else {
                continue;
            };
        return Err(NodeError::Unsupported(format!("cannot add the actor {name:?}: {problem}")));
    }
    Ok(())
}

/// The actors as health checks see them.
#[derive(Debug)]
struct Roster(Weak<BTreeMap<String, Arc<Entry>>>);

impl UserActors for Roster {
    fn problems(&self) -> Vec<(String, String)> {
        let entries = self.0.upgrade().unwrap_or_default();
        let problems = entries.iter().filter_map(|(name, entry)| {
            Some((name.clone(), format!("the actor {name:?} {}", entry.problem()?)))
        });
        problems.collect()
    }
}

/// A node's user actors, and its way to those of other nodes.
#[derive(Debug, Clone)]
pub(super) struct Application {
    entries: Arc<BTreeMap<String, Arc<Entry>>>,
    router: Router,
    supervisor: SupervisorHandle,
}

impl Application {
    /// Starts to serve other nodes' requests. `node_alive` ends with the node.
    pub(super) fn new(
        actors: &[Definition],
        gateway: &Arc<GatewayState>,
        node_alive: &watch::Receiver<()>,
    ) -> Self {
        let router = Router::new(gateway);
        let entries = actors.iter().map(|actor| {
            let entry = Entry::new(actor.clone(), router.clone(), node_alive.clone());
            (actor.name.clone(), Arc::new(entry))
        });
        let entries = Arc::new(entries.collect());
        service::serve(&gateway.node, &entries);
        let roster = Roster(Arc::downgrade(&entries));
        gateway.user_actors.get_or_init(|| Box::new(roster));
        let supervisor = SupervisorHandle::new(gateway.node.clock.clone());
        Self { entries, router, supervisor }
    }

    /// The actors' supervisor, if the node has any.
    pub(super) fn child_spec(&self, parent: &SupervisorOptions) -> Option<ChildSpec> {
        let options = SupervisorOptions::new("Application", parent.clock.clone())
            .counters(parent.counters.clone())
            .stop_order(StopOrder::Concurrent);
        let entries = self.entries.clone();
        let hosts = move || entries.values().map(host::child_spec).collect();
        let spec = Supervisor::child(&self.supervisor, options, Restart::Transient, hosts);
        (!self.entries.is_empty()).then(|| spec.backoff(backoff()))
    }

    /// Stops the actors while the broker still serves their last writes.
    pub(super) async fn stop(&self) {
        if let Some(supervisor) = self.supervisor.slot().get() {
            supervisor.stop(None);
            // Only a wait with a timeout can fail.
            let _ = supervisor.wait(None).await;
        }
    }
}

impl Node {
    /// Returns a reference to the actor that this node or another has [added](crate::NodeBuilder::actor) under `name`,
    /// for requests of type `Q` with replies of type `R`.
    pub fn actor<Q, R>(&self, name: &str) -> NamedRef<Q, R> {
        self.application.router.reference(name)
    }
}
