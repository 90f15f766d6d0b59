//! Serves classic-protocol members of a consumer group, so that a live group can migrate one member at a time.
//!
//! The coordinator computes the assignment, so a classic member is never the group's leader. JoinGroup returns the
//! member epoch as the generation, and SyncGroup returns the assignment. Heartbeat returns `REBALANCE_IN_PROGRESS` when
//! the member must rejoin to move towards its target assignment.
//!
//! Converting a live group between the protocols removes no members.
//! An upgrade preserves the members' assignments. A downgrade is followed by a rebalance.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, Uuid};
use odeon_schema::consumer_protocol::consumer_protocol_assignment::TopicPartition;
use odeon_schema::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use odeon_schema::group::{GroupMetadataValue, MemberMetadata};
use odeon_schema::{Decoder, Message};

use super::member::{ClassicClient, Member, Subscription};
use super::partitions::{Partitions, held_since, without_epochs};
use super::{ConsumerGroup, ConsumerRecord};
use crate::coordinators::record::versioned;
use crate::group::classic::{CONSUMER, ClassicGroup, MemberId};
use crate::group::context::{DecisionContext, Token};
use crate::group::managed::ManagedGroup;
use crate::group::member::Member as ClassicMember;
use crate::group::message::{HeartbeatRequest, JoinReply, JoinRequest, SyncReply, SyncRequest};
use crate::group::reconciled::{CurrentAssignment, MemberState};

/// The newest supported version of the embedded consumer protocol. Later versions only append fields.
const NEWEST_PROTOCOL_VERSION: i16 = 3;

impl ConsumerGroup {
    /// JoinGroup. `request` has passed [`crate::group::member::tidy`].
    pub(crate) fn join(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: JoinRequest,
        unique: Uuid,
        token: Token,
    ) {
        let requested_id = request.member_id.clone();
        let joined = self.join_now(context, request, unique);
        let reply = joined.unwrap_or_else(|error| JoinReply::refused(error, requested_id));
        context.effects.joins.push((token, reply));
    }

    fn join_now(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: JoinRequest,
        unique: Uuid,
    ) -> Result<JoinReply, ErrorCode> {
        let policy = context.config.consumer.migration;
        let names = request.protocols.iter().map(|(name, _)| &**name);
        if !(policy.upgrade || policy.downgrade)
            || request.protocol_type != CONSUMER
            || !self.supports_any(names)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let (protocol, metadata) = request.protocols.first().ok_or(ErrorCode::InvalidRequest)?;
        let protocol = protocol.clone();
        let reported = subscription(metadata).ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let is_new = request.member_id.is_empty();
        let member_id = match is_new {
            true => unique.to_string(),
            false => request.member_id.clone(),
        };
        let is_replacement = (request.instance_id.as_ref())
            .is_some_and(|instance_id| self.statics.contains_key(instance_id));
        if self.members.len() >= context.config.consumer.max_size
            && !is_replacement
            && !self.members.contains_key(&*member_id)
        {
            return Ok(JoinReply::refused(ErrorCode::GroupMaxSizeReached, ""));
        }
        if is_new && request.instance_id.is_none() && request.require_known_member_id {
            return Ok(JoinReply::refused(ErrorCode::MemberIdRequired, member_id));
        }
        let id = self.admit_classic(context, &member_id, request.instance_id.as_deref(), is_new)?;
        let owned = named_partitions(context, &reported);
        let new_metadata = Subscription {
            instance_id: request.instance_id,
            rack_id: reported.rack_id.filter(|rack| !rack.is_empty()),
            client_id: request.client_id,
            client_host: request.client_host,
            topics: reported.topics.into_iter().collect(),
            pattern: None,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicClient {
                session_timeout_ms: request.session_timeout_ms,
                protocols: request.protocols,
            }),
        };
        let topics_changed = self.subscribe(context, &id, new_metadata)?;
        self.renew_session(context, &id);
        self.follow_metadata(context, topics_changed)?;
        self.update_target(context)?;
        self.advance_consumer(context, &id, topics_changed, Some(&owned))?;
        // The member must send SyncGroup within its rebalance timeout.
        self.await_step(context, &id);
        let member = self.members.get(&id).ok_or(ErrorCode::UnknownMemberId)?;
        Ok(JoinReply {
            error: ErrorCode::None,
            generation: member.current.epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol: Some(protocol),
            leader: String::new(),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        })
    }

    /// Whether one of these assignment strategies is supported by all classic members.
    fn supports_any<'a>(&self, mut names: impl Iterator<Item = &'a str>) -> bool {
        let classic = || self.members.values().filter_map(|m| m.subscription.classic.as_ref());
        names.any(|name| {
            classic().all(|client| client.protocols.iter().any(|(known, _)| known == name))
        })
    }

    fn admit_classic(
        &mut self,
        context: &mut DecisionContext<'_>,
        member_id: &str,
        instance_id: Option<&str>,
        is_new: bool,
    ) -> Result<MemberId, ErrorCode> {
        let Some(instance_id) = instance_id else {
            return Ok(self.member_id(member_id));
        };
        if !is_new {
            return self.identify(member_id, Some(instance_id));
        }
        if let Some(holder) = self.statics.get(instance_id).cloned() {
            self.replace(context, &holder, member_id)?;
        }
        Ok(self.member_id(member_id))
    }

    pub(crate) fn sync(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &SyncRequest,
        token: Token,
    ) {
        let reply = self.sync_now(context, request).unwrap_or_else(SyncReply::refused);
        context.effects.syncs.push((token, reply));
    }

    fn sync_now(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &SyncRequest,
    ) -> Result<SyncReply, ErrorCode> {
        let (member_id, instance_id) = (&*request.member_id, request.instance_id.as_deref());
        let id = self.check_classic_member(member_id, instance_id, request.generation)?;
        let member = self.members.get(&id).ok_or(ErrorCode::UnknownMemberId)?;
        let protocol = member.protocol().map(|(name, _)| name.to_owned());
        let differs = |reported: &Option<String>, known: Option<&str>| {
            reported.is_some() && reported.as_deref() != known
        };
        if differs(&request.protocol_type, Some(CONSUMER))
            || differs(&request.protocol, protocol.as_deref())
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // A member with partitions to revoke needs this assignment first, and rejoins after revoking them.
        let current = &member.current;
        if self.target_epoch > current.epoch && current.state != MemberState::UnrevokedPartitions {
            self.await_rejoin(context, &id);
            return Err(ErrorCode::RebalanceInProgress);
        }
        let assignment = assignment(context.image, &without_epochs(&current.assigned), member);
        self.step_is_taken(&id);
        self.renew_session(context, &id);
        Ok(SyncReply {
            error: ErrorCode::None,
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment,
        })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        let instance_id = request.instance_id.as_deref();
        let checked =
            self.check_classic_member(&request.member_id, instance_id, request.generation);
        let id = match checked {
            Ok(id) => id,
            Err(error) => return error,
        };
        self.renew_session(context, &id);
        // If all members are classic, no other request recomputes the target after a member leaves. The next heartbeat
        // retries a failure.
        let _ = self.follow_metadata(context, false);
        let _ = self.update_target(context);
        if self.members.get(&id).is_some_and(|member| self.must_rejoin(&id, member)) {
            self.await_rejoin(context, &id);
            return ErrorCode::RebalanceInProgress;
        }
        ErrorCode::None
    }

    /// Whether rejoining would move the member towards its target assignment.
    fn must_rejoin(&self, id: &str, member: &Member) -> bool {
        let current = &member.current;
        let mut target = super::partitions::each(&member.target);
        match current.state {
            _ if current.epoch < self.target_epoch => true,
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => {
                target.all(|(topic, index)| self.owners.may_have(id, topic, index))
            }
            MemberState::Stable | MemberState::Unknown => false,
        }
    }

    fn await_rejoin(&mut self, context: &mut DecisionContext<'_>, id: &MemberId) {
        let member = self.members.get(id);
        if member.is_some_and(|member| !member.rebalance.is_set()) {
            self.await_step(context, id);
        }
    }

    fn check_classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<MemberId, ErrorCode> {
        let id = self.identify(member_id, instance_id)?;
        match self.members.get(&id) {
            Some(member) if member.is_classic() && member.current.epoch == generation => Ok(id),
            Some(member) if member.is_classic() => Err(ErrorCode::IllegalGeneration),
            _ => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// Returns the records that convert a classic group and its members to a consumer group.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, as in Kafka, if a member's subscription or assignment cannot be converted.
    pub(crate) fn upgrade(
        image: &MetadataImage,
        classic: &ClassicGroup,
    ) -> Result<Vec<ConsumerRecord>, ErrorCode> {
        let epoch = classic.generation();
        let (mut members, mut targets, mut currents) = (Vec::new(), Vec::new(), Vec::new());
        for (id, member) in classic.members() {
            let assigned =
                partitions(image, &member.assignment).ok_or(ErrorCode::GroupIdNotFound)?;
            let reported = convert_member(member).ok_or(ErrorCode::GroupIdNotFound)?;
            let current = CurrentAssignment {
                epoch,
                previous_epoch: epoch,
                assigned: held_since(&assigned, epoch),
                ..CurrentAssignment::default()
            };
            members.push(ConsumerRecord::member(id, reported));
            targets.push(ConsumerRecord::target(id, &assigned));
            currents.push(ConsumerRecord::current(id, &current));
        }
        members.push(ConsumerRecord::epoch(epoch, 0));
        targets.push(ConsumerRecord::target_epoch(epoch, 0));
        Ok([members, targets, currents].concat())
    }

    /// Creates a group by writing and applying these records.
    pub(crate) fn begin(
        id: Arc<str>,
        context: &mut DecisionContext<'_>,
        records: Vec<ConsumerRecord>,
    ) -> Self {
        let mut group = Self::new(id);
        for record in records {
            // Each record fits, because the whole classic group fitted in one.
            let _ = group.write(context, record);
        }
        group.loaded(context);
        group
    }

    /// Whether the group has members and all of them use the classic protocol.
    pub(crate) fn is_all_classic(&self) -> bool {
        !self.is_empty() && self.members.values().all(Member::is_classic)
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns the record value of a classic group with the same members. That group rebalances when it is loaded.
    pub(crate) fn downgraded(&self, context: &DecisionContext<'_>) -> GroupMetadataValue {
        let classic = || self.members.values().filter_map(|m| m.subscription.classic.as_ref());
        let known = |name: &str| {
            classic().all(|client| client.protocols.iter().any(|(other, _)| other == name))
        };
        let names = classic().flat_map(|client| &client.protocols).map(|(name, _)| name);
        let protocol = names.into_iter().find(|name| known(name)).cloned().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| {
            let Subscription { instance_id, client_id, client_host, classic, .. } =
                member.subscription.clone();
            let client = classic.unwrap_or_default();
            let metadata = client.protocols.into_iter().find(|(name, _)| *name == protocol);
            MemberMetadata {
                member_id: id.to_string(),
                group_instance_id: instance_id,
                client_id,
                client_host,
                rebalance_timeout: member.subscription.rebalance_timeout_ms,
                session_timeout: client.session_timeout_ms,
                subscription: metadata.map(|(_, metadata)| metadata).unwrap_or_default(),
                assignment: assignment(context.image, &member.target, member),
                ..MemberMetadata::default()
            }
        });
        let members = members.collect();
        GroupMetadataValue {
            protocol_type: CONSUMER.to_owned(),
            // Reconciled members have this generation, so they are asked to rejoin instead of being fenced.
            generation: self.target_epoch,
            protocol: Some(protocol),
            leader: None,
            current_state_timestamp: context.now.wall_ms,
            members,
            ..GroupMetadataValue::default()
        }
    }
}

impl Member {
    /// A classic member's preferred assignment strategy, with its subscription metadata.
    fn protocol(&self) -> Option<(&str, &[u8])> {
        let classic = self.subscription.classic.as_ref()?;
        let (name, metadata) = classic.protocols.first()?;
        Some((name, metadata))
    }
}

/// Decodes the subscription in a JoinGroup protocol's metadata.
fn subscription(metadata: &bytes::Bytes) -> Option<ConsumerProtocolSubscription> {
    use bytes::Buf;
    let mut metadata = metadata.clone();
    let version = metadata.try_get_i16().ok()?.clamp(0, NEWEST_PROTOCOL_VERSION);
    ConsumerProtocolSubscription::decode(&mut Decoder::new(metadata), version).ok()
}

fn named_partitions(
    context: &DecisionContext<'_>,
    reported: &ConsumerProtocolSubscription,
) -> Partitions {
    let topics = reported.owned_partitions.iter().filter_map(|owned| {
        let topic = context.image.topic(&owned.topic)?;
        Some((topic.id, owned.partitions.iter().copied().collect()))
    });
    topics.collect()
}

/// Converts a classic member's metadata; `None` if its subscription cannot be decoded.
fn convert_member(member: &ClassicMember) -> Option<Subscription> {
    let (_, metadata) = member.protocols.first()?;
    let reported = subscription(metadata)?;
    Some(Subscription {
        instance_id: member.instance_id.clone(),
        rack_id: reported.rack_id.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: reported.topics.into_iter().collect(),
        pattern: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicClient {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
    })
}

/// Decodes a classic assignment, omitting deleted topics. Returns `None` if it is not a consumer assignment, or if it
/// has assignor user data, which the conversion would lose.
fn partitions(image: &MetadataImage, assignment: &Bytes) -> Option<Partitions> {
    if assignment.is_empty() {
        return Some(Partitions::new());
    }
    let mut rest = assignment.clone();
    let version = rest.try_get_i16().ok()?.clamp(0, NEWEST_PROTOCOL_VERSION);
    let decoded = ConsumerProtocolAssignment::decode(&mut Decoder::new(rest), version).ok()?;
    if decoded.user_data.is_some_and(|data| !data.is_empty()) {
        return None;
    }
    let topics = decoded.assigned_partitions.into_iter().filter_map(|assigned| {
        let topic = image.topic(&assigned.topic)?;
        let indexes = assigned.partitions.into_iter().collect();
        Some((topic.id, indexes))
    });
    Some(
        topics
            .filter(|(_, indexes): &(_, std::collections::BTreeSet<i32>)| !indexes.is_empty())
            .collect(),
    )
}

/// Encodes an assignment for a classic member, in the version of the member's subscription.
fn assignment(image: &MetadataImage, partitions: &Partitions, member: &Member) -> Bytes {
    let topics = partitions.iter().filter_map(|(id, indexes)| {
        Some(TopicPartition {
            topic: image.topic_by_id(*id)?.name.to_string(),
            partitions: indexes.iter().copied().collect(),
        })
    });
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    let mut metadata = member.protocol().map_or(&[][..], |(_, metadata)| metadata);
    let version = metadata.try_get_i16().unwrap_or(0).clamp(0, NEWEST_PROTOCOL_VERSION);
    versioned(version, &assignment, version).unwrap_or_default()
}
