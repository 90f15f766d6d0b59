//! The state of the mirrors into a target, and what needs attention. The source only adds to it.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::ClientError;
use odeon_model::mirror::{MirrorProblem, MirrorReport, MirrorState, MirrorStop};

use crate::comparison::Comparison;
use crate::positions::group_copy::Owner;
use crate::positions::groups::Groups;
use crate::promote::Part;
use crate::topics::outdated_settings;
use crate::{Mirror, MirrorConfig, MirrorError, MirroredTopic, Target, problem};

pub use crate::comparison::Missing;
pub use crate::comparison::parse_accepted;

/// The age at which a report counts as absent, and a round of positions as stalled. Health uses the same.
const MAX_AGE_MS: i64 = 60_000;

/// A group of the target that is or was a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirroredGroup {
    /// The group id.
    pub id: String,
    /// Who may write to it.
    pub state: MirrorState,
    /// The id of the source cluster.
    pub source: String,
}

/// The selected topics and groups of a target.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// The topics, sorted by name.
    pub topics: Vec<MirroredTopic>,
    /// The groups, sorted by id.
    pub groups: Vec<MirroredGroup>,
    /// The reports of the last minute.
    pub copiers: Vec<MirrorReport>,
    /// What needs attention.
    pub problems: Vec<MirrorProblem>,
    /// The offsets that each copy lacks, if the source was read.
    pub lags: Option<BTreeMap<String, u64>>,
    /// The ACLs, quotas and users that the target lacks.
    pub missing: Missing,
    /// The accepted problems, and differences that are not problems.
    pub notes: Vec<String>,
    /// Whether all copies follow another cluster than the given source.
    pub follows_another: bool,
}

impl Target {
    /// The cluster's id.
    pub fn id(&self) -> &str {
        &self.endpoint.id
    }
}

impl Status {
    /// Reads the target alone. With `source_id`, it leaves out the mirrors from other clusters.
    ///
    /// # Errors
    /// The target does not respond, or rejects a request.
    pub async fn of_target(
        target: &Target,
        config: &MirrorConfig,
        source_id: Option<&str>,
    ) -> Result<Self, MirrorError> {
        let is_wanted = |id: &str| source_id.is_none_or(|wanted| wanted == id);
        let mut status = Self {
            topics: target.topics(config).await?,
            groups: target.groups(config).await?,
            copiers: reports(target).await?,
            ..Self::default()
        };
        let now_ms = target.endpoint.clock().now_ms();
        let is_copy =
            |one: &&MirroredTopic| one.state.is_read_only() && config.selects_topic(&one.name);
        let followed = status.topics.iter().find(is_copy).map(|one| one.source.cluster_id.clone());
        status.topics.retain(|topic| {
            is_wanted(&topic.source.cluster_id) && config.selects_topic(&topic.name)
        });
        status.groups.retain(|group| is_wanted(&group.source));
        status.copiers.retain(|one| {
            is_wanted(&one.source_cluster_id) && now_ms.saturating_sub(one.time_ms) <= MAX_AGE_MS
        });
        status.problems = status.find_problems(config, now_ms);
        if let Some((found, followed)) = source_id.zip(followed)
            && status.topics.is_empty()
        {
            if status.copiers.is_empty() {
                status.problems.clear();
            }
            let cause = format!(
                "the source's address leads to cluster {found}, but the target's copies follow cluster {followed}"
            );
            let remedy = "correct the address, or run `odeon mirror failover` if their source is lost; only a second \
                          source needs a copier of its own";
            status.problems.insert(0, problem(None, cause, remedy));
            status.follows_another = true;
        }
        Ok(status)
    }

    /// Reads the target, and compares it with the source. A source that does not respond is a problem.
    ///
    /// # Errors
    /// The target does not respond, or rejects a request.
    pub async fn of_mirror(mirror: &Mirror) -> Result<Self, MirrorError> {
        let mut status =
            Self::of_target(&mirror.target, &mirror.config, Some(&mirror.source.id)).await?;
        if !status.follows_another
            && let Err(error) = Box::pin(status.compare(mirror)).await
        {
            status.add_source_failure(&error);
        }
        Ok(status)
    }

    /// Adds the problem that the clusters could not be compared.
    pub fn add_source_failure(&mut self, error: &dyn std::fmt::Display) {
        let remedy =
            "check both clusters and the mirror's rights, and fail over only if the source is lost";
        self.problems.push(problem(None, format!("cannot compare the clusters: {error}"), remedy));
    }

    /// The offsets that all copies lack, from the source or else from the copiers.
    pub fn lag(&self) -> Option<u64> {
        let copiers = self.copiers.iter().filter(|one| !one.source_cluster_id.is_empty());
        let reported = copiers.map(|one| one.lag).reduce(u64::saturating_add);
        let measured =
            self.lags.as_ref().map(|lags| lags.values().copied().fold(0, u64::saturating_add));
        measured.or(reported)
    }

    fn find_problems(&self, config: &MirrorConfig, now_ms: i64) -> Vec<MirrorProblem> {
        let mut problems = Vec::new();
        let mut unattended =
            Vec::from_iter(self.topics.iter().filter(|topic| topic.state.is_read_only()));
        let stopped = BTreeSet::from_iter(
            unattended.iter().filter(|one| one.error.is_some()).map(|one| &one.name),
        );
        for topic in &unattended {
            if let Some(MirrorStop { cause, remedy }) =
                topic.error.as_deref().map(MirrorStop::decode)
            {
                let cause = format!("topic '{}' is stopped: {cause}", topic.name);
                problems.push(problem(Some(&topic.name), cause, remedy));
            }
        }
        let topics = self.topics.iter().map(|topic| ("topic", &topic.name, topic.state));
        let groups = self.groups.iter().map(|group| ("group", &group.id, group.state));
        if let Some((kind, name, _)) =
            topics.chain(groups).find(|(_, _, state)| *state == MirrorState::Sealed)
        {
            let remedy =
                "unless `odeon mirror promote` or `failover` is still running, run it again";
            problems.push(problem(
                None,
                format!("{kind} '{name}' is sealed, so nothing writes to it"),
                remedy,
            ));
        }
        let is_copying = !unattended.is_empty();
        for report in &self.copiers {
            let is_covered = covers(report);
            unattended.retain(|topic| !is_covered(topic));
            let is_relevant = |name: &String| config.selects_topic(name) && !stopped.contains(name);
            problems.extend(
                report
                    .problems
                    .iter()
                    .filter(|one| one.topic.as_ref().is_none_or(is_relevant))
                    .cloned(),
            );
            let round_age_ms =
                now_ms.saturating_sub(report.last_round_ms.unwrap_or(report.started_ms));
            if let Some(held) = &report.round_held_by
                && is_copying
                && round_age_ms > MAX_AGE_MS
                && (report.first_copy_count == 0 || report.last_round_ms.is_some())
            {
                let cause = format!(
                    "no positions were copied for {} s: {}",
                    round_age_ms / 1000,
                    held.cause
                );
                problems.push(MirrorProblem { cause, ..held.clone() });
            }
        }
        if let Some(topic) = unattended.first() {
            let (count, name) = (unattended.len(), &topic.name);
            let cause = format!(
                "no copier has reported in the last minute on {count} of the topics, such as '{name}'"
            );
            problems.push(problem(
                None,
                cause,
                "start `odeon mirror run`, or promote, fail over or delete them",
            ));
        } else if self.topics.is_empty() && self.copiers.is_empty() {
            problems.push(problem(
                None,
                "the target has no copies of this source and selection",
                "start `odeon mirror run`, or see its log if it runs",
            ));
        }
        problems
    }

    async fn compare(&mut self, mirror: &Mirror) -> Result<(), MirrorError> {
        let (groups, all) = (Groups::new(mirror), Part::default());
        let mut found = Box::pin(Comparison::read(mirror, &groups, &all, false)).await?;
        let lags = self.lags.insert(BTreeMap::new());
        for (partition, end) in &found.at_source.ends {
            let position =
                found.at_target.ends.get(partition).max(found.at_source.starts.get(partition));
            let behind = end.saturating_sub(position.copied().unwrap_or(0)).max(0);
            let lag = lags.entry(partition.topic.to_string()).or_default();
            *lag = lag.saturating_add(behind.unsigned_abs());
        }
        found.check_records(mirror).await?;
        self.missing = Box::pin(found.check_omissions(mirror)).await?;
        let findings = &mut found.findings;
        // The copier follows settings with a delay, and reports those that it cannot change.
        let outdated = outdated_settings(mirror, &found.topics).await?;
        findings.notes.extend(outdated.into_iter().map(|one| one.cause));
        for MirroredTopic { name, .. } in self.topics.iter().filter(|one| one.partition_count == 0)
        {
            findings.notes.push(format!(
                "topic '{name}' was promoted and then deleted; to copy it again, run `odeon topic alter \
                 mirror:deleted --unset {name}`"
            ));
        }
        // Members that moved now would start without positions. A first copy holds all groups back, and shows as lag.
        if self.copiers.iter().all(|report| report.first_copy_count == 0) {
            for copy in found.groups.iter().filter(|copy| copy.owner == Owner::Unclaimed) {
                let id = &copy.source.id;
                let cause = format!("group '{id}' has no copy yet");
                let remedy =
                    "wait for the copier before you move its members, or add it to groups.exclude";
                findings.add(&format!("group:{id}"), problem(None, cause, remedy));
            }
        }
        for (topic, mismatch) in &found.mismatches {
            let is_other = |one: &MirrorProblem| one.topic.as_ref() != Some(topic);
            if findings.accepts(&format!("topic:{topic}")) {
                self.problems.retain(is_other);
            }
            // The copier's report has the more exact cause.
            if self.problems.iter().all(is_other) {
                findings.add_for_topic("topic", mismatch.problem(topic));
            }
        }
        let causes = findings.problems.iter().map(|one| &one.cause);
        let causes = BTreeSet::from_iter(causes.chain(&findings.accepted));
        self.problems.retain(|one| !causes.contains(&one.cause));
        self.notes = findings.all_notes();
        self.problems.append(&mut findings.problems);
        Ok(())
    }
}

/// Reads the latest report of each mirror, the newest first.
///
/// # Errors
/// The target does not respond, or the client may not read the reports.
pub async fn reports(target: &Target) -> Result<Vec<MirrorReport>, ClientError> {
    let limit = target.endpoint.client.config().api_timeout;
    Box::pin(target.endpoint.admin().mirror_reports(limit)).await
}

/// Returns a test of whether a report's mirror copies a topic.
pub(crate) fn covers(report: &MirrorReport) -> impl Fn(&MirroredTopic) -> bool {
    let lists = [
        ("topics", &report.selection.topics),
        ("topics.exclude", &report.selection.topics_exclude),
    ];
    let config = MirrorConfig::from_properties(
        &lists.map(|(key, list)| (key.to_owned(), list.join(","))).into(),
    );
    move |topic| {
        topic.source.cluster_id == report.source_cluster_id
            && config.as_ref().is_ok_and(|config| config.selects_topic(&topic.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::positions::mismatch::tests::copy;

    const NOW_MS: i64 = 100_000;

    fn report() -> MirrorReport {
        MirrorReport {
            source_cluster_id: "a".to_owned(),
            selection: MirrorConfig::default().selection(),
            ..MirrorReport::default()
        }
    }

    fn causes(topic: MirroredTopic, report: Option<MirrorReport>) -> Vec<String> {
        let status =
            Status { topics: vec![topic], copiers: Vec::from_iter(report), ..Status::default() };
        let problems = status.find_problems(&MirrorConfig::default(), NOW_MS);
        problems.into_iter().map(|one| one.cause).collect()
    }

    #[test]
    fn only_a_copy_needs_a_copier_and_one_that_selects_it() {
        assert!(causes(copy("t", MirrorState::Promoted), None).is_empty());
        assert!(causes(copy("t", MirrorState::Copying), Some(report())).is_empty());
        let mut other = report();
        other.selection.topics_exclude.push("t".to_owned());
        for report in [None, Some(other)] {
            assert!(causes(copy("t", MirrorState::Copying), report)[0].starts_with("no copier"));
        }
    }

    #[test]
    fn a_stopped_or_sealed_topic_is_reported_once() {
        let stopped =
            MirroredTopic { error: Some("diverged".to_owned()), ..copy("t", MirrorState::Copying) };
        let reported =
            MirrorReport { problems: vec![problem(Some("t"), "diverged", "")], ..report() };
        assert_eq!(causes(stopped, Some(reported)), ["topic 't' is stopped: diverged"]);
        assert_eq!(causes(copy("t", MirrorState::Sealed), Some(report())).len(), 1);
    }

    #[test]
    fn a_held_round_is_a_problem_after_a_minute_unless_the_initial_copy_explains_it() {
        let held = MirrorReport { round_held_by: Some(problem(None, "t-0 hangs", "")), ..report() };
        let of = |report| causes(copy("t", MirrorState::Copying), Some(report));
        assert_eq!(of(held.clone()), ["no positions were copied for 100 s: t-0 hangs"]);
        assert!(
            of(MirrorReport { last_round_ms: Some(NOW_MS - 10_000), ..held.clone() }).is_empty()
        );
        assert!(of(MirrorReport { first_copy_count: 1, ..held }).is_empty());
    }
}
