//! The coordinator's entry points for streams groups.
//!
//! An empty classic group becomes a streams group when a member joins, and the reverse. Committed offsets stay.

use odeon_model::ErrorCode;

use super::{Group, Groups, check_group_id};
use crate::controller::Refusal;
use crate::group::managed::ManagedGroup;
use crate::group::message::JOINING;
use crate::group::streams::{
    DescribedStreamsGroup, StreamsGroup, StreamsHeartbeat, StreamsHeartbeatReply, StreamsRecord,
};
use crate::group::turn::{Effects, Now, Turn};

impl Groups {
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
        let reply = self.with_group(id, now, effects, |group, turn| {
            if joins && group.managed().is_none() && group.is_empty() {
                if !group.classic.is_forgettable() {
                    group.disband(turn, id);
                }
                return group.streams_or_new().heartbeat(turn, request);
            }
            if let Some(streams) = &mut group.streams {
                return streams.heartbeat(turn, request);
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
}

impl Group {
    /// Releases without streams groups ignored those in an imported log, so another group may have taken the id.
    pub(super) fn delete_superseded_streams_group(&mut self, turn: &mut Turn<'_>) {
        if (self.consumer.is_some() || !self.classic.is_forgettable())
            && let Some(mut streams) = self.streams.take()
        {
            streams.dissolve(turn);
        }
    }

    fn streams_or_new(&mut self) -> &mut StreamsGroup {
        let id = self.classic.id();
        self.streams.get_or_insert_with(|| Box::new(StreamsGroup::new(id.clone())))
    }
}
