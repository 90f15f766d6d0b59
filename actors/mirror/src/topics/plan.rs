//! What follows for a topic from its state in both clusters. Pure.

use std::collections::BTreeMap;

use odeon_client::{ClientError, ConfigChange};
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, MirrorProblem, MirrorSource, MirrorState, origin_of};
use odeon_model::{ErrorCode, TopicId};

use super::marks::{self, Role};
use super::settings::Desired;
use super::{primary, unwritten};
use crate::copier::{Assignment, Schemas};
use crate::known_stop::KnownStop;
use crate::progress::request_problem;
use crate::{MirrorConfig, MirrorError, MirroredTopic, SCHEMAS, problem, remedy};

/// The shortest interval between two changes of [`mirror::COMPLETE_MS`].
const MIN_REFRESH_MS: i64 = 60_000;
pub(super) const DELETE_RETENTION: &str = "delete.retention.ms";

/// A topic in one cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Side {
    pub(crate) id: TopicId,
    pub(crate) partition_count: i32,
    pub(crate) replication_factor: Option<i16>,
    /// The settings of the topic itself.
    pub(crate) own: ConfigMap,
    /// Those, and the broker's defaults.
    pub(crate) effective: ConfigMap,
}

impl Side {
    pub(crate) fn is_compacted(&self) -> bool {
        self.effective.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }

    pub(crate) fn number(&self, key: &str) -> Option<i64> {
        self.effective.get(key)?.trim().parse().ok()
    }
}

/// A topic's name in both clusters. A side is `None` if that cluster has no such topic.
#[derive(Debug, Clone)]
pub(crate) struct Pair {
    pub(crate) name: String,
    pub(crate) source: Result<Option<Side>, ClientError>,
    pub(crate) copy: Result<Option<Side>, ClientError>,
}

#[derive(Debug)]
pub(super) enum Step<'a> {
    Nothing,
    Create {
        source: &'a Side,
    },
    /// Continue the target's topic, if its records are the source's.
    TakeOver {
        source: &'a Side,
        copy: &'a Side,
    },
    /// Fence the target's unrelated topic, if it was never written.
    Claim {
        source: &'a Side,
        copy: &'a Side,
    },
    /// Make that fenced topic the copy, or release it.
    Settle {
        source: Option<&'a Side>,
        copy: &'a Side,
    },
    Copy {
        source: &'a Side,
        copy: &'a Side,
    },
    /// Stop the topic, if the next comparison agrees: a broker's metadata may be stale.
    Stop {
        cause: &'static str,
        remedy: &'static str,
    },
    Stopped(&'a str),
    Sealed,
    Promoted,
    Problem(MirrorProblem),
}

/// The ids of both clusters, and the configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Planner<'a> {
    pub(super) source_id: &'a str,
    pub(super) target_id: &'a str,
    pub(super) config: &'a MirrorConfig,
}

impl Planner<'_> {
    pub(super) fn step<'a>(&self, pair: &'a Pair) -> Step<'a> {
        let name = Some(&*pair.name);
        let copy = match &pair.copy {
            Ok(copy) => copy.as_ref(),
            Err(error) if !matches!(pair.source, Ok(None)) => {
                return Step::Problem(request_problem(name, "describe the copy", error));
            }
            Err(_) => return Step::Nothing,
        };
        if let Some(copy) = copy
            && let Some((state, followed)) = self.ours(copy)
        {
            return self.follow(pair, copy, state, followed);
        }
        match (&pair.source, copy) {
            (Ok(None), _) => Step::Nothing,
            (Err(error), _) => {
                Step::Problem(request_problem(name, "describe the source's topic", error))
            }
            (Ok(Some(source)), _) if source.id.is_zero() => Step::Problem(problem(
                name,
                "the source reports no topic id",
                "raise the source's inter.broker.protocol.version to at least 2.8",
            )),
            (Ok(Some(source)), None) => Step::Create { source },
            (Ok(Some(source)), Some(copy)) if self.is_unrelated(source, copy) => {
                Step::Claim { source, copy }
            }
            (Ok(Some(source)), Some(copy)) => match self.obstacle(source, copy) {
                None => Step::TakeOver { source, copy },
                Some((cause, remedy)) => {
                    let remedy = remedy.or(failback_remedy(source, copy));
                    Step::Problem(name_taken(&pair.name, cause, remedy))
                }
            },
        }
    }

    /// Whether the target's topic has no part in any mirror, and the source's is not a copy from the target.
    fn is_unrelated(&self, source: &Side, copy: &Side) -> bool {
        let follows_target = MirrorState::of(&source.own).is_some_and(MirrorState::is_read_only)
            && MirrorSource::of(&source.own).is_some_and(|its| its.cluster_id == self.target_id);
        !follows_target
            && origin_of(&source.own, source.id) != copy.id
            && !copy.own.keys().any(|key| key.starts_with(mirror::PREFIX))
    }

    /// The settings of a copy, and the value of its [`mirror::OVERRIDES`].
    pub(super) fn settings(&self, source: &Side, copy: &Side, role: Role) -> (Desired, String) {
        let overrides = &self.config.topic_configs;
        if role == Role::Primary {
            let expires = primary::changed_policy(source, copy).is_none();
            return (primary::desired(source, copy, overrides), marks::of_primary(copy, expires));
        }
        let is_following = MirrorState::of(&copy.own).is_some_and(MirrorState::is_read_only);
        let mark =
            marks::of_standby(source, copy, overrides, !is_following && !source.is_compacted());
        (Desired::new(source, Some(copy), overrides), mark)
    }

    /// The state of a copy of this mirror's source, and the id of the topic that it follows.
    fn ours(&self, copy: &Side) -> Option<(MirrorState, TopicId)> {
        let source =
            MirrorSource::of(&copy.own).filter(|source| source.cluster_id == self.source_id)?;
        Some((MirrorState::of(&copy.own)?, source.topic_id))
    }

    fn follow<'a>(
        &self,
        pair: &'a Pair,
        copy: &'a Side,
        state: MirrorState,
        followed: TopicId,
    ) -> Step<'a> {
        match (state, copy.own.get(mirror::ERROR), &pair.source) {
            (.., Ok(source)) if unwritten::is_fenced(copy) => {
                Step::Settle { source: source.as_ref().filter(|one| one.id == followed), copy }
            }
            (MirrorState::Promoted, ..) => Step::Promoted,
            (MirrorState::Sealed, ..) => Step::Sealed,
            (_, Some(cause), _) => Step::Stopped(cause),
            (.., Err(error)) => Step::Problem(request_problem(
                Some(&pair.name),
                "describe the source's topic",
                error,
            )),
            (.., Ok(None)) => Step::Stop {
                cause: "the source's topic was deleted",
                remedy: remedy::SOURCE_DELETED,
            },
            (.., Ok(Some(source))) if source.id != followed => {
                let stop = KnownStop::StandbyRecreated.stop();
                let remedy =
                    if self.config.is_failback { stop.remedy } else { remedy::SOURCE_RECREATED };
                Step::Stop { cause: stop.cause, remedy }
            }
            (.., Ok(Some(source))) if source.partition_count < copy.partition_count => Step::Stop {
                cause: "the source's topic has fewer partitions than the copy",
                remedy: remedy::SOURCE_LOST_RECORDS,
            },
            (.., Ok(Some(source))) => Step::Copy { source, copy },
        }
    }

    /// Why the target's topic cannot become a copy, whatever its records are, and a remedy other than deleting it.
    fn obstacle(&self, source: &Side, copy: &Side) -> Option<(&'static str, Option<&'static str>)> {
        let is_copying =
            |side: &Side| MirrorState::of(&side.own).is_some_and(MirrorState::is_read_only);
        let follows_target =
            MirrorSource::of(&source.own).is_some_and(|its| its.cluster_id == self.target_id);
        if origin_of(&source.own, source.id) != origin_of(&copy.own, copy.id) {
            Some(("it has another origin", None))
        } else if is_copying(copy) {
            let remedy = "if that cluster was recovered as this source, run `odeon mirror failover --execute`, and \
                          then the copier with --take-over";
            Some(("it is a copy of another cluster's topic", Some(remedy)))
        } else if is_copying(source) && follows_target {
            let remedy = "check the direction of the mirror; to reverse it, promote the source's topic first";
            Some(("the source's topic is still a copy of it", Some(remedy)))
        } else if !self.config.take_over {
            let remedy =
                "run `odeon mirror failback` for the way back, or add --take-over to continue it";
            Some(("it has the same origin", Some(remedy)))
        } else if copy.partition_count > source.partition_count {
            Some(("it has more partitions than the source's", None))
        } else {
            None
        }
    }

    /// The settings that make a topic a copy, which is complete up to `complete_ms`.
    pub(super) fn marks(&self, source: &Side, complete_ms: i64) -> [(String, String); 4] {
        [
            (mirror::STATE, MirrorState::Copying.to_string()),
            (mirror::SOURCE, self.source_of(source).to_string()),
            (mirror::ORIGIN, origin_of(&source.own, source.id).to_string()),
            (mirror::COMPLETE_MS, complete_ms.to_string()),
        ]
        .map(|(key, value)| (key.to_owned(), value))
    }

    pub(super) fn source_of(&self, source: &Side) -> MirrorSource {
        MirrorSource { cluster_id: self.source_id.to_owned(), topic_id: source.id }
    }

    pub(super) fn assignment(&self, name: &str, source: &Side, copy: &Side) -> Assignment {
        let is_rewritten = source.is_compacted() || copy.is_compacted();
        Assignment {
            partition_count: copy.partition_count,
            copy_id: copy.id,
            state: MirrorState::Copying,
            source: self.source_of(source),
            is_held: self.config.position_topics.contains(name) && name != SCHEMAS,
            is_rewritten,
            keeps_records: self.config.overrides_retention()
                || Role::of(source, copy) == Role::Primary,
            delete_retention_ms: tombstone_period(source, copy),
            complete_ms: copy.number(mirror::COMPLETE_MS).unwrap_or(0),
        }
    }

    /// The assignment for a promotion: of a topic that is `given`, which may just have changed its state, or else of
    /// `_schemas` if it can be copied.
    pub(super) fn held(
        &self,
        pair: &Pair,
        given: Option<&MirroredTopic>,
    ) -> Result<Option<Assignment>, MirrorError> {
        let name = &*pair.name;
        let Some(given) = given else {
            let (Ok(Some(source)), Ok(Some(copy))) = (&pair.source, &pair.copy) else {
                return Ok(None);
            };
            let ours = self
                .ours(copy)
                .filter(|(state, followed)| state.is_read_only() && *followed == source.id);
            let ours = ours.filter(|_| !copy.own.contains_key(mirror::ERROR));
            return Ok(
                ours.map(|(state, _)| Assignment { state, ..self.assignment(name, source, copy) })
            );
        };
        match (pair.source.clone()?, pair.copy.clone()?) {
            (Some(source), Some(copy)) if self.source_of(&source) == given.source => {
                Ok(Some(Assignment {
                    state: given.state,
                    is_held: name != SCHEMAS,
                    ..self.assignment(name, &source, &copy)
                }))
            }
            _ => Err(MirrorError::Rejected(format!("topic '{name}' was deleted or recreated"))),
        }
    }

    /// Whether the target has a copy of this mirror's source under the name.
    pub(super) fn has_copy(&self, pair: &Pair) -> bool {
        matches!(&pair.copy, Ok(Some(copy)) if self.ours(copy).is_some())
    }

    /// Whether the target's topic must be deleted before the source's can be copied, or else be taken over.
    pub(super) fn is_in_the_way(&self, pair: &Pair) -> bool {
        matches!((&pair.source, &pair.copy), (Ok(Some(source)), Ok(Some(copy)))
            if self.ours(copy).is_none_or(|(_, followed)| followed != source.id))
    }

    /// Whether the source's topic had a copy that was promoted and then deleted.
    pub(super) fn stays_deleted(
        &self,
        pair: &Pair,
        deleted: &BTreeMap<String, MirrorSource>,
    ) -> bool {
        !self.has_copy(pair)
            && matches!(&pair.source, Ok(Some(source)) if deleted.get(&pair.name) == Some(&self.source_of(source)))
    }

    /// Whether records must wait for `_schemas`, which is selected.
    pub(super) fn schemas(&self, pair: &Pair) -> Schemas {
        let copy = pair.copy.as_ref().ok().and_then(Option::as_ref);
        let state = copy.and_then(|copy| self.ours(copy)).map(|(state, _)| state);
        let is_stopped = copy.is_some_and(|copy| copy.own.contains_key(mirror::ERROR));
        match (state, &pair.source) {
            (Some(MirrorState::Promoted), _) => Schemas::Ignored,
            (_, Ok(None)) if state.is_none() || is_stopped => Schemas::Absent,
            (None, Err(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                Schemas::Absent
            }
            _ => Schemas::Required,
        }
    }
}

/// How long a copy can lag without missing a tombstone, if that matters to it.
pub(crate) fn tombstone_period(source: &Side, copy: &Side) -> Option<i64> {
    let keeps_policy = marks::lists(&source.own, "cleanup.policy")
        && Role::of(source, copy) == Role::Primary
        && primary::changed_policy(source, copy).is_none();
    (copy.is_compacted() || source.is_compacted() && !keeps_policy).then(|| {
        // Without these values, no missing offset is known to be harmless.
        let period_ms = source.number(DELETE_RETENTION).unwrap_or(0);
        period_ms.min(copy.number(DELETE_RETENTION).unwrap_or(period_ms))
    })
}

/// The change that stores how far a compacted copy is complete, four times in each `delete.retention.ms`.
pub(super) fn refresh(topic: &Assignment, complete_ms: Option<i64>) -> Option<ConfigChange> {
    let interval_ms = (topic.delete_retention_ms? / 4).max(MIN_REFRESH_MS);
    let complete_ms =
        complete_ms.filter(|time| time.saturating_sub(topic.complete_ms) >= interval_ms)?;
    Some(ConfigChange::Set(mirror::COMPLETE_MS.to_owned(), complete_ms.to_string()))
}

/// Whether a change waits until a compacted copy has caught up. Raising `delete.retention.ms` at the source, or
/// ending its compaction, brings no tombstone back, so the copy's value decides until then.
pub(super) fn is_deferred(
    change: &(String, Option<String>),
    topic: &Assignment,
    complete_ms: Option<i64>,
    now_ms: i64,
) -> bool {
    let age_ms = now_ms.saturating_sub(complete_ms.unwrap_or(topic.complete_ms));
    matches!(change, (key, Some(value))
        if key == DELETE_RETENTION || (key == "cleanup.policy" && !value.contains("compact")))
        && topic.delete_retention_ms.is_some_and(|period_ms| age_ms > period_ms.max(MIN_REFRESH_MS))
}

/// The remedy for a primary's topic that has diverged from its standby's.
pub(super) fn failback_remedy(source: &Side, copy: &Side) -> Option<&'static str> {
    let is_related = origin_of(&source.own, source.id) == origin_of(&copy.own, copy.id);
    (is_related && Role::of(source, copy) == Role::Primary).then_some(
        "run `odeon mirror failback`, which saves the records that only the target has before it replaces the topic",
    )
}

pub(super) fn name_taken(name: &str, cause: &str, remedy: Option<&str>) -> MirrorProblem {
    let deletion = if name == SCHEMAS {
        "if records at the target use its schemas, add it to topics.exclude, because the source's would take their \
         ids; otherwise unset its odeon.registry.owner and delete it for a fresh copy"
    } else {
        "save its records and delete it to get a fresh copy, or add it to topics.exclude"
    };
    problem(
        Some(name),
        format!("the target already has a topic with this name, and {cause}"),
        remedy.unwrap_or(deletion),
    )
}
