//! Finds stalled mirrors from the settings of topics and groups and the copiers' reports, without the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_model::ErrorCode;
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{
    ERROR, MirrorProblem, MirrorReport, MirrorSource, MirrorState, MirrorStop, REPORT_TOPIC,
    SOURCE, STATE,
};

use super::problems::{list, problem};
use super::{HealthProblem, ProblemKind, is_unauthorized};
use crate::{Admin, ClientError, Cluster};

/// How old a report, or a problem in it, may be.
const MAX_AGE_MS: i64 = 60_000;
/// How many lines of one sort are shown. One more line counts the others.
const MAX_LINES: usize = 5;
const MAX_TEXT_CHARS: usize = 1_000;

impl Admin {
    /// Sends no request to a cluster without the topic of the reports.
    pub(super) async fn mirror_problems(
        &self,
        cluster: &Cluster,
        limit: Duration,
        skipped: &mut Vec<ClientError>,
    ) -> Vec<HealthProblem> {
        // A partition without a leader is a problem of its own.
        let topic = cluster.topic(REPORT_TOPIC);
        if !topic.is_some_and(|topic| topic.partitions.iter().all(|one| one.leader.is_some())) {
            return Vec::new();
        }
        let what = || "the state of mirrored topics".to_owned();
        let lines = self.within(limit, what, self.mirror_lines(cluster, limit, skipped));
        let lines = match Box::pin(lines).await {
            Ok(lines) => lines,
            Err(error) if is_unauthorized(&error) => {
                skipped.push(error);
                Vec::new()
            }
            Err(error) => vec![format!(
                "The state of mirroring is unknown: {error}. Check the nodes that have the topic {REPORT_TOPIC}."
            )],
        };
        let stalled = |line| problem(ProblemKind::MirrorStalled, line, Vec::new());
        lines.into_iter().map(stalled).collect()
    }

    async fn mirror_lines(
        &self,
        cluster: &Cluster,
        limit: Duration,
        skipped: &mut Vec<ClientError>,
    ) -> Result<Vec<String>, ClientError> {
        let topics = cluster.topics();
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        let (mut settings, mut denied) = (BTreeMap::new(), None);
        for (topic, result) in self.mirror_settings(&names).await? {
            match result {
                Ok(found) => drop(settings.insert(topic, found)),
                Err(error) if is_unauthorized(&error) => denied = Some(error),
                // The topic may have been deleted since it was listed.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                Err(error) => return Err(error),
            }
        }
        skipped.extend(denied);
        let reports = self.mirror_reports(limit).await?;
        let now_ms = self.client.clock().now_ms();
        let mut lines = lines(&settings, &reports, now_ms);
        // There can be many groups, and they matter only if a copier is gone.
        if reports.is_empty() || !reports.iter().all(|one| is_recent(one, now_ms)) {
            match self.configured_groups(&[STATE, SOURCE]).await {
                Err(error) if is_unauthorized(&error) => skipped.push(error),
                groups => lines.extend(waiting_groups(&groups?, &reports, now_ms)),
            }
        }
        Ok(lines)
    }
}

/// The topics of one source cluster that applications cannot write to.
#[derive(Default)]
struct Copies<'a> {
    /// Without the stopped ones.
    copying: Vec<&'a str>,
    sealed: Vec<&'a str>,
}

fn lines(
    topics: &BTreeMap<String, ConfigMap>,
    reports: &[MirrorReport],
    now_ms: i64,
) -> Vec<String> {
    let mut by_source: BTreeMap<String, Copies<'_>> = BTreeMap::new();
    let (mut stopped, mut stop_lines) = (BTreeSet::new(), Vec::new());
    for (topic, settings) in topics {
        let state = MirrorState::of(settings).filter(|state| state.is_read_only());
        let Some((state, source)) = state.zip(MirrorSource::of(settings)) else {
            continue;
        };
        let copies = by_source.entry(source.cluster_id).or_default();
        if state == MirrorState::Sealed {
            copies.sealed.push(topic);
        } else if let Some(error) = settings.get(ERROR) {
            stopped.insert(topic);
            let MirrorStop { cause, remedy } = MirrorStop::decode(error);
            stop_lines.push(format!(
                "The mirror has stopped copying the topic {topic}: {}. Remedy: {}.",
                clause(cause),
                clause(remedy)
            ));
        } else {
            copies.copying.push(topic);
        }
    }
    let mut lines = limited(stop_lines, "stopped topics");
    for (source, copies) in &by_source {
        lines.extend(copies.without_copier(source, reports, now_ms));
    }
    let mut reported = Vec::new();
    for report in reports.iter().filter(|one| is_recent(one, now_ms)) {
        let lasts = |one: &&MirrorProblem| report.time_ms.saturating_sub(one.since_ms) > MAX_AGE_MS;
        let held = report.round_held_by.iter().filter(lasts);
        reported.extend(held.map(|one| line("Group offsets are not being mirrored", one)));
        let is_stopped = |one: &MirrorProblem| one.topic.iter().any(|name| stopped.contains(name));
        let problems = report.problems.iter().filter(lasts);
        let problems = problems.filter(|one| !is_stopped(one));
        reported.extend(problems.map(|one| line("The mirror has a problem", one)));
    }
    lines.extend(limited(reported, "problems"));
    lines
}

/// Names the groups whose members cannot join, and whose source has no running copier.
fn waiting_groups(
    groups: &BTreeMap<String, ConfigMap>,
    reports: &[MirrorReport],
    now_ms: i64,
) -> Option<String> {
    let recent = reports.iter().filter(|one| is_recent(one, now_ms));
    let sources: BTreeSet<_> = recent.map(|one| &one.source_cluster_id).collect();
    let waiting = groups.iter().filter(|(_, settings)| {
        MirrorState::of(settings).is_some_and(MirrorState::is_read_only)
            && !settings.get(SOURCE).is_some_and(|id| sources.contains(id))
    });
    let waiting = Vec::from_iter(waiting.map(|(id, _)| clause(id)));
    (!waiting.is_empty()).then(|| {
        format!(
            "These mirrored groups have no running copier, and their members cannot join: {}. Start `odeon mirror \
             run`, or end the mirror with `odeon mirror promote` or `failover`.",
            list(&waiting)
        )
    })
}

fn is_recent(report: &MirrorReport, now_ms: i64) -> bool {
    now_ms.saturating_sub(report.time_ms) <= MAX_AGE_MS
}

impl Copies<'_> {
    /// A running copier itself reports topics that stay sealed.
    fn without_copier(&self, source: &str, reports: &[MirrorReport], now_ms: i64) -> Vec<String> {
        let reports = reports.iter().filter(|one| one.source_cluster_id == source);
        let (recent, old): (Vec<_>, Vec<_>) = reports.partition(|one| is_recent(one, now_ms));
        let covered = recent.iter().map(|one| one.topics);
        let covered = covered.fold(0, u64::saturating_add);
        let mut lines = Vec::new();
        if recent.is_empty() && !self.copying.is_empty() {
            lines.push(format!(
                "No copier of the cluster {source} has reported for a minute, so these topics fall behind: {}. Start \
                 `odeon mirror run`, or end the mirror with `odeon mirror promote` or `failover`. Until then, \
                 retention and compaction free none of their disk space.",
                list(&self.copying)
            ));
        } else if !old.is_empty() && covered < self.copying.len() as u64 {
            lines.push(format!(
                "A copier of the cluster {source} has not reported for a minute, and the others copy only {covered} of \
                 {} topics. Start it with `odeon mirror run`, or promote or delete the topics that it copied. \
                 Until then, retention and compaction free none of their disk space.",
                self.copying.len()
            ));
        }
        if recent.is_empty() && !self.sealed.is_empty() {
            lines.push(format!(
                "These topics are sealed, so they are not copied and applications cannot write to them: {}. Unless \
                 `odeon mirror promote` or `failover` is still running, run it again.",
                list(&self.sealed)
            ));
        }
        lines
    }
}

fn line(symptom: &str, problem: &MirrorProblem) -> String {
    let topic = problem.topic.as_deref();
    let topic = topic.map_or_else(String::new, |name| format!(" (topic {})", clause(name)));
    format!("{symptom}{topic}: {}. {}.", clause(&problem.cause), clause(&problem.remedy))
}

/// Shortens a text, and removes its final period.
fn clause(text: &str) -> String {
    let text = text.trim_end_matches('.');
    text.chars().take(MAX_TEXT_CHARS).collect()
}

fn limited(mut lines: Vec<String>, what: &str) -> Vec<String> {
    if lines.len() > MAX_LINES {
        lines.truncate(MAX_LINES);
        lines.push(format!("The mirror has more {what}; `odeon mirror status` lists them."));
    }
    lines
}

#[cfg(test)]
mod tests {
    use odeon_model::TopicId;

    use super::*;

    const NOW_MS: i64 = 1_000_000;

    fn topic(name: &str, state: &str, error: Option<&str>) -> (String, ConfigMap) {
        let mut settings = ConfigMap::from([
            (STATE.to_owned(), state.to_owned()),
            (SOURCE.to_owned(), format!("a/{}", TopicId::ONE)),
        ]);
        settings.extend(error.map(|error| (ERROR.to_owned(), error.to_owned())));
        (name.to_owned(), settings)
    }

    fn report(source: &str, age_ms: i64, topics: u64) -> MirrorReport {
        MirrorReport {
            time_ms: NOW_MS - age_ms,
            source_cluster_id: source.to_owned(),
            topics,
            ..MirrorReport::default()
        }
    }

    fn denied(topic: &str, age_ms: i64) -> MirrorProblem {
        MirrorProblem {
            topic: Some(topic.to_owned()),
            cause: "denied".to_owned(),
            remedy: "Grant Read.".to_owned(),
            since_ms: NOW_MS - age_ms,
        }
    }

    #[test]
    fn copying_and_sealed_topics_need_a_recent_report_of_their_source() {
        let topics = [topic("t", "copying", None), topic("u", "sealed", None)].into();
        assert!(lines(&topics, &[report("a", 60_000, 1)], NOW_MS).is_empty());
        for reports in [vec![], vec![report("a", 60_001, 1), report("b", 0, 1)]] {
            let lines = lines(&topics, &reports, NOW_MS);
            assert_eq!(lines.len(), 2);
            assert!(lines[0].contains("fall behind: t. Start"), "{lines:?}");
            assert!(lines[1].contains("write to them: u."), "{lines:?}");
        }
    }

    #[test]
    fn a_running_copier_does_not_hide_a_dead_one_of_the_same_source() {
        let topics = [topic("t", "copying", None), topic("u", "copying", None)].into();
        let old = report("a", 100_000, 1);
        let found = lines(&topics, &[report("a", 0, 1), old.clone()], NOW_MS);
        assert!(found[0].contains("only 1 of 2 topics"), "{found:?}");
        assert!(lines(&topics, &[report("a", 0, 2), old], NOW_MS).is_empty());
    }

    #[test]
    fn a_group_that_is_not_promoted_needs_a_recent_report_of_its_source() {
        let groups = ["copying", "promoted", "sealed"].map(|state| {
            let settings = [(STATE.into(), state.into()), (SOURCE.into(), "a".into())];
            (state.to_owned(), ConfigMap::from(settings))
        });
        let check =
            |source| waiting_groups(&groups.clone().into(), &[report(source, 0, 0)], NOW_MS);
        assert_eq!(check("a"), None);
        assert!(check("b").unwrap().contains("join: copying, sealed. Start"));
    }

    #[test]
    fn a_finished_migration_is_healthy() {
        let topics = [topic("t", "promoted", Some("diverged"))].into();
        let old = MirrorReport { problems: vec![denied("t", 900_000)], ..report("a", 100_000, 1) };
        assert!(lines(&topics, &[old], NOW_MS).is_empty());
    }

    #[test]
    fn a_stopped_topic_is_reported_once_and_other_problems_after_a_minute() {
        let topics = [topic("t", "copying", Some("diverged."))].into();
        let report = MirrorReport {
            round_held_by: Some(denied("held", 60_001)),
            problems: vec![denied("t", 90_000), denied("new", 60_000), denied("old", 60_001)],
            ..report("a", 0, 0)
        };
        let lines = lines(&topics, &[report], NOW_MS);
        assert!(lines[0].contains("the topic t: diverged. Remedy: unset"));
        let expected = [
            "Group offsets are not being mirrored (topic held): denied. Grant Read.",
            "The mirror has a problem (topic old): denied. Grant Read.",
        ];
        assert_eq!(lines[1..], expected);
    }

    #[test]
    fn many_stopped_topics_with_long_errors_make_few_short_lines() {
        let error = "é".repeat(30_000);
        let topics = (0..500).map(|index| topic(&index.to_string(), "copying", Some(&error)));
        let lines = lines(&topics.collect(), &[], NOW_MS);
        assert_eq!(lines.len(), MAX_LINES + 1);
        assert!(lines.iter().all(|line| line.chars().count() < 1_300));
    }
}
