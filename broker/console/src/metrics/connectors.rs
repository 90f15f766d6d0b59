//! Metrics of the Connect tasks that this node's worker reports.

use odeon_connect::{TaskMetrics, copies};

use super::Exposition;

/// The REST API's states, and their labels.
const STATES: [(&str, &str); 4] = [
    ("FAILED", "failed"),
    ("PAUSED", "paused"),
    ("RUNNING", "running"),
    ("UNASSIGNED", "unassigned"),
];

/// `tasks` are ordered by connector. Returns how many connectors were omitted.
pub(super) fn write(out: &mut Exposition, tasks: &[TaskMetrics], limit: usize) -> usize {
    let count = |tasks: &[TaskMetrics], state: &str| {
        tasks.iter().filter(|task| task.state == state).count() as f64
    };
    out.gauges(
        "odeon_connect_tasks",
        "Connect tasks that this node reports as `running`, `paused`, `failed` or `unassigned`.",
        ["state"],
        STATES.map(|(state, label)| ([label], count(tasks, state))),
    );
    let mut connectors: Vec<_> = tasks.chunk_by(|a, b| a.connector == b.connector).collect();
    let omitted = connectors.len().saturating_sub(limit);
    connectors
        .sort_by_cached_key(|tasks| count(tasks, "FAILED") + count(tasks, "UNASSIGNED") == 0.0);
    connectors.truncate(limit);
    let states = connectors.iter().flat_map(|tasks| {
        STATES.map(|(state, label)| ([&*tasks[0].connector, label], count(tasks, state)))
    });
    out.gauges(
        "odeon_connector_tasks",
        "A connector's tasks that this node reports, by state.",
        ["connector", "state"],
        states,
    );
    let assigned = connectors.iter().copied().flatten();
    let assigned: Vec<_> = (assigned.filter(|task| task.is_assigned))
        .map(|task| (task, task.task.to_string()))
        .collect();
    let series = |value: fn(&TaskMetrics) -> Option<u64>| {
        assigned
            .iter()
            .filter_map(move |(task, index)| Some(([&*task.connector, index], value(task)? as f64)))
    };
    let labels = ["connector", "task"];
    out.counters(
        "odeon_connector_records_total",
        "Records that a task has committed.",
        labels,
        series(|task| Some(task.records)),
    );
    out.counters(
        "odeon_connector_skipped_records_total",
        "Bad records that a task has skipped or sent to its dead letter topic.",
        labels,
        series(|task| Some(task.skipped)),
    );
    out.counters(
        "odeon_connector_restarts_total",
        "Restarts of a task after a failure.",
        labels,
        series(|task| Some(task.restarts)),
    );
    out.gauges(
        "odeon_connector_source_lag",
        "What a source's task reports as still to be read, in the connector's own unit. A sink's lag is its group's.",
        labels,
        series(|task| task.lag),
    );
    let sinks = assigned
        .iter()
        .filter_map(|(task, _)| copies::of_sink(&task.connector).zip(task.tables.as_ref()));
    out.gauges(
        "odeon_copy_last_equal_timestamp_seconds",
        "The start of the last comparison that found a table of a database copy equal, or 0 if none has.",
        ["copy", "table"],
        sinks.flat_map(|(copy, tables)| {
            tables
                .listed
                .iter()
                .filter(|one| one.state != copies::TableState::Excluded)
                .map(move |one| ([copy, &*one.table], one.last_equal_ms.unwrap_or(0) as f64 / 1e3))
        }),
    );
    omitted
}
