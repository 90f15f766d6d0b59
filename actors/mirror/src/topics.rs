//! The actor that compares the topics of both clusters.
//!
//! Supervised by: the mirror.
//! Owns: the creation of copies, their partitions and settings, and the copier's assignments. It deletes nothing.
//! Receives: the copier's requests for an early comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientError, ConfigChange, NewTopic};
use odeon_model::ErrorCode;
use odeon_model::mirror::{self, MirrorProblem, PROMOTED_END};

use crate::copier::{self, Assignments, Copier, Schemas};
use crate::progress::{Area, Progress, request_problem};
use crate::promote::hand_over::REGISTRY_OWNER;
use crate::{Mirror, MirrorError, MirroredTopic, SCHEMAS, problem};
use plan::{Pair, Planner, Side, Step};
use settings::Desired;
pub(crate) use settings::WAS_COMPACTED;

pub(crate) mod compaction;
mod plan;
mod settings;
mod survey;
mod take_over;
#[cfg(test)]
mod tests;

const INTERVAL: Duration = Duration::from_secs(30);
/// The interval while a topic is sealed or may have to be stopped, and after a transient error.
const SHORT_INTERVAL: Duration = Duration::from_secs(3);
/// The interval after a copy was created or extended, and the shortest one.
const MIN_INTERVAL: Duration = Duration::from_millis(500);

/// What a comparison passes on to the next.
#[derive(Debug, Default)]
struct Memory {
    /// The topics that are stopped if the next comparison agrees, and since when.
    suspects: BTreeMap<String, Duration>,
    /// The topics that have been promoted since before the first comparison. `None` until that has ended.
    promoted: Option<BTreeSet<String>>,
}

/// One comparison.
struct Comparison<'a> {
    mirror: &'a Mirror,
    progress: &'a Progress,
    earlier: &'a Memory,
    memory: Memory,
    assignments: Assignments,
    creations: Vec<NewTopic>,
    /// Whether the target accepts [`mirror::OVERRIDES`].
    is_upgraded: bool,
    problems: Vec<MirrorProblem>,
    ignored_settings: Vec<MirrorProblem>,
    stopped: usize,
    interval: Duration,
}

pub(crate) async fn run(mirror: Mirror, copier: Copier, progress: Progress) {
    let mut memory = Memory::default();
    loop {
        let mut comparison = Comparison::new(&mirror, &progress, &memory);
        let result = Box::pin(comparison.run()).await;
        let mut interval = comparison.interval;
        if let Err(error) = result {
            // The copier keeps its topics, and checks their ids itself.
            progress.set_problems(
                Area::Topics,
                vec![request_problem(None, "compare the topics", &error)],
            );
            interval = SHORT_INTERVAL;
        } else {
            progress.set_problems(Area::Topics, comparison.problems);
            progress.set_topics(comparison.stopped, comparison.ignored_settings);
            copier.assign(comparison.assignments);
            memory = comparison.memory;
        }
        mirror.clock().sleep(MIN_INTERVAL).await;
        progress.comparison_due(interval.saturating_sub(MIN_INTERVAL)).await;
    }
}

fn planner(mirror: &Mirror) -> Planner<'_> {
    Planner {
        source_id: &mirror.source.id,
        target_id: &mirror.target.endpoint.id,
        config: &mirror.config,
    }
}

fn no_assignments() -> Assignments {
    Assignments { topics: BTreeMap::new(), schemas: Schemas::Ignored, max_request_bytes: 0 }
}

/// The assignments of [`Copier::start`]. Nothing is changed.
pub(crate) async fn held_assignments(
    mirror: &Mirror,
    topics: &[MirroredTopic],
) -> Result<Assignments, MirrorError> {
    let planner = planner(mirror);
    let given: BTreeMap<&str, _> = topics.iter().map(|topic| (&*topic.name, topic)).collect();
    let mut names: Vec<&str> = given.keys().copied().collect();
    if mirror.config.selects_topic(SCHEMAS) && !given.contains_key(SCHEMAS) {
        names.push(SCHEMAS);
    }
    let mut assignments = no_assignments();
    assignments.max_request_bytes = survey::max_request_bytes(&mirror.target.endpoint).await;
    let deleted = mirror.target.endpoint.deleted_topics().await?;
    for names in names.chunks(survey::TOPICS_PER_SURVEY) {
        for pair in survey::pairs(mirror, names).await? {
            if pair.name == SCHEMAS && !planner.stays_deleted(&pair, &deleted) {
                assignments.schemas = planner.schemas(&pair);
            }
            let held = planner.held(&pair, given.get(&*pair.name).copied())?;
            assignments.topics.extend(held.map(|held| (pair.name, Arc::new(held))));
        }
    }
    Ok(assignments)
}

/// Names the copies whose settings are not yet those that the copier gives them.
pub(crate) async fn outdated_settings(
    mirror: &Mirror,
    topics: &[MirroredTopic],
) -> Result<Vec<MirrorProblem>, ClientError> {
    let remedy = "wait for the copier, and give this command the same topic.config.* properties";
    let mut problems = Vec::new();
    for topics in topics.chunks(survey::TOPICS_PER_SURVEY) {
        let names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
        for Pair { name, source, copy } in survey::pairs(mirror, &names).await? {
            if let Some((source, copy)) = source?.zip(copy?) {
                let desired = Desired::new(&source, Some(&copy), &mirror.config.topic_configs);
                if !desired.changes(&copy).is_empty() {
                    let cause = format!("topic '{name}' has other settings than its source");
                    problems.push(problem(Some(&name), cause, remedy));
                }
            }
        }
    }
    Ok(problems)
}

impl<'a> Comparison<'a> {
    fn new(mirror: &'a Mirror, progress: &'a Progress, earlier: &'a Memory) -> Self {
        Self {
            mirror,
            progress,
            earlier,
            memory: Memory::default(),
            assignments: no_assignments(),
            creations: Vec::new(),
            is_upgraded: false,
            problems: Vec::new(),
            ignored_settings: Vec::new(),
            stopped: 0,
            interval: INTERVAL,
        }
    }

    async fn run(&mut self) -> Result<(), ClientError> {
        let (mirror, target) = (self.mirror, &self.mirror.target.endpoint);
        let mut topics = mirror.source.cluster().await?.topics();
        let listed: BTreeSet<Arc<str>> =
            topics.iter().map(|topic| Arc::clone(&topic.name)).collect();
        topics.extend(target.cluster().await?.topics());
        let mut names: BTreeSet<&str> = topics.iter().map(|topic| &*topic.name).collect();
        names.insert(SCHEMAS);
        names.retain(|name| mirror.config.selects_topic(name));
        self.assignments.max_request_bytes = survey::max_request_bytes(target).await;
        self.check_level().await?;
        let deleted = target.deleted_topics().await?;
        for names in Vec::from_iter(names).chunks(survey::TOPICS_PER_SURVEY) {
            let mut reserved = Vec::new();
            for pair in survey::pairs(mirror, names).await? {
                if planner(mirror).stays_deleted(&pair, &deleted) {
                    continue;
                }
                if planner(mirror).is_in_the_way(&pair) {
                    let value = mirror::NEW_RESERVATION.to_owned();
                    reserved.push(ConfigChange::Set(pair.name.clone(), value));
                }
                if pair.name == SCHEMAS {
                    self.assignments.schemas = planner(mirror).schemas(&pair);
                }
                // A source with ACLs denies access to any name that it does not list, even if it has no such topic.
                if listed.contains(&*pair.name) || planner(mirror).has_copy(&pair) {
                    self.apply(&pair).await;
                }
            }
            self.create().await?;
            if !reserved.is_empty()
                && let Err(error) =
                    target.admin().alter_topic_configs(mirror::RESERVED, &reserved).await
            {
                self.problems.push(request_problem(None, "reserve the names of copies", &error));
            }
        }
        if self.assignments.schemas == Schemas::Absent && listed.contains(SCHEMAS) {
            self.assignments.schemas = Schemas::Required;
        }
        self.memory.promoted.get_or_insert_default();
        Ok(())
    }

    /// Reports a target whose nodes remove records as release 0.1.2 did, or whose level does not permit overrides.
    async fn check_level(&mut self) -> Result<(), ClientError> {
        let mut features = self.mirror.target.endpoint.admin().features().await?;
        features.retain(|one| one.name == mirror::FEATURE && one.max_level >= 2);
        self.is_upgraded = features.iter().any(|one| one.level >= 2);
        let mark =
            settings::mark_overrides(&Side::default(), &self.mirror.config.topic_configs, false);
        let cause = match mark {
            _ if features.is_empty() => {
                "a node of the target is so old that it can remove what the source keeps"
            }
            Some(_) if !self.is_upgraded => {
                "the retention or policy in topic.config.* needs odeon.mirror.version=2"
            }
            _ => return Ok(()),
        };
        let remedy = "upgrade all nodes of the target, and then run `odeon cluster upgrade`";
        self.problems.push(problem(None, cause, remedy));
        Ok(())
    }

    async fn apply(&mut self, pair: &Pair) {
        let name = &*pair.name;
        if [&pair.source, &pair.copy]
            .iter()
            .any(|side| side.as_ref().is_err_and(ClientError::is_retriable))
        {
            self.repeat_within(SHORT_INTERVAL);
        }
        match planner(self.mirror).step(pair) {
            Step::Nothing => {}
            Step::Create { source } => {
                let mut settings =
                    Desired::new(source, None, &self.mirror.config.topic_configs).settings;
                settings.extend(planner(self.mirror).marks(source, self.mirror.clock().now_ms()));
                self.creations.push(NewTopic {
                    partitions: Some(source.partition_count),
                    replication_factor: self
                        .mirror
                        .config
                        .replication_factor
                        .or(source.replication_factor),
                    configs: settings.into_iter().collect(),
                    ..NewTopic::named(name)
                });
            }
            Step::TakeOver { source, copy } => match self.take_over(name, source, copy).await {
                Ok(()) => self.repeat_within(MIN_INTERVAL),
                Err(MirrorError::Client(error)) => self.fail(name, "take the topic over", &error),
                Err(MirrorError::Rejected(cause)) => {
                    self.problems.push(plan::name_taken(name, &cause, None))
                }
            },
            Step::Copy { source, copy } => self.update(name, source, copy).await,
            Step::Stop { cause, remedy } => {
                self.stop(name, &mirror::join_error(cause, remedy)).await
            }
            Step::Stopped(cause) => self.report_stopped(name, cause),
            Step::Sealed => {
                let remedy = "if no promote or failover is running, run the interrupted one again";
                self.problems.push(problem(Some(name), "the topic is sealed", remedy));
                self.repeat_within(SHORT_INTERVAL);
            }
            Step::Promoted => self.note_promoted(name),
            Step::Problem(problem) => self.problems.push(problem),
        }
    }

    async fn create(&mut self) -> Result<(), ClientError> {
        let topics = std::mem::take(&mut self.creations);
        let target = &self.mirror.target.endpoint;
        let may_lower = self.mirror.config.replication_factor.is_none();
        for (name, created) in target.create_topics(topics, may_lower).await? {
            match created {
                Ok(()) => self.repeat_within(MIN_INTERVAL),
                Err(error) => self.fail(&name, "create the copy", &error),
            }
        }
        Ok(())
    }

    async fn take_over(&self, name: &str, source: &Side, copy: &Side) -> Result<(), MirrorError> {
        let complete_ms = Box::pin(take_over::check(self.mirror, name, source, copy)).await?;
        let marks = planner(self.mirror).marks(source, complete_ms);
        let mut changes = marks.map(|(key, value)| ConfigChange::Set(key, value)).to_vec();
        let mark = settings::mark_overrides(copy, &BTreeMap::new(), !source.is_compacted());
        changes.extend(mark.filter(|_| self.is_upgraded));
        let obsolete = [mirror::COMPACTED, mirror::ERROR, PROMOTED_END, REGISTRY_OWNER].into_iter();
        changes.extend(
            obsolete
                .filter(|key| copy.own.contains_key(*key))
                .map(|key| ConfigChange::Unset(key.to_owned())),
        );
        self.mirror.target.endpoint.admin().alter_topic_configs(name, &changes).await?;
        tracing::info!(topic = name, "the mirror took over a topic of the target");
        Ok(())
    }

    async fn update(&mut self, name: &str, source: &Side, copy: &Side) {
        let admin = self.mirror.target.endpoint.admin();
        let assignment = planner(self.mirror).assignment(name, source, copy);
        let desired = Desired::new(source, Some(copy), &self.mirror.config.topic_configs);
        let complete_ms = self.progress.complete_ms(name);
        let now_ms = self.mirror.clock().now_ms();
        let mut changes = desired.changes(copy);
        let overrides = &self.mirror.config.topic_configs;
        changes.retain(|change| {
            matches!(change, ConfigChange::Set(key, _) if overrides.contains_key(key))
                || !plan::is_deferred(change, &assignment, complete_ms, now_ms)
        });
        let mark = settings::mark_overrides(copy, overrides, false);
        changes.extend(mark.filter(|_| self.is_upgraded));
        // These are separate requests, so that a rejected setting does not let the time of completeness age.
        let refresh = plan::refresh(&assignment, complete_ms);
        for changes in [changes, Vec::from_iter(refresh)] {
            if !changes.is_empty()
                && let Err(error) = admin.alter_topic_configs(name, &changes).await
            {
                self.fail(name, "change the copy's settings", &error);
            }
        }
        if source.partition_count > copy.partition_count {
            match admin.create_partitions(name, source.partition_count).await {
                // Another copier has added them, or the broker's metadata was stale.
                Err(error) if error.code() == Some(ErrorCode::InvalidPartitions) => {
                    self.repeat_within(SHORT_INTERVAL)
                }
                Err(error) => self.fail(name, "add partitions to the copy", &error),
                Ok(()) => self.repeat_within(MIN_INTERVAL),
            }
        }
        if !desired.ignored.is_empty() {
            let remedy = "check that the topic's applications do not depend on these settings";
            self.ignored_settings.push(problem(Some(name), desired.ignored.join(", "), remedy));
        }
        self.assignments.topics.insert(name.to_owned(), Arc::new(assignment));
    }

    async fn stop(&mut self, name: &str, cause: &str) {
        let now = self.mirror.clock().monotonic();
        let since = self.earlier.suspects.get(name).copied().unwrap_or(now);
        self.memory.suspects.insert(name.to_owned(), since);
        if now < since + SHORT_INTERVAL {
            return self.repeat_within(SHORT_INTERVAL);
        }
        match copier::stop(self.mirror, name, cause).await {
            Ok(()) => self.report_stopped(name, cause),
            Err(error) => self.fail(name, "stop the topic", &error),
        }
    }

    fn report_stopped(&mut self, name: &str, error: &str) {
        let (cause, remedy) = mirror::split_error(error);
        let cause = format!("the topic is stopped: {cause}");
        self.stopped += 1;
        self.problems.push(problem(Some(name), cause, remedy));
    }

    /// Explains why `--take-over` leaves a topic alone that was promoted before this copier started.
    fn note_promoted(&mut self, name: &str) {
        if self.mirror.config.take_over
            && self.earlier.promoted.as_ref().is_none_or(|all| all.contains(name))
        {
            self.memory.promoted.get_or_insert_default().insert(name.to_owned());
            let remedy = "stop the copier, or delete the topic's setting odeon.mirror.state to make it a copy again";
            self.problems.push(problem(
                Some(name),
                "the topic was promoted from this source",
                remedy,
            ));
        }
    }

    fn fail(&mut self, name: &str, action: &str, error: &ClientError) {
        if error.is_retriable() {
            self.repeat_within(SHORT_INTERVAL);
        }
        self.problems.push(request_problem(Some(name), action, error));
    }

    fn repeat_within(&mut self, interval: Duration) {
        self.interval = self.interval.min(interval);
    }
}
