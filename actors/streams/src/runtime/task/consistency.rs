//! Stops a restored task whose state is torn, until an operator accepts that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::NewTopic;
use odeon_client::state_reader::StateReader;
use odeon_kernel::locks;

use super::Stored;
use super::examination::{Commands, Examination, range_of};
use super::fork::Fork;
use super::positions::{self, Positions};
use crate::durable::last_command::{self, LAST_OFFSET};
use crate::engine::Stores;
use crate::runtime::instance::Instance;
use crate::runtime::log_ends::{End, LogEnds};
use crate::runtime::state::TaskState;
use crate::runtime::torn::{self, Report};
use crate::runtime::{Phase, layout};
use crate::state::codec::undecodable;
use crate::{ActorProblem, Error, ProblemKind, StoreId, TaskId};

/// The most keys in a task's status.
const SHOWN_KEYS: usize = 10;
const POLL: Duration = Duration::from_secs(1);

/// What a task starts with.
#[derive(Default)]
pub(super) struct Baseline {
    pub(super) ends: LogEnds,
    /// Whether the committed offsets have other ends.
    pub(super) must_commit: bool,
    /// Where durable actors start to read, if the committed offset may be wrong.
    pub(super) position: Option<i64>,
    /// If the topic has lost handled commands: the store `requests`, and what it must record.
    pub(super) fork: Option<(StoreId, Fork)>,
}

/// Returns when the state agrees with the committed offsets, or an operator has accepted that it does not.
pub(super) async fn establish(
    stored: &Stored,
    id: TaskId,
    found: &Positions,
) -> Result<Baseline, Error> {
    let instance = &stored.instance;
    let plan = instance.context.topology.description();
    let mut topics =
        Vec::from_iter(stored.spec.logs.iter().map(|log| plan.stores[log.store].topic));
    topics.extend(plan.actor_commands.map(|(topic, _)| topic));
    let names = BTreeMap::from_iter(
        topics.into_iter().map(|id| (id, instance.layout.log_name(&plan.topics[id].name))),
    );
    let mut committed = LogEnds::decode(&names, found.metadata.first().map_or("", String::as_str));
    // A commit gives all sources the same ends, so an operator or another topology has changed some offsets.
    if found.metadata.iter().any(|other| LogEnds::decode(&names, other) != committed) {
        committed.ends.clear();
    }
    loop {
        let (mut baseline, report) = Box::pin(examine(stored, id, found, &committed)).await?;
        if report.reasons.is_empty() {
            baseline.ends.ends.extend(committed.ends.clone());
            baseline.must_commit = baseline.ends != committed;
            let (client, application) = (&instance.context.client, instance.application());
            if let Err(error) = Box::pin(torn::withdraw(client, application, report.task)).await {
                tracing::warn!(application, task = %id, %error, "cannot check for an outdated report of torn state");
            }
            return Ok(baseline);
        }
        if Box::pin(positions::find(instance, id)).await?.metadata != found.metadata {
            return Err(Error::Runtime("another instance has committed for the task".to_owned()));
        }
        // A topology with other sources may have used the stores since.
        let admin = instance.context.client.admin();
        let all = Box::pin(admin.group_offsets(instance.application())).await?;
        if all.iter().any(|(at, commit)| {
            at.partition == id.partition && committed.precedes(&commit.metadata)
        }) {
            committed.ends.clear();
            continue;
        }
        let application = instance.application();
        let remedy = format!(
            "`odeon actor accept {application}` lists the keys that may be affected, and --execute resumes the task"
        );
        stop(instance, id, &report, &remedy);
        while let Err(error) = Box::pin(await_acceptance(instance, &report)).await {
            let topic = torn::topic_name(application);
            let remedy = format!(
                "{remedy}, once this instance can create, read and write {topic} ({error})"
            );
            stop(instance, id, &report, &remedy);
            instance.sleep(5 * POLL).await;
        }
        tracing::warn!(application, task = %id, "a torn state was accepted; the task resumes");
        instance.report(id, |task| {
            (task.status.phase, task.status.error) = (Phase::Restoring, None);
            task.status.problems.clear();
        });
        return Ok(baseline);
    }
}

/// Returns the current ends of the logs, and how they disagree with the `committed` ones.
async fn examine(
    stored: &Stored,
    id: TaskId,
    found: &Positions,
    committed: &LogEnds,
) -> Result<(Baseline, Report), Error> {
    let (instance, logs) = (&stored.instance, &stored.spec.logs);
    let plan = instance.context.topology.description();
    let history = instance.layout.history_of(&logs[0].partition.topic);
    let report = Report { task: id.to_string(), history, ..Report::default() };
    let mut examination = Examination { instance, report };
    let mut ends = LogEnds { history: Some(history), ..committed.clone() };
    let (mut requests, mut fork, mut resume_at) = (None, None, None);

    let restored = stored.with(|state: &mut TaskState, _| Ok(state.positions().to_vec())).await?;
    for (log, offset) in logs.iter().zip(restored) {
        let offset = offset.ok_or_else(|| Error::Runtime("the state was closed".to_owned()))?;
        let topic = plan.stores[log.store].topic;
        if let Some(end) = ends.ends.insert(topic, End { offset, is_exact: false, sum: None }) {
            examination.check_changelog(log, end, offset).await?;
        }
        if log.store_name == "requests" {
            requests = Some((log, offset));
        }
    }
    if let (Some((topic, _)), Some((log, restored)), [(_, partition, position)]) =
        (plan.actor_commands, requests, &found.sources[..])
    {
        let range = range_of(instance, partition).await?;
        let own = ends.ends.insert(topic, End { offset: range.end, is_exact: false, sum: None });
        let mut first_new = range.start;
        let mut commands = Commands { partition, range, position: *position };
        let (view, store) = (Arc::clone(&stored.spec.view), log.store);
        if let Some(row) =
            stored.with(move |_, _| locks::read(&view).get(store, LAST_OFFSET)).await?
        {
            let last =
                last_command::decode(&row).map_err(|error| undecodable(&log.store_name, &error))?;
            fork = examination
                .check_last_command(&commands, last, (&log.partition, 0..restored))
                .await?;
            first_new = fork.map_or(first_new.max(last.0.saturating_add(1)), |fork| fork.first_new);
        }
        // An ordinary start does not read its backlog twice.
        let has_moved = own.is_some() && committed.history != ends.history;
        if has_moved || !examination.report.reasons.is_empty() {
            // The offsets in a backup can be newer than its topics.
            commands.position = commands.position.min(first_new);
            resume_at = Some(fork.map_or(commands.position, |fork| fork.first_new));
            examination.check_unread_commands(&commands, own).await?;
        }
    }
    let fork = requests.map(|(log, _)| log.store).zip(fork);
    Ok((Baseline { ends, must_commit: true, position: resume_at, fork }, examination.report))
}

/// Shows a torn state in the task's status and in the log.
fn stop(instance: &Instance, id: TaskId, report: &Report, remedy: &str) {
    let application = instance.application();
    let error = Error::Torn(format!("{}; {remedy}", report.reasons.join("; ")));
    let mut keys = Vec::from_iter(report.keys.iter().take(SHOWN_KEYS).cloned());
    tracing::error!(application, task = %id, ?keys, %error, "a task has stopped");
    if keys.is_empty() {
        keys.push(String::new());
    }
    let problem = |key| ActorProblem { key, kind: ProblemKind::Torn, reason: error.to_string() };
    let problems = Vec::from_iter(keys.into_iter().map(problem));
    instance.report(id, |task| {
        (task.status.phase, task.status.lag) = (Phase::Failed, None);
        (task.status.error, task.status.problems) = (Some(error), problems);
    });
}

/// Publishes the report unless the topic has it, and waits until it is accepted.
async fn await_acceptance(instance: &Instance, report: &Report) -> Result<(), Error> {
    let (client, name) = (&instance.context.client, torn::topic_name(instance.application()));
    if layout::existing(client, &[&name]).await?.is_empty() {
        let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
        let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(&name) };
        layout::create(client, instance.config(), vec![topic]).await?;
    }
    let mut reader = Box::pin(StateReader::open(client, &name, POLL)).await?;
    let (mut is_published, mut is_accepted, task) = (false, false, report.task.as_bytes());
    loop {
        if reader.is_at_end() && is_accepted {
            return Ok(());
        }
        if reader.is_at_end() && !is_published {
            report.write(client, instance.application()).await?;
            instance.sleep(POLL).await;
            is_published = true;
        }
        for (record, other) in reader.poll(Report::decode).await? {
            if record.key.as_deref() == Some(task) {
                // Any other record of this task is replaced.
                let same = other.ok().flatten().filter(|other| other.is_same_tear(report));
                (is_published, is_accepted) =
                    (same.is_some(), same.is_some_and(|same| same.is_accepted));
            }
        }
    }
}
