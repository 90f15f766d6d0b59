//! The state that the membership task and its consumer share.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::{SharedClock, locks, watch};
use odeon_model::TopicPartition;

use super::GroupConfig;
use crate::ClientError;
use crate::coordinator::Coordinator;

/// A member's target assignment, or the assignment that it has applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberAssignment {
    /// Increases when the member rejoins as a new one, which means that it has lost its previous partitions.
    pub(crate) incarnation: u32,
    /// `None` while the member waits for an assignment.
    pub(crate) partitions: Option<BTreeSet<TopicPartition>>,
}

/// A member's state in its group.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberState {
    pub(super) share: MemberAssignment,
    pub(super) member_id: String,
    /// Its epoch, or under the classic protocol the group's generation; 0 until it is a member.
    pub(super) epoch: i32,
    /// The permanent error that ended the membership.
    pub(super) failure: Option<ClientError>,
}

impl MemberState {
    /// Resets the state, to join as a new member.
    pub(super) fn reset(&mut self) {
        *self = Self {
            share: MemberAssignment { incarnation: self.share.incarnation + 1, partitions: None },
            member_id: std::mem::take(&mut self.member_id),
            ..Self::default()
        };
    }

    /// Whether the consumer has applied the target assignment.
    pub(super) fn agrees_with(&self, held: &MemberAssignment) -> bool {
        self.failure.is_none() && self.share == *held
    }
}

/// The context of the membership task.
#[derive(Debug, Clone)]
pub(super) struct MemberContext {
    pub(super) coordinator: Coordinator,
    pub(super) config: GroupConfig,
    pub(super) state: watch::Sender<MemberState>,
    /// The assignment that the consumer has applied.
    pub(super) held: watch::Receiver<MemberAssignment>,
    pub(super) poll_deadline: PollDeadline,
}

impl MemberContext {
    /// Whether the poll deadline has passed, so that the partitions must be reassigned.
    pub(super) fn has_missed_poll_deadline(&self) -> bool {
        let is_lost = self.poll_deadline.is_lost(self.config.rebalance_timeout);
        if is_lost {
            let group = &self.config.group_id;
            tracing::warn!(
                group,
                "consumer did not poll within `rebalance_timeout`; its partitions will be reassigned"
            );
        }
        is_lost
    }

    /// Waits until the application polls again.
    pub(super) async fn wait_for_poll(&self) {
        let clock = SharedClock::clone(self.coordinator.client.clock());
        while self.poll_deadline.is_lost(self.config.rebalance_timeout) {
            clock.sleep(self.config.heartbeat_interval).await;
        }
    }
}

/// The poll deadline (`max.poll.interval.ms`). A member that stops polling would keep its partitions from the others.
#[derive(Debug, Clone)]
pub(super) struct PollDeadline {
    clock: SharedClock,
    /// When the last poll ended; `None` while one runs.
    poll_ended_at: Arc<Mutex<Option<Duration>>>,
}

impl PollDeadline {
    pub(super) fn new(clock: SharedClock) -> Self {
        let poll_ended_at = Some(clock.monotonic());
        Self { clock, poll_ended_at: Arc::new(Mutex::new(poll_ended_at)) }
    }

    /// A poll runs until this is dropped.
    pub(super) fn begin_poll(&self) -> PollGuard {
        *self.poll_ended_at() = None;
        PollGuard(self.clone())
    }

    /// Whether the last poll ended more than `limit` ago.
    pub(super) fn is_lost(&self, limit: Duration) -> bool {
        let poll_ended_at = *self.poll_ended_at();
        poll_ended_at.is_some_and(|poll_ended_at| {
            self.clock.monotonic().saturating_sub(poll_ended_at) > limit
        })
    }

    fn poll_ended_at(&self) -> MutexGuard<'_, Option<Duration>> {
        locks::lock(&self.poll_ended_at)
    }
}

/// See [`PollDeadline::begin_poll`].
#[derive(Debug)]
pub(crate) struct PollGuard(PollDeadline);

impl Drop for PollGuard {
    fn drop(&mut self) {
        *self.0.poll_ended_at() = Some(self.0.clock.monotonic());
    }
}
