//! Takes partitions away from a broker that reports a hanging disk.
//!
//! Invariant: a partition loses its leader through this only if another eligible replica is live.

use odeon_model::NodeId;

use super::partitions::{PartitionChange, SAME_LEADER};
use super::{Decisions, Draft};

impl Decisions {
    /// Removes a broker from the ISRs of partitions that another replica can lead. Returns whether it still leads any.
    pub(super) fn leave_shared_isrs(&self, draft: &mut Draft, id: NodeId) -> bool {
        let (image, mut still_leads) = (draft.image.clone(), false);
        for topic in image.topics() {
            for (index, current) in topic.partitions.iter().filter(|(_, one)| one.isr.contains(&id))
            {
                let change = PartitionChange {
                    target_isr: current.isr.iter().copied().filter(|other| *other != id).collect(),
                    ..self.change_of(&image, topic, *index, current)
                };
                if !change
                    .target_isr
                    .iter()
                    .chain(&current.elr)
                    .any(|other| (change.may_lead)(*other))
                {
                    still_leads |= current.leader == id;
                } else if let Some(mut record) = change.build() {
                    if record.leader == SAME_LEADER {
                        // A new epoch keeps the leader from adding the broker again for its last reported position.
                        record.leader = current.leader;
                    }
                    draft.push(record);
                }
            }
        }
        still_leads
    }
}
