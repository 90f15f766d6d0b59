//! Hands the copies to applications without the source, which is lost.
//!
//! Nothing is truncated, because committed records can follow an open transaction. Each one is aborted instead.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_client::{ClientError, Isolation, OffsetSpec, OpenTransaction};
use odeon_kernel::clock::timeout;
use odeon_model::mirror::{MirrorAppend, MirrorProblem, MirrorReport, MirrorState};
use odeon_model::{Offset, TopicPartition};

use crate::endpoint::group;
use crate::failback::replace::Leftover;
use crate::known_stop::KnownStop;
use crate::positions::coordinators::{Coordinators, Group, Positions};
use crate::positions::group_copy::Bounds;
use crate::positions::mismatch::find;
use crate::positions::requests::retry;
use crate::promote::Part;
use crate::promote::hand_over::{finish, left_without_schemas, set_states};
use crate::status::{covers, reports};
use crate::target::{Append, abort_markers};
use crate::{MirrorConfig, MirrorError, MirroredTopic, Offsets, SCHEMAS, Target};
use replacements::Replacements;

mod replacements;
mod retention;

const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// The topics and groups of a failover, and what they may lack.
#[derive(Debug)]
pub struct Failover {
    /// The topics that it hands over.
    pub topics: Vec<MirroredTopic>,
    /// The groups that it hands over.
    pub groups: Vec<String>,
    /// What is known to be missing from them.
    pub warnings: Vec<String>,
    replacements: Replacements,
}

/// What a failover has done to the logs.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Each copy's end, before the abort markers.
    pub ends: Vec<(TopicPartition, Offset)>,
    /// The transactions that it aborted.
    pub aborted: Vec<OpenTransaction>,
    /// The topics with records that a failback or this failover has saved, sorted by name.
    pub saved: Vec<String>,
}

impl Failover {
    /// Finds what is not promoted yet. It changes nothing.
    ///
    /// # Errors
    /// The target does not respond, `part` names something that is not mirrored, or it has several sources.
    pub async fn plan(
        target: &Target,
        config: &MirrorConfig,
        part: &Part,
    ) -> Result<Self, MirrorError> {
        let mut copies = target.topics(config).await?;
        let mut groups = target.groups(config).await?;
        let replacements =
            Box::pin(Replacements::read(target, config, part, &groups, &mut copies)).await?;
        let topics = choose_topics(&copies, config, part).map_err(MirrorError::Rejected)?;
        let coordinators = Coordinators::new(&target.endpoint);
        if let Some(id) = part.groups.iter().find(|id| groups.iter().all(|group| group.id != **id))
        {
            return Err(MirrorError::Rejected(format!("group '{id}' is not mirrored")));
        }
        let source = topics.first().map(|topic| &topic.source.cluster_id);
        groups.retain(|group| {
            group.state.is_read_only() && source.is_none_or(|id| *id == group.source)
        });
        let ids = Vec::from_iter(groups.into_iter().map(|group| group.id));
        let mut groups = retry(&target.endpoint, || coordinators.read_all(Some(&ids))).await?;
        replacements.rename_positions(&mut groups);
        groups.retain(|one| part.has_group(&one.id, one.positions.keys(), &topics, &copies));
        // A group that also reads a topic which remains a copy still gets its positions from the source.
        let remains = |one: &TopicPartition| {
            let copy = find(&copies, &one.topic).filter(|copy| copy.state.is_read_only());
            copy.is_some() && find(&topics, &one.topic).is_none()
        };
        groups.retain(|one| part.groups.contains(&one.id) || !one.positions.keys().any(remains));
        // The reports are advisory, so a failover must not depend on them.
        let mut warnings = match reports(target).await {
            Ok(reports) => warnings(&topics, &reports, target.endpoint.clock().now_ms()),
            Err(error) => {
                let mut warnings = warnings(&topics, &[], 0);
                warnings.push(format!("the copier's reports cannot be read: {error}"));
                warnings
            }
        };
        warnings.extend(replacements.warnings(&topics));
        match Box::pin(target.endpoint.admin().health(HEALTH_TIMEOUT)).await {
            Ok(mut health) => {
                let is_chosen = |one: &TopicPartition| find(&topics, &one.topic).is_some();
                health.problems.retain(|one| one.partitions.iter().any(is_chosen));
                warnings.extend(health.problems.into_iter().map(|one| one.message));
            }
            Err(error) => warnings.push(format!("the target's health is unknown: {error}")),
        }
        let existing = replacements.existing(&topics);
        let expiring = Box::pin(retention::warnings(target, &existing, &groups));
        let unknown = "it is unknown which records retention deletes after the promotion";
        match timeout(&**target.endpoint.clock(), HEALTH_TIMEOUT, expiring).await {
            Ok(Ok(found)) => warnings.extend(found),
            Ok(Err(error)) => warnings.push(format!("{unknown}: {error}")),
            Err(_) => warnings.push(format!("{unknown}: a partition does not respond")),
        }
        let groups = groups.into_iter().map(|group| group.id).collect();
        Ok(Self { topics, groups, warnings, replacements })
    }

    /// Seals, aborts the open transactions, and promotes. The topics that a failback was replacing come after the
    /// others, each as soon as it is restored.
    ///
    /// Not cancel safe: topics and groups may stay sealed until a failover is planned and executed again.
    ///
    /// # Errors
    /// The target does not respond, or another command has changed a topic or group.
    pub async fn execute(&self, target: &Target) -> Result<Outcome, MirrorError> {
        target.probe(&self.replacements.existing(&self.topics)).await.map_err(|error| {
            let remedy = "start any node that is down, or leave the topic out with --set topics.exclude=TOPIC";
            MirrorError::Rejected(format!("nothing was changed: {error}; {remedy}"))
        })?;
        let (mut topics, mut groups) = (self.topics.clone(), self.groups.clone());
        // The failed ones stay at its start.
        let mut unfinished = self.replacements.selected.clone();
        let (mut outcome, mut failures) = (Outcome::default(), Vec::<String>::new());
        loop {
            let sealed = ready(&topics, &unfinished);
            set_states(target, &sealed, &groups, MirrorState::Sealed).await?;
            unfinished.extend(Box::pin(replacements::of_sealed(target, &sealed)).await?);
            Box::pin(hand_over(target, &mut topics, &mut groups, &unfinished, &mut outcome))
                .await?;
            let Some(one) = unfinished.get(failures.len()).cloned() else { break };
            match Box::pin(replacements::restore(target, &one, &mut topics)).await {
                Ok(saved) => {
                    outcome.saved.extend(saved);
                    unfinished.remove(failures.len());
                }
                Err(error) => {
                    failures.push(format!("topic '{}' is not restored: {error}", one.topic))
                }
            }
        }
        if failures.is_empty() {
            outcome.saved.extend(self.replacements.saved());
            outcome.saved.sort();
            outcome.saved.dedup();
            return Ok(outcome);
        }
        Err(MirrorError::Rejected(format!(
            "{}; only such a topic, its groups and {SCHEMAS} are not promoted; run the command again, or leave it \
             out with --set topics.exclude=TOPIC",
            failures.join("; ")
        )))
    }
}

/// The topics that wait for no replacement. `_schemas` waits for all others.
fn ready(topics: &[MirroredTopic], unfinished: &[Leftover]) -> Vec<MirroredTopic> {
    let mut ready = topics.to_vec();
    ready.retain(|topic| unfinished.iter().all(|one| one.topic != topic.name));
    if ready.len() < topics.len() {
        ready.retain(|topic| topic.name != SCHEMAS);
    }
    ready
}

/// Promotes the sealed topics and groups that wait for no replacement, and removes them from the lists.
async fn hand_over(
    target: &Target,
    topics: &mut Vec<MirroredTopic>,
    groups: &mut Vec<String>,
    unfinished: &[Leftover],
    outcome: &mut Outcome,
) -> Result<(), MirrorError> {
    let mut sealed = ready(topics, unfinished);
    topics.retain(|topic| find(&sealed, &topic.name).is_none());
    let partitions = Vec::from_iter(sealed.iter().flat_map(MirroredTopic::partitions));
    for topic in &mut sealed {
        topic.state = MirrorState::Sealed;
    }
    // A leader that confirms the seal accepts nothing more from a copier.
    let ends = target.probe(&sealed).await?;
    let aborted = target.endpoint.admin().open_transactions(&partitions).await?;
    let aborts = aborts(&sealed, &ends, &aborted, target.endpoint.clock().now_ms())?;
    target.append(aborts).await?;
    let starts = target
        .endpoint
        .offsets(&partitions, OffsetSpec::Earliest, Isolation::ReadUncommitted)
        .await?;
    let bounds = Bounds { starts, ends: ends.clone() };
    let mut promoted = Vec::new();
    // A group that waits is corrected too, because its other topics grow from now on.
    let ids = std::mem::take(groups);
    for group in correct_positions(target, &ids, &bounds).await? {
        let waits = group.positions.keys().any(|partition| {
            let replaced = unfinished.iter().find(|one| *one.history == *partition.topic);
            find(topics, replaced.map_or(&*partition.topic, |one| one.topic.as_str())).is_some()
        });
        if waits {
            groups.push(group.id);
        } else {
            promoted.push(group.id);
        }
    }
    finish(target, &sealed, &promoted, &ends).await?;
    outcome.ends.extend(ends);
    outcome.aborted.extend(aborted);
    Ok(())
}

/// Returns the groups as they were before.
async fn correct_positions(
    target: &Target,
    ids: &[String],
    bounds: &Bounds,
) -> Result<Vec<Group>, ClientError> {
    let coordinators = Coordinators::new(&target.endpoint);
    let groups = retry(&target.endpoint, || coordinators.read_all(Some(ids))).await?;
    for group in &groups {
        let changed = corrections(group.positions.clone(), bounds);
        if !changed.is_empty() {
            let commit =
                coordinators.commit(&group.id, group.listed.kind, &changed, MirrorState::Sealed);
            Box::pin(commit).await?;
        }
    }
    Ok(groups)
}

/// Returns new values for the positions that are missing or outside their logs, where a consumer would skip records.
fn corrections(mut positions: Positions, bounds: &Bounds) -> Positions {
    let gaps = bounds.gaps(&positions, BTreeSet::new());
    positions.retain(|partition, position| {
        let before = position.offset;
        if let Some((start, end)) = bounds.starts.get(partition).zip(bounds.ends.get(partition)) {
            // Sinks and stream tasks store metadata, and must notice themselves that records are gone.
            let lowest = if position.metadata.is_empty() { *start } else { 0 };
            position.offset = before.max(lowest).min(*end);
        }
        position.offset != before
    });
    positions.extend(gaps);
    positions
}

fn choose_topics(
    copies: &[MirroredTopic],
    config: &MirrorConfig,
    part: &Part,
) -> Result<Vec<MirroredTopic>, String> {
    if let Some(name) =
        part.topics.iter().find(|name| find(copies, name).is_none() || !config.selects_topic(name))
    {
        return Err(format!("topic '{name}' is not mirrored"));
    }
    let selected =
        copies.iter().filter(|copy| copy.state.is_read_only() && config.selects_topic(&copy.name));
    let chosen =
        Vec::from_iter(selected.clone().filter(|copy| part.has_topic(&copy.name)).cloned());
    let sources = BTreeSet::from_iter(chosen.iter().map(|copy| copy.source.cluster_id.as_str()));
    if sources.len() > 1 {
        let sources = Vec::from_iter(sources).join(" and ");
        return Err(format!(
            "the topics are copies from the clusters {sources}; select those of the lost one with --topic"
        ));
    }
    let same_source = selected.filter(|copy| sources.contains(copy.source.cluster_id.as_str()));
    if let Some(left) = left_without_schemas(&chosen, same_source) {
        return Err(format!(
            "{SCHEMAS} must be promoted last, but topic '{}' is still a copy",
            left.name
        ));
    }
    Ok(chosen)
}

/// `reports` are the latest of each mirror, the newest first.
fn warnings(topics: &[MirroredTopic], reports: &[MirrorReport], now_ms: i64) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut unreported = Vec::from_iter(topics);
    for topic in topics {
        let Some(error) = topic.error.as_deref() else { continue };
        let shown = match KnownStop::decode(error) {
            Some(KnownStop::Fenced) | None => error,
            // The remedy is another failback, which needs the lost cluster.
            Some(of_failback) => of_failback.stop().cause,
        };
        warnings.push(format!("topic '{}' is stopped: {shown}", topic.name));
    }
    for report in reports {
        let is_covered = covers(report);
        let covered = Vec::from_iter(unreported.extract_if(.., |topic| is_covered(topic)));
        if covered.is_empty() {
            continue;
        }
        for topic in covered.iter().filter(|topic| report.first_copy.contains(&topic.name)) {
            warnings.push(format!("topic '{}' had not finished its first copy", topic.name));
        }
        if report.first_copy_count > report.first_copy.len() as u64 {
            warnings.push(format!(
                "{} topics in all had not finished their first copy",
                report.first_copy_count
            ));
        }
        let is_relevant = |one: &&MirrorProblem| {
            let is_running = |name: &String| {
                covered.iter().any(|topic| topic.name == *name && topic.error.is_none())
            };
            one.topic.as_ref().is_none_or(is_running)
        };
        let problems = report.problems.iter().chain(&report.skipped).filter(is_relevant);
        for MirrorProblem { topic, cause, .. } in problems.chain(&report.round_held_by) {
            let about = topic.as_ref().map(|name| format!(" for topic '{name}'"));
            warnings.push(format!("the copier reported{}: {cause}", about.unwrap_or_default()));
        }
        let age = |time_ms: i64| now_ms.saturating_sub(time_ms).max(0) / 1000;
        let positions = match report.last_round_ms {
            Some(time_ms) => format!("the positions are {} s old", age(time_ms)),
            None => "it had copied no positions since its start".to_owned(),
        };
        warnings.push(format!(
            "the copier reported a lag of {} offsets {} s ago; {positions}",
            report.lag,
            age(report.time_ms)
        ));
    }
    if let Some(topic) = unreported.first() {
        let (count, name) = (unreported.len(), &topic.name);
        warnings.push(format!(
            "{count} of the topics, such as '{name}', have no copier's report and may be incomplete"
        ));
    }
    warnings
}

fn aborts(
    topics: &[MirroredTopic],
    ends: &Offsets,
    open: &[OpenTransaction],
    now_ms: i64,
) -> Result<Vec<Append>, ClientError> {
    let mut appends = Vec::new();
    for (partition, open) in group(open.iter().cloned(), |one| one.partition.clone()) {
        let (Some(topic), Some(&end)) = (find(topics, &partition.topic), ends.get(&partition))
        else {
            return Err(ClientError::NoLeader(partition));
        };
        let probe = MirrorAppend::probe(MirrorState::Sealed, topic.source.clone());
        appends.push(Append {
            partition,
            tag: MirrorAppend { expected_end: Some(end), ..probe },
            batches: abort_markers(&open, end, now_ms)?.into(),
        });
    }
    Ok(appends)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::positions::mismatch::tests::copy;

    #[test]
    fn the_copies_of_a_second_source_are_not_failed_over_by_the_way() {
        let mut copies = ["a", "b"].map(|name| copy(name, MirrorState::Copying));
        copies[1].source.cluster_id = "other".to_owned();
        let (config, mut part) = (MirrorConfig::default(), Part::default());
        assert!(choose_topics(&copies, &config, &part).unwrap_err().contains("a and other"));
        part.topics.insert("b".to_owned());
        assert_eq!(choose_topics(&copies, &config, &part).unwrap(), copies[1..]);
        part.topics.insert("c".to_owned());
        assert_eq!(
            choose_topics(&copies, &config, &part).unwrap_err(),
            "topic 'c' is not mirrored"
        );
    }

    #[test]
    fn only_a_position_outside_its_copy_is_moved() {
        let position = |(topic, offset)| {
            (TopicPartition::new(topic, 0), odeon_client::CommittedOffset::at(offset))
        };
        let offsets = |offset| {
            Offsets::from(["a", "b", "d"].map(|topic| (TopicPartition::new(topic, 0), offset)))
        };
        let bounds = Bounds { starts: offsets(5), ends: offsets(90) };
        let positions = [("a", 100), ("b", 90), ("c", 100), ("d", 2)].map(position).into();
        assert_eq!(corrections(positions, &bounds), [("a", 90), ("d", 5)].map(position).into());
    }

    #[test]
    fn stopped_unfinished_and_unreported_topics_are_named() {
        let mut topics = ["a", "b", "c"].map(|name| copy(name, MirrorState::Copying));
        topics[0].error = Some("diverged".to_owned());
        let mut report = MirrorReport {
            source_cluster_id: "a".to_owned(),
            first_copy: vec!["b".to_owned()],
            first_copy_count: 1,
            lag: 7,
            problems: vec![crate::problem(None, "group 'g' is unreadable", "")],
            last_round_ms: Some(1_000),
            time_ms: 2_000,
            ..MirrorReport::default()
        };
        report.selection.topics = vec!["a|b".to_owned()];
        let expected = [
            "topic 'a' is stopped: diverged",
            "topic 'b' had not finished its first copy",
            "the copier reported: group 'g' is unreadable",
            "the copier reported a lag of 7 offsets 3 s ago; the positions are 4 s old",
            "1 of the topics, such as 'c', have no copier's report and may be incomplete",
        ];
        assert_eq!(warnings(&topics, &[report], 5_000), expected);
    }
}
