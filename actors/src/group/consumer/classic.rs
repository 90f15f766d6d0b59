//! Members that speak the classic protocol in a consumer group.
//!
//! A live group changes its protocol member by member. To a classic one the group looks like any
//! other, with a leader that it never sees: it joins and is told a generation, its epoch; it asks
//! for its assignment; and its heartbeats tell it to join again when there is a step to take.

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

/// The newest version of consumers' metadata that we know; later ones only add to it.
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
        let asked = request.member_id.clone();
        let joined = self.join_now(turn, request, unique);
        let reply = joined.unwrap_or_else(|error| JoinReply::refused(error, asked));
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
            || !self.knows_any(names)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let (protocol, metadata) = request.protocols.first().ok_or(ErrorCode::InvalidRequest)?;
        let protocol = protocol.clone();
        let said = subscription(metadata).ok_or(ErrorCode::InconsistentGroupProtocol)?;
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
        let owned = named_partitions(turn, &said);
        let told = Subscription {
            instance_id: request.instance_id,
            rack_id: said.rack_id.filter(|rack| !rack.is_empty()),
            client_id: request.client_id,
            client_host: request.client_host,
            topics: said.topics.into_iter().collect(),
            pattern: None,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicClient {
                session_timeout_ms: request.session_timeout_ms,
                protocols: request.protocols,
            }),
        };
        let reads_else = self.subscribe(turn, &id, told)?;
        self.renew_session(turn, &id);
        self.follow_metadata(turn, reads_else)?;
        self.update_target(turn)?;
        self.advance_consumer(turn, &id, reads_else, Some(&owned))?;
        // It has to ask for its assignment now.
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

    /// Whether all classic members know one of these strategies.
    fn knows_any<'a>(&self, mut names: impl Iterator<Item = &'a str>) -> bool {
        let classic = || {
            self.members
                .values()
                .filter_map(|m| m.subscription.classic.as_ref())
        };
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

    /// SyncGroup.
    pub(crate) fn sync(&mut self, turn: &mut Turn<'_>, request: &SyncRequest, token: Token) {
        let reply = self
            .sync_now(turn, request)
            .unwrap_or_else(SyncReply::refused);
        turn.effects.syncs.push((token, reply));
    }

    fn sync_now(
        &mut self,
        turn: &mut Turn<'_>,
        request: &SyncRequest,
    ) -> Result<SyncReply, ErrorCode> {
        let (member_id, instance_id) = (&*request.member_id, request.instance_id.as_deref());
        let id = self.classic_speaker(member_id, instance_id, request.generation)?;
        let member = self.members.get(&id).ok_or(ErrorCode::UnknownMemberId)?;
        let protocol = member.protocol().map(|(name, _)| name.to_owned());
        let differs =
            |said: &Option<String>, known: Option<&str>| said.is_some() && said.as_deref() != known;
        if differs(&request.protocol_type, Some(CONSUMER))
            || differs(&request.protocol, protocol.as_deref())
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // One that still has to give up partitions has joined already, and joins again after that.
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

    /// Heartbeat.
    pub(crate) fn classic_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        let instance_id = request.instance_id.as_deref();
        let speaker = self.classic_speaker(&request.member_id, instance_id, request.generation);
        let id = match speaker {
            Ok(id) => id,
            Err(error) => return error,
        };
        self.renew_session(turn, &id);
        // Where all members are of this kind, nobody else makes the target when one has gone. What fails is tried
        // again with the next heartbeat.
        let _ = self.follow_metadata(turn, false);
        let _ = self.update_target(turn);
        if self
            .members
            .get(&id)
            .is_some_and(|member| self.has_a_step_for(&id, member))
        {
            self.await_rejoin(turn, &id);
            return ErrorCode::RebalanceInProgress;
        }
        ErrorCode::None
    }

    /// Whether a member would get anywhere if it joined again.
    fn has_a_step_for(&self, id: &str, member: &Member) -> bool {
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

    fn classic_speaker(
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
    /// The strategy that a classic member likes best, and its metadata in it.
    fn protocol(&self) -> Option<(&str, &[u8])> {
        let classic = self.subscription.classic.as_ref()?;
        let (name, metadata) = classic.protocols.first()?;
        Some((name, metadata))
    }
}

/// What a consumer says under any of its strategies.
fn subscription(metadata: &bytes::Bytes) -> Option<ConsumerProtocolSubscription> {
    use bytes::Buf;
    let mut metadata = metadata.clone();
    let version = metadata
        .try_get_i16()
        .ok()?
        .clamp(0, NEWEST_PROTOCOL_VERSION);
    ConsumerProtocolSubscription::decode(&mut Decoder::new(metadata), version).ok()
}

fn named_partitions(turn: &Turn<'_>, said: &ConsumerProtocolSubscription) -> Partitions {
    let topics = said.owned_partitions.iter().filter_map(|owned| {
        let topic = turn.image.topic(&owned.topic)?;
        Some((topic.id, owned.partitions.iter().copied().collect()))
    });
    topics.collect()
}
