//! Routes membership requests by the group's protocol, and converts groups between the classic and consumer protocols.
//!
//! A group has one type at a time. A conversion writes the old type's tombstones before the new type's records, and
//! keeps the committed offsets.

use odeon_model::{ErrorCode, Uuid};

use super::{ClassicGroup, Group, Groups, check_group_id};
use crate::group::consumer::{ConsumerGroup, check};
use crate::group::managed::ManagedGroup;
use crate::group::message::*;
use crate::group::record;
use crate::group::turn::{Effects, Now, Token, Turn};

impl Groups {
    /// ConsumerGroupHeartbeat. `unique` becomes the id of a member that has none.
    ///
    /// # Errors
    /// `UNSUPPORTED_VERSION` where the protocol is switched off, by a setting or by the feature
    /// `group.version`; `INVALID_REQUEST`, `UNSUPPORTED_ASSIGNOR`, `INVALID_REGULAR_EXPRESSION`;
    /// `GROUP_ID_NOT_FOUND` for an unknown group, or one that may not change its protocol;
    /// `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`, `UNRELEASED_INSTANCE_ID`,
    /// `GROUP_MAX_SIZE_REACHED`; `POLICY_VIOLATION` at the node's limit.
    pub fn consumer_heartbeat(
        &mut self,
        now: Now,
        mut request: ConsumerHeartbeatRequest,
        unique: Uuid,
        effects: &mut Effects,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        if !self.config.consumer.is_offered || self.image.group_version() < 1 {
            return Err(ErrorCode::UnsupportedVersion);
        }
        self.admit_heartbeat(&request.group_id, request.member_epoch)?;
        check(&request, &self.config.consumer)?;
        check_group_id(&request.group_id)?;
        self.reject_share_group(&request.group_id)?;
        if request.member_id.is_empty() {
            request.member_id = unique.to_string();
        }
        if request.member_epoch == JOINING {
            self.admit_member(&request.group_id)?;
            self.get_or_create(&request.group_id);
        }
        let id = request.group_id.clone();
        self.with_group(&id, now, effects, |group, turn| group.heartbeat(turn, &request))
            .unwrap_or(Err(ErrorCode::GroupIdNotFound))
    }

    /// ConsumerGroupDescribe, for one group.
    pub fn describe_consumer(&self, group_id: &str) -> DescribedConsumerGroup {
        let group = self.groups.get(group_id).and_then(|group| group.consumer.as_ref());
        match group {
            Some(group) => group.describe(&self.image, &self.config),
            None => DescribedConsumerGroup::not_found(group_id),
        }
    }
}

impl Group {
    fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        if self.consumer.is_none() {
            if request.member_epoch != JOINING || self.streams.is_some() {
                return Err(ErrorCode::GroupIdNotFound);
            }
            self.upgrade(turn)?;
        }
        let group = self.consumer.as_mut().ok_or(ErrorCode::GroupIdNotFound)?;
        let reply = match request.member_epoch {
            LEAVING | LEAVING_FOR_NOW => group.leave(turn, request),
            _ => group.heartbeat(turn, request),
        };
        self.downgrade_if_classic(turn);
        reply
    }

    /// Converts a classic group when a member joins with the consumer protocol. Members keep their assignments, and
    /// those with a pending JoinGroup or SyncGroup are asked to rejoin.
    fn upgrade(&mut self, turn: &mut Turn<'_>) -> Result<(), ErrorCode> {
        let classic = &self.classic;
        let id = classic.id().clone();
        let settings = &turn.config.consumer;
        let mut records = Vec::new();
        if classic.state() != GroupState::Empty {
            if !settings.migration.upgrade || !classic.is_consumer_group() {
                return Err(ErrorCode::GroupIdNotFound);
            }
            if classic.members().count() >= settings.max_size {
                return Err(ErrorCode::GroupMaxSizeReached);
            }
            records = ConsumerGroup::upgrade(turn.image, classic)?;
            tracing::info!(group = &*id, "converted the group to the consumer protocol");
        }
        if !classic.is_forgettable()
            && let Ok(tombstone) = record::group_record(&id, None)
        {
            turn.effects.records.push(tombstone);
        }
        self.classic.disband(turn);
        self.classic = ClassicGroup::new(id.clone());
        self.consumer = Some(Box::new(ConsumerGroup::begin(id, turn, records)));
        Ok(())
    }

    /// Converts the group to a classic group if only classic members remain and the policy and size limits allow it.
    pub(super) fn downgrade_if_classic(&mut self, turn: &mut Turn<'_>) {
        let can_downgrade = |group: &&mut Box<ConsumerGroup>| {
            group.is_all_classic()
                && turn.config.consumer.migration.downgrade
                && group.len() <= turn.config.max_size
        };
        let Some(group) = self.consumer.as_mut().filter(can_downgrade) else {
            return;
        };
        let value = group.downgraded(turn);
        let id = self.classic.id().clone();
        let record = record::group_record(&id, Some(&value));
        let max_bytes = turn.config.max_record_bytes();
        let Some(record) = record.ok().filter(|record| record.size_bytes() <= max_bytes) else {
            return;
        };
        tracing::info!(group = &*id, "converted the group to the classic protocol");
        group.dissolve(turn);
        self.consumer = None;
        turn.effects.records.push(record);
        self.classic = ClassicGroup::load(id, value);
        // This starts a rebalance.
        self.classic.loaded(turn);
    }

    /// Returns the consumer group that a classic member joins, if any. An empty consumer or streams group is dissolved,
    /// so that the member starts a classic group.
    fn consumer_for_classic(&mut self, turn: &mut Turn<'_>) -> Option<&mut ConsumerGroup> {
        if self.committing().is_some() && self.is_empty() {
            self.dissolve_managed(turn);
        }
        self.consumer.as_deref_mut()
    }

    pub(super) fn join(
        &mut self,
        turn: &mut Turn<'_>,
        request: JoinRequest,
        unique: Uuid,
        token: Token,
    ) {
        if self.streams.is_some() && !self.is_empty() {
            let reply = JoinReply::refused(ErrorCode::InconsistentGroupProtocol, request.member_id);
            return turn.effects.joins.push((token, reply));
        }
        match self.consumer_for_classic(turn) {
            Some(group) => {
                group.join(turn, request, unique, token);
                self.downgrade_if_classic(turn);
            }
            None => self.classic.join(turn, request, unique, token),
        }
    }

    pub(super) fn sync(&mut self, turn: &mut Turn<'_>, request: SyncRequest, token: Token) {
        match &mut self.consumer {
            Some(group) => group.sync(turn, &request, token),
            None => self.classic.sync(turn, request, token),
        }
    }

    pub(super) fn classic_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        match &mut self.consumer {
            Some(group) => group.classic_heartbeat(turn, request),
            None => self.classic.heartbeat(turn, request),
        }
    }

    pub(super) fn leave(
        &mut self,
        turn: &mut Turn<'_>,
        members: Vec<LeavingMember>,
    ) -> Vec<LeftMember> {
        if let Some(group) = &mut self.streams {
            return group.leave_classic(turn, members);
        }
        match &mut self.consumer {
            Some(group) => {
                let left = group.leave_classic(turn, members);
                self.downgrade_if_classic(turn);
                left
            }
            None => self.classic.leave(turn, members),
        }
    }

    /// Checks that the sender may commit offsets for this group.
    pub(super) fn admit_commit(
        &mut self,
        turn: &mut Turn<'_>,
        request: &CommitRequest,
    ) -> Result<(), ErrorCode> {
        match self.committing() {
            Some(group) => group.admit_commit(request),
            None => self.classic.admit_commit(turn, request),
        }
    }
}
