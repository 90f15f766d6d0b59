//! What a promotion and a failover share: which topics and groups they take, and the changes of their states.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{ClientError, OffsetSpec};
use odeon_model::mirror::{self, MirrorProblem, MirrorSource, MirrorState, PROMOTED_END};
use odeon_model::{Offset, TopicPartition};

use crate::positions::groups::state_change;
use crate::positions::mismatch::find;
use crate::positions::requests::{Changes, GROUP, TOPIC, alter};
use crate::target::{own, partition_count, partitions};
use crate::{Mirror, MirroredTopic, Offsets, SCHEMAS, Target, problem};

/// The setting by which the registry owns `_schemas`.
pub(crate) const REGISTRY_OWNER: &str = "odeon.registry.owner";

/// The settings that hand `_schemas` to the target's registry. The controller accepts the first only with the others.
const REGISTRY_SETTINGS: [(&str, &str); 4] = [
    (REGISTRY_OWNER, "true"),
    ("cleanup.policy", "compact"),
    ("odeon.acks.durability", "fsync"),
    ("unclean.leader.election.enable", "false"),
];

/// The part of a mirror that is handed to applications. The default is all of it.
#[derive(Debug, Clone, Default)]
pub struct Part {
    /// These topics, with the groups that have positions in them.
    pub topics: BTreeSet<String>,
    /// These groups.
    pub groups: BTreeSet<String>,
}

impl Part {
    pub(crate) fn is_all(&self) -> bool {
        self.topics.is_empty() && self.groups.is_empty()
    }

    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.is_all() || self.topics.contains(name)
    }

    /// Whether a group is handed over with the `chosen` of the `copies`. Both are sorted by name.
    pub(crate) fn has_group<'a>(
        &self,
        id: &str,
        partitions: impl Iterator<Item = &'a TopicPartition> + Clone,
        chosen: &[MirroredTopic],
        copies: &[MirroredTopic],
    ) -> bool {
        let reads = |topics: &[MirroredTopic]| {
            let mut found = partitions.clone().filter_map(|one| find(topics, &one.topic));
            found.any(|copy| copy.state.is_read_only())
        };
        self.groups.contains(id) || reads(chosen) || self.is_all() && !reads(copies)
    }
}

/// Returns a topic that remains a copy although `_schemas` is among the `chosen`. Its later records could have schemas
/// that are never copied.
pub(crate) fn left_without_schemas<'a>(
    chosen: &[MirroredTopic],
    mut copies: impl Iterator<Item = &'a MirroredTopic>,
) -> Option<&'a MirroredTopic> {
    find(chosen, SCHEMAS)?;
    copies.find(|copy| copy.state.is_read_only() && find(chosen, &copy.name).is_none())
}

/// Sets the state of topics and groups. Tries all, and returns the first error.
pub(crate) async fn set_states(
    target: &Target,
    topics: &[MirroredTopic],
    groups: &[String],
    state: MirrorState,
) -> Result<(), ClientError> {
    let change = |name: &String| (name.clone(), vec![state_change(state)]);
    let topics = Vec::from_iter(topics.iter().map(|topic| change(&topic.name)));
    let groups = Vec::from_iter(groups.iter().map(change));
    let first = alter(&target.endpoint, TOPIC, &topics).await;
    first.and(alter(&target.endpoint, GROUP, &groups).await)
}

/// Promotes sealed groups, then sealed topics, and `_schemas` last. A repeated command finds groups by their topics.
pub(crate) async fn finish(
    target: &Target,
    topics: &[MirroredTopic],
    groups: &[String],
    ends: &Offsets,
) -> Result<(), ClientError> {
    set_states(target, &[], groups, MirrorState::Promoted).await?;
    let changes = topics.iter().map(|topic| (topic.name.clone(), promotion(topic, ends)));
    let (schemas, others): (Vec<_>, Vec<_>) = changes.partition(|(name, _)| name == SCHEMAS);
    alter(&target.endpoint, TOPIC, &others).await?;
    // After an interruption, no topic may remain a copy without its schemas: see `left_without_schemas`.
    alter(&target.endpoint, TOPIC, &schemas).await
}

fn promotion(topic: &MirroredTopic, ends: &Offsets) -> Changes {
    let mut changes = vec![
        state_change(MirrorState::Promoted),
        (
            PROMOTED_END.to_owned(),
            Some(total(ends, &topic.name, topic.partition_count).to_string()),
        ),
        (mirror::ERROR.to_owned(), None),
        (mirror::COMPLETE_MS.to_owned(), None),
    ];
    if topic.name == SCHEMAS && topic.partition_count == 1 {
        changes
            .extend(REGISTRY_SETTINGS.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))));
    }
    changes
}

fn total(ends: &Offsets, topic: &str, count: i32) -> Offset {
    let ends = partitions(topic, count).filter_map(|one| ends.get(&one).copied());
    ends.fold(0, Offset::saturating_add)
}

/// Reports the promoted topics whose source has records that were never copied, or was created again.
pub(crate) async fn grown_sources(
    mirror: &Mirror,
    copies: &[MirroredTopic],
) -> Result<Vec<MirrorProblem>, ClientError> {
    let is_promoted = |copy: &&MirroredTopic| {
        !copy.state.is_read_only()
            && copy.partition_count > 0
            && mirror.config.selects_topic(&copy.name)
    };
    let promoted = Vec::from_iter(copies.iter().filter(is_promoted));
    if promoted.is_empty() {
        return Ok(Vec::new());
    }
    let source = mirror.source.cluster().await?;
    let mut counts = BTreeMap::new();
    let mut problems = Vec::new();
    for copy in promoted {
        let name = copy.name.as_str();
        match source.topic(name) {
            Some(topic) if topic.id == copy.source.topic_id => {
                counts.insert(name, partition_count(topic));
            }
            Some(_) => {
                let cause = format!("the source has a new topic '{name}', which is not copied");
                let remedy = "after a failover, run `odeon mirror failback`; otherwise save and delete the target's \
                              topic to get a copy, or add it to topics.exclude";
                problems.push(problem(Some(name), cause, remedy));
            }
            None => {}
        }
    }
    let mut all = Vec::new();
    for (name, count) in &counts {
        all.extend(partitions(name, *count));
    }
    let ends = mirror.source_offsets(&all, OffsetSpec::Latest).await?;
    let names = Vec::from_iter(counts.keys().copied());
    for (name, settings) in
        mirror.target.endpoint.admin().topics_configs(&names, &[PROMOTED_END]).await?
    {
        let promoted_end =
            own(&settings?).get(PROMOTED_END).and_then(|end| end.trim().parse::<Offset>().ok());
        let end = counts.get(&*name).map(|count| total(&ends, &name, *count));
        if promoted_end.is_some() && end > promoted_end {
            let cause = format!("the source of topic '{name}' has grown beyond its promoted copy");
            let remedy = "after a failover, run `odeon mirror failback`; otherwise move its producers, send those \
                          records to the target yourself, and add it to topics.exclude";
            problems.push(problem(Some(&name), cause, remedy));
        }
    }
    // During a failback, the source's topic grows or is replaced because it is a copy of the target's.
    let names = Vec::from_iter(problems.iter().filter_map(|one| one.topic.as_deref()));
    if names.is_empty() {
        return Ok(problems);
    }
    let mut returning = BTreeSet::new();
    for (name, settings) in mirror.source.admin().mirror_settings(&names).await? {
        let follows_target = settings.is_ok_and(|own| {
            MirrorState::of(&own).is_some_and(MirrorState::is_read_only)
                && MirrorSource::of(&own)
                    .is_some_and(|its| its.cluster_id == mirror.target.endpoint.id)
        });
        returning.extend(follows_target.then_some(name));
    }
    problems.retain(|one| one.topic.as_deref().is_none_or(|name| !returning.contains(name)));
    Ok(problems)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::positions::mismatch::tests::copy;

    #[test]
    fn a_group_goes_with_any_of_its_topics_but_not_with_another_mirrors() {
        let copies = ["a", "b"].map(|name| copy(name, MirrorState::Copying));
        let has = |part: &Part, topics: &[&str]| {
            let partitions =
                Vec::from_iter(topics.iter().map(|name| TopicPartition::new(*name, 0)));
            part.has_group("g", partitions.iter(), &copies[..1], &copies)
        };
        let mut part = Part::default();
        assert_eq!(
            [has(&part, &["a", "b"]), has(&part, &["b"]), has(&part, &[])],
            [true, false, true]
        );
        part.topics.insert("a".to_owned());
        assert_eq!(
            [has(&part, &["a", "b"]), has(&part, &["b"]), has(&part, &[])],
            [true, false, false]
        );
        part.groups.insert("g".to_owned());
        assert!(has(&part, &["b"]));
    }

    #[test]
    fn schemas_are_not_handed_over_before_the_other_topics() {
        let copies = [
            copy(SCHEMAS, MirrorState::Copying),
            copy("a", MirrorState::Promoted),
            copy("b", MirrorState::Copying),
        ];
        assert_eq!(left_without_schemas(&copies[..1], copies.iter()), Some(&copies[2]));
        assert_eq!(left_without_schemas(&copies, copies.iter()), None);
        assert_eq!(left_without_schemas(&copies[2..], copies.iter()), None);
    }

    #[test]
    fn a_promotion_stores_the_topics_own_end_and_hands_only_schemas_to_the_registry() {
        let ends =
            [("a", 7), (SCHEMAS, 3)].map(|(name, end)| (TopicPartition::new(name, 0), end)).into();
        let of = |name| BTreeMap::from_iter(promotion(&copy(name, MirrorState::Sealed), &ends));
        assert_eq!(of("a")[PROMOTED_END].as_deref(), Some("7"));
        let is_owned = |name| of(name).contains_key("odeon.registry.owner");
        assert_eq!(["a", SCHEMAS].map(is_owned), [false, true]);
    }
}
