//! Who shall have which partitions: the assignors that run in the coordinator.
//!
//! Neither looks at racks, as in Kafka 4; a rack only makes a group share anew when it changes.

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
    /// Everybody has as many partitions as the others, and keeps what it had.
    Uniform,
    /// Everybody has the same range of each topic, so that topics are read side by side.
    Range,
}

/// A member as an assignor sees it.
#[derive(Debug, Clone)]
pub(crate) struct Subscriber {
    pub(crate) id: MemberId,
    pub(crate) instance_id: Option<String>,
    /// The topics it reads; all are there.
    pub(crate) topics: Arc<BTreeSet<TopicId>>,
    /// What it should have so far.
    pub(crate) had: Partitions,
}

impl Assignor {
    /// The name that members ask for.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor of a name, or of the name of Kafka's class for it.
    pub fn named(name: &str) -> Option<Self> {
        match name.rsplit('.').next()? {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// What each member shall have, in the order of `members`. Every partition of a topic that
    /// somebody reads goes to one of its readers. `partition_count` says how many a topic has.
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

/// The members that read each topic, by their place in `members`.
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
