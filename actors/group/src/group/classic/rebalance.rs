//! The phases of a classic group's rebalance, and their timeouts.

use odeon_model::ErrorCode;

use super::{ClassicGroup, InitialDelay, MemberId};
use crate::group::context::DecisionContext;
use crate::group::message::GroupState;
use crate::group::timers::{TimerKey, TimerKind, Timers};

/// Prevents a busy loop if the members' rebalance timeout is zero.
const MIN_REJOIN_WAIT_MS: i64 = 1_000;

impl ClassicGroup {
    /// Starts a rebalance, or completes the current join phase if all members have joined.
    pub(super) fn rebalance_or_complete(
        &mut self,
        context: &mut DecisionContext<'_>,
        reason: &str,
    ) {
        if self.state == GroupState::PreparingRebalance {
            self.complete_if_all_joined(context);
        } else {
            self.prepare_rebalance(context, reason);
        }
    }

    /// Starts the join phase, in which all members must rejoin.
    pub(crate) fn prepare_rebalance(&mut self, context: &mut DecisionContext<'_>, reason: &str) {
        tracing::info!(
            group = &*self.id,
            generation = self.generation,
            members = self.members.len(),
            reason,
            "group is preparing to rebalance"
        );
        if self.state == GroupState::CompletingRebalance {
            self.reset_assignments(context, ErrorCode::RebalanceInProgress);
        }
        self.unsynced.clear();
        self.stop_sync_timer();
        let is_first = self.state == GroupState::Empty;
        self.enter(GroupState::PreparingRebalance, context);
        if is_first {
            let delay_ms = i64::from(context.config.initial_rebalance_delay_ms);
            let remaining_ms = (self.rebalance_timeout_ms() - delay_ms).max(0);
            self.initial = Some(InitialDelay { delay_ms, remaining_ms, extend: false });
            self.wait_for_joins(context, delay_ms);
        } else if self.all_joined() {
            self.complete_join(context);
        } else {
            self.wait_for_joins(context, self.rebalance_timeout_ms());
        }
    }

    fn wait_for_joins(&mut self, context: &mut DecisionContext<'_>, delay_ms: i64) {
        let key = self.timer(TimerKind::Rebalance);
        let at_ms = context.after_ms(delay_ms);
        context.timers.set(&mut self.rebalance, at_ms, || key);
    }

    fn all_joined(&self) -> bool {
        self.joining == self.members.len() && self.pending.is_empty()
    }

    /// Completes the join phase if all members have joined. The initial delay of an empty group is never cut short.
    pub(super) fn complete_if_all_joined(&mut self, context: &mut DecisionContext<'_>) {
        if self.state == GroupState::PreparingRebalance
            && self.initial.is_none()
            && self.all_joined()
        {
            self.complete_join(context);
        }
    }

    /// Handles the timeout of the join phase.
    pub(super) fn join_phase_is_over(&mut self, context: &mut DecisionContext<'_>) {
        if self.state != GroupState::PreparingRebalance {
            return;
        }
        match self.initial {
            Some(initial) if initial.extend && initial.remaining_ms > 0 => {
                let delay_ms =
                    i64::from(context.config.initial_rebalance_delay_ms).min(initial.remaining_ms);
                let remaining_ms = (initial.remaining_ms - initial.delay_ms).max(0);
                self.initial = Some(InitialDelay { delay_ms, remaining_ms, extend: false });
                self.wait_for_joins(context, delay_ms);
            }
            _ => self.complete_join(context),
        }
    }

    fn complete_join(&mut self, context: &mut DecisionContext<'_>) {
        Timers::clear(&mut self.rebalance);
        self.initial = None;
        let missing: Vec<MemberId> = self
            .members
            .iter()
            .filter(|(_, member)| member.joining.is_none() && member.instance_id.is_none())
            .map(|(id, _)| id.clone())
            .collect();
        for id in missing {
            tracing::info!(
                group = &*self.id,
                member = &*id,
                "removing a member that did not rejoin the group within the rebalance timeout"
            );
            self.remove_member(context, &id);
        }
        if !self.elect_joined_leader() && !self.members.is_empty() {
            // Only static members remain, and none has rejoined. They stay until their sessions expire.
            let wait_ms = self.rebalance_timeout_ms().max(MIN_REJOIN_WAIT_MS);
            return self.wait_for_joins(context, wait_ms);
        }
        self.begin_generation(context);
    }

    /// Ensures that the leader is a member that has rejoined. Returns false if none has.
    fn elect_joined_leader(&mut self) -> bool {
        let has_joined =
            |id: &MemberId| self.members.get(id).is_some_and(|member| member.joining.is_some());
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let other = self.members.keys().find(|id| has_joined(id)).cloned();
        let found = other.is_some();
        if found {
            self.leader = other;
        }
        found
    }

    fn begin_generation(&mut self, context: &mut DecisionContext<'_>) {
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.unsynced.clear();
        self.protocol = self.select_protocol();
        self.subscribed = self.compute_subscribed();
        if self.members.is_empty() {
            self.leader = None;
            self.enter(GroupState::Empty, context);
            // The record of an empty group is never too large.
            let _ = self.persist(context);
            return;
        }
        self.enter(GroupState::CompletingRebalance, context);
        tracing::debug!(
            group = &*self.id,
            generation = self.generation,
            members = self.members.len(),
            leader = self.leader.as_deref(),
            protocol = self.protocol.as_deref(),
            "group started a new generation"
        );
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in ids {
            let reply = self.join_reply(&id);
            self.reply_to_join(context, &id, reply);
            self.renew_session(context, &id);
            if let Some(member) = self.members.get_mut(&id) {
                member.is_new = false;
            }
            self.unsynced.insert(id);
        }
        let key = self.timer(TimerKind::Sync);
        let at_ms = context.after_ms(self.rebalance_timeout_ms());
        context.timers.set(&mut self.sync, at_ms, || key);
    }

    /// Removes the members that have not sent SyncGroup in time.
    fn sync_phase_is_over(&mut self, context: &mut DecisionContext<'_>) {
        let awaited = matches!(self.state, GroupState::CompletingRebalance | GroupState::Stable);
        if !awaited || self.unsynced.is_empty() {
            return;
        }
        for id in std::mem::take(&mut self.unsynced) {
            tracing::info!(
                group = &*self.id,
                member = &*id,
                "removing a member that did not send SyncGroup within the rebalance timeout"
            );
            self.remove_member(context, &id);
        }
        self.prepare_rebalance(context, "members did not sync");
    }

    /// Handles a session timeout. A member with a parked request cannot send heartbeats, so it stays, unless this is
    /// its first join.
    fn session_is_over(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        let waits = member.joining.is_some() || member.syncing.is_some();
        if waits && !member.is_new {
            return;
        }
        tracing::info!(
            group = &*self.id,
            member = id,
            "removing a member from the group: its session timed out"
        );
        self.remove_member(context, id);
        self.after_departure(context, "session expired");
    }

    /// After a member has left, starts a rebalance, or completes a join phase that waited only for that member.
    pub(super) fn after_departure(&mut self, context: &mut DecisionContext<'_>, reason: &str) {
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(context, reason);
            }
            GroupState::PreparingRebalance => self.complete_if_all_joined(context),
            GroupState::Empty | GroupState::Dead => {}
        }
    }

    /// A timer's entry is due.
    pub(crate) fn timer_is_due(&mut self, context: &mut DecisionContext<'_>, key: &TimerKey) {
        let deadline = match &key.kind {
            TimerKind::Rebalance => Some(&mut self.rebalance),
            TimerKind::Sync => Some(&mut self.sync),
            TimerKind::Session(id) => self.members.get_mut(id).map(|member| &mut member.session),
            TimerKind::Pending(id) => self.pending.get_mut(id),
            TimerKind::Step(_) => None,
        };
        let Some(deadline) = deadline else { return };
        if !context.timers.is_over(deadline, context.now.monotonic_ms, key) {
            return;
        }
        match &key.kind {
            TimerKind::Rebalance => self.join_phase_is_over(context),
            TimerKind::Sync => self.sync_phase_is_over(context),
            TimerKind::Session(id) => self.session_is_over(context, id),
            TimerKind::Pending(id) => {
                self.pending.remove(id);
                self.complete_if_all_joined(context);
            }
            TimerKind::Step(_) => {}
        }
    }

    /// Starts the members' sessions after the log has been replayed.
    pub(crate) fn loaded(&mut self, context: &mut DecisionContext<'_>) {
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in &ids {
            self.renew_session(context, id);
        }
        if ids.len() > context.config.max_size {
            self.prepare_rebalance(context, "the group exceeds its maximum size");
        } else if self.is_downgraded && !ids.is_empty() {
            self.prepare_rebalance(context, "the group was converted from the consumer protocol");
        }
    }
}
