//! Delays the end of a reassignment until the replicas that stay are as good as those that it removes. Pure.
//!
//! Being in sync is not enough. Only the leader may have the records that it acknowledged with `acks=1`, and in
//! `page-cache` mode a new replica may have nothing on disk. So the leader notes its log end, and waits until the
//! followers that stay have synced it. If the leader is removed, later `acks=1` writes wait for the high watermark.

use std::time::Duration;

use odeon_model::config::Durability;
use odeon_model::{NodeId, Offset};

use super::{IsrCheck, Replicas, position};

/// How long the high watermark waits for a follower that a reassignment needs in the ISR.
pub(in crate::partition::leader) const JOIN_TIME: Duration = Duration::from_secs(1);
/// The time between two such waits.
const JOIN_INTERVAL: Duration = Duration::from_secs(10);

/// The last step of a reassignment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Handoff {
    /// The leader's log end at its start.
    offset: Offset,
    since: Duration,
}

impl Replicas {
    /// The offset up to which the followers must sync their logs, during a handoff.
    pub(in crate::partition::leader) fn handoff_offset(&self) -> Option<Offset> {
        self.handoff.map(|handoff| handoff.offset)
    }

    /// Whether the high watermark waits for a follower outside the ISR.
    pub(in crate::partition::leader) fn has_joining(&self) -> bool {
        self.joining.is_some()
    }

    /// Lets the high watermark wait for a follower that is one fetch behind. Under a steady load, it would otherwise
    /// never reach the high watermark of a leader that commits alone.
    pub(super) fn choose_joining(&mut self, check: &IsrCheck) {
        let age = |time| check.now.saturating_sub(time);
        let waited = self.joining_since.map_or(Duration::MAX, age);
        self.joining.take_if(|_| waited >= JOIN_TIME);
        let changes = &self.changes;
        if waited < JOIN_INTERVAL || changes.adding.is_empty() && changes.removing.is_empty() {
            return;
        }
        let close = self.followers.iter().find(|(id, follower)| {
            !self.isr.contains(id)
                && !changes.removing.contains(id)
                && position(&follower.report, check.durability) < check.high_watermark
                && follower.caught_up_at > self.since
                && age(follower.caught_up_at) <= JOIN_TIME / 2
        });
        if let Some((id, _)) = close {
            (self.joining, self.joining_since) = (Some(*id), Some(check.now));
        }
    }

    /// Whether this replica may be removed at any moment.
    pub(in crate::partition::leader) fn is_leaving(&self) -> bool {
        (self.handoff.is_some() || self.is_unknown) && self.changes.removing.contains(&self.own)
    }

    /// Returns whether a request for `wanted` completes a handoff. While that is too early, no replica joins.
    pub(super) fn prepare_handoff(&mut self, wanted: &mut Vec<NodeId>, check: &IsrCheck) -> bool {
        let removing = &self.changes.removing;
        let is_needed = removing.contains(&self.own)
            || !removing.is_empty() && check.durability == Durability::PageCache;
        if !is_needed || !self.changes.can_complete(self.all.len(), wanted) {
            // Under load, a follower reaches the high watermark only with some of its reports.
            let continues = is_needed && self.isr.len() >= check.min_insync;
            self.handoff.take_if(|handoff| {
                !continues || check.now.saturating_sub(handoff.since) > check.lag_max
            });
            return false;
        }
        let Handoff { offset, .. } = *self.handoff.get_or_insert(Handoff {
            offset: check.log_end,
            since: check.now,
        });
        let has_synced = |id: &NodeId| {
            self.followers
                .get(id)
                .is_some_and(|one| one.report.flushed >= offset)
        };
        let is_ready = wanted
            .iter()
            .all(|id| *id == self.own || removing.contains(id) || has_synced(id));
        if !is_ready {
            wanted.retain(|id| self.isr.contains(id));
        }
        is_ready
    }
}
