//! `ractor_cluster`'s node server. It listens only on loopback, gets its connections from this crate, and reports its
//! session events to the link supervisors.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Weak};

use odeon_kernel::locks::lock;
use odeon_kernel::rng::unpredictable;
use odeon_kernel::supervisor::{ChildSpec, Restart};
use odeon_model::NodeId;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use ractor_cluster::node::{
    NodeConnectionMode, NodeEventSubscription, NodeServerSessionInformation,
};
use ractor_cluster::{NodeServer, NodeServerMessage};

use super::peer::PeerMessage;
use super::{ClusterError, ClusterOptions, Inner, Secret};
use crate::Incarnation;

/// The allowance for a frame's overhead, in addition to the message.
const FRAME_OVERHEAD_BYTES: u64 = 64 << 10;

pub(super) fn spec(inner: &Arc<Inner>) -> ChildSpec {
    let inner = Arc::clone(inner);
    ChildSpec::new("NodeServer", Restart::Permanent, move |parent| {
        let (server, slot) = (Sessions(Arc::clone(&inner)), inner.server.clone());
        async move {
            let (server, task) = Sessions::spawn_linked(None, server, (), parent).await?;
            slot.publish(server.clone());
            Ok((server, task))
        }
    })
}

/// The node server, with two changes. Each session gets the cookie of the key that its link proved, so that two
/// secrets can be valid at once. And connections to the server's own listener are closed before anything is read.
struct Sessions(Arc<Inner>);

impl Sessions {
    /// A `NodeServer` holds only settings, so it can differ from message to message.
    fn server(&self, label: Option<String>) -> NodeServer {
        let link = label.and_then(|label| self.0.link_by_number(parse(&label)?.1));
        let secret =
            link.map_or_else(|| Secret::new(&unpredictable::<32>()), |link| link.secret.clone());
        node_server(&self.0.options, &secret)
    }
}

#[async_trait::async_trait]
impl Actor for Sessions {
    type Msg = NodeServerMessage;
    type State = <NodeServer as Actor>::State;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        (): (),
    ) -> Result<Self::State, ActorProcessingErr> {
        self.server(None).pre_start(myself, ()).await
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let label = match &message {
            NodeServerMessage::ConnectionOpened { .. } => return Ok(()),
            NodeServerMessage::ConnectionOpenedExternal { stream, .. } => stream.peer_label(),
            _ => None,
        };
        self.server(label).handle(myself, message, state).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        self.server(None).handle_supervisor_evt(myself, event, state).await
    }
}

fn node_server(options: &ClusterOptions, secret: &Secret) -> NodeServer {
    let name = format!("{}.{}", options.node, options.incarnation);
    let mode = Some(NodeConnectionMode::Isolated);
    // The node server identifies nodes by host name, and two with the same name would not connect.
    NodeServer::new(0, secret.cookie(), name.clone(), name, None, mode)
        .with_listen_addr(IpAddr::V4(Ipv4Addr::LOCALHOST))
        .with_max_inbound_frame_size(options.max_message_bytes as u64 + FRAME_OVERHEAD_BYTES)
}

pub(super) fn subscribe(inner: &Arc<Inner>) -> Result<(), ClusterError> {
    let subscription = Box::new(Events(Arc::downgrade(inner)));
    let message = NodeServerMessage::SubscribeToEvents { id: "mesh".to_owned(), subscription };
    inner.server.cast(message).map_err(|error| ClusterError::Failed(error.to_string()))
}

/// The label that identifies a connection in the node server's events.
pub(super) fn label(node: NodeId, incarnation: Incarnation, number: u64) -> String {
    format!("{node}.{incarnation}#{number}")
}

fn parse(label: &str) -> Option<(NodeId, u64)> {
    let (name, number) = label.split_once('#')?;
    let (node, _) = name.split_once('.')?;
    Some((node.parse().ok()?, number.parse().ok()?))
}

struct Events(Weak<Inner>);

impl Events {
    fn pass(&self, session: &NodeServerSessionInformation, message: impl Fn(u64) -> PeerMessage) {
        let Some(inner) = self.0.upgrade() else {
            return;
        };
        let Some((node, number)) = parse(&session.peer_addr) else {
            return;
        };
        if let Some(peer) = lock(&inner.peers).get(&node) {
            let _ = peer.actor.cast(message(number));
        }
    }
}

impl NodeEventSubscription for Events {
    fn node_session_opened(&self, _: NodeServerSessionInformation) {}

    fn node_session_authenticated(&self, _: NodeServerSessionInformation) {}

    fn node_session_ready(&self, session: NodeServerSessionInformation) {
        let node_id = session.node_id;
        self.pass(&session, |number| PeerMessage::Ready(number, node_id));
    }

    fn node_session_disconnected(&self, session: NodeServerSessionInformation) {
        self.pass(&session, PeerMessage::Gone);
    }
}
