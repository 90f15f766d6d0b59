//! The members and the rebalance state of a classic group. Pure.
//!
//! Source: Kafka's `ClassicGroup` and the classic half of `GroupMetadataManager`.
//!
//! ```text
//!            first join            all joined, or time is up        leader's assignment
//!   Empty ----------------> Preparing ---------------> Completing ----------------> Stable
//!     ^                      |  ^  ^                      |                           |
//!     '-- no member joined --'  |  '-- join, leave, expiry, sync time-out ------------'
//! ```
//!
//! A JoinGroup is parked until its generation begins, and a SyncGroup until the leader's assignment arrives. Every
//! parked request gets exactly one reply, even if [`ClassicGroup::remove_member`] removes its member or a newer request
//! replaces it.

mod rebalance;
mod requests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use odeon_model::ErrorCode;
use odeon_schema::consumer_protocol::ConsumerProtocolSubscription;
use odeon_schema::group::GroupMetadataValue;
use odeon_schema::{Decoder, Message};

use super::context::{DecisionContext, Token};
use super::member::Member;
use super::message::{
    DescribedGroup, DescribedMember, GroupState, JoinReply, JoinRequest, JoinedMember, SyncReply,
};
use super::offsets::ExpiryBase;
use super::record;
use super::timers::{Deadline, TimerKey, TimerKind, Timers};

/// The protocol type of consumers.
pub(crate) const CONSUMER: &str = "consumer";

/// A member's id.
pub(crate) type MemberId = Arc<str>;

/// The wait of a new group for more members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct InitialDelay {
    delay_ms: i64,
    remaining_ms: i64,
    /// Whether a member has joined since the delay began, which extends it.
    extend: bool,
}

/// A classic group.
#[derive(Debug, Clone)]
pub(crate) struct ClassicGroup {
    id: Arc<str>,
    state: GroupState,
    /// When the state was entered, in ms since 1970.
    state_timestamp_ms: Option<i64>,
    generation: i32,
    protocol_type: Option<String>,
    protocol: Option<String>,
    leader: Option<MemberId>,
    members: BTreeMap<MemberId, Member>,
    statics: HashMap<String, MemberId>,
    /// The ids that were assigned to clients that have not joined with them yet.
    pending: BTreeMap<MemberId, Deadline>,
    /// The members of this generation that have not sent SyncGroup yet.
    unsynced: BTreeSet<MemberId>,
    /// How many members have a parked JoinGroup.
    joining: usize,
    /// The number of members that support each assignment strategy.
    supported: HashMap<String, usize>,
    /// The subscribed topics, if the members are consumers and their subscriptions can be parsed.
    subscribed: Option<BTreeSet<String>>,
    initial: Option<InitialDelay>,
    rebalance: Deadline,
    sync: Deadline,
    /// The log has a record of this group.
    persisted: bool,
    /// Whether that record has no leader, as after a downgrade from the consumer protocol. Its assignment may be out of
    /// date, so loading it starts a rebalance.
    is_downgraded: bool,
}

impl ClassicGroup {
    /// Creates an empty group.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            state: GroupState::Empty,
            state_timestamp_ms: None,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            statics: HashMap::new(),
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            joining: 0,
            supported: HashMap::new(),
            subscribed: None,
            initial: None,
            rebalance: Deadline::default(),
            sync: Deadline::default(),
            persisted: false,
            is_downgraded: false,
        }
    }

    /// Restores a group from its record.
    pub(crate) fn load(id: Arc<str>, value: GroupMetadataValue) -> Self {
        let mut group = Self::new(id);
        let timestamp_ms = value.current_state_timestamp;
        group.persisted = true;
        group.state_timestamp_ms = (timestamp_ms != -1).then_some(timestamp_ms);
        group.generation = value.generation;
        group.protocol_type = (!value.protocol_type.is_empty()).then_some(value.protocol_type);
        group.is_downgraded = value.leader.is_none();
        group.leader = value.leader.map(Arc::from);
        for member in value.members {
            let id = MemberId::from(member.member_id.as_str());
            group.insert(id, Member::load(member, value.protocol.as_deref()));
        }
        group.protocol = value.protocol;
        if !group.members.is_empty() {
            group.state = GroupState::Stable;
        }
        group.subscribed = group.compute_subscribed();
        group
    }

    /// Returns the value of the group's record.
    pub(crate) fn value(&self) -> GroupMetadataValue {
        let protocol = self.protocol.as_deref();
        GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().map(str::to_owned),
            current_state_timestamp: self.state_timestamp_ms.unwrap_or(-1),
            members: self.members.iter().map(|(id, member)| member.value(id, protocol)).collect(),
            ..GroupMetadataValue::default()
        }
    }

    /// Appends the group's record.
    ///
    /// # Errors
    /// `UNKNOWN_SERVER_ERROR`, as in Kafka, if the record is too large for the log.
    fn persist(&mut self, context: &mut DecisionContext<'_>) -> Result<(), ErrorCode> {
        match record::group_record(&self.id, Some(&self.value())) {
            Ok(record) if record.size_bytes() <= context.config.max_record_bytes() => {
                context.effects.records.push(record);
                self.persisted = true;
                Ok(())
            }
            refused => {
                let size = refused.map(|record| record.size_bytes());
                tracing::error!(
                    group = &*self.id,
                    ?size,
                    "cannot store the group's metadata: it exceeds the maximum batch size of __consumer_offsets"
                );
                Err(ErrorCode::UnknownServerError)
            }
        }
    }

    fn enter(&mut self, state: GroupState, context: &DecisionContext<'_>) {
        self.state = state;
        self.state_timestamp_ms = Some(context.now.wall_ms);
    }

    fn timer(&self, kind: TimerKind) -> TimerKey {
        TimerKey { group: self.id.clone(), kind }
    }

    pub(crate) fn id(&self) -> &Arc<str> {
        &self.id
    }

    pub(crate) fn state(&self) -> GroupState {
        self.state
    }

    /// The number of members, including those that have only received an id.
    pub(crate) fn known_ids(&self) -> usize {
        self.members.len() + self.pending.len()
    }

    /// The estimated memory of those members, in bytes.
    pub(crate) fn member_bytes(&self) -> u64 {
        const MEMBER_BYTES: usize = 768;
        let ids = self.members.keys().chain(self.pending.keys());
        let protocols = self.members.values().flat_map(|member| &member.protocols);
        let sizes = protocols.map(|(name, metadata)| 2 * (name.len() + metadata.len()));
        ids.map(|id| MEMBER_BYTES + 2 * id.len()).chain(sizes).sum::<usize>() as u64
    }

    pub(crate) fn generation(&self) -> i32 {
        self.generation
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.members.iter()
    }

    pub(crate) fn protocol_type(&self) -> &str {
        self.protocol_type.as_deref().unwrap_or_default()
    }

    /// Whether the group has neither members nor pending member ids.
    pub(crate) fn is_idle(&self) -> bool {
        self.state == GroupState::Empty && self.pending.is_empty()
    }

    /// Whether the group is idle and has no record in the log.
    pub(crate) fn is_forgettable(&self) -> bool {
        self.is_idle() && !self.persisted
    }

    pub(crate) fn is_consumer_group(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether a member subscribes to `topic`. Consumers with unknown subscriptions count as subscribed to every topic.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(topic),
            None => self.is_consumer_group(),
        }
    }

    /// The time from which the offsets' retention counts, or `None` while they must not expire.
    pub(crate) fn expiry_base(&self) -> Option<ExpiryBase> {
        if self.protocol_type.is_none() {
            return Some(ExpiryBase::Commit);
        }
        match self.state {
            GroupState::Empty => Some(match self.state_timestamp_ms {
                Some(since_ms) => ExpiryBase::EmptySince(since_ms),
                None => ExpiryBase::Commit,
            }),
            GroupState::Stable if self.is_consumer_group() && self.subscribed.is_some() => {
                Some(ExpiryBase::Commit)
            }
            _ => None,
        }
    }

    fn compute_subscribed(&self) -> Option<BTreeSet<String>> {
        if !self.is_consumer_group() {
            return None;
        }
        let protocol = self.protocol.as_deref();
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscription_topics(member.metadata(Some(protocol?)))?);
        }
        Some(topics)
    }

    /// Describes the group for DescribeGroups.
    pub(crate) fn describe(&self) -> DescribedGroup {
        let stable = self.state == GroupState::Stable;
        let protocol = self.protocol.as_deref().filter(|_| stable);
        DescribedGroup {
            group_id: self.id.to_string(),
            error: ErrorCode::None,
            state: self.state,
            protocol_type: self.protocol_type().to_owned(),
            protocol: protocol.unwrap_or_default().to_owned(),
            members: self.members.iter().map(|(id, m)| describe_member(id, m, protocol)).collect(),
        }
    }

    /// Adds a member, without parking a request.
    fn insert(&mut self, id: MemberId, member: Member) {
        for (name, _) in &member.protocols {
            *self.supported.entry(name.clone()).or_insert(0) += 1;
        }
        if let Some(instance_id) = &member.instance_id {
            self.statics.insert(instance_id.clone(), id.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.members.insert(id, member);
    }

    fn forget_protocols(&mut self, member: &Member) {
        for (name, _) in &member.protocols {
            if let Some(count) = self.supported.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(name);
                }
            }
        }
    }

    /// Removes a member from the map, and fails its parked requests with `error`.
    fn take(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        error: ErrorCode,
    ) -> Option<Member> {
        let (id, mut member) = self.members.remove_entry(id)?;
        self.forget_protocols(&member);
        self.unsynced.remove(&id);
        let key = self.timer(TimerKind::Session(id.clone()));
        context.timers.cancel(&mut member.session, || key);
        if let Some(token) = member.joining.take() {
            self.joining -= 1;
            let shown = if error == ErrorCode::UnknownMemberId { "" } else { &*id };
            context.effects.joins.push((token, JoinReply::refused(error, shown)));
        }
        if let Some(token) = member.syncing.take() {
            context.effects.syncs.push((token, SyncReply::refused(error)));
        }
        Some(member)
    }

    /// Removes a member, and chooses another leader if it was the leader.
    fn remove_member(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        let Some(member) = self.take(context, id, ErrorCode::UnknownMemberId) else {
            return;
        };
        if let Some(instance_id) = &member.instance_id {
            self.statics.remove(instance_id);
        }
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Replaces a static member with its next incarnation, and fences the previous one.
    fn replace_static(
        &mut self,
        context: &mut DecisionContext<'_>,
        instance_id: &str,
        new_id: &MemberId,
    ) {
        let Some(old_id) = self.statics.get(instance_id).cloned() else {
            return;
        };
        let unsynced = self.unsynced.contains(&old_id);
        let taken = self.take(context, &old_id, ErrorCode::FencedInstanceId);
        let Some(mut member) = taken else { return };
        // The session timeout applies from now on, instead of the longer timeout of a first join.
        member.is_new = false;
        if self.leader.as_ref() == Some(&old_id) {
            self.leader = Some(new_id.clone());
        }
        if unsynced {
            self.unsynced.insert(new_id.clone());
        }
        self.insert(new_id.clone(), member);
    }

    /// Updates a member's metadata from its JoinGroup, and parks the request.
    fn update(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        request: JoinRequest,
        token: Token,
    ) {
        let Some(mut member) = self.members.remove(id) else {
            return;
        };
        self.forget_protocols(&member);
        member.protocols = request.protocols;
        member.client_id = request.client_id;
        member.client_host = request.client_host;
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        self.insert(id.clone(), member);
        self.park_join(context, id, token);
    }

    /// Parks a JoinGroup. An earlier one of the same member gets `REBALANCE_IN_PROGRESS`, because its client has
    /// probably abandoned it.
    fn park_join(&mut self, context: &mut DecisionContext<'_>, id: &MemberId, token: Token) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        tracing::debug!(
            group = &*self.id,
            generation = self.generation,
            member = &**id,
            "member is joining the group"
        );
        match member.joining.replace(token) {
            None => self.joining += 1,
            Some(older) => {
                let reply = JoinReply::refused(ErrorCode::RebalanceInProgress, &**id);
                context.effects.joins.push((older, reply));
            }
        }
    }

    /// Replies to a parked JoinGroup.
    fn reply_to_join(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        reply: JoinReply,
    ) {
        if let Some(token) = self.members.get_mut(id).and_then(|member| member.joining.take()) {
            self.joining -= 1;
            context.effects.joins.push((token, reply));
        }
    }

    /// Gives a member a full session from now.
    pub(crate) fn renew_session(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        let Some((id, member)) = self.members.get_key_value(id) else {
            return;
        };
        let (id, timeout_ms) = (id.clone(), i64::from(member.session_timeout_ms));
        self.renew_session_for(context, &id, timeout_ms);
    }

    fn renew_session_for(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        timeout_ms: i64,
    ) {
        let at_ms = context.after_ms(timeout_ms);
        let group = &self.id;
        if let Some(member) = self.members.get_mut(id) {
            context.timers.set(&mut member.session, at_ms, || TimerKey {
                group: group.clone(),
                kind: TimerKind::Session(id.clone()),
            });
        }
    }

    /// Reserves a member id, with which the client must rejoin within its session timeout.
    fn add_pending(&mut self, context: &mut DecisionContext<'_>, id: MemberId, timeout_ms: i64) {
        let key = self.timer(TimerKind::Pending(id.clone()));
        let at_ms = context.after_ms(timeout_ms);
        context.timers.set(self.pending.entry(id).or_default(), at_ms, || key);
    }

    /// Removes a pending member id, and returns whether it existed.
    fn remove_pending(&mut self, context: &mut DecisionContext<'_>, id: &str) -> bool {
        let Some((id, mut deadline)) = self.pending.remove_entry(id) else {
            return false;
        };
        let key = self.timer(TimerKind::Pending(id));
        context.timers.cancel(&mut deadline, || key);
        true
    }

    /// Like [`Self::dissolve`], for a group that changes its type: members with parked requests are told to rejoin.
    pub(crate) fn disband(&mut self, context: &mut DecisionContext<'_>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.take(context, &id, ErrorCode::RebalanceInProgress);
        }
        self.dissolve(context);
    }

    /// Removes all members and cancels the timers, before the group is dropped.
    pub(crate) fn dissolve(&mut self, context: &mut DecisionContext<'_>) {
        let ids: Vec<MemberId> = self.members.keys().chain(self.pending.keys()).cloned().collect();
        for id in ids {
            self.remove_member(context, &id);
            self.remove_pending(context, &id);
        }
        let (rebalance, sync) = (self.timer(TimerKind::Rebalance), self.timer(TimerKind::Sync));
        context.timers.cancel(&mut self.rebalance, || rebalance);
        context.timers.cancel(&mut self.sync, || sync);
    }

    /// Checks that the member belongs to the group.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`; `FENCED_INSTANCE_ID` if another member now has the instance id.
    pub(crate) fn validate_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.statics.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if **holder != *member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// The members for the leader's JoinGroup response.
    fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.as_deref();
        self.members.iter().map(|(id, member)| member.joined(id, protocol)).collect()
    }

    /// Whether the request has the group's protocol type, and a strategy that all members support.
    fn supports(&self, request: &JoinRequest) -> bool {
        if self.members.is_empty() {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(&*request.protocol_type)
            && request
                .protocols
                .iter()
                .any(|(name, _)| self.supported.get(name) == Some(&self.members.len()))
    }

    /// Selects the strategy that most members prefer, among those that all support. The leader's preference breaks
    /// ties.
    fn select_protocol(&self) -> Option<String> {
        let all = self.members.len();
        let is_candidate = |name: &str| self.supported.get(name) == Some(&all);
        let mut votes = std::collections::HashMap::new();
        for member in self.members.values() {
            let vote = member.protocols.iter().find(|(name, _)| is_candidate(name));
            if let Some((name, _)) = vote {
                *votes.entry(name.as_str()).or_insert(0usize) += 1;
            }
        }
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        let most = *votes.values().max()?;
        leader
            .or(self.members.values().next())?
            .protocols
            .iter()
            .map(|(name, _)| name.as_str())
            .find(|name| votes.get(name) == Some(&most))
            .map(str::to_owned)
    }

    /// The longest rebalance timeout of any member.
    fn rebalance_timeout_ms(&self) -> i64 {
        let slowest = self.members.values().map(|member| member.rebalance_timeout_ms).max();
        i64::from(slowest.unwrap_or(0))
    }

    fn stop_sync_timer(&mut self) {
        Timers::clear(&mut self.sync);
    }

    /// The parked requests of all members.
    pub(crate) fn parked(&self) -> impl Iterator<Item = Token> {
        self.members.values().flat_map(|member| member.joining.into_iter().chain(member.syncing))
    }

    /// The record that the log must have now, or `None` if the group is rebalancing or was never stored.
    #[cfg(test)]
    pub(crate) fn kept(&self) -> Option<odeon_schema::group::GroupMetadataValue> {
        let settled = matches!(self.state, GroupState::Empty | GroupState::Stable);
        (settled && self.persisted).then(|| self.value())
    }

    /// Returns the first invariant that does not hold.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let members = &self.members;
        invariant!(self.joining == members.values().filter(|m| m.joining.is_some()).count());
        invariant!(self.unsynced.iter().all(|id| members.contains_key(id)));
        invariant!(self.pending.keys().all(|id| !members.contains_key(id)));
        for (instance, id) in &self.statics {
            invariant!(members.get(id).and_then(|m| m.instance_id.as_ref()) == Some(instance));
        }
        let statics = members.values().filter(|m| m.instance_id.is_some()).count();
        invariant!(statics == self.statics.len());
        for (name, count) in &self.supported {
            let knowing = members.values().filter(|m| m.protocols.iter().any(|p| p.0 == *name));
            invariant!(knowing.count() == *count);
        }
        match &self.leader {
            Some(leader) => invariant!(members.contains_key(leader)),
            None => invariant!(members.is_empty()),
        }
        match self.state {
            GroupState::Empty => invariant!(members.is_empty()),
            GroupState::PreparingRebalance => {
                invariant!(members.values().all(|member| member.syncing.is_none()));
            }
            GroupState::CompletingRebalance => {
                invariant!(self.protocol.is_some() && self.joining == 0 && !members.is_empty());
            }
            GroupState::Stable => {
                invariant!(self.protocol.is_some() && self.parked().next().is_none());
                invariant!(!members.is_empty());
            }
            GroupState::Dead => return Err("a dead group is not kept"),
        }
        Ok(())
    }
}

fn describe_member(id: &str, member: &Member, protocol: Option<&str>) -> DescribedMember {
    DescribedMember {
        member_id: id.to_owned(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        metadata: member.metadata(protocol),
        assignment: if protocol.is_some() { member.assignment.clone() } else { Default::default() },
    }
}

/// Parses the topics with which every version of a consumer's subscription begins. Returns `None` if it is malformed.
fn subscription_topics(mut metadata: bytes::Bytes) -> Option<Vec<String>> {
    use bytes::Buf;
    metadata.try_get_i16().ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut Decoder::new(metadata), 0).ok()?;
    Some(subscription.topics)
}
