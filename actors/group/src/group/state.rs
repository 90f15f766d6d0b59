//! The state machine for all groups of one coordinator. Pure.
//!
//! Methods receive the current time and produce effects: records to append, and replies to send once those records and
//! all earlier ones are committed. [`Groups::apply`] rebuilds the groups from the records alone.
//!
//! A group is of one kind at a time: it is classic unless it has a [`ManagedGroup`]. Only a group without members can
//! be deleted. Each group's estimated memory is charged to the node's limit, which restricts new groups and members.
//!
//! Until a mirrored group is promoted, only the mirror may write to it. Applications get
//! `COORDINATOR_LOAD_IN_PROGRESS`, which every client retries.

mod checks;
mod offsets;
mod protocols;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_kernel::{Charge, Limit};
use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::mirror::{self, MirrorState};
use odeon_model::{ErrorCode, Uuid};
use odeon_schema::DecodeError;

use super::classic::ClassicGroup;
use super::config::GroupConfig;
use super::consumer::{ConsumerGroup, ConsumerRecord};
use super::context::{DecisionContext, Effects, Now, Token};
use super::managed::ManagedGroup;
use super::member;
use super::message::{
    DescribedGroup, GroupState, HeartbeatRequest, JOINING, JoinReply, JoinRequest, LeaveRequest,
    LeftMember, ListFilter, ListedGroup, SyncReply, SyncRequest,
};
use super::offsets::{CommittedOffset, ExpiryBase, Offsets};
use super::producers::{PendingOffsets, Producers};
use super::reconciled::CommittingGroup;
use super::record::{self, GroupRecord};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::timers::{TimerKey, Timers};
use crate::coordinators::CoordinatorRecord;
use crate::coordinators::footprint::Footprint;

pub use offsets::GroupProgress;

/// The maximum length of a group id in the record format.
const GROUP_ID_MAX_BYTES: usize = i16::MAX as usize;
/// The memory of a group without its records.
const GROUP_BYTES: u64 = 2_560;
/// The additional memory of the first nodes of the member maps.
const MEMBERSHIP_BYTES: u64 = 5_120;

/// A group with its offsets.
#[derive(Debug)]
struct Group {
    /// Has no members while the group is of another kind.
    classic: ClassicGroup,
    consumer: Option<Box<ConsumerGroup>>,
    share: Option<Box<ShareGroup>>,
    streams: Option<Box<StreamsGroup>>,
    offsets: Offsets,
    pending_offsets: PendingOffsets,
    /// When the last member left a consumer or streams group, if that is known.
    empty_since_ms: Option<i64>,
    usage: Usage,
}

#[derive(Debug)]
struct Usage {
    records: Footprint,
    /// The number and the memory of the classic members, which have no records of their own. `None` after a JoinGroup.
    classic: Option<(usize, u64)>,
    /// The most members that the group has had while the limit admitted growth.
    peak_members: usize,
    charge: Charge,
}

impl Usage {
    fn new(limit: &Limit) -> Self {
        Self {
            records: Footprint::default(),
            classic: None,
            peak_members: 0,
            charge: limit.charge(),
        }
    }

    fn forget_classic(&mut self) {
        self.classic = None;
    }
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
        let (groups, mut context) = self.context(now, effects);
        for group in groups.values_mut() {
            let written = context.effects.records.len();
            group.loaded(&mut context);
            group.charge(&context.effects.records[written..]);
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
            self.with_group(&key.group, now, effects, |group, context| {
                group.timer_is_due(context, &key);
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
        let done = self.with_group(&id, now, effects, |group, context| {
            group.join(context, request, unique, token);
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
                let done = self.with_group(&id, now, effects, |group, context| {
                    group.sync(context, request, token);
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
        let (groups, mut context) = self.context(now, effects);
        match groups.get_mut(request.group_id.as_str()) {
            Some(group) => group.classic_heartbeat(&mut context, request),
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
            let left = self.with_group(&group_id, now, effects, |group, context| {
                group.leave(context, members)
            });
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
                    pending_offsets: PendingOffsets::default(),
                    empty_since_ms: None,
                    usage: Usage::new(&self.config.limit),
                },
            );
        }
        self.groups.get_mut(id).expect("a missing group was inserted above")
    }

    fn context<'a>(
        &'a mut self,
        now: Now,
        effects: &'a mut Effects,
    ) -> (&'a mut BTreeMap<Arc<str>, Group>, DecisionContext<'a>) {
        let context = DecisionContext {
            now,
            config: &self.config,
            image: &self.image,
            timers: &mut self.timers,
            effects,
        };
        (&mut self.groups, context)
    }

    /// Calls `work` on a group, then removes the group if it has no state left. Returns `None` for an unknown group.
    fn with_group<T>(
        &mut self,
        id: &str,
        now: Now,
        effects: &mut Effects,
        work: impl FnOnce(&mut Group, &mut DecisionContext<'_>) -> T,
    ) -> Option<T> {
        let (groups, mut context) = self.context(now, effects);
        let group = groups.get_mut(id)?;
        let written = context.effects.records.len();
        let result = group.checked(|group| work(group, &mut context));
        group.charge(&context.effects.records[written..]);
        if !group.is_empty() {
            group.empty_since_ms = None;
        }
        if group.is_gone() {
            group.classic.dissolve(&mut context);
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

    /// Describes a classic group. A group of another type is reported as not found.
    pub fn describe(&self, group_id: &str) -> DescribedGroup {
        match self.groups.get(group_id) {
            Some(group) if group.managed().is_none() => group.classic.describe(),
            _ => DescribedGroup {
                group_id: group_id.to_owned(),
                error: ErrorCode::GroupIdNotFound,
                state: GroupState::Dead,
                protocol_type: String::new(),
                protocol: String::new(),
                members: Vec::new(),
            },
        }
    }

    /// Lists the groups that match the filter, ordered by id.
    pub fn list(&self, filter: &ListFilter) -> Vec<ListedGroup> {
        fn passes(wanted: &[String], name: &str) -> bool {
            wanted.is_empty() || wanted.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        }
        let listed = self.groups.iter().map(|(id, group)| {
            let (group_type, protocol_type) = group.kind();
            ListedGroup {
                group_id: id.to_string(),
                protocol_type: protocol_type.to_owned(),
                state: group.state(),
                group_type,
            }
        });
        listed
            .filter(|group| passes(&filter.types, group.group_type))
            .filter(|group| passes(&filter.states, group.state))
            .collect()
    }

    /// Deletes groups with their offsets, and returns an error code for each.
    pub fn delete(
        &mut self,
        now: Now,
        group_ids: &[String],
        effects: &mut Effects,
    ) -> Vec<(String, ErrorCode)> {
        let mut delete_one = |id: &String| {
            let error = self.with_group(id, now, effects, |group, context| {
                if !group.is_empty() {
                    return ErrorCode::NonEmptyGroup;
                }
                group.delete(context, id);
                ErrorCode::None
            });
            (id.clone(), error.unwrap_or(ErrorCode::GroupIdNotFound))
        };
        group_ids.iter().map(&mut delete_one).collect()
    }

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
    fn admit_heartbeat(&self, group_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        if epoch < JOINING {
            return Ok(());
        }
        self.admit_writer(group_id, None)
    }

    /// Checks that a group exists, or that the limit allows a new one.
    fn admit_group(&self, id: &str) -> Result<(), ErrorCode> {
        let is_admitted = self.config.limit.admits_new() || self.groups.contains_key(id);
        is_admitted.then_some(()).ok_or(ErrorCode::PolicyViolation)
    }

    /// As [`Self::admit_group`], for a request that also adds to an existing group.
    fn admit_member(&self, id: &str) -> Result<(), ErrorCode> {
        self.admit_group(id)?;
        // One more than the peak, because a member that restarts may join before its predecessor has left.
        let returns = |group: &Group| group.charged_members() <= group.usage.peak_members;
        let limit = &self.config.limit;
        let is_admitted = limit.admits_growth()
            || (limit.admits_return() && self.groups.get(id).is_some_and(returns));
        is_admitted.then_some(()).ok_or(ErrorCode::PolicyViolation)
    }

    /// Updates a group's charge after one of its records was replayed.
    fn charge_loaded(&mut self, id: &str, key: &Bytes, value: Option<&Bytes>) {
        if let Some(group) = self.groups.get_mut(id) {
            group.usage.records.note(key, value);
            let bytes = group.estimate_bytes();
            group.note_peak();
            group.usage.charge.set_loaded(bytes);
        }
    }
}

impl Group {
    fn managed(&self) -> Option<&dyn ManagedGroup> {
        if let Some(group) = self.share.as_deref() {
            return Some(group);
        }
        if let Some(group) = self.streams.as_deref() {
            return Some(group);
        }
        let group = self.consumer.as_deref()?;
        Some(group)
    }

    fn managed_mut(&mut self) -> Option<&mut dyn ManagedGroup> {
        if let Some(group) = self.share.as_deref_mut() {
            return Some(group);
        }
        if let Some(group) = self.streams.as_deref_mut() {
            return Some(group);
        }
        let group = self.consumer.as_deref_mut()?;
        Some(group)
    }

    /// The group, if its commits carry member epochs.
    fn committing(&self) -> Option<&dyn CommittingGroup> {
        if let Some(group) = self.streams.as_deref() {
            return Some(group);
        }
        let group = self.consumer.as_deref()?;
        Some(group)
    }

    /// Deletes the managed group, if there is one. An empty classic group remains, with the committed offsets.
    fn dissolve_managed(&mut self, context: &mut DecisionContext<'_>) {
        if let Some(group) = self.managed_mut() {
            group.dissolve(context);
        }
        self.consumer = None;
        self.share = None;
        self.streams = None;
    }

    fn timer_is_due(&mut self, context: &mut DecisionContext<'_>, key: &TimerKey) {
        match self.managed_mut() {
            Some(group) => group.timer_is_due(context, key),
            None => self.classic.timer_is_due(context, key),
        }
        self.downgrade_if_classic(context);
    }

    fn loaded(&mut self, context: &mut DecisionContext<'_>) {
        self.delete_superseded_share_group(context);
        self.delete_superseded_streams_group(context);
        if !self.is_empty() {
            self.empty_since_ms = None;
        }
        match self.managed_mut() {
            Some(group) => group.loaded(context),
            None => self.classic.loaded(context),
        }
    }

    /// Kafka's name of the group's state.
    fn state(&self) -> &'static str {
        match self.managed() {
            Some(group) => group.state(),
            None => self.classic.state().name(),
        }
    }

    /// Kafka's names of the group type and the protocol type.
    fn kind(&self) -> (&'static str, &str) {
        match self.managed() {
            Some(group) => (group.kind(), group.kind()),
            None => ("classic", self.classic.protocol_type()),
        }
    }

    /// Whether the group has no members.
    fn is_empty(&self) -> bool {
        match self.managed() {
            Some(group) => group.member_count() == 0,
            None => self.classic.state() == GroupState::Empty,
        }
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        match self.managed() {
            Some(group) => group.is_subscribed_to(topic),
            None => self.classic.is_subscribed_to(topic),
        }
    }

    /// The time from which the age of offsets is measured, or `None` if nothing of the group may expire.
    fn expiry_base(&self) -> Option<ExpiryBase> {
        match (self.managed(), self.empty_since_ms) {
            // As in Kafka, a share group stays until it is deleted.
            _ if self.share.is_some() => None,
            (Some(_), Some(since_ms)) => Some(ExpiryBase::EmptySince(since_ms)),
            (Some(_), None) => Some(ExpiryBase::Commit),
            (None, _) => self.classic.expiry_base(),
        }
    }

    /// Deletes the group, but not its committed offsets.
    fn disband(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        if self.managed().is_some() {
            return self.dissolve_managed(context);
        }
        if let Ok(tombstone) = record::group_record(id, None) {
            context.effects.records.push(tombstone);
        }
        self.classic.dissolve(context);
        self.classic = ClassicGroup::new(self.classic.id().clone());
    }

    /// Whether the group has no members, offsets or records. Such a group is dropped, so that rejected requests
    /// leave nothing in memory.
    fn is_gone(&self) -> bool {
        self.classic.is_forgettable()
            && self.managed().is_none_or(|group| group.is_forgettable())
            && self.offsets.is_empty()
            && self.pending_offsets.is_empty()
    }

    /// Rewrites the offsets that have reached half of their retention. None then expires during a long mirror, or right
    /// after a late failover.
    fn renew(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        let now_ms = context.now.wall_ms;
        let due_ms = now_ms.saturating_sub(context.config.offsets_retention_ms / 2);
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
                context.effects.records.push(record);
                self.set_offset(&topic, partition, Some(offset));
            }
        }
    }

    /// Updates the charge after a decision that wrote these records.
    fn charge(&mut self, records: &[CoordinatorRecord]) {
        self.usage.records.note_all(records);
        let bytes = self.estimate_bytes();
        if self.usage.charge.limit().admits_growth() {
            self.note_peak();
        }
        self.usage.charge.set(bytes);
    }

    fn charged_members(&self) -> usize {
        self.classic.known_ids() + self.managed().map_or(0, |group| group.member_count())
    }

    fn note_peak(&mut self) {
        self.usage.peak_members = self.usage.peak_members.max(self.charged_members());
    }

    fn estimate_bytes(&mut self) -> u64 {
        let count = self.classic.known_ids();
        let known = self.usage.classic.filter(|(known, _)| *known == count);
        let classic = known.map_or_else(|| self.classic.member_bytes(), |(_, bytes)| bytes);
        self.usage.classic = Some((count, classic));
        let has_membership = count > 0 || self.managed().is_some();
        let id_bytes = self.classic.id().len() as u64;
        GROUP_BYTES
            + u64::from(has_membership) * MEMBERSHIP_BYTES
            + id_bytes
            + classic
            + self.usage.records.bytes()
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

/// Returns the state of a group that is copying or sealed.
pub fn mirrored_state(image: &MetadataImage, group_id: &str) -> Option<MirrorState> {
    let state = image.config_value(&ConfigResource::group(group_id), mirror::STATE)?;
    MirrorState::parse(state).filter(|state| state.is_read_only())
}
