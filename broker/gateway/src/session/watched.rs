//! Wakes the partitions of a session when anything changes that a fetch would see.
//!
//! | Change | How the session learns of it |
//! |---|---|
//! | Offsets, truncation, the end of a leader epoch, deletion | The view's signal |
//! | Metadata, the isolation level, the client's rack or version | Each request compares its [`Conditions`] |
//! | The right to read a topic | Each request asks the authorizer, once for each topic |
//!
//! A session holds no view strongly, so an abandoned one keeps no log open.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use odeon_actors::partition::PartitionView;
use odeon_kernel::signal::{ChangeQueue, Subscription, Waiter};
use odeon_metadata::MetadataImage;
use odeon_model::ErrorCode;

use super::client::{Entry, EntryId, Session, Wanted};
use super::plan::{Source, Visit};

/// What a response depends on besides the partitions' views and the authorizer.
#[derive(Debug)]
pub struct Conditions {
    /// The metadata image, of which only the identity counts.
    pub image: Weak<MetadataImage>,
    /// The request's version.
    pub api_version: i16,
    /// Whether the request has `read_committed` isolation.
    pub committed: bool,
    /// The client's rack; empty if replicas are not selected by rack.
    pub rack: String,
}

impl PartialEq for Conditions {
    fn eq(&self, other: &Self) -> bool {
        self.image.ptr_eq(&other.image)
            && (self.api_version, self.committed) == (other.api_version, other.committed)
            && self.rack == other.rack
    }
}

/// Where a partition was found, and the subscription to that view.
#[derive(Debug, Default)]
pub(super) struct Watch {
    view: Weak<PartitionView>,
    follows: bool,
    /// `None` once its token was taken from the queue.
    subscription: Option<Subscription>,
}

impl Watch {
    /// The source that was found earlier, unless its view has been closed.
    fn source(&self) -> Option<Source> {
        let view = self.view.upgrade().filter(|view| !view.is_closed())?;
        let follows = self.follows;
        Some(Source { view, follows })
    }
}

/// One session in the cache.
#[derive(Debug, Default)]
pub(super) struct Watched {
    /// It was removed from the cache while a request held it.
    pub(super) removed: bool,
    pub(super) epoch: i32,
    pub(super) uses_ids: bool,
    pub(super) last_used_ms: i64,
    pub(super) partitions: Session<Watch>,
    changes: ChangeQueue,
    conditions: Option<Conditions>,
    /// The topics of the partitions that were found under these conditions.
    topics: BTreeSet<Arc<str>>,
}

impl Watched {
    pub(super) fn new(
        uses_ids: bool,
        last_used_ms: i64,
        wanted: impl Iterator<Item = Wanted>,
    ) -> Self {
        let mut session = Self { epoch: 1, uses_ids, last_used_ms, ..Self::default() };
        wanted.for_each(|partition| session.partitions.put(partition));
        session
    }

    /// Forgets where the partitions were found if the conditions or the client's rights have changed.
    pub(super) fn check(&mut self, conditions: Conditions, may_read: impl Fn(&str) -> bool) {
        let is_same = self.conditions.as_ref() == Some(&conditions);
        if !is_same || !self.topics.iter().all(|topic| may_read(topic)) {
            self.partitions.wake_all();
            self.topics.clear();
            self.conditions = Some(conditions);
        }
    }

    /// Maps the partitions that are due, each after subscribing to it.
    pub(super) fn visits<T>(
        &mut self,
        mut find: impl FnMut(&Wanted) -> Result<Source, ErrorCode>,
        mut map: impl FnMut(Visit) -> T,
    ) -> Vec<T> {
        for id in self.changes.drain() {
            if let Some((entry, _)) = self.partitions.wake(id) {
                entry.watch.subscription = None;
            }
        }
        self.partitions.map_due(|id, entry| {
            let source = entry.watch.source().map(Ok).unwrap_or_else(|| {
                entry.watch = Watch::default();
                let source = find(&entry.wanted)?;
                entry.watch.view = Arc::downgrade(&source.view);
                entry.watch.follows = source.follows;
                self.topics.insert(source.view.topic.clone());
                Ok(source)
            });
            if let (Ok(source), None) = (&source, &entry.watch.subscription) {
                entry.watch.subscription = Some(self.changes.subscribe(&source.view.signal, id));
            }
            map(visit(id, entry, source))
        })
    }

    pub(super) fn waiter(&self) -> Waiter {
        let mut waiter = Waiter::new();
        waiter.register(self.changes.signal());
        waiter
    }

    /// Subscribes again to the partitions that have changed. See [`Plan::changed`](super::Plan::changed).
    pub(super) fn changed(&mut self) -> (bool, Vec<Visit>) {
        let ids = self.changes.drain();
        let mut woken = Vec::new();
        for &id in &ids {
            let Some((entry, was_idle)) = self.partitions.wake(id) else {
                continue;
            };
            let source = entry.watch.source().ok_or(ErrorCode::NotLeaderOrFollower);
            let subscribe = |source: &Source| self.changes.subscribe(&source.view.signal, id);
            entry.watch.subscription = source.as_ref().ok().map(subscribe);
            if was_idle {
                woken.push(visit(id, entry, source));
            }
        }
        (!ids.is_empty(), woken)
    }
}

fn visit(id: EntryId, entry: &Entry<Watch>, source: Result<Source, ErrorCode>) -> Visit {
    Visit {
        id,
        order: entry.order,
        wanted: entry.wanted.clone(),
        reported: entry.reported.unwrap_or_default(),
        source,
    }
}
