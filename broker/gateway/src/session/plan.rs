//! What one fetch request has to read: the partitions that it lists, or those of its session that are due.

use std::sync::{Arc, Mutex, MutexGuard};

use odeon_actors::partition::PartitionView;
use odeon_kernel::locks::lock;
use odeon_kernel::signal::Waiter;
use odeon_model::ErrorCode;

use super::client::{EntryId, Found, Reported, Wanted};
use super::watched::{Conditions, Watched};

/// The local replica that a partition is read from.
#[derive(Debug)]
pub struct Source {
    /// Its view.
    pub view: Arc<PartitionView>,
    /// Whether it is a follower.
    pub follows: bool,
}

/// A partition that a fetch has to read.
#[derive(Debug)]
pub struct Visit {
    /// The partition's id in the session; 0 without a session.
    pub id: EntryId,
    /// Its position in the session's fetch order; 0 without a session.
    pub order: u64,
    /// The client's fetch parameters.
    pub wanted: Wanted,
    /// The state last reported to the client.
    pub reported: Reported,
    /// Where it is read, or why it cannot be.
    pub source: Result<Source, ErrorCode>,
}

#[derive(Debug)]
pub(super) enum Scope {
    Listed(Vec<Wanted>),
    Session {
        session: Arc<Mutex<Watched>>,
        /// The session's epoch for as long as this request is its newest.
        epoch: i32,
    },
}

/// What one fetch request has to read.
///
/// A client can send its next request on another connection while this one waits. This plan is then *superseded*: it
/// no longer changes the session, so that it takes no wake-up from the request that the client is waiting for.
#[derive(Debug)]
pub struct Plan {
    /// The session id for the response; 0 for none.
    pub session_id: i32,
    /// Which partition is read first when a response cannot hold all their records.
    pub first: usize,
    pub(super) scope: Scope,
    pub(super) incremental: bool,
}

impl Plan {
    /// Maps the partitions to read, in order. Call it once.
    ///
    /// `find` authorizes and locates a partition. A session reuses its results while the `conditions` are the same
    /// and `may_read` allows each of its topics.
    pub fn visits<T>(
        &mut self,
        conditions: Conditions,
        may_read: impl Fn(&str) -> bool,
        mut find: impl FnMut(&Wanted) -> Result<Source, ErrorCode>,
        mut map: impl FnMut(Visit) -> T,
    ) -> Vec<T> {
        if let Scope::Listed(wanted) = &mut self.scope {
            let visits = std::mem::take(wanted).into_iter().map(|wanted| Visit {
                id: 0,
                order: 0,
                reported: Reported::default(),
                source: find(&wanted),
                wanted,
            });
            return visits.map(&mut map).collect();
        }
        let Some(mut session) = self.current() else {
            return Vec::new();
        };
        session.check(conditions, may_read);
        session.visits(find, map)
    }

    /// A waiter that is woken when a partition of the session changes; `None` without a session. Call
    /// [`Plan::changed`] before each wait.
    pub fn waiter(&self) -> Option<Waiter> {
        match &self.scope {
            Scope::Listed(_) => None,
            Scope::Session { session, .. } => Some(lock(session).waiter()),
        }
    }

    /// Whether any partition of the session has changed since the last call, and those among them that were idle.
    /// The caller must read all its partitions again before it responds. `None` if this plan is superseded.
    pub fn changed(&self) -> Option<(bool, Vec<Visit>)> {
        match &self.scope {
            Scope::Listed(_) => Some((false, Vec::new())),
            Scope::Session { .. } => Some(self.current()?.changed()),
        }
    }

    /// Records what was found in each partition, and keeps those that belong in the response.
    pub fn retain_to_send<T>(&self, parts: &mut Vec<T>, found: impl Fn(&T) -> (EntryId, Found)) {
        if let Some(mut session) = self.current() {
            parts.retain(|part| {
                let (id, found) = found(part);
                session.partitions.settle(id, found) || !self.incremental
            });
        }
    }

    /// The session, unless there is none or this plan is superseded.
    fn current(&self) -> Option<MutexGuard<'_, Watched>> {
        let Scope::Session { session, epoch } = &self.scope else {
            return None;
        };
        Some(lock(session)).filter(|session| session.epoch == *epoch)
    }
}
