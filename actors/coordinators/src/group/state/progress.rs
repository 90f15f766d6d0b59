//! The groups' members and committed offsets, for metrics.

use std::ops::Bound;
use std::sync::Arc;

use odeon_model::{Offset, PartitionId};

use super::Groups;
use crate::group::share::ShareOffsets;

/// A page ends with the group that reaches this number of groups and offsets. The coordinator serves its clients
/// between pages.
const PAGE_ENTRIES: usize = 2_000;

type PartitionOffsets = Vec<(PartitionId, Offset)>;

/// The state and the committed offsets of one group.
#[derive(Debug, Clone)]
pub struct GroupProgress {
    /// The group's id.
    pub id: Arc<str>,
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
    /// The progress of a share group, which has no committed offsets.
    pub share_offsets: ShareOffsets,
    /// By topic name.
    pub offsets: Vec<(Arc<str>, PartitionOffsets)>,
}

impl Groups {
    /// Returns a page of the groups whose ids follow `after`; empty at the end.
    pub(crate) fn progress(&self, after: Option<&str>) -> Vec<GroupProgress> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut entries) = (Vec::new(), 0);
        for (id, group) in self.groups.range::<str, _>((from, Bound::Unbounded)) {
            if entries >= PAGE_ENTRIES {
                break;
            }
            let share_offsets =
                group.share.as_ref().map(|share| share.offsets(&self.image)).unwrap_or_default();
            entries += 1 + share_offsets.values().flatten().count();
            let offsets = group.offsets.topics().map(|(topic, partitions)| {
                entries += partitions.len();
                let offsets = partitions.iter().map(|(index, one)| (*index, one.offset));
                (Arc::clone(topic), offsets.collect())
            });
            page.push(GroupProgress {
                id: Arc::clone(id),
                state: group.state(),
                members: match group.managed() {
                    Some(managed) => managed.member_count(),
                    None => group.classic.members().count(),
                },
                offsets: offsets.collect(),
                share_offsets,
            });
        }
        page
    }
}
