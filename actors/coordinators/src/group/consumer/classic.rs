//! Serves classic-protocol members of a consumer group, so that a live group can migrate one member at a time.
//!
//! The coordinator computes the assignment, so a classic member is never the group's leader. JoinGroup returns the
//! member epoch as the generation, and SyncGroup returns the assignment. Heartbeat returns `REBALANCE_IN_PROGRESS` when
//! the member must rejoin to move towards its target assignment.

mod convert;

use odeon_model::{ErrorCode, Uuid};
use odeon_schema::consumer_protocol::ConsumerProtocolSubscription;
use odeon_schema::{Decoder, Message};

use super::ConsumerGroup;
use super::member::{ClassicClient, Member, Subscription};
use super::partitions::{Partitions, without_epochs};
use crate::group::classic::{CONSUMER, MemberId};
use crate::group::message::{HeartbeatRequest, JoinReply, JoinRequest, SyncReply, SyncRequest};
use crate::group::reconciled::MemberState;
use crate::group::turn::{Token, Turn};

/// The newest supported version of the embedded consumer protocol. Later versions only append fields.
const NEWEST_PROTOCOL_VERSION: i16 = 3;

impl ConsumerGroup {
    /// JoinGroup. `request` has passed [`crate::group::member::tidy`].
    pub(crate) fn join(
        &mut self,
        turn: &mut Turn<'_>,
        request: JoinRequest,
        unique: Uuid,
        token: Token,
    ) {
        let requested_id = request.member_id.clone();
        let joined = self.join_now(turn, request, unique);
        let reply = joined.unwrap_or_else(|error| JoinReply::refused(error, requested_id));
        turn.effects.joins.push((token, reply));
    }

    fn join_now(
        &mut self,
        turn: &mut Turn<'_>,
        request: JoinRequest,
        unique: Uuid,
    ) -> Result<JoinReply, ErrorCode> {
        let policy = turn.config.consumer.migration;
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
        if self.members.len() >= turn.config.consumer.max_size
            && !is_replacement
            && !self.members.contains_key(&*member_id)
        {
            return Ok(JoinReply::refused(ErrorCode::GroupMaxSizeReached, ""));
        }
        if is_new && request.instance_id.is_none() && request.require_known_member_id {
            return Ok(JoinReply::refused(ErrorCode::MemberIdRequired, member_id));
        }
        let id = self.admit_classic(turn, &member_id, request.instance_id.as_deref(), is_new)?;
        let owned = named_partitions(turn, &reported);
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
        let topics_changed = self.subscribe(turn, &id, new_metadata)?;
        self.renew_session(turn, &id);
        self.follow_metadata(turn, topics_changed)?;
        self.update_target(turn)?;
        self.advance_consumer(turn, &id, topics_changed, Some(&owned))?;
        // The member must send SyncGroup within its rebalance timeout.
        self.await_step(turn, &id);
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
        turn: &mut Turn<'_>,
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
            self.replace(turn, &holder, member_id)?;
        }
        Ok(self.member_id(member_id))
    }

    pub(crate) fn sync(&mut self, turn: &mut Turn<'_>, request: &SyncRequest, token: Token) {
        let reply = self.sync_now(turn, request).unwrap_or_else(SyncReply::refused);
        turn.effects.syncs.push((token, reply));
    }

    fn sync_now(
        &mut self,
        turn: &mut Turn<'_>,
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
            self.await_rejoin(turn, &id);
            return Err(ErrorCode::RebalanceInProgress);
        }
        let assignment =
            convert::assignment(turn.image, &without_epochs(&current.assigned), member);
        self.step_is_taken(&id);
        self.renew_session(turn, &id);
        Ok(SyncReply {
            error: ErrorCode::None,
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment,
        })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        let instance_id = request.instance_id.as_deref();
        let checked =
            self.check_classic_member(&request.member_id, instance_id, request.generation);
        let id = match checked {
            Ok(id) => id,
            Err(error) => return error,
        };
        self.renew_session(turn, &id);
        // If all members are classic, no other request recomputes the target after a member leaves. The next heartbeat
        // retries a failure.
        let _ = self.follow_metadata(turn, false);
        let _ = self.update_target(turn);
        if self.members.get(&id).is_some_and(|member| self.must_rejoin(&id, member)) {
            self.await_rejoin(turn, &id);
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

    fn await_rejoin(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let member = self.members.get(id);
        if member.is_some_and(|member| !member.rebalance.is_set()) {
            self.await_step(turn, id);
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

fn named_partitions(turn: &Turn<'_>, reported: &ConsumerProtocolSubscription) -> Partitions {
    let topics = reported.owned_partitions.iter().filter_map(|owned| {
        let topic = turn.image.topic(&owned.topic)?;
        Some((topic.id, owned.partitions.iter().copied().collect()))
    });
    topics.collect()
}
