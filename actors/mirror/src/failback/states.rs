//! What the topics' states in both clusters show: the direction of a failback, and how far it is. Pure.

use std::cmp::Ordering;

use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, MirrorSource, MirrorState, origin_of};
use odeon_model::{Offset, TopicId};

use crate::known_stop::KnownStop;
use crate::topics::{Role, Side, marks};

/// How the names of Connect's control topics start.
const CONTROL_PREFIX: &str = "odeon-connect-";

/// A topic's relation to the other cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Absent,
    /// It has no mirror state.
    Plain,
    Promoted,
    Copy,
    /// A copy that is stopped with [`KnownStop::Held`].
    Held,
    /// It was promoted from a third cluster, which may be the primary before it was rebuilt.
    ForeignPromoted,
    ForeignCopy,
}

/// A topic in one cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Half {
    pub(super) state: State,
    pub(super) id: TopicId,
    pub(super) partition_count: i32,
    /// The id of the topic that it follows or followed.
    pub(super) followed: Option<TopicId>,
    /// Its settings from `topic.config.*`.
    given: ConfigMap,
    origin: TopicId,
    role: Option<Role>,
    promoted_end: Option<Offset>,
}

impl Half {
    pub(super) fn of(side: &Side, other_cluster: &str) -> Self {
        let source = MirrorSource::of(&side.own).filter(|one| one.cluster_id == other_cluster);
        let is_held = KnownStop::of(&side.own) == Some(KnownStop::Held);
        let state = match (MirrorState::of(&side.own), &source) {
            (None, _) => State::Plain,
            (Some(MirrorState::Promoted), Some(_)) => State::Promoted,
            (Some(MirrorState::Promoted), None) => State::ForeignPromoted,
            (Some(_), Some(_)) if is_held => State::Held,
            (Some(_), Some(_)) => State::Copy,
            (Some(_), None) => State::ForeignCopy,
        };
        Self {
            state,
            id: side.id,
            partition_count: side.partition_count,
            followed: source.map(|one| one.topic_id),
            given: marks::given(&side.own),
            origin: origin_of(&side.own, side.id),
            role: Role::marked(&side.own),
            promoted_end: side
                .own
                .get(mirror::PROMOTED_END)
                .and_then(|end| end.trim().parse().ok()),
        }
    }

    /// A topic of the primary that is deleted for its replacement.
    pub(super) fn being_replaced() -> Self {
        Self { role: Some(Role::Primary), ..Self::default() }
    }

    pub(super) fn is_writable(&self) -> bool {
        matches!(self.state, State::Plain | State::Promoted | State::ForeignPromoted)
    }

    /// Whether it is the primary's topic of a pair: by its mark, or else because `other` started as its copy.
    fn leads(&self, other: &Self) -> bool {
        let is_first = self.followed.is_none() || self.id == self.origin;
        self.role.map_or(is_first && other.followed == Some(self.id), |role| role == Role::Primary)
    }
}

/// A topic's name in both clusters.
#[derive(Debug, Clone)]
pub(super) struct Both {
    pub(super) name: String,
    pub(super) primary: Half,
    pub(super) standby: Half,
}

impl Both {
    /// Whether it is part of the failback.
    pub(super) fn returns(&self) -> bool {
        self.standby.is_writable() || self.standby.state == State::Held
    }

    /// Whether the primary's topic is still to be promoted.
    pub(super) fn is_pending(&self) -> bool {
        self.returns() && (self.primary.state, self.standby.state) != (State::Promoted, State::Held)
    }

    pub(super) fn is_control(&self) -> bool {
        self.name.starts_with(CONTROL_PREFIX)
    }
}

/// How well a topic shows that its applications have moved to one of the clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// It was promoted there, and the other cluster does not have its source.
    Orphan,
    /// It was promoted in both at the same offsets, so only their roles tell.
    Roles,
    Proof,
}

fn evidence(from: &Half, to: &Half) -> Option<Evidence> {
    match (from.state, to.state) {
        (_, State::Held) => Some(Evidence::Proof),
        (State::Copy | State::Absent, _) if from.role == Some(Role::Primary) => {
            to.is_writable().then_some(Evidence::Proof)
        }
        (State::Promoted, State::Promoted) => {
            // Offsets only rise, so the later promotion has the higher end.
            let age = |one: &Half, other: &Half| (one.followed == Some(other.id), one.promoted_end);
            match age(to, from).cmp(&age(from, to)) {
                Ordering::Greater => Some(Evidence::Proof),
                Ordering::Equal => from.leads(to).then_some(Evidence::Roles),
                Ordering::Less => None,
            }
        }
        (State::Plain | State::ForeignPromoted, State::Promoted) if from.origin == to.origin => {
            Some(Evidence::Proof)
        }
        (State::Absent | State::Plain, State::Promoted | State::ForeignPromoted) => {
            Some(Evidence::Orphan)
        }
        _ => None,
    }
}

/// Whether anything is left to fail back. The error says why these clusters cannot have these roles.
pub(super) fn is_needed(topics: &[Both]) -> Result<bool, &'static str> {
    let left = topics.iter().filter_map(|one| evidence(&one.primary, &one.standby)).max();
    let arrived = topics.iter().filter_map(|one| evidence(&one.standby, &one.primary)).max();
    let standby_has = |state| topics.iter().any(|one| one.standby.state == state);
    let is_weak = left.max(arrived) <= Some(Evidence::Orphan);
    if is_weak && topics.iter().any(|one| one.primary.state == State::Copy) {
        return Err(
            "the primary follows the standby; check the direction, or switch with `odeon mirror promote`",
        );
    }
    if is_weak && standby_has(State::Copy) && !standby_has(State::Promoted) {
        return Ok(false);
    }
    match left.cmp(&arrived) {
        Ordering::Greater => Ok(true),
        Ordering::Less if has_these_roles(topics) => {
            Err("the primary is promoted already; add --keep-primary to make the standby follow it")
        }
        Ordering::Less => Err("the last promotion was at the primary; check the direction"),
        Ordering::Equal if left.is_none() => {
            Err("the standby has no promoted topic; check the addresses and the selection")
        }
        Ordering::Equal => Err(
            "each cluster has topics that were last promoted there; select one direction's with --set topics=NAMES",
        ),
    }
}

/// Whether some topics show that the primary is the primary, and none shows the opposite.
pub(super) fn has_these_roles(topics: &[Both]) -> bool {
    let is_opposite =
        |one: &Both| one.standby.leads(&one.primary) && !one.primary.leads(&one.standby);
    topics.iter().any(|one| one.primary.leads(&one.standby) && !one.standby.leads(&one.primary))
        && !topics.iter().any(is_opposite)
}

/// The `topic.config.*` that the standby's topics had, or `None` if they differ.
pub(super) fn topic_configs(topics: &[Both]) -> Option<ConfigMap> {
    let mirrored = topics.iter().filter(|one| one.returns() || one.standby.state == State::Copy);
    let mut all = mirrored.map(|one| &one.standby.given).filter(|given| !given.is_empty());
    let first = all.next().cloned().unwrap_or_default();
    all.all(|given| *given == first).then_some(first)
}

/// Whether an earlier run has seen the applications leave. The primary's groups may then be promoted already.
pub(super) fn has_moved(topics: &[Both]) -> bool {
    let mut held = topics.iter().filter(|one| one.standby.state == State::Held);
    held.any(|one| !one.is_control() || !one.is_pending())
        && topics.iter().all(|one| one.standby.state != State::Promoted)
}

#[cfg(test)]
mod tests {
    use odeon_model::Uuid;

    use super::State::{Absent, Copy, ForeignPromoted, Held, Plain, Promoted};
    use super::*;

    /// A topic that started at the primary, with each half's state and promoted end.
    fn both(primary: (State, Offset), standby: (State, Offset)) -> Both {
        let half = |(state, end), id, other| Half {
            state,
            id: Uuid([id; 16]),
            followed: [Promoted, Copy, Held].contains(&state).then_some(Uuid([other; 16])),
            origin: Uuid([1; 16]),
            role: (id == 1 && [Promoted, Copy].contains(&state)).then_some(Role::Primary),
            promoted_end: Some(end),
            ..Half::default()
        };
        Both { name: "t".to_owned(), primary: half(primary, 1, 2), standby: half(standby, 2, 1) }
    }

    fn swapped(one: Both) -> Both {
        Both { name: one.name, primary: one.standby, standby: one.primary }
    }

    #[test]
    fn any_two_stages_of_a_failback_continue_and_the_wrong_direction_is_rejected() {
        let stages = [
            (both((Plain, 0), (Copy, 0)), false),
            (both((Plain, 0), (Promoted, 5)), true),
            (both((Absent, 0), (Promoted, 5)), true),
            (both((Copy, 0), (Promoted, 5)), true),
            (both((Copy, 0), (Plain, 5)), true),
            (both((Copy, 0), (Held, 5)), true),
            (both((Promoted, 9), (Held, 5)), true),
            (both((Promoted, 9), (Copy, 0)), false),
            (both((Promoted, 9), (Promoted, 9)), true),
            (both((Promoted, 9), (Promoted, 12)), true),
        ];
        for (a, needs_a) in &stages {
            for (b, needs_b) in &stages {
                let topics = [a.clone(), b.clone()];
                assert_eq!(is_needed(&topics), Ok(*needs_a || *needs_b), "{topics:?}");
                let topics = topics.map(swapped);
                assert!(is_needed(&topics).is_err() && !has_these_roles(&topics), "{topics:?}");
            }
        }
    }

    #[test]
    fn a_rebuilt_primary_is_filled_but_one_that_was_promoted_later_is_not_fenced() {
        assert_eq!(is_needed(&[both((Absent, 0), (ForeignPromoted, 5))]), Ok(true));
        let abandoned = [both((Promoted, 9), (Promoted, 5)), both((Promoted, 5), (Promoted, 5))];
        assert!(is_needed(&abandoned).is_err() && has_these_roles(&abandoned));
    }

    #[test]
    fn a_held_topic_of_format_18_is_recognized() {
        let text = format!(
            "odeon.mirror.state=copying\nodeon.mirror.source=a/{}\nodeon.mirror.error=a failback is returning it to \
             the primary. Remedy: unless `odeon mirror failback` is still running, run it again",
            TopicId::ONE
        );
        let side = Side { own: odeon_model::parse_properties(&text).unwrap(), ..Side::default() };
        assert_eq!(Half::of(&side, "a").state, Held);
    }
}
