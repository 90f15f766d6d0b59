//! The pure state machine that manages the link to one node.
//!
//! Connections are identified by their numbers. A dropped connection is `leaving` until the node server has released
//! its session, because the server would choose at random between two concurrent sessions with one node.

use std::collections::BTreeSet;

use odeon_model::NodeId;

use crate::cluster::handshake::Purpose;
use crate::{Incarnation, LinkEvent};

#[cfg(test)]
mod tests;

/// How a dial ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Dialled {
    /// The connection was refused: no process listens at the address.
    Refused,
    /// The dial failed in a way that does not show whether the node is running.
    Failed,
    /// This incarnation responded, but did not accept the connection as a link.
    Declined(Incarnation),
    /// This incarnation accepted the connection as the link.
    Linked(Incarnation, u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    /// The node's address was set or changed.
    Learned(String),
    /// A dial has established its TCP connection.
    Connected(u64),
    /// A dial has ended.
    Dialled(u64, Dialled),
    /// The node has dialled this one and authenticated.
    Offered(u64, Incarnation),
    /// A connection broke.
    Broken(u64),
    /// The node server has released a connection.
    Gone(u64),
    /// The node server's session on a connection is ready.
    Ready(u64),
    /// A connection took too long to become ready or to be released.
    Expired(u64),
    /// The backoff before the next dial has elapsed.
    Due(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Dial {
        attempt: u64,
        address: String,
        purpose: Purpose,
    },
    /// Cancels the dial in progress.
    Abort,
    /// Sends `Due` after the backoff for this number of consecutive failures.
    Later {
        attempt: u64,
        failures: u32,
    },
    /// Makes a connection the link: hands it to the node server.
    Admit(u64),
    /// Closes a connection, in any state.
    Close(u64),
    /// Rejects an incoming connection.
    Refuse(u64),
    Publish(LinkEvent),
}

/// An incarnation of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KnownIncarnation {
    incarnation: Incarnation,
    /// The address at which it has responded. A refused connection there proves that it has exited.
    seen_at: Option<String>,
    /// Whether its exit was reported.
    dead: bool,
}

#[derive(Debug)]
struct Dial {
    attempt: u64,
    address: String,
    purpose: Purpose,
    connected: bool,
}

#[derive(Debug)]
struct Held {
    number: u64,
    up: bool,
}

#[derive(Debug)]
pub(super) struct PeerState {
    me: NodeId,
    peer: NodeId,
    address: Option<String>,
    life: Option<KnownIncarnation>,
    dial: Option<Dial>,
    attempts: u64,
    failures: u32,
    link: Option<Held>,
    leaving: BTreeSet<u64>,
    /// The connection that becomes the link once `leaving` is empty.
    waiting: Option<u64>,
}

impl PeerState {
    pub(super) fn new(me: NodeId, peer: NodeId) -> Self {
        Self {
            me,
            peer,
            address: None,
            life: None,
            dial: None,
            attempts: 0,
            failures: 0,
            link: None,
            leaving: BTreeSet::new(),
            waiting: None,
        }
    }

    /// The number of the connection that is the link.
    pub(super) fn link(&self) -> Option<u64> {
        self.link.as_ref().map(|link| link.number)
    }

    /// Whether the current incarnation has responded at the known address.
    pub(super) fn is_seen(&self) -> bool {
        let seen_at = self.life.as_ref().and_then(|life| life.seen_at.as_ref());
        seen_at.is_some() && seen_at == self.address.as_ref()
    }

    pub(super) fn on(&mut self, event: Event) -> Vec<Action> {
        let mut out = Vec::new();
        match event {
            Event::Learned(address) => {
                self.address = Some(address);
                self.reach(&mut out);
            }
            Event::Connected(attempt) => {
                if let Some(dial) = self.dial.as_mut().filter(|dial| dial.attempt == attempt) {
                    dial.connected = true;
                }
            }
            Event::Dialled(attempt, outcome) => self.dialled(attempt, outcome, &mut out),
            Event::Offered(number, life) => self.offered(number, life, &mut out),
            Event::Broken(number) => self.lost(number, &mut out),
            Event::Gone(number) => {
                self.lost(number, &mut out);
                self.leaving.remove(&number);
                self.admit(&mut out);
            }
            Event::Ready(number) => self.ready(number, &mut out),
            Event::Expired(number) => {
                if self.link.as_ref().is_some_and(|link| !link.up) {
                    self.lost(number, &mut out);
                } else if self.leaving.remove(&number) {
                    self.admit(&mut out);
                }
            }
            Event::Due(attempt) => {
                if attempt == self.attempts {
                    self.reach(&mut out);
                }
            }
        }
        out
    }

    /// Starts a dial if a link or a probe is needed, the address is known and no dial is in progress.
    fn reach(&mut self, out: &mut Vec<Action>) {
        let Some(address) = self.address.clone().filter(|_| self.dial.is_none()) else {
            return;
        };
        let purpose = match &self.link {
            None if self.waiting.is_none() => Purpose::Link,
            // The acceptor of a link probes its address for the peer until the peer responds there. Only then does a
            // refused connection to that address prove that the peer has exited.
            Some(link) if link.up && !self.is_seen() => Purpose::Probe,
            _ => return,
        };
        self.attempts += 1;
        let attempt = self.attempts;
        self.dial = Some(Dial { attempt, address: address.clone(), purpose, connected: false });
        out.push(Action::Dial { attempt, address, purpose });
    }

    fn dialled(&mut self, attempt: u64, outcome: Dialled, out: &mut Vec<Action>) {
        let Some(dial) = self.dial.take_if(|dial| dial.attempt == attempt) else {
            if let Dialled::Linked(_, number) = outcome {
                out.push(Action::Close(number));
            }
            return;
        };
        match outcome {
            Dialled::Linked(life, number) => {
                self.take(number, life, out);
                self.seen_at(life, dial.address);
                self.admit(out);
                return;
            }
            Dialled::Declined(life) => {
                if !self.is_up() {
                    self.succeeded_by(life, out);
                }
                self.seen_at(life, dial.address);
            }
            Dialled::Refused => {
                let proof =
                    |life: &&mut KnownIncarnation| !life.dead && life.seen_at == Some(dial.address);
                if self.link.is_none()
                    && dial.purpose == Purpose::Link
                    && let Some(life) = self.life.as_mut().filter(proof)
                {
                    life.dead = true;
                    out.push(Action::Publish(LinkEvent::Dead(self.peer, life.incarnation)));
                }
            }
            Dialled::Failed => {}
        }
        let failures = self.failures;
        self.failures = failures.saturating_add(1);
        out.push(Action::Later { attempt, failures });
    }

    fn seen_at(&mut self, incarnation: Incarnation, address: String) {
        if let Some(life) = &mut self.life
            && life.incarnation == incarnation
        {
            life.seen_at = Some(address);
        }
    }

    fn is_up(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.up)
    }

    fn offered(&mut self, number: u64, life: Incarnation, out: &mut Vec<Action>) {
        let is_other = |known: &KnownIncarnation| known.incarnation != life;
        if self.is_up() && self.life.as_ref().is_some_and(is_other) {
            // Either two processes have the same node id, or the earlier incarnation's link is about to end.
            out.push(Action::Refuse(number));
            return;
        }
        // If both nodes dial concurrently, the connection from the lower node id wins.
        let own = self.dial.as_ref();
        if self.me < self.peer
            && own.is_some_and(|dial| dial.connected && dial.purpose == Purpose::Link)
        {
            out.push(Action::Refuse(number));
            return;
        }
        if self.dial.take().is_some() {
            out.push(Action::Abort);
        }
        self.take(number, life, out);
        self.admit(out);
    }

    /// Selects a connection as the next link. It replaces the current link, because the peer would not have made or
    /// accepted it if it still had one.
    fn take(&mut self, number: u64, life: Incarnation, out: &mut Vec<Action>) {
        self.succeeded_by(life, out);
        self.drop_link(out);
        match &mut self.life {
            Some(known) if known.incarnation == life => known.dead = false,
            _ => {
                self.life =
                    Some(KnownIncarnation { incarnation: life, seen_at: None, dead: false });
            }
        }
        if let Some(earlier) = self.waiting.replace(number) {
            out.push(Action::Close(earlier));
        }
    }

    /// Records that `life` is the node's current incarnation, so that any earlier one has exited.
    fn succeeded_by(&mut self, life: Incarnation, out: &mut Vec<Action>) {
        let Some(earlier) = self.life.as_ref().filter(|known| known.incarnation != life) else {
            return;
        };
        let (incarnation, dead) = (earlier.incarnation, earlier.dead);
        self.drop_link(out);
        if !dead {
            out.push(Action::Publish(LinkEvent::Dead(self.peer, incarnation)));
        }
        if let Some(earlier) = &mut self.life {
            earlier.dead = true;
        }
    }

    fn drop_link(&mut self, out: &mut Vec<Action>) {
        if let Some(link) = self.link.take() {
            self.leaving.insert(link.number);
            out.push(Action::Close(link.number));
            if let Some(life) = self.life.as_ref().filter(|_| link.up) {
                out.push(Action::Publish(LinkEvent::Down(self.peer, life.incarnation)));
            }
        }
    }

    fn admit(&mut self, out: &mut Vec<Action>) {
        if self.leaving.is_empty()
            && let Some(number) = self.waiting.take()
        {
            self.link = Some(Held { number, up: false });
            out.push(Action::Admit(number));
        }
    }

    fn lost(&mut self, number: u64, out: &mut Vec<Action>) {
        if self.link() == Some(number) {
            let was_up = self.link.as_ref().is_some_and(|link| link.up);
            self.drop_link(out);
            if was_up {
                self.reach(out);
            } else {
                self.later(out);
            }
        } else if self.waiting == Some(number) {
            self.waiting = None;
            out.push(Action::Close(number));
            self.later(out);
        }
    }

    fn later(&mut self, out: &mut Vec<Action>) {
        if self.dial.is_none() {
            let (attempt, failures) = (self.attempts, self.failures);
            self.failures = failures.saturating_add(1);
            out.push(Action::Later { attempt, failures });
        }
    }

    fn ready(&mut self, number: u64, out: &mut Vec<Action>) {
        let Some(link) = self.link.as_mut().filter(|link| link.number == number) else {
            return;
        };
        if !link.up
            && let Some(life) = &self.life
        {
            link.up = true;
            self.failures = 0;
            out.push(Action::Publish(LinkEvent::Up(self.peer, life.incarnation)));
            self.reach(out);
        }
    }
}
