//! The routes that read connectors and their statuses.

use serde_json::{Map, Value as Json, json};

use super::plugins::VERSION;
use super::{Outcome, Request, Response, connector, last_readable, ok, permissions};
use crate::control::status::{self, TaskReport};
use crate::control::{ConnectorRecord, Target, planner};
use crate::rights::Rights;
use crate::shared::Shared;

pub(super) fn kind(record: &ConnectorRecord) -> &'static str {
    if record.sink_group.is_some() { "sink" } else { "source" }
}

/// The ids of a connector's tasks. A stopped connector has none.
fn task_ids(name: &str, record: &ConnectorRecord, worker: &Shared) -> Vec<Json> {
    let is_stopped = worker.state.borrow().target(name) == Target::Stopped;
    let count = if is_stopped { 0 } else { record.tasks };
    (0..count).map(|index| json!({"connector": name, "task": index})).collect()
}

pub(super) fn info(name: &str, record: &ConnectorRecord, worker: &Shared) -> Json {
    json!({"name": name, "config": record.config, "tasks": task_ids(name, record, worker), "type": kind(record)})
}

pub(super) fn list(worker: &Shared, request: &Request) -> Outcome {
    let caller = request.rights(worker);
    let mut names: Vec<String> = worker.state.borrow().names().into_iter().cloned().collect();
    names.retain(|name| caller.may_describe_connector(name));
    if request.query("expand").next().is_none() {
        return ok(json!(names));
    }
    let wants = |part| request.query("expand").any(|expand| expand == part);
    // A connector that is deleted meanwhile is left out.
    let expanded = |name: String| {
        let mut parts = Map::new();
        if wants("status") {
            parts.insert("status".to_owned(), status(worker, &caller, &name).ok()?);
        }
        if wants("info")
            && let Ok(record) = connector(worker, &name)
            && permissions::may_alter(worker, &caller, &name, Some(&record))
        {
            parts.insert("info".to_owned(), info(&name, &record, worker));
        }
        let exists = worker.state.borrow().has(&name);
        exists.then_some((name, Json::Object(parts)))
    };
    ok(Json::Object(names.into_iter().filter_map(expanded).collect()))
}

pub(super) fn reports(worker: &Shared, name: &str) -> Vec<TaskReport> {
    let dead = worker.dead.borrow().clone();
    status::tasks(&worker.state.borrow(), &dead, name)
}

/// The reports as `caller` may see them. An error or a progress text can quote a record or a setting.
fn shown_reports(worker: &Shared, caller: &Rights, name: &str) -> Vec<TaskReport> {
    let mut reports = reports(worker, name);
    let record = connector(worker, name).ok().map(|record| record.value);
    if !permissions::may_alter(worker, caller, name, record.as_deref()) {
        for report in &mut reports {
            (report.trace, report.counters.report.progress) = (None, None);
            report.counters.report.problems.clear();
        }
    }
    reports
}

/// The worker that stands for a connector, and for a task without a worker: the planner.
fn responsible(worker: &Shared) -> String {
    let dead = worker.dead.borrow().clone();
    let state = worker.state.borrow();
    let planner = planner::planner(&state, &dead).map(|id| state.workers[id].name.clone());
    planner.unwrap_or_else(|| worker.host.worker_name())
}

fn task_json(report: &TaskReport, responsible: &str) -> Json {
    let worker = report.worker.as_deref().unwrap_or(responsible);
    let mut task =
        json!({"id": report.index, "state": report.state, "worker_id": worker, "version": VERSION});
    if let Some(trace) = &report.trace {
        task["trace"] = json!(trace);
    }
    // Kafka has no such field, but tools take a `trace` for a failure.
    if let Some(progress) = &report.counters.report.progress {
        task["progress"] = json!(progress);
    }
    if !report.counters.report.problems.is_empty() {
        task["problems"] = json!(report.counters.report.problems);
    }
    task
}

pub(super) fn status(worker: &Shared, caller: &Rights, name: &str) -> Result<Json, Response> {
    if !worker.state.borrow().has(name) {
        let message = format!("No status found for connector {name}");
        return Err(Response::error(404, message));
    }
    let (responsible, target) = (responsible(worker), worker.state.borrow().target(name));
    let tasks: Vec<_> = shown_reports(worker, caller, name)
        .iter()
        .map(|report| task_json(report, &responsible))
        .collect();
    Ok(json!({
        "name": name,
        "connector": {"state": target, "worker_id": responsible, "version": VERSION},
        "tasks": tasks,
        "type": last_readable(worker, name).map_or("unknown", |record| kind(&record)),
    }))
}

pub(super) fn task_status(worker: &Shared, caller: &Rights, name: &str, index: &str) -> Outcome {
    let report = shown_reports(worker, caller, name)
        .into_iter()
        .find(|report| index.parse() == Ok(report.index));
    let report = report
        .ok_or_else(|| Response::error(404, format!("No status found for task {name}-{index}")))?;
    ok(task_json(&report, &responsible(worker)))
}

pub(super) fn tasks(worker: &Shared, name: &str) -> Outcome {
    let record = connector(worker, name)?;
    let ids = task_ids(name, &record, worker);
    // Each task repeats the configuration, which must not turn a small request into a huge response.
    let config_bytes: usize = record
        .config
        .iter()
        .map(|(key, value)| key.len() + value.len() + size_of::<(String, Json)>())
        .sum();
    if config_bytes * ids.len() > MAX_TASK_CONFIG_BYTES {
        let message = format!(
            "The tasks' configurations exceed {MAX_TASK_CONFIG_BYTES} bytes; all equal the connector's"
        );
        return Err(Response::error(500, message));
    }
    ok(ids.into_iter().map(|id| json!({"id": id, "config": record.config})).collect())
}

const MAX_TASK_CONFIG_BYTES: usize = 16 << 20;

pub(super) fn topics(worker: &Shared, name: &str) -> Outcome {
    let topics = worker.state.borrow().topics_of(name);
    ok(json!({name: {"topics": topics}}))
}
