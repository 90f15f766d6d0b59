//! The next step of one member towards its target.
//!
//! ```text
//!   Stable ---------- it owns partitions outside its target --------> UnrevokedPartitions
//!     ^  ^                                                                   |
//!     |  '--------- its target is free ------------ it revoked them ---------+
//!     |                                                                      |
//!   UnreleasedPartitions <------ other members own part of its target -------'
//! ```
//!
//! A member revokes before it receives: it stays in its epoch until it confirms the revocation. The partitions that it
//! keeps are in every assignment, so they never pause. Kafka: `CurrentAssignmentBuilder`.

use std::collections::{BTreeMap, BTreeSet};

use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::ErrorCode;

use super::partitions::{Held, Partitions};
use super::{CurrentAssignment, MemberState, Protocol, ReconciledGroup};
use crate::group::classic::MemberId;
use crate::group::context::DecisionContext;

impl<P: Protocol> ReconciledGroup<P> {
    /// Moves a member one step towards its target, and returns whether its assignment changed.
    ///
    /// If `subscribed` is given, the member receives nothing else, even from a target that is out of date. It must be
    /// given when the subscription has changed. `reported` is what the member says that it owns.
    pub(crate) fn advance(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &MemberId,
        subscribed: Option<&BTreeSet<P::Key>>,
        subscription_changed: bool,
        reported: Option<&Partitions<P::Key>>,
    ) -> Result<bool, ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        if member.current.is_stable_in(self.target_epoch) && !subscription_changed {
            return Ok(false);
        }
        let step = Step {
            group: &*self,
            member_id: id,
            target: &member.target,
            subscribed,
            subscription_changed,
            reported,
        };
        let Some(next) = step.next(&member.current)? else {
            return Ok(false);
        };
        let changed = next.assigned != member.current.assigned;
        let is_classic = member.is_classic();
        self.write(context, P::current_record(id, Some(&next)))?;
        if !is_classic && next.state == MemberState::UnrevokedPartitions {
            self.await_step(context, id);
        } else if !is_classic {
            self.step_is_taken(id);
        }
        Ok(changed)
    }
}

/// The inputs of a step, apart from the current assignment.
struct Step<'a, P: Protocol> {
    group: &'a ReconciledGroup<P>,
    member_id: &'a str,
    target: &'a Partitions<P::Key>,
    subscribed: Option<&'a BTreeSet<P::Key>>,
    subscription_changed: bool,
    reported: Option<&'a Partitions<P::Key>>,
}

impl<P: Protocol> Step<'_, P> {
    /// The next assignment, or `None` if it does not change.
    ///
    /// # Errors
    /// `FENCED_MEMBER_EPOCH` if the member must rejoin.
    fn next(
        &self,
        current: &CurrentAssignment<P::Key>,
    ) -> Result<Option<CurrentAssignment<P::Key>>, ErrorCode> {
        let next = match current.state {
            MemberState::Stable if current.epoch == self.group.target_epoch => {
                self.without_unread_topics(current)
            }
            MemberState::UnrevokedPartitions if self.works_on(&current.revoking) => {
                self.without_unread_topics(current)
            }
            MemberState::Unknown if self.reported.is_none_or(|owned| !owned.is_empty()) => {
                return Err(ErrorCode::FencedMemberEpoch);
            }
            _ => self.towards_target(current),
        };
        Ok((!next.is_equivalent_to(current)).then_some(next))
    }

    /// Whether the member may still process any of these partitions. It does until it reports otherwise.
    fn works_on(&self, held: &Held<P::Key>) -> bool {
        let Some(reported) = self.reported else {
            return !held.is_empty();
        };
        held.iter().any(|(key, indexes)| {
            let reported = reported.get(key);
            reported.is_some_and(|reported| indexes.keys().any(|index| reported.contains(index)))
        })
    }

    /// Revokes unsubscribed topics immediately, without waiting for the next target.
    fn without_unread_topics(
        &self,
        current: &CurrentAssignment<P::Key>,
    ) -> CurrentAssignment<P::Key> {
        let mut next = current.clone();
        if !self.subscription_changed {
            return next;
        }
        next.assigned.retain(|key, _| self.is_subscribed(key));
        for (key, indexes) in &current.assigned {
            if !self.is_subscribed(key) {
                next.revoking.entry(key.clone()).or_default().extend(indexes);
            }
        }
        if next.assigned == current.assigned {
            return next;
        }
        next.previous_epoch = current.epoch;
        if self.works_on(&next.revoking) {
            next.state = MemberState::UnrevokedPartitions;
        } else {
            next.revoking.clear();
        }
        next
    }

    fn towards_target(&self, current: &CurrentAssignment<P::Key>) -> CurrentAssignment<P::Key> {
        let (mut kept, mut revoking) = (Held::<P::Key>::new(), Held::<P::Key>::new());
        for (key, indexes) in &current.assigned {
            let (stay, go): (BTreeMap<_, _>, BTreeMap<_, _>) =
                indexes.iter().partition(|(index, _)| self.is_in_target(key, **index));
            for (held, part) in [(&mut kept, stay), (&mut revoking, go)] {
                if !part.is_empty() {
                    held.insert(key.clone(), part);
                }
            }
        }
        if self.works_on(&revoking) {
            return CurrentAssignment {
                epoch: current.epoch,
                previous_epoch: current.epoch,
                state: MemberState::UnrevokedPartitions,
                assigned: kept,
                revoking,
            };
        }
        let mut waits = false;
        for (key, indexes) in self.target {
            for index in indexes.iter().filter(|_| self.is_subscribed(key)) {
                if P::is_free(self.group, self.member_id, key, *index)
                    || is_planted(Bug::EagerHandover)
                {
                    let partitions = kept.entry(key.clone()).or_default();
                    partitions.entry(*index).or_insert(self.group.target_epoch);
                } else {
                    waits = true;
                }
            }
        }
        CurrentAssignment {
            epoch: self.group.target_epoch,
            previous_epoch: current.epoch,
            state: if waits { MemberState::UnreleasedPartitions } else { MemberState::Stable },
            assigned: kept,
            revoking: Held::new(),
        }
    }

    fn is_subscribed(&self, key: &P::Key) -> bool {
        self.subscribed.is_none_or(|keys| keys.contains(key))
    }

    fn is_in_target(&self, key: &P::Key, index: i32) -> bool {
        self.is_subscribed(key)
            && self.target.get(key).is_some_and(|target| target.contains(&index))
    }
}
