//! The state machine for all groups of one coordinator. Pure.
//!
//! Methods receive the current time and produce effects: records to append, and replies to send once those records and
//! all earlier ones are committed. [`Groups::apply`] rebuilds the groups from the records alone.

mod admin;
mod checks;
mod consumer;
mod kinds;
mod mirror;
mod offsets;
mod progress;
mod share;
mod streams;
mod transactions;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, Uuid};
use odeon_schema::DecodeError;

use super::classic::ClassicGroup;
use super::config::GroupConfig;
use super::consumer::{ConsumerGroup, ConsumerRecord};
use super::member;
use super::message::{
    HeartbeatRequest, JoinReply, JoinRequest, LeaveRequest, LeftMember, SyncReply, SyncRequest,
};
use super::offsets::Offsets;
use super::producers::{Producers, Undecided};
use super::record::{self, GroupRecord};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::timers::Timers;
use super::turn::{Effects, Now, Token, Turn};

pub use mirror::mirrored_state;
pub use progress::GroupProgress;

/// The maximum length of a group id in the record format.
const GROUP_ID_MAX_BYTES: usize = i16::MAX as usize;

/// A group with its offsets.
#[derive(Debug)]
struct Group {
    /// Has no members while the group is of another kind.
    classic: ClassicGroup,
    consumer: Option<Box<ConsumerGroup>>,
    share: Option<Box<ShareGroup>>,
    streams: Option<Box<StreamsGroup>>,
    offsets: Offsets,
    undecided: Undecided,
    /// When the last member left a consumer or streams group, if that is known.
    empty_since_ms: Option<i64>,
    usage: usage::Usage,
}

/// All groups of one coordinator.
#[derive(Debug)]
pub struct Groups {
    config: GroupConfig,
    image: Arc<MetadataImage>,
    groups: BTreeMap<Arc<str>, Group>,
    producers: Producers,
    timers: Timers,
    /// The time of the next offset expiry check, in monotonic ms; `None` until the log has been replayed.
    next_expiry_ms: Option<i64>,
}

impl Default for Groups {
    /// No groups, Kafka's default settings.
    fn default() -> Self {
        Self::new(GroupConfig::default())
    }
}

impl Groups {
    /// Creates a state without groups.
    pub fn new(config: GroupConfig) -> Self {
        Self {
            config,
            image: Arc::new(MetadataImage::new("")),
            groups: BTreeMap::new(),
            producers: Producers::default(),
            timers: Timers::default(),
            next_expiry_ms: None,
        }
    }

    /// Applies changed settings. Running timeouts keep their deadlines.
    pub fn reconfigure(&mut self, config: GroupConfig) {
        self.config = config;
    }

    /// Sets the current metadata. Groups react to it at their next heartbeat.
    pub fn see(&mut self, image: Arc<MetadataImage>) {
        self.image = image;
    }

    /// Replays a record of the log. Returns false if its type is unknown.
    ///
    /// # Errors
    /// [`DecodeError`] if the record is malformed. The state is then unchanged.
    pub fn apply(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        written_ms: i64,
    ) -> Result<bool, DecodeError> {
        let Some(record) = record::decode(key, value)? else {
            return Ok(false);
        };
        let id = record.group().to_owned();
        self.apply_record(record, written_ms);
        self.charge_loaded(&id, key, value);
        Ok(true)
    }

    fn apply_record(&mut self, record: GroupRecord, written_ms: i64) {
        match record {
            GroupRecord::Offset { group, topic, partition, value } => {
                if value.is_some() || self.groups.contains_key(group.as_str()) {
                    let group = self.get_or_create(&group);
                    group.set_offset(&topic, partition, value);
                }
                self.forget_if_gone(&group);
            }
            GroupRecord::Group { group, value: Some(value) } => {
                let group = self.get_or_create(&group);
                let id = group.classic.id().clone();
                group.classic = ClassicGroup::load(id, value);
                group.consumer = None;
            }
            GroupRecord::Group { group, value: None } => {
                // Any remaining offsets stay in a group without members.
                if let Some(known) = self.groups.get_mut(group.as_str()) {
                    known.classic = ClassicGroup::new(known.classic.id().clone());
                }
                self.forget_if_gone(&group);
            }
            GroupRecord::Streams { group, record } => {
                self.apply_streams(&group, record, written_ms)
            }
            GroupRecord::Share { group, record } => self.apply_share(&group, record),
            GroupRecord::Consumer { group: id, record: ConsumerRecord::Epoch(None) } => {
                if let Some(known) = self.groups.get_mut(id.as_str()) {
                    known.consumer = None;
                }
                self.forget_if_gone(&id);
            }
            GroupRecord::Consumer { group: id, record } => {
                if record.has_value() {
                    let group = self.get_or_create(&id);
                    let id = group.classic.id();
                    let new = || Box::new(ConsumerGroup::new(id.clone()));
                    group.consumer.get_or_insert_with(new).apply(record);
                } else if let Some(known) = self.groups.get_mut(id.as_str())
                    && let Some(consumer) = &mut known.consumer
                {
                    consumer.apply(record);
                }
                if let Some(known) = self.groups.get_mut(id.as_str()) {
                    // The last record of an empty group is about its last member's departure.
                    known.empty_since_ms = Some(written_ms);
                }
            }
        }
    }

    /// Starts the members' sessions after the log has been replayed.
    pub fn loaded(&mut self, now: Now, effects: &mut Effects) {
        let check_ms = self.config.offsets_retention_check_interval_ms;
        self.next_expiry_ms = Some(now.monotonic_ms.saturating_add(check_ms));
        self.producers.loaded(now.monotonic_ms);
        let (groups, mut turn) = self.turn(now, effects);
        for group in groups.values_mut() {
            let written = turn.effects.records.len();
            group.loaded(&mut turn);
            group.charge(&turn.effects.records[written..]);
        }
    }

    /// Returns the number of groups.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Whether there are no groups.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns when [`Groups::tick`] is next due, in monotonic ms.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        self.timers.next_ms().into_iter().chain(self.next_expiry_ms).min()
    }

    /// Handles expired timers and offsets.
    pub fn tick(&mut self, now: Now, effects: &mut Effects) {
        while let Some(key) = self.timers.take_due(now.monotonic_ms) {
            self.with_group(&key.group, now, effects, |group, turn| {
                group.timer_is_due(turn, &key);
            });
        }
        if self.next_expiry_ms.is_some_and(|at_ms| at_ms <= now.monotonic_ms) {
            self.expire_offsets(now, effects);
        }
    }

    /// JoinGroup. The reply for `token` may appear in the effects of a later call. A new member's id is derived from
    /// `unique`.
    pub fn join(
        &mut self,
        now: Now,
        mut request: JoinRequest,
        unique: Uuid,
        token: Token,
        effects: &mut Effects,
    ) {
        if let Err(error) = self.admit_join(&mut request) {
            effects.joins.push((token, JoinReply::refused(error, request.member_id)));
            return;
        }
        let id = request.group_id.clone();
        if request.member_id.is_empty() {
            self.get_or_create(&id);
        }
        let unknown = JoinReply::refused(ErrorCode::UnknownMemberId, &*request.member_id);
        let done = self.with_group(&id, now, effects, |group, turn| {
            group.join(turn, request, unique, token);
            group.usage.forget_classic();
        });
        if done.is_none() {
            effects.joins.push((token, unknown));
        }
    }

    fn admit_join(&self, request: &mut JoinRequest) -> Result<(), ErrorCode> {
        check_group_id(&request.group_id)?;
        self.admit_writer(&request.group_id, None)?;
        self.reject_share_group(&request.group_id)
            .map_err(|_| ErrorCode::InconsistentGroupProtocol)?;
        let bounds = self.config.min_session_timeout_ms..=self.config.max_session_timeout_ms;
        if !bounds.contains(&request.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        if request.member_id.is_empty() {
            self.admit_member(&request.group_id)?;
        }
        // Larger metadata would not fit in a record.
        let metadata = request.protocols.iter().map(|(_, metadata)| metadata.len());
        let fits = metadata.sum::<usize>() <= self.config.max_record_bytes();
        if fits && member::tidy(request) { Ok(()) } else { Err(ErrorCode::InvalidRequest) }
    }

    /// SyncGroup. The reply for `token` may appear in the effects of a later call.
    pub fn sync(&mut self, now: Now, request: SyncRequest, token: Token, effects: &mut Effects) {
        let id = request.group_id.clone();
        let refused = match check_group_id(&id) {
            Err(error) => Some(error),
            Ok(()) => {
                let done = self.with_group(&id, now, effects, |group, turn| {
                    group.sync(turn, request, token);
                });
                done.is_none().then_some(ErrorCode::UnknownMemberId)
            }
        };
        if let Some(error) = refused {
            effects.syncs.push((token, SyncReply::refused(error)));
        }
    }

    /// Renews the session of a member that uses the classic protocol.
    pub fn heartbeat(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
        effects: &mut Effects,
    ) -> ErrorCode {
        if let Err(error) = check_group_id(&request.group_id) {
            return error;
        }
        // Clients expect no COORDINATOR_LOAD_IN_PROGRESS here, so the member gets it when it joins again.
        if self.admit_writer(&request.group_id, None).is_err() {
            return ErrorCode::RebalanceInProgress;
        }
        // A heartbeat never creates or drops a group, so `with_group` is not needed.
        let (groups, mut turn) = self.turn(now, effects);
        match groups.get_mut(request.group_id.as_str()) {
            Some(group) => group.classic_heartbeat(&mut turn, request),
            None => ErrorCode::UnknownMemberId,
        }
    }

    /// LeaveGroup.
    ///
    /// # Errors
    /// `INVALID_GROUP_ID`. If the group does not exist, each member gets `UNKNOWN_MEMBER_ID` instead.
    pub fn leave(
        &mut self,
        now: Now,
        request: LeaveRequest,
        effects: &mut Effects,
    ) -> Result<Vec<LeftMember>, ErrorCode> {
        check_group_id(&request.group_id)?;
        let LeaveRequest { group_id, members } = request;
        if self.groups.contains_key(group_id.as_str()) {
            let left =
                self.with_group(&group_id, now, effects, |group, turn| group.leave(turn, members));
            return Ok(left.unwrap_or_default());
        }
        let error = ErrorCode::UnknownMemberId;
        let unknown = members.into_iter().map(|member| LeftMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            error,
        });
        Ok(unknown.collect())
    }

    fn get_or_create(&mut self, id: &str) -> &mut Group {
        if !self.groups.contains_key(id) {
            let id: Arc<str> = id.into();
            let classic = ClassicGroup::new(id.clone());
            self.groups.insert(
                id,
                Group {
                    classic,
                    consumer: None,
                    share: None,
                    streams: None,
                    offsets: Offsets::default(),
                    undecided: Undecided::default(),
                    empty_since_ms: None,
                    usage: usage::Usage::new(&self.config.limit),
                },
            );
        }
        self.groups.get_mut(id).expect("a missing group was inserted above")
    }

    fn turn<'a>(
        &'a mut self,
        now: Now,
        effects: &'a mut Effects,
    ) -> (&'a mut BTreeMap<Arc<str>, Group>, Turn<'a>) {
        let turn = Turn {
            now,
            config: &self.config,
            image: &self.image,
            timers: &mut self.timers,
            effects,
        };
        (&mut self.groups, turn)
    }

    /// Calls `work` on a group, then removes the group if it has no state left. Returns `None` for an unknown group.
    fn with_group<T>(
        &mut self,
        id: &str,
        now: Now,
        effects: &mut Effects,
        work: impl FnOnce(&mut Group, &mut Turn<'_>) -> T,
    ) -> Option<T> {
        let (groups, mut turn) = self.turn(now, effects);
        let group = groups.get_mut(id)?;
        let written = turn.effects.records.len();
        let result = group.checked(|group| work(group, &mut turn));
        group.charge(&turn.effects.records[written..]);
        if !group.is_empty() {
            group.empty_since_ms = None;
        }
        if group.is_gone() {
            group.classic.dissolve(&mut turn);
            groups.remove(id);
        }
        Some(result)
    }

    /// Removes a group that has no state left after a record was applied.
    fn forget_if_gone(&mut self, id: &str) {
        if self.groups.get(id).is_some_and(Group::is_gone) {
            self.groups.remove(id);
        }
    }
}

/// Rejects a group id that members may not use.
fn check_group_id(group_id: &str) -> Result<(), ErrorCode> {
    if group_id.is_empty() {
        Err(ErrorCode::InvalidGroupId)
    } else {
        check_group_id_length(group_id)
    }
}

/// Rejects a group id that is too long for the log. Offsets may be committed under the empty id.
fn check_group_id_length(group_id: &str) -> Result<(), ErrorCode> {
    if group_id.len() > GROUP_ID_MAX_BYTES { Err(ErrorCode::InvalidGroupId) } else { Ok(()) }
}
