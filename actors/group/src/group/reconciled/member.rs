//! A member of a reconciled group: its metadata, its current assignment and its target.

use std::fmt::Debug;

use odeon_model::TopicId;

use super::Protocol;
use super::partitions::{Held, Partitions};
use crate::group::timers::Deadline;

/// What the reconciliation needs of a member's metadata.
pub(crate) trait MemberMetadata: Debug + Clone + Default {
    fn instance_id(&self) -> Option<&str>;
    fn rebalance_timeout_ms(&self) -> i32;
    /// The member's own session timeout, if it uses the classic protocol.
    fn classic_session_timeout_ms(&self) -> Option<i32> {
        None
    }
}

/// A member's progress towards its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has its target of its epoch.
    Stable,
    /// The member must revoke partitions, and stays in its epoch until it confirms that.
    UnrevokedPartitions,
    /// The member waits for partitions that other members have not revoked yet.
    UnreleasedPartitions,
    /// A state of a later version. The member must rejoin.
    Unknown,
}

/// The partitions that a member owns, and its epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CurrentAssignment<K = TopicId> {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    pub(crate) assigned: Held<K>,
    /// Partitions that the member must revoke, and may still process.
    pub(crate) revoking: Held<K>,
}

impl<K> Default for CurrentAssignment<K> {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            assigned: Held::new(),
            revoking: Held::new(),
        }
    }
}

impl<K: Ord> CurrentAssignment<K> {
    /// Whether both are equal, apart from their previous epochs.
    pub(crate) fn is_equivalent_to(&self, other: &Self) -> bool {
        (self.epoch, self.state) == (other.epoch, other.state)
            && self.assigned == other.assigned
            && self.revoking == other.revoking
    }

    pub(crate) fn is_stable_in(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }
}

#[derive(Debug)]
pub(crate) struct Member<P: Protocol> {
    pub(crate) subscription: P::Metadata,
    pub(crate) current: CurrentAssignment<P::Key>,
    pub(crate) target: Partitions<P::Key>,
    pub(crate) session: Deadline,
    /// The deadline to revoke partitions; for a classic member, to join or to sync.
    pub(crate) rebalance: Deadline,
}

impl<P: Protocol> Default for Member<P> {
    fn default() -> Self {
        Self {
            subscription: Default::default(),
            current: Default::default(),
            target: Default::default(),
            session: Deadline::default(),
            rebalance: Deadline::default(),
        }
    }
}

impl<P: Protocol> Member<P> {
    pub(crate) fn is_classic(&self) -> bool {
        self.subscription.classic_session_timeout_ms().is_some()
    }
}
