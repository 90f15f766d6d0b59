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
pub(crate) struct Share {
    /// Increases when the member rejoins as a new one, which means that it has lost its previous partitions.
    pub(crate) life: u32,
    /// `None` while the member waits for an assignment.
    pub(crate) partitions: Option<BTreeSet<TopicPartition>>,
}

/// A member's state in its group.
#[derive(Debug, Clone, Default)]
pub(super) struct Standing {
    pub(super) share: Share,
    pub(super) member_id: String,
    /// Its epoch, or under the classic protocol the group's generation; 0 until it is a member.
    pub(super) epoch: i32,
    /// The permanent error that ended the membership.
    pub(super) failure: Option<ClientError>,
}

impl Standing {
    /// Resets the state, to join as a new member.
    pub(super) fn begin_anew(&mut self) {
        *self = Self {
            share: Share { life: self.share.life + 1, partitions: None },
            member_id: std::mem::take(&mut self.member_id),
            ..Self::default()
        };
    }

    /// Whether the consumer has applied the target assignment.
    pub(super) fn agrees_with(&self, held: &Share) -> bool {
        self.failure.is_none() && self.share == *held
    }
}

/// The context of the membership task.
#[derive(Debug, Clone)]
pub(super) struct Seat {
    pub(super) coordinator: Coordinator,
    pub(super) config: GroupConfig,
    pub(super) standing: watch::Sender<Standing>,
    /// The assignment that the consumer has applied.
    pub(super) held: watch::Receiver<Share>,
    pub(super) attention: Attention,
}

impl Seat {
    /// Whether the poll deadline has passed, so that the partitions must be reassigned.
    pub(super) fn has_lost_attention(&self) -> bool {
        let is_lost = self.attention.is_lost(self.config.rebalance_timeout);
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
    pub(super) async fn regain_attention(&self) {
        let clock = SharedClock::clone(self.coordinator.client.clock());
        while self.attention.is_lost(self.config.rebalance_timeout) {
            clock.sleep(self.config.heartbeat_interval).await;
        }
    }
}

/// The poll deadline (`max.poll.interval.ms`). A member that stops polling would keep its partitions from the others.
#[derive(Debug, Clone)]
pub(super) struct Attention {
    clock: SharedClock,
    /// When the last poll ended; `None` while one runs.
    left_at: Arc<Mutex<Option<Duration>>>,
}

impl Attention {
    pub(super) fn new(clock: SharedClock) -> Self {
        let left_at = Some(clock.monotonic());
        Self { clock, left_at: Arc::new(Mutex::new(left_at)) }
    }

    /// A poll runs until this is dropped.
    pub(super) fn pay(&self) -> Attending {
        *self.left_at() = None;
        Attending(self.clone())
    }

    /// Whether the last poll ended more than `limit` ago.
    pub(super) fn is_lost(&self, limit: Duration) -> bool {
        let left_at = *self.left_at();
        left_at.is_some_and(|left_at| self.clock.monotonic().saturating_sub(left_at) > limit)
    }

    fn left_at(&self) -> MutexGuard<'_, Option<Duration>> {
        locks::lock(&self.left_at)
    }
}

/// See [`Attention::pay`].
#[derive(Debug)]
pub(crate) struct Attending(Attention);

impl Drop for Attending {
    fn drop(&mut self) {
        *self.0.left_at() = Some(self.0.clock.monotonic());
    }
}
