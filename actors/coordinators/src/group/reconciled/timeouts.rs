//! Session and rebalance timeouts. A member that exceeds either is removed.

use super::{Member, MemberMetadata, MemberState, Protocol, ReconciledGroup};
use crate::group::classic::MemberId;
use crate::group::timers::{TimerKey, TimerKind, Timers};
use crate::group::turn::Turn;

impl<P: Protocol> ReconciledGroup<P> {
    /// Restarts a member's session timeout.
    pub(crate) fn renew_session(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let classic = member.subscription.classic_session_timeout_ms();
        let timeout_ms = classic.unwrap_or(self.timing.session_timeout_ms);
        let at_ms = turn.after_ms(i64::from(timeout_ms));
        let group = &self.id;
        turn.timers.set(&mut member.session, at_ms, || TimerKey {
            group: group.clone(),
            kind: TimerKind::Session(id.clone()),
        });
    }

    /// Starts a member's rebalance timeout.
    pub(crate) fn await_step(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let timeout_ms = member.subscription.rebalance_timeout_ms();
        let at_ms = turn.after_ms(i64::from(timeout_ms));
        let group = &self.id;
        turn.timers.set(&mut member.rebalance, at_ms, || TimerKey {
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

    pub(super) fn stop_timers(&mut self, turn: &mut Turn<'_>, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let key = |kind| TimerKey { group: self.id.clone(), kind };
        let session = key(TimerKind::Session(id.clone()));
        let step = key(TimerKind::Step(id.clone()));
        turn.timers.cancel(&mut member.session, || session);
        turn.timers.cancel(&mut member.rebalance, || step);
    }

    /// Removes the member of a timer that is due, unless its deadline has moved.
    pub(crate) fn expire_member(&mut self, turn: &mut Turn<'_>, key: &TimerKey) {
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

    /// Starts the timeouts of all members after the group was loaded.
    pub(crate) fn start_timers(&mut self, turn: &mut Turn<'_>) {
        let revokes = |member: &Member<P>| {
            !member.is_classic() && member.current.state == MemberState::UnrevokedPartitions
        };
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in &ids {
            self.renew_session(turn, id);
            if self.members.get(id).is_some_and(revokes) {
                self.await_step(turn, id);
            }
        }
    }
}
