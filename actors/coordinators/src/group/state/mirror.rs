//! The rules for a group whose positions a mirror copies from another cluster.
//!
//! Until the group is promoted, only the mirror may write to it. Applications get `COORDINATOR_LOAD_IN_PROGRESS`,
//! which every client retries.

use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::ErrorCode;
use odeon_model::mirror::{self, MirrorState};

use super::{Group, Groups};
use crate::group::message::JOINING;
use crate::group::offsets::CommittedOffset;
use crate::group::record;
use crate::group::turn::Turn;

/// Returns the state of a group that is copying or sealed.
pub fn mirrored_state(image: &MetadataImage, group_id: &str) -> Option<MirrorState> {
    let state = image.config_value(&ConfigResource::group(group_id), mirror::STATE)?;
    MirrorState::parse(state).filter(|state| state.is_read_only())
}

impl Groups {
    /// Checks that a write comes from the group's writer. `mirror` is the state that a mirror's write expects, and
    /// `None` for an application's.
    pub(crate) fn admit_writer(
        &self,
        group_id: &str,
        mirror: Option<MirrorState>,
    ) -> Result<(), ErrorCode> {
        if mirrored_state(&self.image, group_id) == mirror {
            Ok(())
        } else if mirror.is_some() {
            Err(mirror::WRONG_STATE)
        } else {
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
    }

    /// Rejects the heartbeats of a mirrored group, except those with which a member leaves.
    pub(super) fn admit_heartbeat(&self, group_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        if epoch < JOINING {
            return Ok(());
        }
        self.admit_writer(group_id, None)
    }
}

impl Group {
    /// Rewrites the offsets that have reached half of their retention. None then expires during a long mirror, or right
    /// after a late failover.
    pub(super) fn renew(&mut self, turn: &mut Turn<'_>, id: &str) {
        let now_ms = turn.now.wall_ms;
        let due_ms = now_ms.saturating_sub(turn.config.offsets_retention_ms / 2);
        let offsets = self.offsets.iter();
        let due = offsets.filter(|(_, _, offset)| offset.commit_timestamp_ms <= due_ms);
        let due = due.map(|(topic, partition, offset)| (topic.clone(), partition, offset.clone()));
        for (topic, partition, offset) in Vec::from_iter(due) {
            let offset = CommittedOffset {
                commit_timestamp_ms: now_ms,
                expire_timestamp_ms: None,
                ..offset
            };
            // Encoding cannot fail, because the same offset was written before.
            if let Ok(record) = record::offset_record(id, &topic, partition, Some(&offset)) {
                turn.effects.records.push(record);
                self.set_offset(&topic, partition, Some(offset));
            }
        }
    }
}
