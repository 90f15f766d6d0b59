//! Handles a classic group's JoinGroup, SyncGroup, Heartbeat and LeaveGroup, and validates its offset commits.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_model::{ErrorCode, Uuid};

use super::{ClassicGroup, MemberId};
use crate::group::context::{DecisionContext, Token};
use crate::group::member::Member;
use crate::group::message::{
    CommitRequest, GroupState, HeartbeatRequest, JoinReply, JoinRequest, LeavingMember, LeftMember,
    SyncReply, SyncRequest,
};

impl ClassicGroup {
    /// Handles JoinGroup. `request` has passed [`crate::group::member::tidy`]. `unique` is the suffix of a new member's
    /// id.
    pub(crate) fn join(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: JoinRequest,
        unique: Uuid,
        token: Token,
    ) {
        if !self.has_capacity_for(&request.member_id, context) {
            self.remove_member(context, &request.member_id);
            self.remove_pending(context, &request.member_id);
            let reply = JoinReply::refused(ErrorCode::GroupMaxSizeReached, "");
            context.effects.joins.push((token, reply));
            self.complete_if_all_joined(context);
        } else if !self.supports(&request) {
            let error = ErrorCode::InconsistentGroupProtocol;
            let reply = JoinReply::refused(error, request.member_id);
            context.effects.joins.push((token, reply));
        } else if request.member_id.is_empty() {
            self.join_new(context, request, unique, token);
        } else {
            self.join_known(context, request, token);
        }
    }

    /// Whether the size limit admits the member. During the join phase only the members that have rejoined count, so
    /// that a lowered limit removes the last to rejoin.
    fn has_capacity_for(&self, member_id: &str, context: &DecisionContext<'_>) -> bool {
        let member = self.members.get(member_id);
        match self.state {
            GroupState::Empty | GroupState::Dead => true,
            GroupState::PreparingRebalance => {
                member.is_some_and(|member| member.joining.is_some())
                    || self.joining < context.config.max_size
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                member.is_some() || self.members.len() < context.config.max_size
            }
        }
    }

    fn join_new(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: JoinRequest,
        unique: Uuid,
        token: Token,
    ) {
        let name = request.instance_id.as_deref().unwrap_or(&request.client_id);
        let id: MemberId = Arc::from(format!("{name}-{}", hyphenated(unique)));
        match &request.instance_id {
            Some(instance_id) if self.statics.contains_key(instance_id) => {
                self.rejoin_static(context, request, &id, token);
            }
            None if request.require_known_member_id => {
                let error = if self.pending.len() < context.config.max_pending_members {
                    let timeout_ms = i64::from(request.session_timeout_ms);
                    self.add_pending(context, id.clone(), timeout_ms);
                    ErrorCode::MemberIdRequired
                } else {
                    ErrorCode::GroupMaxSizeReached
                };
                context.effects.joins.push((token, JoinReply::refused(error, &*id)));
            }
            _ => self.add_and_rebalance(context, &id, request, token),
        }
    }

    fn join_known(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: JoinRequest,
        token: Token,
    ) {
        let id: MemberId = Arc::from(request.member_id.as_str());
        if request.instance_id.is_none() && self.remove_pending(context, &id) {
            return self.add_and_rebalance(context, &id, request, token);
        }
        if let Err(error) = self.validate_member(&id, request.instance_id.as_deref()) {
            context.effects.joins.push((token, JoinReply::refused(error, &*id)));
            return;
        }
        let is_unchanged =
            self.members.get(&id).is_some_and(|member| member.protocols == request.protocols);
        let leads = self.leader.as_ref() == Some(&id);
        let reply = match self.state {
            // The response to the member's first request may have been lost.
            GroupState::CompletingRebalance if is_unchanged => self.join_reply(&id),
            GroupState::Stable if is_unchanged && !leads => self.join_reply(&id),
            GroupState::Empty | GroupState::Dead => {
                JoinReply::refused(ErrorCode::UnknownMemberId, &*id)
            }
            _ => {
                let reason = request.reason.clone();
                self.update(context, &id, request, token);
                return self.rebalance_or_complete(context, reason.as_deref().unwrap_or("rejoin"));
            }
        };
        context.effects.joins.push((token, reply));
    }

    fn add_and_rebalance(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        request: JoinRequest,
        token: Token,
    ) {
        if let Some(initial) = &mut self.initial {
            initial.extend = true;
        }
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        let reason = request.reason.clone();
        self.insert(id.clone(), Member::joining(request));
        self.park_join(context, id, token);
        // A parked member cannot send heartbeats, so a client that has gone looks like one that waits. After this
        // timeout it must join again.
        self.renew_session_for(context, id, context.config.new_member_join_timeout_ms);
        self.rebalance_or_complete(context, reason.as_deref().unwrap_or("new member"));
    }

    /// Handles a static member that rejoins without its previous member id.
    fn rejoin_static(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: JoinRequest,
        id: &MemberId,
        token: Token,
    ) {
        let leader_before = self.leader.clone();
        let supports_skip = request.supports_skip_assignment;
        let instance_id = request.instance_id.clone().unwrap_or_default();
        self.replace_static(context, &instance_id, id);
        self.update(context, id, request, token);
        self.renew_session(context, id);
        match self.state {
            GroupState::Stable if self.protocol == self.select_protocol() => {
                self.subscribed = self.compute_subscribed();
                if let Err(error) = self.persist(context) {
                    return self.reply_to_join(context, id, JoinReply::refused(error, ""));
                }
                // The member resumes its previous assignment. An older client that leads would compute a new one, so
                // the reply names its previous id as the leader.
                let mut reply = self.join_reply(id);
                if supports_skip {
                    reply.skip_assignment = self.leader.as_ref() == Some(id);
                } else {
                    reply.members.clear();
                    reply.leader = leader_before.as_deref().unwrap_or_default().to_owned();
                }
                self.reply_to_join(context, id, reply);
            }
            // The leader may be computing an assignment for the previous member id.
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(context, "a static member rejoined");
            }
            _ => self.complete_if_all_joined(context),
        }
    }

    /// The JoinGroup reply for a member of the current generation.
    pub(super) fn join_reply(&self, id: &MemberId) -> JoinReply {
        let leads = self.leader.as_ref() == Some(id);
        JoinReply {
            error: ErrorCode::None,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            skip_assignment: false,
            member_id: id.to_string(),
            members: if leads { self.joined_members() } else { Vec::new() },
        }
    }

    /// Handles SyncGroup. The leader's request has the assignments of all members.
    pub(crate) fn sync(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: SyncRequest,
        token: Token,
    ) {
        let refused = match self.validate_sync(&request) {
            Err(error) => Some(error),
            Ok(()) => match self.state {
                GroupState::Empty | GroupState::Dead => Some(ErrorCode::UnknownMemberId),
                GroupState::PreparingRebalance => Some(ErrorCode::RebalanceInProgress),
                GroupState::CompletingRebalance | GroupState::Stable => None,
            },
        };
        if let Some(error) = refused {
            context.effects.syncs.push((token, SyncReply::refused(error)));
            return;
        }
        let Some((id, _)) = self.members.get_key_value(request.member_id.as_str()) else {
            return;
        };
        let id = id.clone();
        tracing::debug!(
            group = &*self.id,
            generation = self.generation,
            member = &*id,
            leads = self.leader.as_ref() == Some(&id),
            "member requested its assignment"
        );
        self.unsynced.remove(&id);
        if self.unsynced.is_empty() {
            self.stop_sync_timer();
        }
        if let Some(member) = self.members.get_mut(&id)
            && let Some(older) = member.syncing.replace(token)
        {
            // The client has most likely given up on the older one.
            let reply = SyncReply::refused(ErrorCode::RebalanceInProgress);
            context.effects.syncs.push((older, reply));
        }
        if self.state == GroupState::Stable {
            self.reply_to_sync(context, &id, ErrorCode::None);
        } else if self.leader.as_ref() == Some(&id) {
            self.assign(context, request.assignments);
        }
    }

    fn validate_sync(&self, request: &SyncRequest) -> Result<(), ErrorCode> {
        fn differs(theirs: &Option<String>, ours: &Option<String>) -> bool {
            theirs.is_some() && ours.is_some() && theirs != ours
        }
        self.validate_member(&request.member_id, request.instance_id.as_deref())?;
        if request.generation != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol, &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    /// Stores the leader's assignment, and replies to the parked SyncGroups.
    fn assign(&mut self, context: &mut DecisionContext<'_>, assignments: Vec<(String, Bytes)>) {
        let mut assignments: HashMap<String, Bytes> = assignments.into_iter().collect();
        for (id, member) in &mut self.members {
            // A copy does not keep the whole request in memory.
            let assignment = assignments.remove(&**id).unwrap_or_default();
            member.assignment = Bytes::copy_from_slice(&assignment);
        }
        self.enter(GroupState::Stable, context);
        if let Err(error) = self.persist(context) {
            self.reset_assignments(context, error);
            return self.prepare_rebalance(context, "the assignment could not be stored");
        }
        self.reply_to_syncs(context, ErrorCode::None);
    }

    /// Clears all assignments, and fails the parked SyncGroups.
    pub(super) fn reset_assignments(
        &mut self,
        context: &mut DecisionContext<'_>,
        error: ErrorCode,
    ) {
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.reply_to_syncs(context, error);
    }

    fn reply_to_syncs(&mut self, context: &mut DecisionContext<'_>, error: ErrorCode) {
        let waiting: Vec<MemberId> = self
            .members
            .iter()
            .filter(|(_, member)| member.syncing.is_some())
            .map(|(id, _)| id.clone())
            .collect();
        for id in waiting {
            self.reply_to_sync(context, &id, error);
        }
    }

    /// Replies to a parked SyncGroup, and restarts the member's session.
    fn reply_to_sync(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        error: ErrorCode,
    ) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let Some(token) = member.syncing.take() else {
            return;
        };
        let reply = SyncReply {
            error,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: member.assignment.clone(),
        };
        context.effects.syncs.push((token, reply));
        self.renew_session(context, id);
    }

    /// Handles Heartbeat.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        let member_id = &request.member_id;
        if let Err(error) = self.validate_member(member_id, request.instance_id.as_deref()) {
            return error;
        }
        if request.generation != self.generation {
            return ErrorCode::IllegalGeneration;
        }
        match self.state {
            GroupState::Empty | GroupState::Dead => ErrorCode::UnknownMemberId,
            GroupState::PreparingRebalance => {
                self.renew_session(context, member_id);
                ErrorCode::RebalanceInProgress
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.renew_session(context, member_id);
                ErrorCode::None
            }
        }
    }

    /// Handles LeaveGroup, with at most one rebalance for all leaving members.
    pub(crate) fn leave(
        &mut self,
        context: &mut DecisionContext<'_>,
        members: Vec<LeavingMember>,
    ) -> Vec<LeftMember> {
        let before = self.members.len();
        let left: Vec<LeftMember> = members
            .into_iter()
            .map(|member| {
                let error = self.leave_one(context, &member).err().unwrap_or(ErrorCode::None);
                LeftMember { member_id: member.member_id, instance_id: member.instance_id, error }
            })
            .collect();
        if self.members.len() < before {
            self.after_departure(context, "members left");
        } else {
            // Removing a pending member id needs no rebalance, but a join phase may have waited for it.
            self.complete_if_all_joined(context);
        }
        left
    }

    fn leave_one(
        &mut self,
        context: &mut DecisionContext<'_>,
        member: &LeavingMember,
    ) -> Result<(), ErrorCode> {
        let instance_id = member.instance_id.as_deref();
        let id = if member.member_id.is_empty() {
            // An administrator removes a static member whatever its id is.
            let holder = instance_id.and_then(|instance_id| self.statics.get(instance_id));
            holder.cloned().ok_or(ErrorCode::UnknownMemberId)?
        } else if self.remove_pending(context, &member.member_id) {
            return Ok(());
        } else {
            self.validate_member(&member.member_id, instance_id)?;
            member.member_id.as_str().into()
        };
        let reason = member.reason.as_deref().unwrap_or("none given");
        tracing::info!(group = &*self.id, member = &*id, reason, "member left the group");
        self.remove_member(context, &id);
        Ok(())
    }

    /// Validates an offset commit, and renews the member's session.
    ///
    /// # Errors
    /// The code for every partition of the request.
    pub(crate) fn admit_commit(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &CommitRequest,
    ) -> Result<(), ErrorCode> {
        self.validate_commit(request)?;
        if matches!(self.state, GroupState::Stable | GroupState::PreparingRebalance) {
            self.renew_session(context, &request.member_id);
        }
        Ok(())
    }

    /// Validates a transactional offset commit. It is allowed during a rebalance, and without a member, because older
    /// versions of TxnOffsetCommit cannot name one.
    pub(crate) fn admit_transactional_commit(
        &self,
        request: &CommitRequest,
    ) -> Result<(), ErrorCode> {
        let instance_id = request.instance_id.as_deref();
        let is_empty = self.state == GroupState::Empty;
        let names_no_member = request.member_id.is_empty() && instance_id.is_none();
        if request.generation < 0 && (is_empty || names_no_member) {
            return Ok(());
        }
        self.validate_member(&request.member_id, instance_id)?;
        match request.generation == self.generation {
            true => Ok(()),
            false => Err(ErrorCode::IllegalGeneration),
        }
    }

    fn validate_commit(&self, request: &CommitRequest) -> Result<(), ErrorCode> {
        let is_empty = self.state == GroupState::Empty;
        if request.generation < 0 && is_empty {
            return Ok(());
        }
        let instance_id = request.instance_id.as_deref();
        if request.generation < 0 && request.member_id.is_empty() && instance_id.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.validate_member(&request.member_id, instance_id)?;
        if request.generation != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        if self.state == GroupState::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }
}

/// Formats an id like a Java UUID, so that member ids look like Kafka's.
fn hyphenated(id: Uuid) -> String {
    let hex: String = id.0.iter().map(|byte| format!("{byte:02x}")).collect();
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
