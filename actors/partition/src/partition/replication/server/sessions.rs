//! The state of a replication session: each follower's position, and what was sent to it and to its leader.
//!
//! A position reaches the leader only if the follower is in the same epoch and its log does not diverge.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use odeon_kernel::locks;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_mesh::Chunk;
use odeon_model::LeaderEpoch;

use super::{Entry, Session};
use crate::partition::leader::Report;
use crate::partition::replication::Key;
use crate::partition::replication::catch_up::CatchUp;
use crate::partition::replication::session::{DeferredWatermarks, Follower, Leader, Next, Tiers};
use crate::partition::replication::subscription::Subscription;
use crate::partition::replication::wire::{Change, Outcome, Part};
use crate::partition::view::PartitionView;
use crate::partition::{Route, RoutingTable};

impl Session {
    pub(super) fn entries(&self) -> MutexGuard<'_, BTreeMap<Key, Entry>> {
        locks::lock(&self.entries)
    }

    pub(super) fn watermarks(&self) -> MutexGuard<'_, DeferredWatermarks> {
        locks::lock(&self.watermarks)
    }

    pub(super) fn end(&self) {
        self.queue.close();
        self.entries().clear();
    }

    /// Records a follower's position, reports it to the leader, and queues the partition.
    pub(super) fn record_position(
        &self,
        entries: &mut BTreeMap<Key, Entry>,
        change: Change,
        route: Option<Route>,
        broker_epoch: i64,
    ) {
        let (key, at) = (change.key(), change.at);
        // A leader that does not know this replica yet would ignore the report, so the follower is made to retry.
        let is_replica =
            |route: &Route| route.view.has_replica(self.node) || is_planted(Bug::UnheardReplica);
        let route = route.filter(|r| r.view.leader_epoch == at.leader_epoch && is_replica(r));
        let view = route.as_ref().map(|route| route.view.clone());
        let is_same = entries.get(&key).is_some_and(|entry| {
            let same = |a: &Arc<PartitionView>, b: &Arc<PartitionView>| Arc::ptr_eq(a, b);
            matches!((&entry.view, &view), (Some(a), Some(b)) if same(a, b))
        });
        if !is_same {
            let subscription = Subscription::new(key, self.queue.clone());
            if let Some(view) = &view {
                view.followers.add(subscription.clone());
            }
            let follower = Follower::new(at);
            let entry = Entry {
                follower,
                sequence: 0,
                view,
                subscription,
                last_report: None,
                has_throttle_timer: false,
                catch_up: CatchUp::default(),
                load: None,
            };
            entries.insert(key, entry);
        }
        let Some(entry) = entries.get_mut(&key) else {
            return;
        };
        entry.follower.moves(at);
        entry.subscription.wake();
        if let Some(route) = route
            && entry.follower.agrees(&leader(&route.view, at.last_epoch))
        {
            let report = Report {
                broker_epoch,
                log_start: at.log_start,
                log_end: at.log_end,
                flushed: at.flushed,
            };
            entry.last_report = Some((route.view.leader_starts(), report));
            route.leader.report(self.node, report);
        }
    }

    /// Repeats the follower's last report if the leader has restarted since.
    pub(super) fn repeat_report(&self, key: Key, routing: &RoutingTable) {
        let mut entries = self.entries();
        let Some(entry) = entries.get_mut(&key) else {
            return;
        };
        if let (Some(view), Some((leader, report))) = (&entry.view, &mut entry.last_report)
            && *leader != view.leader_starts()
            && let Some(route) = routing.get(key.0, key.1)
            && route.view.leader_epoch == view.leader_epoch
        {
            *leader = view.leader_starts();
            route.leader.report(self.node, *report);
        }
    }

    /// Returns the current state of a follower and its leader, and what to send next.
    pub(super) fn plan(
        &self,
        key: Key,
    ) -> Option<(Option<Arc<PartitionView>>, Follower, Next, Leader)> {
        let entries = self.entries();
        let entry = entries.get(&key)?;
        let follower = entry.follower;
        let view = entry.view.as_ref().filter(|view| !view.is_closed());
        let leader = view.map_or(
            Leader {
                leader_epoch: -1,
                log_start: -1,
                log_end: -1,
                high_watermark: -1,
                sync_to: 0,
                copied_to: 0,
                provenance: Default::default(),
                end_of_last_epoch: None,
                tiers: None,
            },
            |view| leader(view, follower.at.last_epoch),
        );
        Some((view.cloned(), follower, follower.next(&leader), leader))
    }

    /// Builds the part for a deferred high watermark, unless it was sent meanwhile or more than offsets are due.
    pub(super) fn watermark_part(&self, key: Key) -> Option<Part<Chunk>> {
        let (_, follower, next, leader) = self.plan(key)?;
        // Retention may have moved the log start meanwhile, which does not wake the session.
        if !matches!(next, Next::SendWatermark | Next::SendOutcome(Outcome::Records)) {
            return None;
        }
        let part = follower.part(key, &leader);
        self.record_sent(&part);
        Some(part)
    }

    pub(super) fn wake(&self, key: Key) {
        if let Some(entry) = self.entries().get(&key) {
            entry.subscription.wake();
        }
    }

    /// Calls `change` with the state of a follower's loads, unless the follower has left the session.
    pub(super) fn catch_up<T>(
        &self,
        key: Key,
        change: impl FnOnce(&mut CatchUp) -> T,
    ) -> Option<T> {
        self.entries().get_mut(&key).map(|entry| change(&mut entry.catch_up))
    }

    /// Marks a follower as throttled. Returns true if the caller must start the timer.
    pub(super) fn start_throttle(&self, key: Key) -> bool {
        let mut entries = self.entries();
        let entry = entries.get_mut(&key);
        entry.is_some_and(|entry| !std::mem::replace(&mut entry.has_throttle_timer, true))
    }

    /// Queues a follower whose throttle delay has ended.
    pub(super) fn end_throttle(&self, key: Key) {
        if let Some(entry) = self.entries().get_mut(&key) {
            entry.has_throttle_timer = false;
            entry.subscription.wake();
        }
    }

    /// Records that a part is being sent. The follower must report back unless the part has only offsets.
    pub(super) fn record_sent(&self, part: &Part<Chunk>) {
        let mut entries = self.entries();
        let Some(entry) = entries.get_mut(&part.key) else {
            return;
        };
        if entry.follower.at.leader_epoch != part.leader_epoch {
            // The follower has moved to another epoch meanwhile, and will ignore this part.
            return;
        }
        entry.follower.sent = part.number;
        match part.outcome {
            Outcome::Records => {
                entry.follower.sent_offsets = (part.high_watermark, part.log_start);
                entry.follower.sent_sync_to = part.sync_to;
                entry.follower.sent_tiered = part.tiered;
                entry.follower.is_busy = part.records.size_bytes() > 0;
            }
            Outcome::Diverging(..) | Outcome::OutOfRange(_) | Outcome::Tiered => {
                entry.follower.is_busy = true
            }
            // The fetcher sends the position again after a backoff.
            Outcome::NotLeader | Outcome::Failed => {
                entries.remove(&part.key);
            }
        }
    }
}

/// The current state of a leader's log, for a follower whose last record is from `last_epoch`.
fn leader(view: &PartitionView, last_epoch: LeaderEpoch) -> Leader {
    Leader {
        leader_epoch: view.leader_epoch,
        log_start: view.log_start_offset(),
        log_end: view.log_end_offset(),
        high_watermark: view.high_watermark(),
        sync_to: view.sync_to(),
        copied_to: view.reader.copied_to(),
        provenance: view.reader.provenance(),
        end_of_last_epoch: view.reader.end_offset_for_epoch(last_epoch),
        tiers: view.reader.tiering().map(|tiering| Tiers {
            owner: tiering.owner,
            local_start: view.reader.view().local_start(),
            tiered_end: view.reader.anchored_end(),
            tail_start: view.reader.tail_start(),
        }),
    }
}
