//! The link events of a local network. It reports immediately what a real network discovers by redialling.

use std::collections::BTreeMap;

use odeon_kernel::locks;
use odeon_model::NodeId;
use tokio::sync::mpsc;

use super::{Cut, Inner, Node, Path, State};
use crate::{Incarnation, LinkEvent, LinkEvents};

/// For each observer and peer: the peer's last known incarnation, and whether the link to it was up.
pub(super) type Sights = BTreeMap<(NodeId, NodeId), (Incarnation, bool)>;

impl Inner {
    /// Sends every node the link events for the changes that it can observe.
    pub(super) fn look_around(&self) {
        let mut state = self.lock();
        let mut ids: Vec<NodeId> = state.nodes.keys().copied().collect();
        ids.extend(state.sights.keys().map(|(_, peer)| *peer));
        ids.sort_unstable();
        ids.dedup();
        for &observer in &ids {
            for &peer in ids.iter().filter(|peer| **peer != observer) {
                look(&mut state, observer, peer);
            }
        }
    }

    /// Subscribes to a node's link events, beginning with an `Up` for each link that is up.
    pub(super) fn listen(&self, node: &Node) -> LinkEvents {
        let (sender, receiver) = mpsc::unbounded_channel();
        let state = self.lock();
        let own = state.sights.range((node.id, NodeId::MIN)..=(node.id, NodeId::MAX));
        for ((_, peer), (incarnation, _)) in own.filter(|(_, (_, up))| *up) {
            let _ = sender.send(LinkEvent::Up(*peer, *incarnation));
        }
        let mut listeners = locks::lock(&node.listeners);
        listeners.retain(|listener| !listener.is_closed());
        listeners.push(sender);
        receiver
    }
}

fn look(state: &mut State, observer: NodeId, peer: NodeId) {
    let Some(node) = state.nodes.get(&observer).cloned() else {
        state.sights.remove(&(observer, peer));
        return;
    };
    let seen = state.sights.get(&(observer, peer)).copied();
    match worst_cut(state, observer, peer) {
        Some(Cut::Silent) => return,
        Some(Cut::Known) => {
            if let Some((life, true)) = seen {
                state.sights.insert((observer, peer), (life, false));
                node.tell(LinkEvent::Down(peer, life));
            }
            return;
        }
        None => {}
    }
    let lives = state.nodes.get(&peer).map(|peer| peer.incarnation);
    if let Some((life, up)) = seen
        && lives != Some(life)
    {
        state.sights.remove(&(observer, peer));
        if up {
            node.tell(LinkEvent::Down(peer, life));
        }
        node.tell(LinkEvent::Dead(peer, life));
    }
    if let Some(life) = lives
        && seen != Some((life, true))
    {
        state.sights.insert((observer, peer), (life, true));
        node.tell(LinkEvent::Up(peer, life));
    }
}

fn worst_cut(state: &State, a: NodeId, b: NodeId) -> Option<Cut> {
    let cut = |from, to| {
        let link = state.links.get(&(from, to, Path::Control))?;
        locks::lock(&link.fault).cut
    };
    match (cut(a, b), cut(b, a)) {
        (None, None) => None,
        (Some(Cut::Known), _) | (_, Some(Cut::Known)) => Some(Cut::Known),
        _ => Some(Cut::Silent),
    }
}

impl Node {
    fn tell(&self, event: LinkEvent) {
        let mut listeners = locks::lock(&self.listeners);
        listeners.retain(|listener| listener.send(event).is_ok());
    }
}
