//! Joining, fencing, replacing and removing members.
//!
//! A member that exceeds its session timeout or its rebalance timeout is removed.

use odeon_model::ErrorCode;

use super::partitions::{Partitions, each};
use super::{CurrentAssignment, Member, MemberMetadata, MemberState, Protocol, ReconciledGroup};
use crate::group::classic::MemberId;
use crate::group::context::DecisionContext;
use crate::group::message::{JOINING, LEAVING, LEAVING_FOR_NOW, LeavingMember, LeftMember};
use crate::group::timers::{TimerKey, TimerKind, Timers};

/// The member that sent a heartbeat, as the heartbeat describes it.
#[derive(Debug)]
pub(crate) struct Sender<'a, K> {
    pub(crate) member_id: &'a str,
    pub(crate) instance_id: Option<&'a str>,
    pub(crate) epoch: i32,
    pub(crate) owned: Option<&'a Partitions<K>>,
}

impl<K: Clone + Ord> Sender<'_, K> {
    /// Whether the epoch is valid. The previous epoch is valid too, because a response can be lost, if the member
    /// reports only partitions that it still owns.
    fn matches(&self, current: &CurrentAssignment<K>) -> bool {
        let is_assigned = |(key, index): (K, i32)| {
            let assigned = current.assigned.get(&key);
            assigned.is_some_and(|assigned| assigned.contains_key(&index))
        };
        self.epoch == current.epoch
            || (self.epoch < current.epoch
                && self.epoch == current.previous_epoch
                && self.owned.is_some_and(|owned| each(owned).all(is_assigned)))
    }
}

impl<P: Protocol> ReconciledGroup<P> {
    /// Finds the member that sent a request.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`; `FENCED_INSTANCE_ID` if another member has the instance id.
    pub(crate) fn identify(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<MemberId, ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.statics.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if **holder != *member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        let found = self.members.get_key_value(member_id);
        found.map(|(id, _)| id.clone()).ok_or(ErrorCode::UnknownMemberId)
    }

    /// Validates the sender of a heartbeat. For a new member, the caller must then write its metadata.
    pub(crate) fn admit(
        &mut self,
        context: &mut DecisionContext<'_>,
        sender: &Sender<'_, P::Key>,
        max_size: usize,
    ) -> Result<MemberId, ErrorCode> {
        let member_id = sender.member_id;
        if sender.epoch != JOINING {
            let id = self.identify(member_id, sender.instance_id)?;
            return match self.members.get(&id) {
                Some(member) if sender.matches(&member.current) => Ok(id),
                _ => Err(ErrorCode::FencedMemberEpoch),
            };
        }
        let holder =
            sender.instance_id.and_then(|instance_id| self.statics.get(instance_id)).cloned();
        if let Some(holder) = holder.filter(|holder| **holder != *member_id) {
            let released = self.members.get(&holder).is_none_or(|member| {
                member.is_classic() || member.current.epoch == LEAVING_FOR_NOW
            });
            if !released {
                return Err(ErrorCode::UnreleasedInstanceId);
            }
            self.replace(context, &holder, member_id)?;
        } else if !self.members.contains_key(member_id) && self.members.len() >= max_size {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        Ok(self.member_id(member_id))
    }

    /// Gives a static member's assignment to its next incarnation.
    pub(crate) fn replace(
        &mut self,
        context: &mut DecisionContext<'_>,
        old_id: &MemberId,
        new_id: &str,
    ) -> Result<(), ErrorCode> {
        let Some(old) = self.members.get(old_id) else {
            return Ok(());
        };
        let mut current = old.current.clone();
        (current.epoch, current.previous_epoch) = (0, 0);
        let records = [
            P::member_record(new_id, Some(old.subscription.clone())),
            P::target_record(new_id, Some(&old.target)),
            P::current_record(new_id, Some(&current)),
        ];
        self.forget(context, old_id);
        records.into_iter().try_for_each(|record| self.write(context, record))
    }

    /// Handles a leaving heartbeat. A static member that will return keeps its partitions until its session expires.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub(crate) fn depart(
        &mut self,
        context: &mut DecisionContext<'_>,
        sender: &Sender<'_, P::Key>,
    ) -> Result<(), ErrorCode> {
        let id = self.identify(sender.member_id, sender.instance_id)?;
        if sender.epoch == LEAVING {
            self.remove(context, std::slice::from_ref(&id), "leaves");
        } else if let Some(member) = self.members.get(&id) {
            let mut assigned = member.current.assigned.clone();
            for epoch in assigned.values_mut().flat_map(|indexes| indexes.values_mut()) {
                *epoch = 0;
            }
            let current = CurrentAssignment {
                epoch: LEAVING_FOR_NOW,
                previous_epoch: member.current.previous_epoch,
                assigned,
                ..CurrentAssignment::default()
            };
            self.write(context, P::current_record(&id, Some(&current)))?;
            self.step_is_taken(&id);
        }
        Ok(())
    }

    /// Removes members, and starts one new group epoch.
    pub(crate) fn remove(
        &mut self,
        context: &mut DecisionContext<'_>,
        ids: &[MemberId],
        reason: &str,
    ) {
        if ids.is_empty() {
            return;
        }
        for id in ids {
            tracing::info!(group = &*self.id, member = &**id, reason, "member left the group");
            self.forget(context, id);
        }
        P::members_removed(self, context);
    }

    /// Deletes a member's records and timers.
    fn forget(&mut self, context: &mut DecisionContext<'_>, id: &MemberId) {
        self.stop_timers(context, id);
        for record in
            [P::current_record(id, None), P::target_record(id, None), P::member_record(id, None)]
        {
            let _ = self.write(context, record);
        }
    }

    /// Deletes all members, and then writes the group's own tombstones. The caller drops the group.
    pub(crate) fn delete(&mut self, context: &mut DecisionContext<'_>, tombstones: Vec<P::Record>) {
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in &ids {
            self.forget(context, id);
        }
        if self.persisted {
            for record in tombstones {
                let _ = self.write(context, record);
            }
            self.persisted = false;
        }
    }

    /// LeaveGroup, which administrators use for members of any protocol.
    pub(crate) fn leave_classic(
        &mut self,
        context: &mut DecisionContext<'_>,
        members: Vec<LeavingMember>,
    ) -> Vec<LeftMember> {
        let mut leaving = Vec::new();
        let left = members.into_iter().map(|member| {
            let holder = member.instance_id.as_ref().map(|instance| self.statics.get(instance));
            let found = match holder {
                Some(holder) if member.member_id.is_empty() => {
                    holder.cloned().ok_or(ErrorCode::UnknownMemberId)
                }
                _ => self.identify(&member.member_id, member.instance_id.as_deref()),
            };
            let error = match found {
                Ok(id) => {
                    leaving.push(id);
                    ErrorCode::None
                }
                Err(error) => error,
            };
            LeftMember { member_id: member.member_id, instance_id: member.instance_id, error }
        });
        let left = left.collect();
        leaving.sort();
        leaving.dedup();
        self.remove(context, &leaving, "leaves");
        left
    }

    /// Restarts a member's session timeout.
    pub(crate) fn renew_session(&mut self, context: &mut DecisionContext<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let classic = member.subscription.classic_session_timeout_ms();
        let timeout_ms = classic.unwrap_or(self.timing.session_timeout_ms);
        let at_ms = context.after_ms(i64::from(timeout_ms));
        let group = &self.id;
        context.timers.set(&mut member.session, at_ms, || TimerKey {
            group: group.clone(),
            kind: TimerKind::Session(id.clone()),
        });
    }

    /// Starts a member's rebalance timeout.
    pub(crate) fn await_step(&mut self, context: &mut DecisionContext<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let timeout_ms = member.subscription.rebalance_timeout_ms();
        let at_ms = context.after_ms(i64::from(timeout_ms));
        let group = &self.id;
        context.timers.set(&mut member.rebalance, at_ms, || TimerKey {
            group: group.clone(),
            kind: TimerKind::Step(id.clone()),
        });
    }

    /// Stops a member's rebalance timeout.
    pub(crate) fn step_is_taken(&mut self, id: &MemberId) {
        if let Some(member) = self.members.get_mut(id) {
            Timers::clear(&mut member.rebalance);
        }
    }

    pub(super) fn stop_timers(&mut self, context: &mut DecisionContext<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let key = |kind| TimerKey { group: self.id.clone(), kind };
        let session = key(TimerKind::Session(id.clone()));
        let step = key(TimerKind::Step(id.clone()));
        context.timers.cancel(&mut member.session, || session);
        context.timers.cancel(&mut member.rebalance, || step);
    }

    /// Removes the member of a timer that is due, unless its deadline has moved.
    pub(crate) fn expire_member(&mut self, context: &mut DecisionContext<'_>, key: &TimerKey) {
        let (id, reason) = match &key.kind {
            TimerKind::Session(id) => (id, "session expired"),
            TimerKind::Step(id) => (id, "rebalance timeout expired"),
            _ => return,
        };
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let deadline = match &key.kind {
            TimerKind::Session(_) => &mut member.session,
            _ => &mut member.rebalance,
        };
        if context.timers.is_over(deadline, context.now.monotonic_ms, key) {
            self.remove(context, std::slice::from_ref(id), reason);
        }
    }

    /// Starts the timeouts of all members after the group was loaded.
    pub(crate) fn start_timers(&mut self, context: &mut DecisionContext<'_>) {
        let revokes = |member: &Member<P>| {
            !member.is_classic() && member.current.state == MemberState::UnrevokedPartitions
        };
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in &ids {
            self.renew_session(context, id);
            if self.members.get(id).is_some_and(revokes) {
                self.await_step(context, id);
            }
        }
    }
}
