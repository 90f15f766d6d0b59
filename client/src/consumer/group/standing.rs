//! What a member's task and its consumer tell each other.

use std::collections::BTreeSet;

use odeon_kernel::{SharedClock, watch};
use odeon_model::TopicPartition;

use super::{Attention, GroupConfig};
use crate::ClientError;
use crate::coordinator::Coordinator;

/// What a member is to read, or reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Share {
    /// Grows when the member begins anew: what it has read until then is others'.
    pub(crate) life: u32,
    /// `None` while the member waits for the group's word.
    pub(crate) partitions: Option<BTreeSet<TopicPartition>>,
}

/// Where a member stands in its group.
#[derive(Debug, Clone, Default)]
pub(super) struct Standing {
    pub(super) share: Share,
    pub(super) member_id: String,
    /// Its epoch, or under the classic protocol the group's generation; 0 until it is a member.
    pub(super) epoch: i32,
    /// Why it is no member, if nothing but its user can help.
    pub(super) failure: Option<ClientError>,
}

impl Standing {
    /// Joins as if for the first time.
    pub(super) fn begin_anew(&mut self) {
        *self = Self {
            share: Share { life: self.share.life + 1, partitions: None },
            member_id: std::mem::take(&mut self.member_id),
            ..Self::default()
        };
    }

    /// Whether the consumer reads what it is to read.
    pub(super) fn agrees_with(&self, held: &Share) -> bool {
        self.failure.is_none() && self.share == *held
    }
}

/// What a member's task works with.
#[derive(Debug, Clone)]
pub(super) struct Seat {
    pub(super) coordinator: Coordinator,
    pub(super) config: GroupConfig,
    pub(super) standing: watch::Sender<Standing>,
    /// What the consumer reads.
    pub(super) held: watch::Receiver<Share>,
    pub(super) attention: Attention,
}

impl Seat {
    /// Whether nobody has polled for so long that others are to get the partitions.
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

    /// Waits until somebody polls.
    pub(super) async fn regain_attention(&self) {
        let clock = SharedClock::clone(self.coordinator.client.clock());
        while self.attention.is_lost(self.config.rebalance_timeout) {
            clock.sleep(self.config.heartbeat_interval).await;
        }
    }
}
