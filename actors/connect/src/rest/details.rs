//! The routes below `/odeon/`: what Kafka Connect's API has no fields for.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::{ClientError, Isolation, OffsetSpec, TopicPartition};
use odeon_kernel::clock;
use serde_json::json;

use super::plugins::Known;
use super::{Outcome, offsets, ok, queries};
use crate::config::secrets::{HIDDEN, is_secret};
use crate::config::validation::{find, review};
use crate::control::{ConnectorRecord, WorkerRecord, planner};
use crate::plugin::PluginKind;
use crate::worker::Shared;

/// A lag that takes longer to find is reported as unknown.
const LAG_TIMEOUT: Duration = Duration::from_secs(3);

/// A connector with its lag, counters and warnings, and its configuration without secrets.
pub(super) async fn connector(worker: &Shared, name: &str) -> Outcome {
    let record = super::connector(worker, name)?;
    let (reports, known) = (queries::reports(worker, name), Known::of(worker));
    let plugins = known.plugins();
    let class = record
        .config
        .get("connector.class")
        .map_or("", String::as_str);
    let plugin = find(&plugins, PluginKind::CONNECTORS, "connector.class", class).ok();
    let review = plugin.map(|plugin| review(&record.config, plugin, &plugins, &worker.config));
    let (keys, warnings) = review
        .map(|review| (review.keys, review.warnings))
        .unwrap_or_default();
    let keys: Vec<_> = keys.into_iter().map(|(_, key)| key).collect();
    let config: BTreeMap<_, _> = (record.config.iter())
        .map(|(key, value)| {
            (
                key,
                if is_secret(key, value, &keys) {
                    HIDDEN
                } else {
                    value
                },
            )
        })
        .collect();
    let lag = match &record.sink_group {
        Some(group) => {
            let lag = clock::timeout(
                &*worker.clock,
                LAG_TIMEOUT,
                Box::pin(sink_lag(worker, group, &record)),
            )
            .await;
            lag.ok().and_then(Result::ok)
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
        })
    });
    let state = worker.state.borrow();
    ok(json!({
        "name": name,
        "type": queries::kind(&record),
        "state": state.target(name),
        "lag": lag,
        "topics": state.topics.get(name).cloned().unwrap_or_default(),
        "tasks": tasks.collect::<Vec<_>>(),
        "config": config,
        "warnings": warnings,
    }))
}

/// The offsets between the group's commits and the ends of the sink's topics.
async fn sink_lag(
    worker: &Shared,
    group: &str,
    record: &ConnectorRecord,
) -> Result<u64, ClientError> {
    let (admin, committed) = (
        worker.admin().await?.admin(),
        offsets::of_group(worker, group).await?,
    );
    let mut names: Vec<&str> = match record
        .config
        .get("topics")
        .filter(|topics| !topics.trim().is_empty())
    {
        Some(topics) => topics.split(',').map(str::trim).collect(),
        None => committed
            .keys()
            .map(|partition| &*partition.topic)
            .collect(),
    };
    names.dedup();
    let mut partitions = Vec::new();
    for topic in admin
        .describe_topics(&names)
        .await?
        .into_iter()
        .filter_map(|(_, topic)| topic.ok())
    {
        partitions.extend(
            topic
                .partitions
                .iter()
                .map(|one| TopicPartition::new(topic.name.clone(), one.index)),
        );
    }
    let all = |spec| {
        partitions
            .iter()
            .map(|partition| (partition.clone(), spec))
            .collect()
    };
    let starts = admin
        .list_offsets(&all(OffsetSpec::Earliest), Isolation::ReadCommitted)
        .await?;
    let ends = admin
        .list_offsets(&all(OffsetSpec::Latest), Isolation::ReadCommitted)
        .await?;
    let lag = |partition: &TopicPartition| {
        let (start, end) = (
            starts.get(partition)?.as_ref()?.offset,
            ends.get(partition)?.as_ref()?.offset,
        );
        u64::try_from(
            end - committed
                .get(partition)
                .map_or(start, |offset| start.max(*offset)),
        )
        .ok()
    };
    Ok(partitions.iter().filter_map(lag).sum())
}

/// The live workers of the group.
pub(super) fn workers(worker: &Shared) -> Outcome {
    let dead = worker.dead.borrow().clone();
    let state = worker.state.borrow();
    let planner = planner::planner(&state, &dead);
    let live = state.workers.iter().filter(|(id, _)| !dead.contains(*id));
    let describe = |id: &String, record: &WorkerRecord| {
        let tasks = state
            .assignments
            .iter()
            .filter(|(_, assignment)| assignment.worker == *id);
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
