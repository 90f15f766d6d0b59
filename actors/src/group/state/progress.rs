//! The groups' members and committed offsets, for metrics.

use std::ops::Bound;
use std::sync::Arc;

use odeon_model::{Offset, PartitionId};

use super::Groups;

/// A page ends with the group that reaches this number of groups and offsets. The coordinator serves its clients
/// between pages.
const PAGE_ENTRIES: usize = 2_000;

type PartitionOffsets = Vec<(PartitionId, Offset)>;

/// The state and the committed offsets of one group.
#[derive(Debug, Clone)]
pub(crate) struct GroupProgress {
    pub(crate) id: Arc<str>,
    pub(crate) state: &'static str,
    pub(crate) members: usize,
    /// By topic name. For a share group, these are the positions of [`crate::group::share::ShareProgress`].
    pub(crate) offsets: Vec<(Arc<str>, PartitionOffsets)>,
}

impl Groups {
    /// The next groups whose ids follow `after`; none at the end.
    pub(crate) fn progress(&self, after: Option<&str>) -> Vec<GroupProgress> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut entries) = (Vec::new(), 0);
        for (id, group) in self.groups.range::<str, _>((from, Bound::Unbounded)) {
            if entries >= PAGE_ENTRIES {
                break;
            }
            entries += 1;
            let offsets = group.offsets.topics().map(|(topic, partitions)| {
                let offsets = partitions.iter().map(|(index, one)| (*index, one.offset));
                (Arc::clone(topic), offsets.collect())
            });
            let offsets: Vec<(Arc<str>, PartitionOffsets)> = match &group.share {
                Some(share) => share.positions(&self.image),
                None => offsets.collect(),
            };
            entries += offsets
                .iter()
                .map(|(_, partitions)| partitions.len())
                .sum::<usize>();
            page.push(GroupProgress {
                id: Arc::clone(id),
                state: group.state(),
                members: match group.managed() {
                    Some(managed) => managed.member_count(),
                    None => group.classic.members().count(),
                },
                offsets,
            });
        }
        page
    }
}
