//! Members come, are replaced and go.

use odeon_model::ErrorCode;

use super::member::MemberState;
use super::{ConsumerGroup, ConsumerRecord};
use crate::group::classic::MemberId;
use crate::group::timers::{TimerKey, TimerKind, Timers};
use crate::group::turn::Turn;

impl ConsumerGroup {
    /// The member that speaks.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`; `FENCED_INSTANCE_ID` if the instance id is another member's by now.
    pub(super) fn speaker(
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
        found
            .map(|(id, _)| id.clone())
            .ok_or(ErrorCode::UnknownMemberId)
    }

    /// Gives a static member's place, and all it has, to its next incarnation.
    pub(super) fn replace(
        &mut self,
        turn: &mut Turn<'_>,
        old_id: &MemberId,
        new_id: &str,
    ) -> Result<(), ErrorCode> {
        let Some(old) = self.members.get(old_id).cloned() else {
            return Ok(());
        };
        let mut current = old.current;
        (current.epoch, current.previous_epoch) = (0, 0);
        self.forget(turn, old_id);
        self.write(turn, ConsumerRecord::member(new_id, old.subscription))?;
        self.write(turn, ConsumerRecord::target(new_id, &old.target))?;
        self.write(turn, ConsumerRecord::current(new_id, &current))
    }

    /// Removes members, in one new group epoch for the rest.
    pub(crate) fn remove(&mut self, turn: &mut Turn<'_>, ids: &[MemberId], reason: &str) {
        if ids.is_empty() {
            return;
        }
        for id in ids {
            tracing::info!(
                group = &*self.id,
                member = &**id,
                reason,
                "member left the group"
            );
            self.forget(turn, id);
        }
        self.forget_unused_patterns(turn);
        // An epoch's record always fits.
        let _ = self.begin_epoch(turn);
    }

    /// Forgets a member and its timers.
    fn forget(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        self.stop_timers(turn, id);
        for record in [
            ConsumerRecord::Current(id.to_string(), None),
            ConsumerRecord::Target(id.to_string(), None),
            ConsumerRecord::Member(id.to_string(), None),
        ] {
            let _ = self.write(turn, record);
        }
    }

    /// Forgets everything, the group included, which the caller drops.
    pub(super) fn delete_records(&mut self, turn: &mut Turn<'_>) {
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in &ids {
            self.forget(turn, id);
        }
        if !self.persisted {
            return;
        }
        self.forget_unused_patterns(turn);
        for record in [
            ConsumerRecord::TargetEpoch(None),
            ConsumerRecord::PartitionMetadata,
            ConsumerRecord::Epoch(None),
        ] {
            let _ = self.write(turn, record);
        }
        self.persisted = false;
    }

    /// Gives a member a full session from now.
    pub(super) fn renew_session(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let classic = member.subscription.classic.as_ref();
        let timeout_ms = classic.map_or(self.pace.session_timeout_ms, |c| c.session_timeout_ms);
        let at_ms = turn.after_ms(i64::from(timeout_ms));
        let group = &self.id;
        turn.timers.set(&mut member.session, at_ms, || TimerKey {
            group: group.clone(),
            kind: TimerKind::Session(id.clone()),
        });
    }

    /// Gives a member its rebalance time-out for the step that it has to take.
    pub(super) fn await_step(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let timeout_ms = member.subscription.rebalance_timeout_ms;
        let at_ms = turn.after_ms(i64::from(timeout_ms));
        let group = &self.id;
        turn.timers.set(&mut member.rebalance, at_ms, || TimerKey {
            group: group.clone(),
            kind: TimerKind::Step(id.clone()),
        });
    }

    /// The step was taken.
    pub(super) fn step_is_taken(&mut self, id: &MemberId) {
        if let Some(member) = self.members.get_mut(id) {
            Timers::clear(&mut member.rebalance);
        }
    }

    fn stop_timers(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let key = |kind| TimerKey {
            group: self.id.clone(),
            kind,
        };
        let session = key(TimerKind::Session(id.clone()));
        let step = key(TimerKind::Step(id.clone()));
        turn.timers.cancel(&mut member.session, || session);
        turn.timers.cancel(&mut member.rebalance, || step);
    }

    /// A timer's entry is due.
    pub(super) fn expire_member(&mut self, turn: &mut Turn<'_>, key: &TimerKey) {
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
        if turn.timers.is_over(deadline, turn.now.monotonic_ms, key) {
            self.remove(turn, std::slice::from_ref(id), reason);
        }
    }

    /// The group was just read from the log: its members have a session to show that they live.
    pub(super) fn start_timers(&mut self, turn: &mut Turn<'_>) {
        self.pace = turn.config.consumer.pace(turn.image, &self.id);
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in &ids {
            self.renew_session(turn, id);
            let revokes = |id: &MemberId| {
                let member = self.members.get(id)?;
                let state = member.current.state;
                Some(!member.is_classic() && state == MemberState::UnrevokedPartitions)
            };
            if revokes(id) == Some(true) {
                self.await_step(turn, id);
            }
        }
    }
}
