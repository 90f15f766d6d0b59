//! Delays the end of a reassignment until the replicas that stay are as good as those that it removes. Pure.
//!
//! Being in sync is not enough. Only the leader may have the records that it acknowledged with `acks=1`, and in
//! `page-cache` mode a new replica may have nothing on disk. So the leader notes its log end, and waits until the
//! followers that stay have synced it. If the leader is removed, later `acks=1` writes wait for the high watermark.

use std::time::Duration;

use odeon_model::config::Durability;
use odeon_model::{BrokerEpoch, NodeId, Offset};

use super::{IsrCheck, Replicas, WantedIsr, position};

/// How long the high watermark waits for a follower that a reassignment needs in the ISR.
const JOIN_TIME: Duration = Duration::from_secs(1);
/// The time between two such waits.
const JOIN_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two requests for a completion, which a controller of release 0.1.2 may accept without effect.
const COMPLETION_BACKOFF: Duration = Duration::from_secs(1);
/// How long `acks=1` writes wait for the high watermark after an election was announced.
pub(in crate::partition::leader) const TRANSFER_TIME: Duration = Duration::from_secs(15);

/// What the leader must do after an ISR check.
#[derive(Debug)]
pub(in crate::partition::leader) struct IsrEffects {
    pub(in crate::partition::leader) request: Option<WantedIsr>,
    /// The offset up to which the followers must sync their logs.
    pub(in crate::partition::leader) sync_to: Option<Offset>,
    /// Whether the high watermark or acknowledgements have stopped waiting for something.
    pub(in crate::partition::leader) ends_wait: bool,
    /// When to check again.
    pub(in crate::partition::leader) check_after: Option<Duration>,
}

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

    /// Checks the ISR. `may_join` says whether a broker is active in a broker epoch.
    pub(in crate::partition::leader) fn check_isr(
        &mut self,
        check: &IsrCheck,
        may_join: impl Fn(NodeId, BrokerEpoch) -> bool,
    ) -> IsrEffects {
        let (joining, had_handoff) = (self.joining, self.handoff.is_some());
        let timers = (self.joining_since, self.completion_at);
        let expired = self.transfer_until.take_if(|until| *until <= check.now);
        self.choose_joining(check);
        let request = self.wanted_isr(check, may_join);
        let has_new_timer = timers != (self.joining_since, self.completion_at);
        IsrEffects {
            request,
            sync_to: self.handoff_offset().filter(|_| !had_handoff),
            ends_wait: expired.is_some()
                || joining != self.joining
                || had_handoff && self.handoff.is_none(),
            check_after: has_new_timer.then_some(JOIN_TIME.max(COMPLETION_BACKOFF)),
        }
    }

    /// Whether the backoff allows a request for the completion. If so, the backoff starts again.
    pub(super) fn try_completion(&mut self, now: Duration) -> bool {
        let is_due = self.completion_at.is_none_or(|last| now >= last + COMPLETION_BACKOFF);
        if is_due {
            self.completion_at = Some(now);
        }
        is_due
    }

    /// Expects the election of another replica.
    pub(in crate::partition::leader) fn begin_transfer(&mut self, now: Duration) {
        self.transfer_until = Some(now + TRANSFER_TIME);
    }

    /// Lets the high watermark wait for a follower that is one fetch behind. Under a steady load, it would otherwise
    /// never reach the high watermark of a leader that commits alone.
    fn choose_joining(&mut self, check: &IsrCheck) {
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

    /// Whether this replica may be removed or replaced at any moment.
    pub(in crate::partition::leader) fn is_leaving(&self) -> bool {
        self.transfer_until.is_some()
            || (self.handoff.is_some() || self.is_unknown)
                && self.changes.removing.contains(&self.own)
    }

    /// Returns whether a request for `wanted` removes replicas. While that is too early, no replica joins.
    pub(super) fn prepare_handoff(&mut self, wanted: &mut Vec<NodeId>, check: &IsrCheck) -> bool {
        let removing = &self.changes.removing;
        let is_needed = removing.contains(&self.own)
            || !removing.is_empty() && check.durability == Durability::PageCache;
        let can_complete = self.changes.can_complete(self.all.len(), wanted);
        if !is_needed || !can_complete {
            // Under load, a follower reaches the high watermark only with some of its reports.
            let continues = is_needed && self.isr.len() >= check.min_insync;
            self.handoff.take_if(|handoff| {
                !continues || check.now.saturating_sub(handoff.since) > check.lag_max
            });
            return can_complete && !removing.is_empty();
        }
        let Handoff { offset, .. } =
            *self.handoff.get_or_insert(Handoff { offset: check.log_end, since: check.now });
        let has_synced =
            |id: &NodeId| self.followers.get(id).is_some_and(|one| one.report.flushed >= offset);
        let is_ready =
            wanted.iter().all(|id| *id == self.own || removing.contains(id) || has_synced(id));
        if !is_ready {
            wanted.retain(|id| self.isr.contains(id));
        }
        is_ready
    }
}
