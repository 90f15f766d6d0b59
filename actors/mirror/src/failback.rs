//! The way back after a failover: returns the topics to the primary, and makes the standby follow again.
//!
//! No progress is stored. Each run derives what is left from the topics' states, which change in this order:
//!
//! | Step | Primary | Standby |
//! |---|---|---|
//! | fence, save, copy, move | a copy | writable |
//! | promote | a copy, then writable | held: a stopped copy, to which no application or copier writes |
//! | follow | writable | a copy |
//!
//! At most one cluster accepts writes to a topic from the first step on, so none is lost around the promotion.

use std::sync::Arc;
use std::time::Duration;

use odeon_model::mirror::MirrorProblem;

use self::execution::Execution;
use self::lease::Lease;
use self::survey::Survey;
use crate::comparison::Findings;
use crate::status::reports;
use crate::topics::is_upgraded;
use crate::{Mirror, MirrorConfig, MirrorError, Target, access};

mod execution;
mod hand_back;
mod keep;
mod lease;
mod plan;
mod readiness;
pub(crate) mod replace;
mod save;
mod states;
mod survey;
mod transactions;

/// A copier whose last report is older is taken to be stopped. It reports every five seconds.
const REPORT_AGE_MS: i64 = 12_000;

/// How a failback runs.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Whether to change anything (`--execute`).
    pub execute: bool,
    /// How long to wait for the applications to leave the standby (`--wait`). Default: no limit.
    pub wait: Option<Duration>,
    /// Whether to copy nothing back, and only make the standby follow (`--keep-primary`).
    pub keep_primary: bool,
}

/// The steps of a failback, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Compares the clusters.
    Check,
    /// Makes the primary's topics and groups read-only.
    Fence,
    /// Saves the records that only the primary has, and replaces their topics.
    Save,
    /// Copies the standby's new records.
    Copy,
    /// Waits for the applications to leave the standby.
    Move,
    /// Makes the standby read-only, and then the primary writable.
    Promote,
    /// Makes the standby follow. Applications can use the primary.
    Follow,
}

impl Step {
    /// All steps.
    pub const ALL: [Self; 7] =
        [Self::Check, Self::Fence, Self::Save, Self::Copy, Self::Move, Self::Promote, Self::Follow];

    /// The name in the command's output.
    pub fn name(self) -> &'static str {
        ["check", "fence", "save", "copy", "move", "promote", "follow"][self as usize]
    }
}

/// What a failback does with a topic.
#[derive(Debug, Clone, Default)]
pub struct TopicAction {
    /// The topic's name.
    pub name: String,
    /// `continue`, `replace`, `create`, `follow` or `keep`.
    pub action: &'static str,
    /// The offsets that are copied from the standby.
    pub copy_records: u64,
    /// An estimate of their size, if the standby reports sizes.
    pub copy_bytes: Option<u64>,
    /// The records that only the primary has.
    pub save_records: u64,
    /// Their size.
    pub save_bytes: u64,
    /// The primary's topic that gets them.
    pub saved_in: Option<String>,
    /// The plan's notes on its records.
    notes: Vec<String>,
}

/// What a failback did, or would do.
#[derive(Debug, Clone, Default)]
pub struct Failback {
    /// The topics, sorted by name.
    pub topics: Vec<TopicAction>,
    /// The groups that return to the primary.
    pub groups: Vec<String>,
    /// The primary's deny rules that are removed.
    pub denials: Vec<String>,
    /// What prevents it.
    pub obstacles: Vec<String>,
    /// The values of `--accept` for the obstacles that need only consent.
    pub accept: Vec<String>,
    /// The accepted problems, and differences that prevent nothing.
    pub notes: Vec<String>,
    /// Whether the primary is writable and the standby follows it.
    pub is_done: bool,
    /// How long neither cluster accepted writes in this run.
    pub sealed: Option<Duration>,
    /// Whether a copier from the primary to the standby has just reported.
    pub has_copier: bool,
    /// The properties that the ordinary copier had, and the given configuration lacks.
    pub properties: Vec<(String, String)>,
}

type Report<'a> = &'a (dyn Fn(Step, &str) + Sync);

/// Fails back, or without [`Options::execute`] only plans that. The source of `mirror` is the primary, and its target
/// is the standby. `report` receives the progress.
///
/// Not cancel safe: topics may stay read-only in both clusters until it is called again.
///
/// # Errors
/// The direction is wrong, another failback has taken over, or a cluster does not respond or rejects a request.
pub async fn failback(
    mirror: &Mirror,
    options: &Options,
    report: &(dyn Fn(Step, &str) + Sync),
) -> Result<Failback, MirrorError> {
    report(Step::Check, "comparing the clusters");
    let (mut forward, mut back) = (mirror.clone(), reversed(mirror).await?);
    Arc::make_mut(&mut back.config).take_over = true;
    Arc::make_mut(&mut back.config).is_failback = true;
    let survey = Box::pin(Survey::read(&back)).await?;
    let is_needed = options.keep_primary || survey.is_needed()?;
    let mut result = Failback::default();
    let copied = Box::pin(access::were_copied(&back)).await;
    if copied.as_ref().is_err_and(|error| !error.is_retriable()) {
        let mut findings = Findings::new(&forward.config);
        Box::pin(readiness::check_reports("standby", &forward, &mut findings)).await;
        if !findings.problems.is_empty() {
            return Ok(Failback { obstacles: lines(&findings.problems), ..result });
        }
    }
    let (acls, quotas) = copied?;
    for (key, is_missing) in [
        ("sync.acls", acls && !mirror.config.sync_acls),
        ("sync.quotas", quotas && !mirror.config.sync_quotas),
    ] {
        result.properties.extend(is_missing.then(|| (key.to_owned(), "true".to_owned())));
    }
    if mirror.config.topic_configs.is_empty() {
        // Without its own retention, the standby would lose the records that the primary has deleted.
        let cause = "the standby's topics have different topic.config.*; fail back with each mirror's properties";
        let given = states::topic_configs(&survey.topics)
            .ok_or_else(|| MirrorError::Rejected(cause.to_owned()))?;
        result.properties.extend(
            given.iter().map(|(key, value)| (format!("topic.config.{key}"), value.clone())),
        );
        Arc::make_mut(&mut forward.config).topic_configs = given;
    }
    for one in [&mut forward, &mut back] {
        let config = Arc::make_mut(&mut one.config);
        config.sync_acls |= acls;
        config.sync_quotas |= quotas;
    }
    let mut since_ms = 0;
    if is_needed {
        // An earlier report may be that of a copier which was stopped for the failback.
        since_ms = mirror.clock().now_ms();
        let mut denials = Vec::new();
        if options.keep_primary {
            Box::pin(keep::plan(&forward, &back, &survey, &mut result)).await?;
        } else {
            denials = Box::pin(plan::plan(&forward, &back, &survey, &mut result)).await?;
        }
        if !options.execute || !result.obstacles.is_empty() {
            return Ok(result);
        }
        let lease = Box::pin(Lease::take(&back)).await?;
        let execution = Execution { forward, back, lease: &lease, options, report };
        tokio::select! {
            biased;
            error = Box::pin(lease.lost()) => return Err(error),
            ended = Box::pin(execution.run(&denials, &mut result)) => ended?,
        }
    }
    result.is_done = result.obstacles.is_empty();
    for topic in mirror.source.cluster().await?.topics() {
        let name = &*topic.name;
        let is_listed = |one: &TopicAction| one.saved_in.as_deref() == Some(name);
        if name.starts_with(save::SAVED_PREFIX) && !result.topics.iter().any(is_listed) {
            result.notes.push(format!("'{name}' has records that an earlier run has saved"));
        }
    }
    result.notes.sort();
    result.notes.dedup();
    since_ms = since_ms.max(mirror.clock().now_ms() - REPORT_AGE_MS);
    result.has_copier = reports(&mirror.target)
        .await?
        .iter()
        .any(|one| one.source_cluster_id == mirror.source.id && one.time_ms >= since_ms);
    Ok(result)
}

/// Returns the mirror in the other direction, without the properties that describe this one's target.
///
/// # Errors
/// The source does not support mirroring.
pub async fn reversed(mirror: &Mirror) -> Result<Mirror, MirrorError> {
    if !is_upgraded(&mirror.source).await? {
        let cause = "the primary lacks odeon.mirror.version=2: a failback needs Odeon 0.1.3 or later, with the feature \
                     levels of `odeon cluster upgrade`; the way back to Kafka needs MirrorMaker 2";
        return Err(MirrorError::Rejected(cause.to_owned()));
    }
    let mut config = MirrorConfig::clone(&mirror.config);
    config.topic_configs.clear();
    config.replication_factor = None;
    config.requires_position_topics = false;
    let target = Target::new(mirror.source.client.clone()).await?;
    Ok(Mirror { source: mirror.target.endpoint.clone(), target, config: Arc::new(config) })
}

/// Whether the target of `mirror` is beyond doubt the primary, as in a file that was written for the way back.
///
/// # Errors
/// A cluster does not respond, or rejects a request.
pub async fn is_reversed(mirror: &Mirror) -> Result<bool, MirrorError> {
    Ok(states::has_these_roles(&Box::pin(Survey::read(mirror)).await?.topics))
}

fn lines(problems: &[MirrorProblem]) -> Vec<String> {
    let line = |MirrorProblem { topic, cause, remedy, .. }: &MirrorProblem| match topic {
        Some(topic) if !cause.contains(topic) => format!("topic '{topic}': {cause}; {remedy}"),
        _ => format!("{cause}; {remedy}"),
    };
    problems.iter().map(line).collect()
}
