//! Which members may commit and fetch offsets. This is what fences a member that has lost its partitions.

use odeon_model::{ErrorCode, PartitionId};

use super::{Member, Protocol, ReconciledGroup};
use crate::group::message::{CommitRequest, CommitTopic};

/// A group that validates member epochs. A wrong epoch gets `STALE_MEMBER_EPOCH`, or `ILLEGAL_GENERATION` if the
/// member uses the classic protocol.
pub(crate) trait CommittingGroup {
    /// Validates a commit as a whole.
    fn admit_commit(&self, request: &CommitRequest) -> Result<(), ErrorCode>;
    /// Validates one partition of an admitted commit. An older epoch is valid if the member has owned the partition
    /// since that epoch.
    fn admit_partition(
        &self,
        request: &CommitRequest,
        topic: &CommitTopic,
        index: PartitionId,
    ) -> Result<(), ErrorCode>;
    /// Validates an OffsetFetch that names a member.
    fn admit_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode>;
}

impl<P: Protocol> CommittingGroup for ReconciledGroup<P> {
    fn admit_commit(&self, request: &CommitRequest) -> Result<(), ErrorCode> {
        if request.generation < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self.members.get(&*request.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if !member.is_classic() && !request.knows_member_epochs {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match request.generation > member.current.epoch {
            true => Err(stale(member)),
            false => Ok(()),
        }
    }

    fn admit_partition(
        &self,
        request: &CommitRequest,
        topic: &CommitTopic,
        index: PartitionId,
    ) -> Result<(), ErrorCode> {
        let Some(member) = self.members.get(&*request.member_id) else {
            return Ok(());
        };
        let current = &member.current;
        let key = self.protocol.key_of(topic);
        let mut held = [&current.assigned, &current.revoking].into_iter();
        let since = held.find_map(|held| held.get(key.as_ref()?)?.get(&index));
        let is_current = request.generation == current.epoch;
        if is_current || since.is_some_and(|since| request.generation >= *since) {
            Ok(())
        } else {
            Err(stale(member))
        }
    }

    fn admit_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        match self.members.get(member_id) {
            Some(member) if member.current.epoch == epoch => Ok(()),
            Some(member) => Err(stale(member)),
            None => Err(ErrorCode::UnknownMemberId),
        }
    }
}

fn stale<P: Protocol>(member: &Member<P>) -> ErrorCode {
    match member.is_classic() {
        true => ErrorCode::IllegalGeneration,
        false => ErrorCode::StaleMemberEpoch,
    }
}
