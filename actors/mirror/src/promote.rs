//! The cut-over: copies the last records and positions of an idle source, and hands the copies to applications.
//!
//! Applications cannot write meanwhile, so the copying overlaps the five seconds in which the source must not change.
//! End offsets only rise, so equal ones before and after prove that.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join;
use odeon_client::{ClientError, Isolation, OffsetSpec};
use odeon_kernel::clock::timeout;
use odeon_model::TopicPartition;
use odeon_model::mirror::{MirrorState, MirrorStop};

use self::hand_over::{finish, left_without_schemas, set_states};
use crate::comparison::{Comparison, Findings};
use crate::copier::Copier;
use crate::positions::group_copy::{GroupCopy, Owner, failure};
use crate::positions::groups::{Groups, state_change};
use crate::positions::log_start_appends;
use crate::positions::mismatch::find;
use crate::positions::requests::{GROUP, TOPIC, concurrently, validate};
use crate::status::Missing;
use crate::topics::outdated_settings;
use crate::{Mirror, MirrorError, Offsets, SCHEMAS, problem};

pub(crate) mod hand_over;

pub use hand_over::Part;
pub(crate) use hand_over::grown_sources;

/// How long the source must stay unchanged.
const IDLE: Duration = Duration::from_secs(5);
/// The part of [`IDLE`] that passes before anything is sealed. A seal interrupts the copier, so a source that is
/// still busy should be found first.
const IDLE_BEFORE_SEALING: Duration = Duration::from_secs(1);
const GROWS: (&str, &str) = ("still grows at the source", "stop its producers there");

/// What a promotion did, or would do.
#[derive(Debug, Clone, Default)]
pub struct Promotion {
    /// The topics that it hands over.
    pub topics: Vec<String>,
    /// The groups that it hands over.
    pub groups: Vec<String>,
    /// What prevents it. If there are any, nothing was promoted.
    pub obstacles: Vec<String>,
    /// Whether one of the obstacles stays until an operator acts.
    pub is_blocked: bool,
    /// How long the topics and groups were sealed, if they were promoted.
    pub sealed: Option<Duration>,
    /// The accepted problems, and differences that prevent nothing.
    pub notes: Vec<String>,
    /// The ACLs, quotas and users that the target lacks.
    pub missing: Missing,
}

impl Promotion {
    fn of(found: &Comparison, missing: Missing) -> Self {
        let problems = found.findings.problems.iter();
        Self {
            topics: found.topic_names(),
            groups: found.group_ids(),
            obstacles: problems.map(|one| format!("{}; {}", one.cause, one.remedy)).collect(),
            is_blocked: found.findings.is_blocked,
            sealed: None,
            notes: found.findings.all_notes(),
            missing,
        }
    }
}

impl Comparison {
    fn is_clear(&self) -> bool {
        self.findings.problems.is_empty()
    }

    /// `results` has one entry for each group.
    fn add_group_failures(&mut self, results: Vec<Result<(), ClientError>>) {
        for (copy, result) in self.groups.iter().zip(results) {
            let name = format!("group:{}", copy.source.id);
            match result {
                Ok(()) => {}
                Err(error) if error.is_retriable() => self.findings.add(&name, failure(&error)),
                Err(error) => self.findings.block(&name, failure(&error)),
            }
        }
    }

    fn topic_names(&self) -> Vec<String> {
        self.topics.iter().map(|topic| topic.name.clone()).collect()
    }

    fn group_ids(&self) -> Vec<String> {
        self.groups.iter().map(|copy| copy.source.id.clone()).collect()
    }

    /// Adds what has changed at the source since the `first` comparison.
    fn check_idle(&mut self, first: &Self) {
        let mut ends = self.at_source.ends.clone();
        ends.retain(|one, _| find(&self.topics, &one.topic).is_some());
        require_equal(&mut self.findings, &first.at_source.ends, &ends, GROWS);
        if self.topic_names() != first.topic_names() || self.group_ids() != first.group_ids() {
            let cause = "topics or groups were added or removed meanwhile";
            return self.findings.require(cause.to_owned(), "run the command again");
        }
        for (now, before) in self.groups.iter().zip(&first.groups) {
            if now.source.positions != before.source.positions && !now.source.listed.has_members {
                let cause =
                    format!("group '{}' still commits offsets at the source", now.source.id);
                self.findings.require(cause, "stop its consumers there");
            }
        }
    }

    /// Only a write shows whether the target accepts records or a new position, so a dry run needs the copier's.
    fn check_copied(&mut self, first: &Self) {
        let mut ends = self.at_target.ends.clone();
        ends.retain(|one, end| {
            let wanted = first.at_source.ends.get(one);
            Some(&*end) < wanted && wanted == self.at_source.ends.get(one)
        });
        let remedy = "run the copier, or see in `odeon mirror status` what hinders it";
        require_equal(
            &mut self.findings,
            &first.at_source.ends,
            &ends,
            ("has records that are not copied yet", remedy),
        );
        for copy in &self.groups {
            let mut committed = copy.changed.keys().filter(|one| !copy.filled.contains_key(*one));
            if committed.any(|one| !copy.existing.positions().contains_key(one)) {
                let id = &copy.source.id;
                let cause = format!(
                    "group '{id}' has new positions, which may not fit into odeon.limit.groups.bytes"
                );
                self.findings.add(&format!("group:{id}"), problem(None, cause, remedy));
            }
        }
    }
}

struct Promoter<'a> {
    mirror: &'a Mirror,
    part: &'a Part,
    groups: Groups,
    /// The source's partitions that are known to be read-only, in a failback.
    fenced: Option<&'a BTreeSet<TopicPartition>>,
    /// Whether the caller has just checked the omissions, so that the check after the seal is enough.
    is_checked: bool,
}

/// Promotes a part of a mirror, or without `execute` only checks it. Whatever it does not promote returns to `copying`.
///
/// Not cancel safe: topics and groups may stay sealed until it is called again.
///
/// # Errors
/// A cluster does not respond, or rejects a request.
pub async fn promote(
    mirror: &Mirror,
    part: &Part,
    execute: bool,
) -> Result<Promotion, MirrorError> {
    let groups = Groups::new(mirror);
    Box::pin(run(Promoter { mirror, part, groups, fenced: None, is_checked: false }, execute)).await
}

/// Promotes a whole mirror, if all partitions of its source are `fenced`. They cannot grow, so it does not wait.
pub(crate) async fn promote_fenced(
    mirror: &Mirror,
    fenced: &BTreeSet<TopicPartition>,
    is_checked: bool,
) -> Result<Promotion, MirrorError> {
    let (part, groups) = (&Part::default(), Groups::new(mirror));
    Box::pin(run(Promoter { mirror, part, groups, fenced: Some(fenced), is_checked }, true)).await
}

async fn run(promoter: Promoter<'_>, execute: bool) -> Result<Promotion, MirrorError> {
    let mirror = promoter.mirror;
    let mut first = Box::pin(promoter.survey()).await?;
    if !execute {
        let (mut last, missing) = Box::pin(promoter.survey_again(&first)).await?;
        Box::pin(promoter.rehearse(&first, &mut last)).await;
        return Ok(Promotion::of(&last, missing));
    }
    let missing = match promoter.is_checked {
        true => Missing::default(),
        false => Box::pin(first.check_omissions(mirror)).await?,
    };
    if !first.findings.is_blocked {
        promoter.sleep_until(first.time + IDLE_BEFORE_SEALING).await;
        let ends = mirror.source_offsets(&first.partitions(), OffsetSpec::Latest).await?;
        require_equal(&mut first.findings, &first.at_source.ends, &ends, GROWS);
    }
    if !first.is_clear() {
        promoter.unseal_leftovers(&first).await?;
        return Ok(Promotion::of(&first, missing));
    }
    let (target, groups) = (&mirror.target, &first.group_ids());
    let started = mirror.clock().monotonic();
    match Box::pin(promoter.seal_and_copy(&mut first, missing)).await {
        Ok(mut result) if result.obstacles.is_empty() => {
            // A failure here unseals nothing, because applications may already write to the promoted topics.
            finish(target, &first.topics, groups, &first.at_source.ends).await?;
            result.sealed = Some(mirror.clock().monotonic().saturating_sub(started));
            Ok(result)
        }
        failed => {
            let unsealed = set_states(target, &first.topics, groups, MirrorState::Copying).await;
            failed.and_then(|result| Ok(unsealed.map(|()| result)?))
        }
    }
}

impl Promoter<'_> {
    async fn sleep_until(&self, time: Duration) {
        let clock = self.mirror.clock();
        if self.fenced.is_none() {
            clock.sleep(time.saturating_sub(clock.monotonic())).await;
        }
    }

    /// Returns what an interrupted command has sealed to `copying`.
    async fn unseal_leftovers(&self, survey: &Comparison) -> Result<(), ClientError> {
        let topics = Vec::from_iter(
            survey.topics.iter().filter(|topic| topic.state == MirrorState::Sealed).cloned(),
        );
        let groups =
            survey.groups.iter().filter(|copy| copy.owner == Owner::Mirror(MirrorState::Sealed));
        let groups = Vec::from_iter(groups.map(|copy| copy.source.id.clone()));
        set_states(&self.mirror.target, &topics, &groups, MirrorState::Copying).await
    }

    /// Waits until the source has had [`IDLE`] to change since the `first` survey, and checks that it has not.
    async fn survey_again(&self, first: &Comparison) -> Result<(Comparison, Missing), MirrorError> {
        self.sleep_until(first.time + IDLE).await;
        let mut last = Box::pin(self.survey()).await?;
        last.check_idle(first);
        let missing = Box::pin(last.check_omissions(self.mirror)).await?;
        Ok((last, missing))
    }

    /// Makes the copies equal to the source of the `first` survey, and checks that it has not changed.
    async fn seal_and_copy(
        &self,
        first: &mut Comparison,
        missing: Missing,
    ) -> Result<Promotion, MirrorError> {
        use MirrorState::Sealed;
        let target = &self.mirror.target;
        self.groups.claim(&first.groups).await?;
        set_states(target, &first.topics, &first.group_ids(), Sealed).await?;
        first.topics.iter_mut().for_each(|topic| topic.state = Sealed);
        let source_ends = first.at_source.ends.clone();
        Box::pin(self.copy_up_to(first, &source_ends)).await?;
        if first.is_clear() {
            // Only after the records: an application that resumed from a position without its output would skip work.
            self.write_groups(first, true).await;
        }
        if !first.is_clear() {
            return Ok(Promotion::of(first, missing));
        }
        let mut starts = first.at_source.starts.clone();
        for (one, start) in &mut starts {
            if first.own_retention.contains(&*one.topic) {
                // A log start only rises, so this leaves it unchanged.
                *start = 0;
            }
        }
        // Each leader confirms the seal and syncs its copy, so a running copier cannot change these ends any more.
        let ends = target.append(log_start_appends(&first.topics, &starts, Sealed)).await?;

        let (mut last, missing) = Box::pin(self.survey_again(first)).await?;
        if last.is_clear() {
            let differs =
                ("ends at other offsets than its source", "run the copier, which verifies it");
            require_equal(&mut last.findings, &source_ends, &ends, differs);
            // This replaces what a copier wrote between the first survey and the seal.
            self.write_groups(&mut last, false).await;
        }
        // Only the first survey has the notes about what was written since.
        last.findings.notes.append(&mut first.findings.notes);
        for lines in [&mut last.findings.notes, &mut last.findings.accepted] {
            lines.sort();
            lines.dedup();
        }
        Ok(Promotion::of(&last, missing))
    }

    /// Writes the changes of sealed groups. A coordinator that has confirmed the seal, as a write does too, accepts
    /// nothing more from a copier.
    async fn write_groups(&self, found: &mut Comparison, confirms_all: bool) {
        let writes = Vec::from_iter(found.groups.iter().map(|copy| async move {
            if confirms_all && copy.changed.is_empty() {
                self.confirm(copy, MirrorState::Sealed).await?;
            }
            self.groups.write(copy, MirrorState::Sealed).await
        }));
        let results = concurrently(writes).await;
        found.add_group_failures(results);
    }

    async fn confirm(&self, copy: &GroupCopy, state: MirrorState) -> Result<(), ClientError> {
        let group = &copy.source;
        if group.positions.is_empty() {
            return Ok(());
        }
        Box::pin(self.groups.target.confirm(&group.id, &group.positions, state)).await
    }

    /// Verifies the copies and brings them to `ends`, the position topics last. Adds an obstacle if that fails.
    async fn copy_up_to(&self, found: &mut Comparison, ends: &Offsets) -> Result<(), MirrorError> {
        let topics = [&found.topics[..], &found.others[..]].concat();
        let (copier, _supervisor) = Copier::start(self.mirror, &topics).await?;
        let mut records = ends.clone();
        records.retain(|one, _| !self.mirror.holds_positions(one));
        let copy = async {
            copier.copy_up_to(&records).await?;
            copier.copy_up_to(ends).await
        };
        let limit = self.mirror.target.endpoint.client.config().api_timeout;
        if let Ok(copied) = timeout(&**self.mirror.clock(), limit, copy).await {
            if let Err(stopped) = copied.map_err(|error| error.to_string()) {
                let MirrorStop { cause, remedy } = MirrorStop::decode(&stopped);
                found.findings.require(cause.to_owned(), remedy);
                found.findings.is_blocked = true;
            }
            return Ok(());
        }
        let cause =
            format!("the last records were not copied and verified within {} s", limit.as_secs());
        match copier.problems().first() {
            Some(one) => found.findings.require(format!("{cause}: {}", one.cause), &one.remedy),
            None => found
                .findings
                .require(cause, "run the copier until the lag is small, or raise --timeout"),
        }
        Ok(())
    }

    /// Compares the clusters, and checks that the source is not in use.
    async fn survey(&self) -> Result<Comparison, MirrorError> {
        let mirror = self.mirror;
        let mut found = Box::pin(Comparison::read(mirror, &self.groups, self.part, true)).await?;
        for (topic, mismatch) in &found.mismatches {
            let add = if mismatch.is_transient() { Findings::add } else { Findings::block };
            add(&mut found.findings, &format!("topic:{topic}"), mismatch.problem(topic));
        }
        let (partitions, ends) = (found.partitions(), &found.at_source.ends);
        let is_open = |one: &&TopicPartition| self.fenced.is_some_and(|all| !all.contains(*one));
        if let Some(one) = partitions.iter().find(is_open) {
            found.findings.require(format!("{one} is new at the source"), "run the command again");
        }
        let stable =
            mirror.source.offsets(&partitions, OffsetSpec::Latest, Isolation::ReadCommitted);
        let settings = outdated_settings(mirror, &found.topics);
        let (mut stable, settings) = Box::pin(try_join(stable, settings)).await?;
        stable.retain(|one, offset| Some(&*offset) < ends.get(one));
        let open =
            ("has an open transaction at the source", "stop its producer, and wait until it ends");
        require_equal(&mut found.findings, ends, &stable, open);
        for outdated in settings {
            found.findings.add_for_topic("settings", outdated);
        }
        for cause in self.wrong_names(&found) {
            found.findings.require(cause, "check --topic and --group");
            found.findings.is_blocked = true;
        }
        for copy in found.groups.iter().filter(|copy| copy.source.listed.has_members) {
            let cause = format!("group '{}' has members at the source", copy.source.id);
            found.findings.require(cause, "stop them, and wait until they have left");
        }
        Ok(found)
    }

    fn wrong_names(&self, found: &Comparison) -> Vec<String> {
        let (config, mut causes) = (&self.mirror.config, Vec::new());
        for name in &self.part.topics {
            if find(&found.copies, name).is_none() || !config.selects_topic(name) {
                causes.push(format!("topic '{name}' is not one that this mirror has copied"));
            }
        }
        let mut known = found.group_ids();
        known.extend(found.mirrored_groups.iter().map(|group| group.id.clone()));
        for id in &self.part.groups {
            if found.findings.problems.is_empty() && !known.contains(id) {
                causes.push(format!(
                    "group '{id}' has no positions in the topics that this mirror is copying"
                ));
            }
        }
        let selected = found.copies.iter().filter(|copy| {
            config.selects_topic(&copy.name)
                && found.mismatches.iter().all(|(name, _)| *name != copy.name)
        });
        if let Some(left) = left_without_schemas(&found.topics, selected) {
            causes.push(format!(
                "{SCHEMAS} must be promoted last, but topic '{}' is still a copy",
                left.name
            ));
        }
        causes
    }

    /// Sends each kind of request that a promotion sends, in a form that writes nothing.
    async fn rehearse(&self, first: &Comparison, last: &mut Comparison) {
        last.check_copied(first);
        let trials = Vec::from_iter(last.groups.iter().map(|copy| self.rehearse_group(copy)));
        let results = concurrently(trials).await;
        last.add_group_failures(results);
        if let Err(error) = Box::pin(self.rehearse_topics(last)).await {
            let remedy =
                "check `odeon mirror status`, the target's health, and the mirror's rights";
            last.findings.require(error.to_string(), remedy);
        }
    }

    async fn rehearse_group(&self, copy: &GroupCopy) -> Result<(), ClientError> {
        if let Owner::Mirror(state) = copy.owner {
            self.confirm(copy, state).await?;
        }
        validate(&self.mirror.target.endpoint, GROUP, copy.setting_changes().as_slice()).await
    }

    async fn rehearse_topics(&self, found: &mut Comparison) -> Result<(), MirrorError> {
        let target = &self.mirror.target;
        let seal = |name: &String| (name.clone(), vec![state_change(MirrorState::Sealed)]);
        let groups = Vec::from_iter(
            found
                .groups
                .iter()
                .filter(|copy| copy.owner != Owner::Unclaimed)
                .map(|copy| seal(&copy.source.id)),
        );
        validate(&target.endpoint, GROUP, &groups).await?;
        let topics = Vec::from_iter(found.topics.iter().map(|topic| seal(&topic.name)));
        validate(&target.endpoint, TOPIC, &topics).await?;
        target.probe(&found.topics).await?;
        // The copies have these records already, so this only verifies them.
        let ends = found.at_target.ends.clone();
        self.copy_up_to(found, &ends).await
    }
}

/// Adds an obstacle for each topic with a partition whose offset differs from that in `expected`.
fn require_equal(
    findings: &mut Findings,
    expected: &Offsets,
    found: &Offsets,
    (cause, remedy): (&str, &str),
) {
    let differing = found.iter().filter(|(one, offset)| expected.get(*one) != Some(*offset));
    for topic in BTreeSet::from_iter(differing.map(|(one, _)| &one.topic)) {
        findings.require(format!("topic '{topic}' {cause}"), remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::positions::mismatch::tests::copy;

    fn comparison(promoted_end: i64, other_end: i64) -> Comparison {
        let mut found = Comparison::default();
        found.topics.push(copy("a", MirrorState::Copying));
        found.at_source.ends = [("a", promoted_end), ("b", other_end)]
            .map(|(name, end)| (TopicPartition::new(name, 0), end))
            .into();
        found
    }

    #[test]
    fn only_a_topic_that_is_promoted_must_not_grow() {
        let causes = |mut last: Comparison| {
            last.check_idle(&comparison(5, 5));
            Vec::from_iter(last.findings.problems.into_iter().map(|one| one.cause))
        };
        assert!(causes(comparison(5, 9)).is_empty());
        assert_eq!(causes(comparison(6, 5)), ["topic 'a' still grows at the source"]);

        let mut with_new_topic = comparison(5, 5);
        with_new_topic.topics.push(copy("c", MirrorState::Copying));
        assert_eq!(causes(with_new_topic).len(), 1);
    }
}
