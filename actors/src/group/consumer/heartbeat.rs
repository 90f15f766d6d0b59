//! ConsumerGroupHeartbeat: members join, say what is new, follow, and leave.

use odeon_model::ErrorCode;

use super::member::{CurrentAssignment, Member, MemberState, Subscription};
use super::partitions::{Partitions, listed};
use super::{Assignor, ConsumerGroup, ConsumerGroupConfig, ConsumerRecord, pattern};
use crate::group::classic::MemberId;
use crate::group::managed::heartbeat_interval_ms;
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::{
    ConsumerHeartbeatReply, ConsumerHeartbeatRequest, JOINING, LEAVING, LEAVING_FOR_NOW,
};
use crate::group::turn::Turn;

/// Refuses a request that means nothing, whatever the group is.
pub(crate) fn check(
    request: &ConsumerHeartbeatRequest,
    config: &ConsumerGroupConfig,
) -> Result<(), ErrorCode> {
    let blank = |text: &str| text.trim().is_empty();
    let said_blank = |text: &Option<String>| text.as_deref().is_some_and(blank);
    let joins = request.member_epoch == JOINING;
    let wants_id = !request.may_lack_id || !(joins || request.member_epoch == LEAVING_FOR_NOW);
    let is_broken = (wants_id && blank(&request.member_id))
        || blank(&request.group_id)
        || said_blank(&request.instance_id)
        || said_blank(&request.rack_id)
        || request.member_epoch < LEAVING_FOR_NOW
        || (request.member_epoch == LEAVING_FOR_NOW && request.instance_id.is_none());
    // Who joins says everything, and has nothing.
    let lacks = request.rebalance_timeout_ms.is_none()
        || !request.owned.as_ref().is_some_and(Partitions::is_empty)
        || (request.topics.is_none() && request.pattern.is_none());
    let names = [&request.instance_id, &request.rack_id];
    let too_long = request.member_id.len() > NAME_MAX_BYTES
        || names
            .into_iter()
            .flatten()
            .any(|name| name.len() > NAME_MAX_BYTES);
    if is_broken || (joins && lacks) || too_long {
        return Err(ErrorCode::InvalidRequest);
    }
    let offered = |name: &String| {
        Assignor::named(name).is_some_and(|assignor| config.assignors.contains(&assignor))
    };
    if !request.assignor.as_ref().is_none_or(offered) {
        return Err(ErrorCode::UnsupportedAssignor);
    }
    match request.pattern.as_deref() {
        None | Some("") => Ok(()),
        Some(said) => pattern::compile(said).map(|_| ()),
    }
}

impl ConsumerGroup {
    /// A member joins, or says that it lives and what is new. `request` has passed [`check`] and has
    /// a member id.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`, `UNRELEASED_INSTANCE_ID`,
    /// `GROUP_MAX_SIZE_REACHED`; `UNKNOWN_SERVER_ERROR` for a subscription too large for the log.
    pub(crate) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let id = self.admit(turn, request)?;
        let told = match self.members.get(&id) {
            Some(member) => member.subscription.updated(request),
            None => Subscription::default()
                .updated(request)
                .or_else(|| Some(Subscription::default())),
        };
        let mut reads_else = match told {
            Some(told) => self.subscribe(turn, &id, told)?,
            None => false,
        };
        // Whatever becomes of the rest, it is a member, and one day it may be silent.
        self.renew_session(turn, &id);
        reads_else |= self.resolve_patterns(turn, &id, &request.may_describe)?;
        self.follow_metadata(turn, reads_else)?;
        self.update_target(turn)?;
        let moved = self.advance(turn, &id, reads_else, request.owned.as_ref())?;
        let says_all = request.rebalance_timeout_ms.is_some()
            && (request.topics.is_some() || request.pattern.is_some())
            && request.owned.is_some();
        let shows_assignment = moved || says_all || request.member_epoch == JOINING;
        self.reply(turn, &id, shows_assignment)
    }

    fn reply(
        &self,
        turn: &Turn<'_>,
        id: &MemberId,
        shows_assignment: bool,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        let current = &member.current;
        let waits =
            self.epoch > self.target_epoch || current.state == MemberState::UnreleasedPartitions;
        let topics = current.assigned.iter();
        let assigned = || listed(topics.map(|(topic, indexes)| (topic, indexes.keys())));
        Ok(ConsumerHeartbeatReply {
            member_id: id.to_string(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: heartbeat_interval_ms(
                turn,
                waits,
                self.pace.heartbeat_interval_ms,
            ),
            assignment: shows_assignment.then(assigned),
        })
    }

    /// The id under which a request goes on; who joins may not be a member yet.
    fn admit(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<MemberId, ErrorCode> {
        let (member_id, instance_id) = (&*request.member_id, request.instance_id.as_deref());
        if request.member_epoch != JOINING {
            let id = self.speaker(member_id, instance_id)?;
            if !self
                .members
                .get(&id)
                .is_some_and(|member| is_in_step(member, request))
            {
                return Err(ErrorCode::FencedMemberEpoch);
            }
            return Ok(id);
        }
        let holder = instance_id
            .and_then(|instance_id| self.statics.get(instance_id))
            .cloned();
        if let Some(holder) = holder.filter(|holder| **holder != *member_id) {
            let released = self.members.get(&holder).is_none_or(|member| {
                member.is_classic() || member.current.epoch == LEAVING_FOR_NOW
            });
            if !released {
                return Err(ErrorCode::UnreleasedInstanceId);
            }
            self.replace(turn, &holder, member_id)?;
        } else if !self.members.contains_key(member_id)
            && self.members.len() >= turn.config.consumer.max_size
        {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        Ok(self.member_id(member_id))
    }

    /// Keeps what a member says of itself; whether it reads other topics than before.
    pub(super) fn subscribe(
        &mut self,
        turn: &mut Turn<'_>,
        id: &MemberId,
        told: Subscription,
    ) -> Result<bool, ErrorCode> {
        let known = self.members.get(id).map(|member| &member.subscription);
        let reads_else = !known.unwrap_or(&Subscription::default()).reads_as(&told);
        self.write(turn, ConsumerRecord::member(id, told))?;
        if reads_else {
            self.forget_unused_patterns(turn);
        }
        Ok(reads_else)
    }

    /// A member leaves; a static one may say that it will be back, and finds its partitions then.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub(crate) fn leave(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let id = self.speaker(&request.member_id, request.instance_id.as_deref())?;
        if request.member_epoch == LEAVING {
            self.remove(turn, std::slice::from_ref(&id), "leaves");
        } else if let Some(member) = self.members.get(&id) {
            let mut assigned = member.current.assigned.clone();
            for epoch in assigned
                .values_mut()
                .flat_map(|indexes| indexes.values_mut())
            {
                *epoch = 0;
            }
            let current = CurrentAssignment {
                epoch: LEAVING_FOR_NOW,
                previous_epoch: member.current.previous_epoch,
                assigned,
                ..CurrentAssignment::default()
            };
            self.write(turn, ConsumerRecord::current(&id, &current))?;
            self.step_is_taken(&id);
        }
        Ok(ConsumerHeartbeatReply {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }
}

/// Whether a member is where it says. One epoch less is right as well if it may not have heard the
/// last answer: it works on nothing then that it does not have.
fn is_in_step(member: &Member, request: &ConsumerHeartbeatRequest) -> bool {
    let (current, epoch) = (&member.current, request.member_epoch);
    let has = |(topic, index)| {
        let assigned = current.assigned.get(&topic);
        assigned.is_some_and(|assigned| assigned.contains_key(&index))
    };
    let owned = request.owned.as_ref();
    epoch == current.epoch
        || (epoch < current.epoch
            && epoch == current.previous_epoch
            && owned.is_some_and(|owned| super::partitions::each(owned).all(has)))
}
