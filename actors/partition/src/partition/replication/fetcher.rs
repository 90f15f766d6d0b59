//! ReplicaFetcher: fetches records from the leaders on one other node for this node's followers.
//!
//! - **Supervised by** `Replicas`, one for each node that leads partitions followed here, and restarted indefinitely.
//!   A restart begins a new session and requests the followers' positions.
//! - **Owns** the session with the leaders' node: the positions to send, and the calls in flight.
//! - **Receives** positions from followers, and the results of its own calls.
//! - **Sends** each follower its part of a response.

mod actor;
mod inbox;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::Slot;
use odeon_kernel::locks;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};
use odeon_model::config::Durability;
use odeon_model::{LeaderEpoch, NodeId};
use ractor::ActorRef;

pub use actor::{FETCHING, FetcherArguments};
use actor::{FetcherMsg, ReplicaFetcher};
use inbox::{Inbox, Update};
pub(crate) use state::Reporting;

use super::Key;
use super::wire::Position;
use crate::partition::follower::FollowerHandle;

/// The name under which the fetcher for `source` is supervised.
pub fn child_name(source: NodeId) -> String {
    format!("ReplicaFetcher from {source}")
}

/// Returns a fetcher's child specification and handle.
pub fn child(arguments: FetcherArguments) -> (ChildSpec, FetcherHandle) {
    let slot = Slot::new(arguments.clock.clone());
    let handle = FetcherHandle { slot: slot.clone(), inbox: Arc::new(Mutex::new(Inbox::new())) };
    let own = handle.clone();
    let name = child_name(arguments.source);
    let spec = ChildSpec::actor(name, Restart::Permanent, &slot, move || {
        (ReplicaFetcher, (arguments.clone(), own.clone()))
    });
    let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
    (spec.backoff(backoff), handle)
}

/// The fetchers of a node, by the node they fetch from.
#[derive(Debug, Default)]
pub struct Fetchers(Mutex<BTreeMap<NodeId, FetcherHandle>>);

impl Fetchers {
    /// Returns the fetcher from `source`.
    pub fn get(&self, source: NodeId) -> Option<FetcherHandle> {
        let fetchers = locks::lock(&self.0);
        fetchers.get(&source).cloned()
    }

    /// Keeps only the fetchers whose source satisfies `is_running`.
    pub fn retain(&self, is_running: impl Fn(NodeId) -> bool) {
        let mut fetchers = locks::lock(&self.0);
        fetchers.retain(|source, _| is_running(*source));
    }

    /// Adds or replaces the fetcher from `source`.
    pub fn insert(&self, source: NodeId, fetcher: FetcherHandle) {
        let mut fetchers = locks::lock(&self.0);
        fetchers.insert(source, fetcher);
    }
}

/// A handle to the current incarnation of a ReplicaFetcher. Cheap to clone.
#[derive(Debug, Clone)]
pub struct FetcherHandle {
    slot: Slot<FetcherMsg>,
    inbox: Arc<Mutex<Inbox<FollowerHandle>>>,
}

impl FetcherHandle {
    /// Directs all further messages to a new incarnation.
    fn attach(&self, fetcher: ActorRef<FetcherMsg>) {
        self.slot.publish(fetcher);
        // The previous incarnation may have been woken for updates that it never took.
        let _ = self.slot.cast(FetcherMsg::Updated);
    }

    fn send(&self, update: Update<FollowerHandle>) {
        let mut inbox = locks::lock(&self.inbox);
        if inbox.push(update) && self.slot.cast(FetcherMsg::Updated).is_err() {
            // A fetcher that restarts requests all positions.
            *inbox = Inbox::new();
        }
    }

    fn take(&self, awaited: usize) -> Vec<Update<FollowerHandle>> {
        locks::lock(&self.inbox).take(awaited)
    }

    /// Registers a follower and its position.
    pub(crate) fn follow(&self, key: Key, follower: FollowerHandle, at: Position) {
        self.send(Update::Follow(key, follower, at));
    }

    /// Reports a follower's new position, and its topic's durability.
    pub(crate) fn moved(&self, key: Key, at: Position, durability: Durability) {
        self.send(Update::Moved(key, at, durability));
    }

    /// Unregisters the follower of this epoch.
    pub fn unfollow(&self, key: Key, leader_epoch: LeaderEpoch) {
        self.send(Update::Unfollow(key, leader_epoch));
    }
}
