//! The state that the membership task and its consumer share.

use std::collections::BTreeSet;

use odeon_kernel::{SharedClock, watch};
use odeon_model::TopicPartition;

use super::{Attention, GroupConfig};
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
