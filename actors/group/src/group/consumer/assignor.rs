//! The server-side assignors of consumer groups.
//!
//! Neither is rack-aware, as in Kafka 4. A changed rack only triggers a new assignment.

mod range;
mod uniform;

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_model::{PartitionId, TopicId};

use super::partitions::Partitions;
use crate::group::classic::MemberId;

/// An assignor that groups may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances the members' partition counts, and keeps previous assignments where it can.
    Uniform,
    /// Gives a member the same range of each topic, so that co-partitioned topics can be joined.
    Range,
}

/// An assignor's input for one member.
#[derive(Debug, Clone)]
pub(crate) struct Subscriber {
    pub(crate) id: MemberId,
    pub(crate) instance_id: Option<String>,
    /// The subscribed topics that exist.
    pub(crate) topics: Arc<BTreeSet<TopicId>>,
    /// The member's previous target assignment.
    pub(crate) had: Partitions,
}

impl Assignor {
    /// The name by which members request the assignor.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Finds an assignor by its name or by Kafka's class name.
    pub fn named(name: &str) -> Option<Self> {
        match name.rsplit('.').next()? {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// Returns each member's target assignment, in the order of `members`. Every partition of a subscribed topic is
    /// assigned to one of its subscribers.
    pub(crate) fn assign(
        self,
        members: &[Subscriber],
        partition_count: impl Fn(TopicId) -> PartitionId,
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform::assign(members, partition_count),
            Self::Range => range::assign(members, partition_count),
        }
    }
}

/// The subscribers of each topic, as indexes into `members`.
fn readers(members: &[Subscriber]) -> std::collections::BTreeMap<TopicId, Vec<usize>> {
    let mut readers = std::collections::BTreeMap::<_, Vec<usize>>::new();
    for (place, member) in members.iter().enumerate() {
        for topic in &*member.topics {
            readers.entry(*topic).or_default().push(place);
        }
    }
    readers
}

#[cfg(test)]
mod tests;
