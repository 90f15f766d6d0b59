//! Routes membership requests by the group's protocol, and converts groups between the classic and consumer protocols.
//!
//! A group has one type at a time. A conversion writes the old type's tombstones before the new type's records, and
//! keeps the committed offsets.
//!
//! An empty classic group becomes a streams group when a member joins, and the reverse. Committed offsets stay.
//!
//! A share group never converts to or from another kind of group, and has no committed offsets.

use odeon_model::mirror::MirrorState;
use odeon_model::{ErrorCode, Uuid};

use super::{ClassicGroup, Group, Groups, check_group_id};
use crate::controller::Refusal;
use crate::group::consumer::{ConsumerGroup, check};
use crate::group::context::{DecisionContext, Effects, Now, Token};
use crate::group::managed::ManagedGroup;
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::*;
use crate::group::record;
use crate::group::share::{
    DescribedShareGroup, ShareGroup, ShareHeartbeatRequest, ShareKey, ShareOffsets, ShareRecord,
    StartOffsets, StateReply, StateRequest,
};
use crate::group::streams::{
    DescribedStreamsGroup, StreamsGroup, StreamsHeartbeat, StreamsHeartbeatReply, StreamsRecord,
};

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
        self.with_group(&id, now, effects, |group, context| group.heartbeat(context, &request))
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

    /// StreamsGroupHeartbeat.
    ///
    /// # Errors
    /// `UNSUPPORTED_VERSION` if streams groups are disabled; `GROUP_ID_NOT_FOUND` for an unknown group or one of
    /// another type; `INVALID_REQUEST`, `STREAMS_INVALID_TOPOLOGY`, `STREAMS_TOPOLOGY_FENCED`; and the membership
    /// errors of [`Groups::consumer_heartbeat`].
    pub fn streams_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsHeartbeat,
        effects: &mut Effects,
    ) -> Result<StreamsHeartbeatReply, Refusal> {
        self.require_streams()?;
        self.admit_heartbeat(&request.group_id, request.member_epoch)?;
        request.check()?;
        let id = request.group_id.as_str();
        check_group_id(id)?;
        let joins = request.member_epoch == JOINING;
        if joins {
            self.admit_member(id)
                .map_err(|code| Refusal::new(code, crate::limits::GROUPS.reached()))?;
            self.get_or_create(id);
        }
        let reply = self.with_group(id, now, effects, |group, context| {
            if joins && group.managed().is_none() && group.is_empty() {
                if !group.classic.is_forgettable() {
                    group.disband(context, id);
                }
                return group.streams_or_new().heartbeat(context, request);
            }
            if let Some(streams) = &mut group.streams {
                return streams.heartbeat(context, request);
            }
            let message = format!("The group is a {} group, not a streams group.", group.kind().0);
            Err(Refusal::new(ErrorCode::GroupIdNotFound, message))
        });
        reply.ok_or(ErrorCode::GroupIdNotFound)?
    }

    /// StreamsGroupDescribe, for one group.
    ///
    /// # Errors
    /// `UNSUPPORTED_VERSION`; `GROUP_ID_NOT_FOUND` for an unknown group or one of another type.
    pub fn describe_streams(&self, group_id: &str) -> Result<DescribedStreamsGroup, ErrorCode> {
        self.require_streams()?;
        let group = self.groups.get(group_id).and_then(|group| group.streams.as_ref());
        Ok(group.ok_or(ErrorCode::GroupIdNotFound)?.describe())
    }

    fn require_streams(&self) -> Result<(), ErrorCode> {
        match self.config.streams_enabled && self.image.streams_version() >= 1 {
            true => Ok(()),
            false => Err(ErrorCode::UnsupportedVersion),
        }
    }

    /// Replays a record. After compaction, any record can be a group's first.
    pub(super) fn apply_streams(&mut self, id: &str, record: StreamsRecord, written_ms: i64) {
        let group = self.get_or_create(id);
        if matches!(record, StreamsRecord::Epoch(None)) {
            group.streams = None;
        } else if group.streams.is_some() || !record.is_tombstone() {
            group.streams_or_new().apply(record);
            // The last record of an empty group is about its last member's departure.
            group.empty_since_ms = Some(written_ms);
        }
        self.forget_if_gone(id);
    }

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
        work: impl FnOnce(&mut ShareGroup, &mut DecisionContext<'_>) -> Result<T, ErrorCode>,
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
        let result = self.with_group(id, now, effects, |group, context| {
            Some(work(group.share.as_deref_mut()?, context))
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
        self.with_share_group(&request.group_id, joins, now, effects, |group, context| {
            group.heartbeat(context, request)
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
            StateRequest::Load(_) | StateRequest::LoadRecovered(..) => code,
            _ => ErrorCode::FencedStateEpoch,
        })?;
        self.with_share_group(&key.group, false, now, effects, |group, context| {
            group.serve_state(context, (key.topic_id, key.partition), request)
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
        self.with_share_group(id, true, now, effects, |group, context| {
            group.reset(context, offsets)
        })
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
    fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        if self.consumer.is_none() {
            if request.member_epoch != JOINING || self.streams.is_some() {
                return Err(ErrorCode::GroupIdNotFound);
            }
            self.upgrade(context)?;
        }
        let group = self.consumer.as_mut().ok_or(ErrorCode::GroupIdNotFound)?;
        let reply = match request.member_epoch {
            LEAVING | LEAVING_FOR_NOW => group.leave(context, request),
            _ => group.heartbeat(context, request),
        };
        self.downgrade_if_classic(context);
        reply
    }

    /// Converts a classic group when a member joins with the consumer protocol. Members keep their assignments, and
    /// those with a pending JoinGroup or SyncGroup are asked to rejoin.
    fn upgrade(&mut self, context: &mut DecisionContext<'_>) -> Result<(), ErrorCode> {
        let classic = &self.classic;
        let id = classic.id().clone();
        let settings = &context.config.consumer;
        let mut records = Vec::new();
        if classic.state() != GroupState::Empty {
            if !settings.migration.upgrade || !classic.is_consumer_group() {
                return Err(ErrorCode::GroupIdNotFound);
            }
            if classic.members().count() >= settings.max_size {
                return Err(ErrorCode::GroupMaxSizeReached);
            }
            records = ConsumerGroup::upgrade(context.image, classic)?;
            tracing::info!(group = &*id, "converted the group to the consumer protocol");
        }
        if !classic.is_forgettable()
            && let Ok(tombstone) = record::group_record(&id, None)
        {
            context.effects.records.push(tombstone);
        }
        self.classic.disband(context);
        self.classic = ClassicGroup::new(id.clone());
        self.consumer = Some(Box::new(ConsumerGroup::begin(id, context, records)));
        Ok(())
    }

    /// Converts the group to a classic group if only classic members remain and the policy and size limits allow it.
    pub(super) fn downgrade_if_classic(&mut self, context: &mut DecisionContext<'_>) {
        let can_downgrade = |group: &&mut Box<ConsumerGroup>| {
            group.is_all_classic()
                && context.config.consumer.migration.downgrade
                && group.len() <= context.config.max_size
        };
        let Some(group) = self.consumer.as_mut().filter(can_downgrade) else {
            return;
        };
        let value = group.downgraded(context);
        let id = self.classic.id().clone();
        let record = record::group_record(&id, Some(&value));
        let max_bytes = context.config.max_record_bytes();
        let Some(record) = record.ok().filter(|record| record.size_bytes() <= max_bytes) else {
            return;
        };
        tracing::info!(group = &*id, "converted the group to the classic protocol");
        group.dissolve(context);
        self.consumer = None;
        context.effects.records.push(record);
        self.classic = ClassicGroup::load(id, value);
        // This starts a rebalance.
        self.classic.loaded(context);
    }

    /// Returns the consumer group that a classic member joins, if any. An empty consumer or streams group is dissolved,
    /// so that the member starts a classic group.
    fn consumer_for_classic(
        &mut self,
        context: &mut DecisionContext<'_>,
    ) -> Option<&mut ConsumerGroup> {
        if self.committing().is_some() && self.is_empty() {
            self.dissolve_managed(context);
        }
        self.consumer.as_deref_mut()
    }

    pub(super) fn join(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: JoinRequest,
        unique: Uuid,
        token: Token,
    ) {
        if self.streams.is_some() && !self.is_empty() {
            let reply = JoinReply::refused(ErrorCode::InconsistentGroupProtocol, request.member_id);
            return context.effects.joins.push((token, reply));
        }
        match self.consumer_for_classic(context) {
            Some(group) => {
                group.join(context, request, unique, token);
                self.downgrade_if_classic(context);
            }
            None => self.classic.join(context, request, unique, token),
        }
    }

    pub(super) fn sync(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: SyncRequest,
        token: Token,
    ) {
        match &mut self.consumer {
            Some(group) => group.sync(context, &request, token),
            None => self.classic.sync(context, request, token),
        }
    }

    pub(super) fn classic_heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        match &mut self.consumer {
            Some(group) => group.classic_heartbeat(context, request),
            None => self.classic.heartbeat(context, request),
        }
    }

    pub(super) fn leave(
        &mut self,
        context: &mut DecisionContext<'_>,
        members: Vec<LeavingMember>,
    ) -> Vec<LeftMember> {
        if let Some(group) = &mut self.streams {
            return group.leave_classic(context, members);
        }
        match &mut self.consumer {
            Some(group) => {
                let left = group.leave_classic(context, members);
                self.downgrade_if_classic(context);
                left
            }
            None => self.classic.leave(context, members),
        }
    }

    /// Checks that the sender may commit offsets for this group.
    pub(super) fn admit_commit(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &CommitRequest,
    ) -> Result<(), ErrorCode> {
        match self.committing() {
            Some(group) => group.admit_commit(request),
            None => self.classic.admit_commit(context, request),
        }
    }

    /// Releases without streams groups ignored those in an imported log, so another group may have taken the id.
    pub(super) fn delete_superseded_streams_group(&mut self, context: &mut DecisionContext<'_>) {
        if (self.consumer.is_some() || !self.classic.is_forgettable())
            && let Some(mut streams) = self.streams.take()
        {
            streams.dissolve(context);
        }
    }

    fn streams_or_new(&mut self) -> &mut StreamsGroup {
        let id = self.classic.id();
        self.streams.get_or_insert_with(|| Box::new(StreamsGroup::new(id.clone())))
    }

    /// Releases without share groups ignored those in an imported log, so another kind of group may have taken the id.
    pub(super) fn delete_superseded_share_group(&mut self, context: &mut DecisionContext<'_>) {
        match self.share.take() {
            Some(mut share) if !self.is_gone() => share.dissolve(context),
            share => self.share = share,
        }
    }
}
