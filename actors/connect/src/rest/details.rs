//! The routes below `/odeon/`: what Kafka Connect's API has no fields for.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::{
    ClientError, ConsumerConfig, Isolation, OffsetReset, OffsetSpec, Start, TopicPartition,
};
use odeon_connect_data::{ConfigKey, JavaRegex, KeyType};
use odeon_kernel::clock;
use serde_json::json;

use super::plugins::Known;
use super::{Outcome, offsets, ok, queries, signals};
use crate::access::secrets::{HIDDEN, is_secret};
use crate::config::validation::{find, review, worker_keys};
use crate::control::{ConnectorRecord, WorkerRecord, planner};
use crate::plugin::PluginKind;
use crate::rights::Rights;
use crate::shared::Shared;

/// A lag that takes longer to find is reported as unknown.
const LAG_TIMEOUT: Duration = Duration::from_secs(3);
const LAG_POLL: Duration = Duration::from_millis(5);

/// A connector with its lag, counters and warnings, and its configuration without secrets.
pub(super) async fn connector(worker: &Shared, name: &str) -> Outcome {
    let record = super::connector(worker, name)?;
    let reports = queries::reports(worker, name);
    let (keys, warnings) = keys_and_warnings(worker, &record);
    let config: BTreeMap<_, _> = (record.config.iter())
        .map(|(key, value)| (key, if is_secret(key, value, &keys) { HIDDEN } else { value }))
        .collect();
    let lag = match &record.sink_group {
        Some(group) => {
            let lag = clock::timeout(
                &*worker.clock,
                LAG_TIMEOUT,
                Box::pin(sink_lag(worker, group, &record)),
            )
            .await;
            lag.ok().and_then(Result::ok).flatten()
        }
        None => reports
            .iter()
            .map(|report| report.counters.lag)
            .sum::<Option<u64>>()
            .filter(|_| !reports.is_empty()),
    };
    let tasks = reports.iter().map(|report| {
        json!({
            "id": report.index,
            "state": report.state,
            "worker_id": report.worker,
            "trace": report.trace,
            "last_error": report.last_error,
            "retrying": report.is_retrying,
            "restarts": report.counters.restarts,
            "records": report.counters.records,
            "skipped": report.counters.skipped,
            "last_commit_ms": report.counters.last_commit_ms,
            "progress": report.counters.report.progress,
            "counts": report.counters.report.counts,
            "problems": report.counters.report.problems,
            "tables": report.counters.report.tables,
        })
    });
    let state = worker.state.borrow();
    ok(json!({
        "name": name,
        "type": queries::kind(&record),
        "state": state.target(name),
        "owner": record.users.first().map(|user| &user.principal),
        "lag": lag,
        "topics": state.topics_of(name),
        "tasks": tasks.collect::<Vec<_>>(),
        "signals": signals::list(&state, name),
        "config": config,
        "warnings": warnings,
    }))
}

/// The definitions of a connector's keys. While one of its plugins is unknown, every undefined key is a password.
fn keys_and_warnings(worker: &Shared, record: &ConnectorRecord) -> (Vec<ConfigKey>, Vec<String>) {
    let known = Known::of(worker);
    let plugins = known.plugins();
    let class = record.config.get("connector.class").map_or("", String::as_str);
    let plugin = find(&plugins, PluginKind::CONNECTORS, "connector.class", class).ok();
    let kind = if record.sink_group.is_some() { PluginKind::Sink } else { PluginKind::Source };
    let (keys, mut warnings) =
        match plugin.map(|plugin| review(&record.config, plugin, &plugins, &worker.config)) {
            Some(review) => (review.keys, review.warnings),
            None => (worker_keys(kind), Vec::new()),
        };
    let mut keys: Vec<_> = keys.into_iter().map(|(_, key)| key).collect();
    let mut classes = record.plugins.iter().map(String::as_str);
    let missing = classes.find(|class| plugins.iter().all(|one| one.class != *class));
    if let Some(class) = missing.or(plugin.is_none().then_some(class)) {
        let undefined =
            record.config.keys().filter(|name| !keys.iter().any(|key| key.is_named(name)));
        let passwords: Vec<_> =
            undefined.map(|name| ConfigKey::new(name.as_str(), KeyType::Password, "")).collect();
        keys.extend(passwords);
        warnings = vec![format!(
            "no worker has the plugin {class}, so every value that may be a password is hidden"
        )];
    }
    (keys, warnings)
}

/// The offsets from the first record that the sink has not committed to the end of each partition. `None` if it
/// is not known yet which topics its `topics.regex` selects.
async fn sink_lag(
    worker: &Shared,
    group: &str,
    record: &ConnectorRecord,
) -> Result<Option<u64>, ClientError> {
    let (client, committed) = (worker.admin().await?, offsets::of_group(worker, group).await?);
    let members;
    let mut names: Vec<&str> =
        match record.config.get("topics").filter(|topics| !topics.trim().is_empty()) {
            Some(topics) => topics.split(',').map(str::trim).collect(),
            None => {
                members = client.admin().describe_group(group).await?.members;
                if members.is_empty() && committed.is_empty() {
                    return Ok(None);
                }
                let mut names: Vec<&str> = committed.keys().map(|one| &*one.topic).collect();
                // The group keeps the offsets of topics that an earlier pattern selected.
                if let Some(pattern) =
                    record.config.get("topics.regex").filter(|it| !it.contains("${"))
                    && let Ok(pattern) = JavaRegex::new("topics.regex", pattern.trim())
                {
                    names.retain(|name| pattern.matches(name));
                }
                for member in &members {
                    names.extend(member.assignment.iter().map(|one| &*one.topic));
                }
                names
            }
        };
    names.sort_unstable();
    names.dedup();
    let rights = Rights::of_connector(worker, &record.users);
    names.retain(|name| rights.may_describe(name));
    let mut starts = Vec::new();
    for topic in client
        .admin()
        .describe_topics(&names)
        .await?
        .into_iter()
        .filter_map(|(_, topic)| topic.ok())
    {
        for partition in
            topic.partitions.iter().map(|one| TopicPartition::new(topic.name.clone(), one.index))
        {
            let start = committed
                .get(&partition)
                .map_or(Start::Find(OffsetSpec::Earliest), |offset| Start::At(*offset));
            starts.push((partition, start));
        }
    }
    // Transaction markers are no lag, even before the sink has committed them. Only a fetch tells them from records.
    let mut consumer = client.consumer(ConsumerConfig {
        isolation: Isolation::ReadCommitted,
        reset: OffsetReset::Earliest,
        max_wait: LAG_POLL,
        max_partition_bytes: 16 << 10,
        ..ConsumerConfig::default()
    });
    consumer.assign(starts);
    let (mut ends, mut lag) = (consumer.end_offsets().await?, 0);
    loop {
        ends.retain(|partition, end| consumer.position(partition) < Some(*end));
        if ends.is_empty() {
            return Ok(Some(lag));
        }
        if let Some(first) = consumer.poll(LAG_POLL).await?.first() {
            lag += ends
                .remove(&first.partition)
                .map_or(0, |end| (end - first.offset).max(0).unsigned_abs());
            consumer.pause([&first.partition]);
        }
    }
}

/// The live workers of the group.
pub(super) fn workers(worker: &Shared) -> Outcome {
    let dead = worker.dead.borrow().clone();
    let state = worker.state.borrow();
    let planner = planner::planner(&state, &dead);
    let live = state.workers.iter().filter(|(id, _)| !dead.contains(*id));
    let describe = |id: &String, record: &WorkerRecord| {
        let tasks = state.assignments.iter().filter(|(_, assignment)| assignment.worker == *id);
        json!({
            "worker_id": record.name,
            "host": record.location.host,
            "node_id": record.location.node,
            "planner": planner == Some(id),
            "tasks": tasks.map(|(task, _)| task.to_string()).collect::<Vec<_>>(),
        })
    };
    ok(live.map(|(id, record)| describe(id, record)).collect())
}
