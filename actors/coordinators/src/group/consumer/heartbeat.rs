//! ConsumerGroupHeartbeat: members join, update their subscriptions, receive assignments, and leave.
//!
//! An omitted field keeps its previous value. A reply includes the assignment only if it changed or the member sent a
//! full request.

use odeon_model::{ErrorCode, TopicId};

use super::member::Subscription;
use super::partitions::{Partitions, listed};
use super::{Assignor, ConsumerGroup, ConsumerGroupConfig, ConsumerRecord};
use crate::group::classic::MemberId;
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::{
    ConsumerHeartbeatReply, ConsumerHeartbeatRequest, JOINING, LEAVING_FOR_NOW,
};
use crate::group::reconciled::Sender;
use crate::group::turn::Turn;
use crate::pattern;

/// Rejects a request that is invalid for any group.
pub(crate) fn check(
    request: &ConsumerHeartbeatRequest,
    config: &ConsumerGroupConfig,
) -> Result<(), ErrorCode> {
    let blank = |text: &str| text.trim().is_empty();
    let is_set_but_blank = |text: &Option<String>| text.as_deref().is_some_and(blank);
    let joins = request.member_epoch == JOINING;
    let wants_id = !request.may_lack_id || !(joins || request.member_epoch == LEAVING_FOR_NOW);
    let is_invalid = (wants_id && blank(&request.member_id))
        || blank(&request.group_id)
        || is_set_but_blank(&request.instance_id)
        || is_set_but_blank(&request.rack_id)
        || request.member_epoch < LEAVING_FOR_NOW
        || (request.member_epoch == LEAVING_FOR_NOW && request.instance_id.is_none());
    // A joining member sends all fields, and owns no partitions.
    let is_incomplete = request.rebalance_timeout_ms.is_none()
        || !request.owned.as_ref().is_some_and(Partitions::is_empty)
        || (request.topics.is_none() && request.pattern.is_none());
    let names = [&request.instance_id, &request.rack_id];
    let too_long = request.member_id.len() > NAME_MAX_BYTES
        || names.into_iter().flatten().any(|name| name.len() > NAME_MAX_BYTES);
    if is_invalid || (joins && is_incomplete) || too_long {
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
        Some(reported) => pattern::compile(reported).map(|_| ()),
    }
}

impl ConsumerGroup {
    /// Admits or updates a member, renews its session and reconciles its assignment. `request` must have passed
    /// [`check`] and have a member id.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`, `UNRELEASED_INSTANCE_ID`,
    /// `GROUP_MAX_SIZE_REACHED`; `UNKNOWN_SERVER_ERROR` for a subscription too large for the log.
    pub(crate) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let max_size = turn.config.consumer.max_size;
        let id = self.admit(turn, &sender(request), max_size)?;
        let new_metadata = match self.members.get(&id) {
            Some(member) => member.subscription.updated(request),
            None => {
                Subscription::default().updated(request).or_else(|| Some(Subscription::default()))
            }
        };
        let mut topics_changed = match new_metadata {
            Some(new_metadata) => self.subscribe(turn, &id, new_metadata)?,
            None => false,
        };
        // The member needs a session timeout even if a later step fails.
        self.renew_session(turn, &id);
        topics_changed |= self.resolve_patterns(turn, &id, &request.may_describe)?;
        self.follow_metadata(turn, topics_changed)?;
        self.update_target(turn)?;
        let moved = self.advance_consumer(turn, &id, topics_changed, request.owned.as_ref())?;
        let is_full_request = request.rebalance_timeout_ms.is_some()
            && (request.topics.is_some() || request.pattern.is_some())
            && request.owned.is_some();
        let shows_assignment = moved || is_full_request || request.member_epoch == JOINING;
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
        let topics = current.assigned.iter();
        let assigned = || listed(topics.map(|(topic, indexes)| (topic, indexes.keys())));
        Ok(ConsumerHeartbeatReply {
            member_id: id.to_string(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: self.heartbeat_interval_ms(turn, member),
            assignment: shows_assignment.then(assigned),
        })
    }

    /// Stores a member's metadata, and returns whether its subscription changed.
    pub(super) fn subscribe(
        &mut self,
        turn: &mut Turn<'_>,
        id: &MemberId,
        new_metadata: Subscription,
    ) -> Result<bool, ErrorCode> {
        let known = self.members.get(id).map(|member| &member.subscription);
        let topics_changed =
            !known.unwrap_or(&Subscription::default()).has_same_topics(&new_metadata);
        self.write(turn, ConsumerRecord::member(id, new_metadata))?;
        if topics_changed {
            self.forget_unused_patterns(turn);
        }
        Ok(topics_changed)
    }

    /// Removes a member. A static member that leaves temporarily keeps its partitions.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub(crate) fn leave(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        self.depart(turn, &sender(request))?;
        Ok(ConsumerHeartbeatReply {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }
}

fn sender(request: &ConsumerHeartbeatRequest) -> Sender<'_, TopicId> {
    Sender {
        member_id: &request.member_id,
        instance_id: request.instance_id.as_deref(),
        epoch: request.member_epoch,
        owned: request.owned.as_ref(),
    }
}
