//! How a group of the target differs from the source's, and who may write to it. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_client::{ClientError, CommittedOffset};
use odeon_model::mirror::{MirrorProblem, MirrorState};
use odeon_model::{ErrorCode, TopicPartition};

use super::coordinators::{Group, Kind, Positions};
use super::requests::Changes;
use crate::status::MirroredGroup;
use crate::{Offsets, problem};

/// The source's log starts and ends, of the partitions whose positions are copied.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bounds {
    pub(crate) starts: Offsets,
    pub(crate) ends: Offsets,
}

impl Bounds {
    /// Keeps the positions in these partitions, at most at their ends. A share group without a start offset gets the
    /// log start, because `latest` would skip its jobs.
    fn clip(&self, positions: Positions) -> Positions {
        let clipped = positions.into_iter().filter_map(|(partition, mut position)| {
            if position.offset < 0 {
                position.offset = self.starts.get(&partition).copied().unwrap_or(0);
            }
            position.offset = position.offset.min(*self.ends.get(&partition)?);
            Some((partition, position))
        });
        clipped.collect()
    }

    /// Returns the log start for each partition without a position, in `topics` and in the topics of `positions`. No
    /// broker knows how far a consumer has read there, so any later offset could skip records.
    pub(crate) fn gaps(&self, positions: &Positions, mut topics: BTreeSet<Arc<str>>) -> Positions {
        topics.extend(positions.keys().map(|one| Arc::clone(&one.topic)));
        let all = topics.into_iter().flat_map(|topic| {
            self.ends.range(
                TopicPartition::new(Arc::clone(&topic), 0)..=TopicPartition::new(topic, i32::MAX),
            )
        });
        let gaps = all.filter(|(one, _)| !positions.contains_key(*one));
        self.clip(gaps.map(|(one, _)| (one.clone(), CommittedOffset::at(-1))).collect())
    }
}

/// Who may write to a group of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The mirror may claim it.
    Unclaimed,
    /// The mirror, under this state.
    Mirror(MirrorState),
    /// Applications, since the mirror promoted it.
    Applications,
    /// It is in the mirror's way, for this reason.
    Other(&'static str),
}

/// What the target has of a group.
#[derive(Debug, Clone)]
pub(crate) struct Existing {
    pub(super) group: Option<Group>,
    pub(super) mirrored: Option<MirroredGroup>,
}

impl Existing {
    pub(crate) fn positions(&self) -> &Positions {
        static NONE: Positions = Positions::new();
        self.group.as_ref().map_or(&NONE, |group| &group.positions)
    }

    fn owner(&self, positions: &Positions, source_id: &str, take_over: bool) -> Owner {
        let mirrored = self.mirrored.as_ref();
        let is_ours = mirrored.is_some_and(|one| one.source == source_id);
        let is_behind = positions.iter().any(|(partition, position)| {
            self.positions().get(partition).is_none_or(|own| own.offset < position.offset)
        });
        match (mirrored.map(|one| one.state), self.group.as_ref().map(|one| one.listed)) {
            (Some(state), _) if state.is_read_only() && is_ours => Owner::Mirror(state),
            (Some(state), _) if state.is_read_only() => {
                Owner::Other("is a copy from another cluster")
            }
            (Some(_), _) if is_ours && !is_behind => Owner::Applications,
            // A forgotten --take-over must not undo a promotion.
            (Some(_), _) if is_ours => {
                Owner::Other("was promoted, but has later positions at the source")
            }
            (_, Some(listed)) if listed.has_members => Owner::Other("has members at the target"),
            (_, Some(_)) if !take_over => Owner::Other("already exists at the target"),
            _ => Owner::Unclaimed,
        }
    }
}

/// A group of the source, and how the target's differs.
#[derive(Debug, Clone)]
pub(crate) struct GroupCopy {
    /// After [`GroupCopy::plan`], its positions are those that the target should have.
    pub(crate) source: Group,
    pub(crate) existing: Existing,
    pub(crate) owner: Owner,
    /// The positions that the target lacks, and -1 for those that the source no longer has.
    pub(crate) changed: Positions,
    /// The log starts that stand in for the offsets that the source lacks.
    pub(crate) filled: Positions,
    /// What keeps the copy from following the source.
    pub(crate) problem: Option<MirrorProblem>,
    settings: Result<Changes, ClientError>,
}

impl GroupCopy {
    pub(super) fn new(
        source: Group,
        existing: Existing,
        settings: Result<Changes, ClientError>,
    ) -> Self {
        Self {
            source,
            existing,
            owner: Owner::Unclaimed,
            changed: Positions::new(),
            filled: Positions::new(),
            problem: None,
            settings,
        }
    }

    /// The partitions in which either cluster has a position.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> + Clone {
        self.source.positions.keys().chain(self.existing.positions().keys())
    }

    /// Compares the positions within `bounds`. Returns whether the group concerns the mirror.
    pub(crate) fn plan(&mut self, bounds: &Bounds, source_id: &str, take_over: bool) -> bool {
        self.source.positions = bounds.clip(std::mem::take(&mut self.source.positions));
        self.owner = self.existing.owner(&self.source.positions, source_id, take_over);
        if self.is_ours() && self.source.error.is_none() {
            self.filled = bounds.gaps(&self.source.positions, self.topics(bounds, take_over));
            self.source.positions.extend(self.filled.clone());
        }
        let (wanted, current) = (&self.source.positions, self.existing.positions());
        self.changed = wanted.clone();
        self.changed.retain(|one, position| current.get(one) != Some(&*position));
        let removed = current.iter().filter(|(one, position)| {
            position.offset >= 0 && bounds.ends.contains_key(*one) && !wanted.contains_key(*one)
        });
        self.changed.extend(removed.map(|(one, _)| (one.clone(), CommittedOffset::at(-1))));
        self.problem = self.obstacle();
        if self.problem.is_some() {
            self.changed.clear();
        } else if let Err(error) = &self.settings {
            self.problem = Some(failure(error));
        }
        match self.owner {
            Owner::Mirror(_) => true,
            Owner::Applications => false,
            Owner::Unclaimed | Owner::Other(_) => !wanted.is_empty() || self.source.error.is_some(),
        }
    }

    /// The topics that the group reads, even if the source has no offsets in them.
    fn topics(&self, bounds: &Bounds, take_over: bool) -> BTreeSet<Arc<str>> {
        let existing = self.existing.positions();
        let mut topics = BTreeSet::from_iter(existing.keys().map(|one| Arc::clone(&one.topic)));
        // On the way back, the target's offsets can be ones that never reached the source.
        if !take_over || self.source.positions.is_empty() && self.source.listed.kind != Kind::Share
        {
            // The members that have left show only in the log starts that an earlier round has written.
            let is_share =
                self.existing.group.as_ref().is_some_and(|one| one.listed.kind == Kind::Share);
            for (one, position) in existing {
                if is_share || bounds.starts.get(one) < Some(&position.offset) {
                    topics.remove(&one.topic);
                }
            }
        }
        topics.extend(self.source.topics.iter().cloned());
        topics
    }

    pub(super) fn has_commits(&self) -> bool {
        self.source.positions.len() > self.filled.len()
    }

    /// Whether the source lacks the group, and its copy has no position that the source cannot speak for.
    pub(super) fn is_deleted(&self, bounds: &Bounds) -> bool {
        matches!(self.owner, Owner::Mirror(_))
            && !self.source.listed.exists
            && !self.has_commits()
            && self
                .existing
                .group
                .iter()
                .chain([&self.source])
                .all(|one| one.error.is_none() && !one.listed.has_members)
            && self.existing.positions().keys().all(|one| bounds.ends.contains_key(one))
    }

    /// Whether a position of the target would be lowered or removed.
    pub(super) fn goes_back(&self) -> bool {
        let current = self.existing.positions();
        self.changed
            .iter()
            .any(|(one, new)| current.get(one).is_some_and(|old| new.offset < old.offset))
    }

    /// Names the records that the group receives because it has no offset.
    pub(crate) fn replay_note(&self, bounds: &Bounds) -> Option<String> {
        let counts = self.filled.iter().filter_map(|(one, start)| {
            Some((one, bounds.ends.get(one)? - start.offset)).filter(|(_, count)| *count > 0)
        });
        let counts = Vec::from_iter(counts);
        let (id, example) = (&self.source.id, counts.first()?.0);
        let count: i64 = counts.iter().map(|(_, count)| count).sum();
        Some(format!(
            "group '{id}' reads {count} offsets from the start of the partitions in which it has committed none, such \
             as {example}, whatever its auto.offset.reset; to start later, commit offsets there at the source, or \
             delete a group that never commits at the target after the promotion"
        ))
    }

    /// Why no position can be written.
    fn obstacle(&self) -> Option<MirrorProblem> {
        let (id, existing) = (&self.source.id, self.existing.group.as_ref());
        if let Some(error) = &self.source.error {
            let cause = format!("the source does not show the positions of group '{id}': {error}");
            let remedy = "if this lasts, grant the mirror Describe on the group there, or add it to groups.exclude";
            return Some(problem(None, cause, remedy));
        }
        if let Some(error) = existing.and_then(|group| group.error.as_ref()) {
            return Some(failure(error));
        }
        if let Owner::Other(reason) = self.owner {
            let remedy = "add it to groups.exclude, or stop its members at the target, unset its odeon.mirror.state if \
                          it has one, and wait for a copier with --take-over, which takes groups after all topics";
            return Some(problem(None, format!("group '{id}' {reason}"), remedy));
        }
        // Only a deletion helps here. It cannot name the expected state, so a late one would hit a promoted group.
        let is_share = existing?.listed.kind == Kind::Share;
        let is_replaced =
            is_share != (self.source.listed.kind == Kind::Share) && !self.changed.is_empty();
        (is_replaced || is_share && self.has_removals()).then(|| {
            let cause = format!("group '{id}' has positions that were deleted at the source");
            let remedy = "delete the target's group with `odeon group delete`, and the copier copies what is left";
            problem(None, cause, remedy)
        })
    }

    pub(crate) fn has_removals(&self) -> bool {
        self.changed.values().any(|position| position.offset < 0)
    }

    /// Whether the mirror owns the group, or may claim it.
    pub(crate) fn is_ours(&self) -> bool {
        matches!(self.owner, Owner::Mirror(_))
            || self.owner == Owner::Unclaimed && self.source.error.is_none()
    }

    pub(crate) fn setting_changes(&self) -> Option<(String, Changes)> {
        let changes = self.settings.as_ref().ok().filter(|all| !all.is_empty())?;
        Some((self.source.id.clone(), changes.clone()))
    }
}

/// Describes a failed request about a group.
pub(crate) fn failure(error: &ClientError) -> MirrorProblem {
    let remedy = match error.code() {
        Some(ErrorCode::OffsetMetadataTooLarge) => {
            "give the target's nodes the source's offset.metadata.max.bytes"
        }
        Some(ErrorCode::PolicyViolation) => "raise odeon.limit.groups.bytes at the target",
        Some(ErrorCode::InvalidConfig) => {
            "change that setting at the source, or its bounds at the target"
        }
        Some(ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed) => {
            "grant the mirror DescribeConfigs on the source's group, and all operations at the target"
        }
        Some(ErrorCode::ClusterAuthorizationFailed) => {
            "grant the mirror Alter on the target cluster"
        }
        _ => "if this lasts, check the health of both clusters",
    };
    problem(None, error, &format!("{remedy}, or add the group to groups.exclude"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::positions::coordinators::Listed;

    fn positions(offsets: &[i64]) -> Positions {
        let position = |(index, offset): (i32, &i64)| {
            (TopicPartition::new("t", index), CommittedOffset::at(*offset))
        };
        (0..).zip(offsets).map(position).collect()
    }

    fn existing(state: &str, source: &str, has_members: Option<bool>) -> Existing {
        Existing {
            group: has_members.map(|has_members| Group {
                listed: Listed { has_members, ..Listed::default() },
                positions: positions(&[10]),
                ..Group::default()
            }),
            mirrored: MirrorState::parse(state).map(|state| MirroredGroup {
                id: String::new(),
                state,
                source: source.to_owned(),
            }),
        }
    }

    #[test]
    fn positions_stay_within_the_copied_records_and_a_missing_start_is_the_log_start() {
        let offsets =
            |offset| (0..3).map(|index| (TopicPartition::new("t", index), offset)).collect();
        let bounds = Bounds { starts: offsets(3), ends: offsets(20) };
        assert_eq!(bounds.clip(positions(&[5, 21, -1, 7])), positions(&[5, 20, 3]));
    }

    #[test]
    fn a_partition_without_an_offset_gets_the_log_start_also_after_its_members_have_left() {
        let offsets =
            |offset| (0..2).map(|index| (TopicPartition::new("t", index), offset)).collect();
        let bounds = Bounds { starts: offsets(3), ends: offsets(20) };
        let plan = |source: Group, copied: &[i64]| {
            let mut existing = existing("copying", "a", Some(false));
            existing.group.as_mut().unwrap().positions = positions(copied);
            let mut copy = GroupCopy::new(source, existing, Ok(Changes::new()));
            copy.plan(&bounds, "a", false);
            copy.source.positions
        };
        let partial = Group { positions: positions(&[7]), ..Group::default() };
        assert_eq!(plan(partial, &[]), positions(&[7, 3]));
        let subscribed = Group { topics: BTreeSet::from(["t".into()]), ..Group::default() };
        assert_eq!(plan(subscribed, &[]), positions(&[3, 3]));
        assert_eq!(plan(Group::default(), &[2, 3]), positions(&[3, 3]));
        assert_eq!(plan(Group::default(), &[7, 3]), positions(&[]));
    }

    #[test]
    fn on_the_way_back_a_share_group_without_positions_gets_the_log_start() {
        let listed = Listed { kind: Kind::Share, exists: true, has_members: false };
        let mut existing = existing("copying", "a", Some(false));
        existing.group.as_mut().unwrap().listed = listed;
        let mut copy =
            GroupCopy::new(Group { listed, ..Group::default() }, existing, Ok(Changes::new()));
        let mut bounds = Bounds::default();
        bounds.ends.insert(TopicPartition::new("t", 0), 20);
        copy.plan(&bounds, "a", true);
        assert_eq!((copy.changed, copy.problem), (positions(&[0]), None));
    }

    #[test]
    fn only_take_over_claims_an_existing_group_and_never_one_in_use() {
        let owners = |existing: Existing| {
            [false, true].map(|take_over| match existing.owner(&positions(&[11]), "a", take_over) {
                Owner::Other(_) => None,
                owner => Some(owner),
            })
        };
        let unclaimed = Some(Owner::Unclaimed);
        assert_eq!(owners(existing("", "", None)), [unclaimed, unclaimed]);
        assert_eq!(owners(existing("", "", Some(false))), [None, unclaimed]);
        assert_eq!(owners(existing("", "", Some(true))), [None, None]);
        assert_eq!(owners(existing("copying", "b", None)), [None, None]);
        assert_eq!(owners(existing("promoted", "a", None)), [None, None]);
        assert_eq!(owners(existing("promoted", "b", Some(false))), [None, unclaimed]);
        assert_eq!(
            owners(existing("sealed", "a", None)),
            [Some(Owner::Mirror(MirrorState::Sealed)); 2]
        );
    }

    #[test]
    fn a_promoted_group_that_is_not_behind_is_no_conflict() {
        let promoted = existing("promoted", "a", Some(false));
        assert_eq!(promoted.owner(&positions(&[10]), "a", true), Owner::Applications);
    }

    #[test]
    fn only_a_position_that_the_source_is_known_to_lack_is_removed() {
        let plan = |error, topic: &str, kind| {
            let mut existing = existing("copying", "a", Some(false));
            existing.group.as_mut().unwrap().listed.kind = kind;
            let mut copy =
                GroupCopy::new(Group { error, ..Group::default() }, existing, Ok(Changes::new()));
            let mut bounds = Bounds::default();
            bounds.ends.insert(TopicPartition::new(topic, 0), 20);
            assert!(copy.plan(&bounds, "a", false));
            (copy.has_removals(), copy.problem.is_some())
        };
        assert_eq!(plan(None, "t", Kind::Classic), (true, false));
        assert_eq!(plan(None, "other", Kind::Classic), (false, false));
        assert_eq!(plan(Some(ClientError::Closed), "t", Kind::Classic), (false, true));
        assert_eq!(plan(None, "t", Kind::Share), (false, true));
    }
}
