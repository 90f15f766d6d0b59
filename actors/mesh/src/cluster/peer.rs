//! The supervisor of the link to one node. It dials until there is a link, decides which connection becomes the link,
//! sends heartbeats, and reports when the link is lost or the node's incarnation has exited.
//!
//! It owns the dial in progress and the connections that are not yet handed to the node server. A restart closes the
//! link and resets all state except the address.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};
use odeon_kernel::{TaskGuard, watch};
use odeon_model::NodeId;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use ractor_cluster::NodeServerMessage;

use super::channel::Wire;
use super::handshake::{Proved, Purpose};
use super::heartbeats::SLOWDOWN;
use super::link::Link;
use super::stream::LinkStream;
use super::{Inner, Peer, Secret, server};
use crate::{Incarnation, LinkEvent};

mod dial;
mod state;

pub(super) use dial::{Outcome, dial, identify};
use state::{Action, Dialled, Event, PeerState};

/// An incoming connection that is authenticated, but not yet accepted or rejected.
#[derive(Debug)]
pub(super) struct Offer {
    pub(super) stream: Wire,
    pub(super) proved: Proved,
}

#[derive(Debug)]
pub(super) enum PeerMessage {
    /// The node's address was set or changed.
    Learned(String),
    /// A dial has established its TCP connection.
    Connected(u64),
    /// A dial has ended.
    Dialled(u64, Box<Outcome>),
    /// The node has dialled this one.
    Offered(Box<Offer>),
    /// A connection's stream has ended.
    Broken(u64),
    /// The node server has released a connection.
    Gone(u64),
    /// The node server's session on a connection is ready. Contains the connection's and the session's number.
    Ready(u64, u64),
    /// A connection took too long to become ready or to be released.
    Expired(u64),
    /// The backoff before the next dial has elapsed.
    Due(u64),
    /// A heartbeat is due.
    Beat,
}

impl ractor::Message for PeerMessage {}

pub(super) fn spec(inner: &Arc<Inner>, node: NodeId, peer: &Peer) -> ChildSpec {
    let (inner, address) = (Arc::clone(inner), peer.address.clone());
    let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
    let name = format!("Link {node}");
    ChildSpec::actor(name, Restart::Permanent, &peer.actor, move || {
        let arguments = (Arc::clone(&inner), node, address.subscribe());
        (LinkSupervisor, arguments)
    })
    .backoff(backoff)
}

#[derive(Debug)]
struct LinkSupervisor;

/// A connection that is, or may become, the link.
enum Held {
    Dialled(Wire),
    Offered(Box<Offer>),
    /// The node server owns its stream.
    HandedOver,
}

struct Shell {
    inner: Arc<Inner>,
    node: NodeId,
    myself: ActorRef<PeerMessage>,
    state: PeerState,
    held: HashMap<u64, (Held, Incarnation, Secret)>,
    links: HashMap<u64, Arc<Link>>,
    dial: Option<TaskGuard<()>>,
    _tasks: [TaskGuard<()>; 2],
}

#[async_trait::async_trait]
impl Actor for LinkSupervisor {
    type Msg = PeerMessage;
    type State = Box<Shell>;
    type Arguments = (Arc<Inner>, NodeId, watch::Receiver<Option<String>>);

    async fn pre_start(
        &self,
        myself: ActorRef<PeerMessage>,
        (inner, node, address): Self::Arguments,
    ) -> Result<Box<Shell>, ActorProcessingErr> {
        // Close the links that an earlier incarnation of this supervisor left open.
        if let Some(link) = inner.link_to(node) {
            inner.publish(LinkEvent::Down(node, link.incarnation), None);
        }
        lock(&inner.numbers).retain(|_, link| {
            let keep = link.peer != node;
            if !keep {
                link.close();
            }
            keep
        });
        let beat = schedule_heartbeats(Arc::clone(&inner), node, myself.clone());
        let addresses = TaskGuard::spawn(forward_addresses(address, myself.clone()));
        let state = PeerState::new(inner.options.node, node);
        Ok(Box::new(Shell {
            inner,
            node,
            myself,
            state,
            held: HashMap::new(),
            links: HashMap::new(),
            dial: None,
            _tasks: [TaskGuard::spawn(beat), addresses],
        }))
    }

    async fn handle(
        &self,
        _: ActorRef<PeerMessage>,
        message: PeerMessage,
        shell: &mut Box<Shell>,
    ) -> Result<(), ActorProcessingErr> {
        shell.handle(message);
        Ok(())
    }
}

async fn schedule_heartbeats(inner: Arc<Inner>, node: NodeId, supervisor: ActorRef<PeerMessage>) {
    let (clock, interval) = (&*inner.clock, inner.options.heartbeat);
    loop {
        let soonest = clock.sleep(interval);
        if let Some(link) = inner.link_to(node) {
            let _ = timeout(clock, interval * SLOWDOWN, link.monitored()).await;
        }
        soonest.await;
        if supervisor.cast(PeerMessage::Beat).is_err() {
            return;
        }
    }
}

/// Sends the supervisor the node's current address and each later one.
async fn forward_addresses(
    mut address: watch::Receiver<Option<String>>,
    supervisor: ActorRef<PeerMessage>,
) {
    loop {
        let current = address.borrow_and_update().clone();
        if let Some(current) = current {
            let _ = supervisor.cast(PeerMessage::Learned(current));
        }
        if address.changed().await.is_err() {
            return;
        }
    }
}

impl Shell {
    fn handle(&mut self, message: PeerMessage) {
        let event = match message {
            PeerMessage::Learned(address) => Event::Learned(address),
            PeerMessage::Connected(attempt) => Event::Connected(attempt),
            PeerMessage::Dialled(attempt, outcome) => {
                Event::Dialled(attempt, self.dialled(*outcome))
            }
            PeerMessage::Offered(offer) => {
                let (number, incarnation) = (offer.proved.link, offer.proved.peer.incarnation);
                let secret = offer.proved.secret.clone();
                self.held.insert(number, (Held::Offered(offer), incarnation, secret));
                Event::Offered(number, incarnation)
            }
            PeerMessage::Broken(number) => Event::Broken(number),
            PeerMessage::Gone(number) => Event::Gone(number),
            PeerMessage::Ready(number, session) => {
                match self.links.get(&number) {
                    Some(link) if link.find_gate(session) => Event::Ready(number),
                    // The link is unusable without the peer's gate.
                    _ => Event::Broken(number),
                }
            }
            PeerMessage::Expired(number) => Event::Expired(number),
            PeerMessage::Due(attempt) => Event::Due(attempt),
            PeerMessage::Beat => return self.beat(),
        };
        for action in self.state.on(event) {
            self.act(action);
        }
        if let Some(link) = self.state.link().and_then(|number| self.links.get(&number)) {
            link.seen.store(self.state.is_seen(), Ordering::Relaxed);
        }
    }

    fn dialled(&mut self, outcome: Outcome) -> Dialled {
        match outcome {
            Outcome::Refused => Dialled::Refused,
            Outcome::Failed => Dialled::Failed,
            Outcome::Declined(incarnation) => Dialled::Declined(incarnation),
            Outcome::Linked(incarnation, number, stream, secret) => {
                self.held.insert(number, (Held::Dialled(stream), incarnation, secret));
                Dialled::Linked(incarnation, number)
            }
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Dial { attempt, address, purpose } => self.dial(attempt, address, purpose),
            Action::Abort => self.dial = None,
            Action::Later { attempt, failures } => {
                let (first, longest) = self.inner.options.redial;
                let pause = Backoff::new(first, longest).delay(failures);
                self.after(pause, PeerMessage::Due(attempt));
            }
            Action::Admit(number) => self.admit(number),
            Action::Close(number) => self.close(number),
            Action::Refuse(number) => {
                if let Some((Held::Offered(offer), ..)) = self.held.remove(&number) {
                    let reason =
                        "a connection in the other direction is being established".to_owned();
                    decide(&self.inner, *offer, Err(reason), |_| ());
                }
            }
            Action::Publish(event) => {
                let link = self.state.link().and_then(|number| self.links.get(&number));
                self.inner.publish(event, link);
            }
        }
    }

    fn dial(&mut self, attempt: u64, address: String, purpose: Purpose) {
        let (inner, myself, node) = (Arc::clone(&self.inner), self.myself.clone(), self.node);
        self.dial = Some(TaskGuard::spawn(async move {
            let connected = || drop(myself.cast(PeerMessage::Connected(attempt)));
            let outcome = dial::dial(&inner, node, &address, purpose, connected).await;
            let _ = myself.cast(PeerMessage::Dialled(attempt, Box::new(outcome)));
        }));
    }

    fn after(&self, pause: Duration, message: PeerMessage) {
        let (clock, myself) = (self.inner.clock.clone(), self.myself.clone());
        odeon_kernel::spawn(async move {
            clock.sleep(pause).await;
            let _ = myself.cast(message);
        });
    }

    fn admit(&mut self, number: u64) {
        let Some((held, incarnation, secret)) = self.held.get_mut(&number) else {
            return;
        };
        let (held, incarnation) = (std::mem::replace(held, Held::HandedOver), *incarnation);
        let link = Arc::new(Link::new(
            number,
            self.node,
            incarnation,
            secret.clone(),
            &self.inner.options,
            self.inner.clock.monotonic(),
        ));
        link.stall(self.inner.is_cut_off(self.node));
        self.links.insert(number, Arc::clone(&link));
        lock(&self.inner.numbers).insert(number, Arc::clone(&link));
        self.after(self.inner.options.handshake_limit, PeerMessage::Expired(number));
        let over = self.hand_over(link);
        match held {
            Held::Dialled(stream) => over(Some((stream, false))),
            Held::Offered(offer) => decide(&self.inner, *offer, Ok(()), move |stream| {
                over(stream.map(|stream| (stream, true)));
            }),
            Held::HandedOver => {}
        }
    }

    /// Returns a function that hands a stream to the node server. It takes `None` if the stream has already broken.
    fn hand_over(&self, link: Arc<Link>) -> impl FnOnce(Option<(Wire, bool)>) + Send + use<> {
        let (inner, myself) = (Arc::clone(&self.inner), self.myself.clone());
        move |stream| {
            let number = link.number;
            let broken = {
                let myself = myself.clone();
                move || drop(myself.cast(PeerMessage::Broken(number)))
            };
            let Some((wire, is_server)) = stream else {
                broken();
                drop(myself.cast(PeerMessage::Gone(number)));
                return;
            };
            let stream = Box::new(LinkStream {
                wire,
                label: server::label(link.peer, link.incarnation, number),
                link,
                clock: inner.clock.clone(),
                idle_limit: inner.options.idle_limit,
                on_end: Box::new(broken),
            });
            let message = NodeServerMessage::ConnectionOpenedExternal { stream, is_server };
            if inner.server.cast(message).is_err() {
                drop(myself.cast(PeerMessage::Gone(number)));
            }
        }
    }

    fn close(&mut self, number: u64) {
        self.held.remove(&number);
        lock(&self.inner.numbers).remove(&number);
        if let Some(link) = self.links.remove(&number) {
            link.close();
            self.after(self.inner.options.handshake_limit, PeerMessage::Expired(number));
        }
    }

    fn beat(&mut self) {
        if let Some(link) = self.inner.link_to(self.node) {
            if self.inner.is_foreign(self.node) {
                return self.handle(PeerMessage::Broken(link.number));
            }
            let (now, options) = (self.inner.clock.monotonic(), &self.inner.options);
            link.tidy(now);
            let has_calls = link.calls.available_permits() < options.max_calls_per_link;
            if has_calls || self.inner.links_controllers(self.node) {
                link.note_use(now);
            }
            link.beat(now, options.idle_limit);
        }
    }
}

/// Sends the verdict on an offer. Passes the stream to `then`, or `None` if the verdict could not be sent.
fn decide(
    inner: &Arc<Inner>,
    offer: Offer,
    verdict: Result<(), String>,
    then: impl FnOnce(Option<Wire>) + Send + 'static,
) {
    let (clock, limit) = (inner.clock.clone(), inner.options.handshake_limit);
    odeon_kernel::spawn(async move {
        let Offer { mut stream, proved } = offer;
        let sent = timeout(&*clock, limit, proved.decide(&mut stream, verdict)).await;
        then(matches!(sent, Ok(Ok(()))).then_some(stream));
    });
}

/// Whether the connection was refused, which means that no process listens at the address.
fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionRefused
}
