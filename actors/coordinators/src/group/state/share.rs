//! Routes requests and records to share groups. A share group never converts to or from another kind of group, and
//! has no committed offsets.

use odeon_model::ErrorCode;
use odeon_model::mirror::MirrorState;

use super::{Group, Groups};
use crate::group::managed::ManagedGroup;
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::{ConsumerHeartbeatReply, JOINING};
use crate::group::share::{
    DescribedShareGroup, ShareGroup, ShareHeartbeatRequest, ShareKey, ShareOffsets, ShareRecord,
    StartOffsets, StateReply, StateRequest,
};
use crate::group::turn::{Effects, Now, Turn};

impl Groups {
    fn share_group(&self, id: &str) -> Option<&ShareGroup> {
        self.groups.get(id)?.share.as_deref()
    }

    fn check_share_version(&self) -> Result<(), ErrorCode> {
        (self.image.share_version() >= 1).then_some(()).ok_or(ErrorCode::UnsupportedVersion)
    }

    /// Rejects a request for another kind of group if the id belongs to a share group.
    pub(super) fn reject_share_group(&self, id: &str) -> Result<(), ErrorCode> {
        self.share_group(id).map_or(Ok(()), |_| Err(ErrorCode::GroupIdNotFound))
    }

    /// Runs `work` on a share group. A group that is created for it stays only if `work` writes a record.
    pub(crate) fn with_share_group<T>(
        &mut self,
        id: &str,
        may_create: bool,
        now: Now,
        effects: &mut Effects,
        work: impl FnOnce(&mut ShareGroup, &mut Turn<'_>) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        self.check_share_version()?;
        // The id is repeated in the record of each partition.
        if id.is_empty() || id.len() > NAME_MAX_BYTES {
            return Err(ErrorCode::InvalidGroupId);
        }
        if may_create {
            self.admit_member(id)?;
        }
        if may_create && !self.groups.contains_key(id) {
            self.get_or_create(id).share = Some(Box::new(ShareGroup::new(id.into())));
        }
        let result = self.with_group(id, now, effects, |group, turn| {
            Some(work(group.share.as_deref_mut()?, turn))
        });
        result.flatten().unwrap_or(Err(ErrorCode::GroupIdNotFound))
    }

    pub(crate) fn share_heartbeat(
        &mut self,
        now: Now,
        request: &ShareHeartbeatRequest,
        effects: &mut Effects,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        if !request.is_valid() {
            return Err(ErrorCode::InvalidRequest);
        }
        self.admit_heartbeat(&request.group_id, request.member_epoch)?;
        let joins = request.member_epoch == JOINING;
        self.with_share_group(&request.group_id, joins, now, effects, |group, turn| {
            group.heartbeat(turn, request)
        })
    }

    pub(crate) fn share_state(
        &mut self,
        now: Now,
        key: &ShareKey,
        request: StateRequest,
        effects: &mut Effects,
    ) -> StateReply {
        // A fetch needs no member. A leader that loaded the state before a take-over must discard it.
        self.admit_writer(&key.group, None).map_err(|code| match request {
            StateRequest::Load(_) => code,
            _ => ErrorCode::FencedStateEpoch,
        })?;
        self.with_share_group(&key.group, false, now, effects, |group, turn| {
            group.serve_state(turn, (key.topic_id, key.partition), request)
        })
    }

    pub(crate) fn reset_share(
        &mut self,
        now: Now,
        id: &str,
        offsets: &StartOffsets,
        mirror: Option<MirrorState>,
        effects: &mut Effects,
    ) -> Result<(), ErrorCode> {
        self.admit_writer(id, mirror)?;
        self.with_share_group(id, true, now, effects, |group, turn| group.reset(turn, offsets))
    }

    pub(crate) fn describe_share_group(&self, id: &str) -> Result<DescribedShareGroup, ErrorCode> {
        self.check_share_version()?;
        let group = self.share_group(id).ok_or(ErrorCode::GroupIdNotFound)?;
        Ok(group.describe(&self.image))
    }

    pub(crate) fn share_offsets(&self, id: &str) -> Result<ShareOffsets, ErrorCode> {
        self.check_share_version()?;
        let offsets = self.share_group(id).map(|group| group.offsets(&self.image));
        Ok(offsets.unwrap_or_default())
    }

    /// Replays a record. The tombstone of the group epoch is the last record of a deleted group.
    pub(super) fn apply_share(&mut self, id: &str, record: ShareRecord) {
        if record.is_tombstone() && self.share_group(id).is_none() {
            return;
        }
        let share = &mut self.get_or_create(id).share;
        match record {
            ShareRecord::Epoch(None) => *share = None,
            record => {
                share.get_or_insert_with(|| Box::new(ShareGroup::new(id.into()))).apply(record)
            }
        }
        self.forget_if_gone(id);
    }
}

impl Group {
    /// Releases without share groups ignored those in an imported log, so another kind of group may have taken the id.
    pub(super) fn delete_superseded_share_group(&mut self, turn: &mut Turn<'_>) {
        match self.share.take() {
            Some(mut share) if !self.is_gone() => share.dissolve(turn),
            share => self.share = share,
        }
    }
}
