//! The actor that compares the topics of both clusters.
//!
//! Supervised by: the mirror.
//! Owns: the creation of copies, their partitions and settings, and the copier's assignments. It deletes no record.
//! Receives: the copier's requests for an early comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientError, ConfigChange, NewTopic};
use odeon_model::ErrorCode;
use odeon_model::mirror::{
    self, MirrorProblem, MirrorSource, MirrorState, MirrorStop, PROMOTED_END,
};

use crate::copier::{self, Assignments, Copier, Schemas};
use crate::endpoint::Endpoint;
use crate::positions::requests::{Changes, TOPIC};
use crate::positions::transitions::make_copies;
use crate::progress::{Area, Progress, request_problem};
use crate::promote::hand_over::REGISTRY_OWNER;
use crate::{Mirror, MirrorError, MirroredTopic, SCHEMAS, problem};
use creation::Census;
pub(crate) use marks::{Role, WAS_COMPACTED};
pub(crate) use plan::{Pair, Side, tombstone_period};
use plan::{Planner, Step};
pub(crate) use survey::{TOPICS_PER_SURVEY, pairs, sides};

pub(crate) mod compaction;
mod creation;
pub(crate) mod marks;
mod plan;
pub(crate) mod primary;
mod settings;
mod survey;
pub(crate) mod take_over;
#[cfg(test)]
mod tests;
mod unwritten;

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
    /// Read when the first new copy needs it.
    census: Option<Result<Census, ClientError>>,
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
                let (desired, _) =
                    planner(mirror).settings(&source, &copy, Role::of(&source, &copy));
                if !desired.changes(&copy).is_empty() {
                    let cause = format!("topic '{name}' has other settings than its source");
                    problems.push(problem(Some(&name), cause, remedy));
                }
            }
        }
    }
    Ok(problems)
}

/// The standby's settings, and those of `topic.config.*`, that a primary's topic does not get.
pub(crate) fn withheld_settings(mirror: &Mirror, source: &Side, copy: &Side) -> Vec<String> {
    primary::desired(source, copy, &mirror.config.topic_configs).ignored
}

/// Whether the cluster accepts [`mirror::OVERRIDES`].
pub(crate) async fn is_upgraded(cluster: &Endpoint) -> Result<bool, ClientError> {
    let features = cluster.admin().features().await?;
    Ok(features.iter().any(|one| one.name == mirror::FEATURE && one.level >= 2))
}

/// Makes the target's topic a copy of the source's, without comparing their records. `more` joins that change.
pub(crate) async fn follow(
    mirror: &Mirror,
    name: &str,
    (source, copy): (&Side, &Side),
    role: Role,
    complete_ms: i64,
    more: Changes,
    is_upgraded: bool,
) -> Result<(), ClientError> {
    let planner = planner(mirror);
    let (desired, mark) = planner.settings(source, copy, role);
    // The settings by which the copy removes records arrive with the mark. The copier changes the others.
    let mut changes = BTreeMap::from_iter(desired.changes(copy));
    changes.retain(|key, _| match role {
        Role::Primary => key.as_str() != plan::DELETE_RETENTION,
        Role::Standby => mirror.config.topic_configs.contains_key(key),
    });
    changes.extend(planner.marks(source, complete_ms).map(|(key, value)| (key, Some(value))));
    if is_upgraded {
        changes.insert(mirror::OVERRIDES.to_owned(), Some(mark));
    }
    for key in [mirror::COMPACTED, mirror::ERROR, PROMOTED_END, REGISTRY_OWNER] {
        changes.extend(copy.own.contains_key(key).then(|| (key.to_owned(), None)));
    }
    changes.extend(more);
    let is_promoted = MirrorState::of(&copy.own) == Some(MirrorState::Promoted)
        && MirrorSource::of(&copy.own) == Some(planner.source_of(source));
    let promoted = is_promoted.then_some(name);
    let marks = [(name.to_owned(), Vec::from_iter(changes))];
    Box::pin(make_copies(&mirror.target.endpoint, TOPIC, promoted.as_slice(), &marks)).await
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
            census: None,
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
                    Box::pin(self.apply(&pair)).await;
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
        let overrides = &self.mirror.config.topic_configs;
        let cause =
            match mirror::CLEANUP_SETTINGS.into_iter().find(|key| overrides.contains_key(*key)) {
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
                let mirror = self.mirror;
                match self.census().await.map(|census| census.new_copy(mirror, name, source)) {
                    Ok(topic) => self.creations.push(topic),
                    Err(error) => self.fail(name, "create the copy", &error),
                }
            }
            Step::Claim { source, copy } => {
                if let Err(error) = Box::pin(self.claim(name, source, copy)).await {
                    self.fail(name, "check the target's topic of this name", &error);
                }
            }
            Step::Settle { source, copy } => {
                match Box::pin(self.settle(name, source, copy)).await {
                    Ok(()) => self.repeat_within(MIN_INTERVAL),
                    Err(error) => {
                        self.repeat_within(SHORT_INTERVAL);
                        self.fail(name, "make the target's empty topic the copy", &error);
                    }
                }
            }
            Step::TakeOver { source, copy } => match self.take_over(name, source, copy).await {
                Ok(()) => self.repeat_within(MIN_INTERVAL),
                Err(MirrorError::Client(error)) => self.fail(name, "take the topic over", &error),
                Err(MirrorError::Rejected(cause)) => {
                    let remedy = plan::failback_remedy(source, copy);
                    self.problems.push(plan::name_taken(name, &cause, remedy))
                }
            },
            Step::Copy { source, copy } => self.update(name, source, copy).await,
            Step::Stop { cause, remedy } => {
                self.stop(name, &MirrorStop::new(cause, remedy).encode()).await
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

    async fn census(&mut self) -> Result<&Census, ClientError> {
        let census = match self.census.take() {
            Some(census) => census,
            None => Box::pin(Census::read(self.mirror)).await,
        };
        self.census.insert(census).as_ref().map_err(ClientError::clone)
    }

    async fn claim(&mut self, name: &str, source: &Side, copy: &Side) -> Result<(), ClientError> {
        if unwritten::is_empty(self.mirror, name, copy).await?
            && !self.census().await?.is_finished()
        {
            unwritten::fence(self.mirror, name, source).await?;
            self.repeat_within(MIN_INTERVAL);
        } else {
            self.problems.push(plan::name_taken(name, "it has another origin", None));
        }
        Ok(())
    }

    async fn settle(
        &mut self,
        name: &str,
        source: Option<&Side>,
        copy: &Side,
    ) -> Result<(), ClientError> {
        let mirror = self.mirror;
        let census = self.census().await?;
        let planned = source.map(|source| census.new_copy(mirror, name, source));
        let replacement = unwritten::settle(mirror, name, copy, planned, census.nodes).await?;
        self.creations.extend(replacement);
        Ok(())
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
        let role = Role::of(source, copy);
        follow(self.mirror, name, (source, copy), role, complete_ms, Vec::new(), self.is_upgraded)
            .await?;
        tracing::info!(topic = name, "the mirror took over a topic of the target");
        Ok(())
    }

    async fn update(&mut self, name: &str, source: &Side, copy: &Side) {
        let admin = self.mirror.target.endpoint.admin();
        let assignment = planner(self.mirror).assignment(name, source, copy);
        let role = Role::of(source, copy);
        let (desired, mark) = planner(self.mirror).settings(source, copy, role);
        let complete_ms = self.progress.complete_ms(name);
        let now_ms = self.mirror.clock().now_ms();
        let mut changes = desired.changes(copy);
        let overrides = &self.mirror.config.topic_configs;
        changes.retain(|change| {
            matches!(change, (key, Some(_)) if overrides.contains_key(key))
                || !plan::is_deferred(change, &assignment, complete_ms, now_ms)
        });
        let mut changes = Vec::from_iter(changes.into_iter().map(|change| match change {
            (key, Some(value)) => ConfigChange::Set(key, value),
            (key, None) => ConfigChange::Unset(key),
        }));
        if self.is_upgraded && copy.own.get(mirror::OVERRIDES) != Some(&mark) {
            changes.push(ConfigChange::Set(mirror::OVERRIDES.to_owned(), mark));
        }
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
        // `status` and `promote` name what a primary does not get.
        if role == Role::Standby && !desired.ignored.is_empty() {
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
        let MirrorStop { cause, remedy } = MirrorStop::decode(error);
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
            let remedy = "stop the copier, or make it a copy again: run `odeon mirror failback`, or delete the \
                          topic's setting odeon.mirror.state";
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
