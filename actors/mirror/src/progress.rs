//! What the actors of one mirror have achieved and what hinders them, from which the report is made.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::ClientError;
use odeon_kernel::{SharedClock, clock, locks, watch};
use odeon_model::mirror::{MirrorProblem, MirrorReport};
use odeon_model::{ErrorCode, Offset, TopicPartition};

use crate::{Mirror, problem};

const MAX_ENTRIES: usize = MirrorReport::MAX_PROBLEMS;
const MAX_CAUSE_BYTES: usize = 600;
/// How many new problems one update logs.
const MAX_LOGGED: usize = 10;
const LOG_HOLD_AFTER_MS: i64 = 15_000;
/// The period over which the rate is averaged.
const RATE_PERIOD: Duration = Duration::from_secs(5);

/// The actor that has a problem. The report lists them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Area {
    Reporter,
    Topics,
    Compaction,
    Copier,
    Positions,
    LogStarts,
    Access,
}

/// The state of the copier's partitions.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) partitions: u64,
    pub(crate) lag: u64,
    pub(crate) remaining_bytes: Option<u64>,
    /// Since the previous summary.
    pub(crate) copied_bytes: u64,
    /// The topics that have not caught up since the copier started.
    pub(crate) first_copy: Vec<Arc<str>>,
    /// The topics of which an earlier copier has copied records, or may have.
    pub(crate) resumed: BTreeSet<Arc<str>>,
    /// The topics in which it has found Connect's offsets.
    pub(crate) position_topics: BTreeSet<String>,
    /// For each topic, the time up to which its copy is complete.
    pub(crate) complete_ms: BTreeMap<Arc<str>, i64>,
    pub(crate) problems: Vec<MirrorProblem>,
}

/// A shared handle.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    clock: SharedClock,
    state: Arc<Mutex<State>>,
    is_comparison_due: Arc<watch::Sender<bool>>,
}

#[derive(Debug, Default)]
struct State {
    /// Without its problems.
    report: MirrorReport,
    problems: BTreeMap<Area, Vec<MirrorProblem>>,
    complete_ms: BTreeMap<Arc<str>, i64>,
    stopped_topics: usize,
    /// The configured position topics, and those that the copier has found.
    position_topics: [BTreeSet<String>; 2],
    first_copies: FirstCopies,
    /// When the last logged hold of a round began.
    logged_hold_ms: Option<i64>,
    /// Whether the skipped offsets of a stored report are included.
    has_merged: bool,
    /// When each recent summary came, and the bytes that were copied until then.
    samples: Vec<(Duration, u64)>,
}

/// Tells a first copy from the lag that a restarted copier finds.
#[derive(Debug, Default)]
struct FirstCopies {
    /// [`Summary::first_copy`], once there is a summary.
    behind: Option<Vec<Arc<str>>>,
    resumed: BTreeSet<Arc<str>>,
    /// The unfinished topics of the stored report, if it lists them all.
    inherited: Option<Vec<String>>,
}

impl FirstCopies {
    fn unfinished(&self) -> Vec<String> {
        let Some(behind) = &self.behind else {
            return self.inherited.clone().unwrap_or_default();
        };
        let mut names = Vec::from_iter(behind.iter().map(ToString::to_string));
        if let Some(inherited) = &self.inherited {
            names.retain(|name| inherited.contains(name) || !self.resumed.contains(name.as_str()));
        }
        names
    }
}

impl Progress {
    pub(crate) fn new(mirror: &Mirror) -> Self {
        let report = MirrorReport {
            started_ms: mirror.clock().now_ms(),
            source_cluster_id: mirror.source.id.clone(),
            selection: mirror.config.selection(),
            ..MirrorReport::default()
        };
        let position_topics = [mirror.config.position_topics.clone(), BTreeSet::new()];
        Self {
            clock: Arc::clone(mirror.clock()),
            state: Arc::new(Mutex::new(State { report, position_topics, ..State::default() })),
            is_comparison_due: Arc::new(watch::Sender::new(false)),
        }
    }

    pub(crate) fn report(&self) -> MirrorReport {
        let state = locks::lock(&self.state);
        let problems = state.problems.values().flatten();
        let first_copy = state.first_copies.unfinished();
        MirrorReport {
            first_copy_count: first_copy.len() as u64,
            first_copy: first_copy.into_iter().take(MAX_ENTRIES).collect(),
            time_ms: self.clock.now_ms(),
            problem_count: problems.clone().count() as u64,
            problems: problems.take(MAX_ENTRIES).cloned().collect(),
            ..state.report.clone()
        }
    }

    pub(crate) fn has_problems(&self, area: Area) -> bool {
        locks::lock(&self.state).problems.get(&area).is_some_and(|all| !all.is_empty())
    }

    /// The topics that are copied only as far as a round of positions requests.
    pub(crate) fn position_topics(&self) -> BTreeSet<String> {
        locks::lock(&self.state).position_topics.iter().flatten().cloned().collect()
    }

    /// Replaces an actor's problems, and logs the new ones.
    pub(crate) fn set_problems(&self, area: Area, mut problems: Vec<MirrorProblem>) {
        let mut state = locks::lock(&self.state);
        let current = state.problems.entry(area).or_default();
        for new in self.date(&mut problems, current) {
            tracing::warn!(
                topic = new.topic,
                cause = new.cause,
                remedy = new.remedy,
                "the mirror has a problem"
            );
        }
        *current = problems;
    }

    /// Gives each entry the time of the earlier one with its topic and remedy, or else the current time. Returns the
    /// first new entries.
    fn date(&self, entries: &mut [MirrorProblem], earlier: &[MirrorProblem]) -> Vec<MirrorProblem> {
        let earlier: BTreeMap<_, _> =
            earlier.iter().map(|one| ((one.topic.clone(), &*one.remedy), one.since_ms)).collect();
        let mut new = Vec::new();
        for entry in entries {
            let since_ms = earlier.get(&(entry.topic.clone(), &*entry.remedy)).copied();
            entry.since_ms = since_ms.unwrap_or_else(|| self.clock.now_ms());
            entry.cause.truncate(entry.cause.floor_char_boundary(MAX_CAUSE_BYTES));
            if since_ms.is_none() && new.len() < MAX_LOGGED {
                new.push(entry.clone());
            }
        }
        new
    }

    /// Notes what holds the current round of positions back, and logs it once if it lasts.
    pub(crate) fn hold_round(&self, mut cause: Option<MirrorProblem>) {
        let state = &mut *locks::lock(&self.state);
        self.date(cause.as_mut_slice(), state.report.round_held_by.as_slice());
        if let Some(held) = &cause
            && self.clock.now_ms() - held.since_ms >= LOG_HOLD_AFTER_MS
            && state.logged_hold_ms.replace(held.since_ms) != Some(held.since_ms)
        {
            tracing::warn!(
                cause = held.cause,
                remedy = held.remedy,
                "the mirror is not copying positions"
            );
        }
        state.report.round_held_by = cause;
    }

    pub(crate) fn finish_round(&self, began_ms: i64, groups: usize) {
        let report = &mut locks::lock(&self.state).report;
        report.last_round_ms = Some(began_ms);
        report.round_held_by = None;
        report.groups = groups as u64;
    }

    pub(crate) fn summarize(&self, summary: Summary) {
        self.set_problems(Area::Copier, summary.problems);
        let (state, now) = (&mut *locks::lock(&self.state), self.clock.monotonic());
        let report = &mut state.report;
        report.topics = summary.complete_ms.len() as u64;
        report.partitions = summary.partitions;
        report.lag = summary.lag;
        report.remaining_bytes = summary.remaining_bytes;
        report.copied_bytes += summary.copied_bytes;
        state.first_copies.behind = Some(summary.first_copy);
        state.first_copies.resumed = summary.resumed;
        for topic in summary.position_topics.difference(&state.position_topics[1]) {
            tracing::info!(%topic, "the topic has Connect's offsets, so the mirror copies it after the other topics");
        }
        state.position_topics[1] = summary.position_topics;
        if let Some((then, bytes)) = state.samples.first().filter(|(then, _)| *then < now) {
            let rate = (report.copied_bytes - bytes) as f64 / (now - *then).as_secs_f64();
            report.bytes_per_second = rate as u64;
        }
        state.samples.retain(|(then, _)| *then + RATE_PERIOD > now);
        state.samples.push((now, report.copied_bytes));
        state.complete_ms = summary.complete_ms;
    }

    /// The time up to which the copier knows a topic's copy to be complete.
    pub(crate) fn complete_ms(&self, topic: &str) -> Option<i64> {
        locks::lock(&self.state).complete_ms.get(topic).copied()
    }

    /// Notes offsets that the source deleted before they were copied.
    pub(crate) fn skip(&self, partition: &TopicPartition, offsets: &Range<Offset>) {
        let (first, last) = (offsets.start, offsets.end - 1);
        tracing::warn!(%partition, first, last, "the source deleted records before the mirror copied them");
        let cause = format!(
            "the source deleted offsets {first} to {last} of partition {} before they were copied",
            partition.partition
        );
        let remedy = "unless an application purges this topic, raise its retention at the source";
        let mut entry = problem(Some(&partition.topic), cause, remedy);
        entry.since_ms = self.clock.now_ms();
        let report = &mut locks::lock(&self.state).report;
        report.skipped_offsets += offsets.end.abs_diff(first);
        report.skipped.retain(|other| other.topic != entry.topic);
        report.skipped.insert(0, entry);
        report.skipped.truncate(MAX_ENTRIES);
    }

    /// Keeps the skipped offsets of a stored report, and its first copies if it is a predecessor's.
    pub(crate) fn keep_skipped(&self, stored: MirrorReport) {
        let state = &mut *locks::lock(&self.state);
        let is_first = !std::mem::replace(&mut state.has_merged, true);
        let is_predecessor = is_first && stored.time_ms < state.report.started_ms;
        if is_predecessor && stored.first_copy_count == stored.first_copy.len() as u64 {
            state.first_copies.inherited = Some(stored.first_copy.clone());
        }
        merge_skipped(&mut state.report, stored, is_predecessor);
    }

    /// Notes the result of a comparison of the topics.
    pub(crate) fn set_topics(&self, stopped: usize, mut ignored_settings: Vec<MirrorProblem>) {
        let mut state = locks::lock(&self.state);
        ignored_settings.truncate(MAX_ENTRIES);
        for new in self.date(&mut ignored_settings, &state.report.ignored_settings) {
            tracing::warn!(
                topic = new.topic,
                settings = new.cause,
                "a copy does not honour some settings"
            );
        }
        state.report.ignored_settings = ignored_settings;
        state.stopped_topics = stopped;
    }

    pub(crate) fn stopped_topics(&self) -> usize {
        locks::lock(&self.state).stopped_topics
    }

    /// Brings the next comparison of the topics forward.
    pub(crate) fn compare_topics(&self) {
        self.is_comparison_due.send_replace(true);
    }

    /// Waits for [`Progress::compare_topics`], at most for `limit`.
    pub(crate) async fn comparison_due(&self, limit: Duration) {
        let mut is_due = self.is_comparison_due.subscribe();
        let due = async { is_due.wait_for(|is_due| *is_due).await.is_ok() };
        let _ = clock::timeout(&*self.clock, limit, due).await;
        self.is_comparison_due.send_replace(false);
    }
}

fn merge_skipped(report: &mut MirrorReport, stored: MirrorReport, is_predecessor: bool) {
    let own = if is_predecessor { report.skipped_offsets } else { 0 };
    report.skipped_offsets = report.skipped_offsets.max(stored.skipped_offsets.saturating_add(own));
    report.skipped.extend(stored.skipped);
    report.skipped.sort_by_key(|entry| Reverse(entry.since_ms));
    let mut topics = BTreeSet::new();
    report.skipped.retain(|entry| topics.insert(entry.topic.clone()));
    report.skipped.truncate(MAX_ENTRIES);
}

/// Describes a failed request that is retried.
pub(crate) fn request_problem(
    topic: Option<&str>,
    action: &str,
    error: &ClientError,
) -> MirrorProblem {
    use ErrorCode::{ClusterAuthorizationFailed, InconsistentClusterId, TopicAuthorizationFailed};
    let remedy = match error.code() {
        Some(TopicAuthorizationFailed | ClusterAuthorizationFailed) => {
            "grant the copier Read and DescribeConfigs at the source, and all operations at the target"
        }
        Some(InconsistentClusterId) => {
            "make the address lead to the original cluster, or restart the copier if that was recovered or rebuilt"
        }
        Some(ErrorCode::KafkaStorageError) => {
            "free space on that disk, or replace it if it has failed; the copier keeps retrying"
        }
        Some(ErrorCode::InvalidReplicationFactor) => {
            "start or add nodes at the target, or lower the mirror's replication.factor"
        }
        Some(_) if !error.is_retriable() => {
            "remove the cause, or exclude the topic; the copier keeps retrying"
        }
        _ => "check both clusters and the network; the copier keeps retrying",
    };
    problem(topic, format!("cannot {action}: {error}"), remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(skipped_offsets: u64, entries: &[(&str, i64)]) -> MirrorReport {
        let entries = entries.iter().map(|(topic, since_ms)| MirrorProblem {
            since_ms: *since_ms,
            ..problem(Some(topic), "", "")
        });
        MirrorReport { skipped_offsets, skipped: entries.collect(), ..MirrorReport::default() }
    }

    #[test]
    fn lag_after_a_restart_is_no_first_copy() {
        let mut copies =
            FirstCopies { inherited: Some(vec!["partial".to_owned()]), ..FirstCopies::default() };
        assert_eq!(copies.unfinished(), ["partial"]);
        copies.behind = Some(vec!["new".into(), "old".into(), "partial".into()]);
        copies.resumed = BTreeSet::from(["old".into(), "partial".into()]);
        assert_eq!(copies.unfinished(), ["new", "partial"]);
    }

    #[test]
    fn a_stored_report_is_read_also_with_unknown_fields() {
        let stored = r#"{"skipped_offsets":5,"later":1,"skipped":[{"topic":"a","cause":"","remedy":"","since_ms":9}]}"#;
        let read: MirrorReport = serde_json::from_str(stored).unwrap();
        assert_eq!(read, report(5, &[("a", 9)]));
    }

    #[test]
    fn skipped_offsets_survive_a_restart_and_are_not_counted_twice() {
        let mut own = report(5, &[("a", 9)]);
        merge_skipped(&mut own, report(20, &[("b", 2), ("a", 1)]), true);
        let expected = report(25, &[("a", 9), ("b", 2)]);
        assert_eq!(own, expected);
        merge_skipped(&mut own, expected.clone(), false);
        assert_eq!(own, expected);
    }
}
