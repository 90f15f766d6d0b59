//! An instance's status in Prometheus's text format.

use std::fmt::Write;

use super::{Status, TaskStatus};
use crate::engine::DropReason;

type TaskMetric = (&'static str, &'static str, fn(&TaskStatus) -> Option<i128>);

const OF_TASKS: &[TaskMetric] = &[
    (
        "lag",
        "Input offsets that a running task has not read, or changelog offsets that another lacks.",
        |task| task.lag.map(i128::from),
    ),
    (
        "processed_total",
        "Input records processed and committed.",
        |task| Some(task.counters.processed.into()),
    ),
    (
        "dead_letters_total",
        "Records written to the dead-letter topic.",
        |task| Some(task.counters.dead_letters.into()),
    ),
    (
        "misplaced_keys_total",
        "Sampled keys of joins that were in another partition than murmur2 gives.",
        |task| Some(task.counters.misplaced_keys.into()),
    ),
    ("cache_hits_total", "Reads served by the cache.", |task| {
        Some(task.counters.cache_hits.into())
    }),
    (
        "cache_misses_total",
        "Reads not served by the cache.",
        |task| Some(task.counters.cache_misses.into()),
    ),
    ("restored_total", "Changelog offsets read.", |task| {
        Some(task.restored.into())
    }),
    ("task_failures_total", "Failures of the task.", |task| {
        Some(task.failures.into())
    }),
    (
        "stream_time_ms",
        "The highest record time processed.",
        |task| task.stream_time.map(i128::from),
    ),
    (
        "held_until_ms",
        "The stream time that a held-back result waits for.",
        |task| task.held_until.map(i128::from),
    ),
];

/// The application's id is a valid topic name, so it needs no escaping as a label.
pub(super) fn render(application: &str, status: &Status) -> String {
    let mut text = String::new();
    let mut family = |name: &str, help: &str, samples: Vec<(String, i128)>| {
        let kind = if name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        };
        let _ = writeln!(
            text,
            "# HELP odeon_streams_{name} {help}\n# TYPE odeon_streams_{name} {kind}"
        );
        for (labels, value) in samples {
            let _ = writeln!(
                text,
                "odeon_streams_{name}{{application=\"{application}\"{labels}}} {value}"
            );
        }
    };
    for (name, help, value) in [
        (
            "instances",
            "Instances in the group.",
            status.instances as u64,
        ),
        (
            "rebalances_total",
            "Assignments received.",
            status.rebalances,
        ),
        ("commits_total", "Commits that succeeded.", status.commits),
        (
            "failed_commits_total",
            "Commits that failed.",
            status.failed_commits,
        ),
        (
            "records_written_total",
            "Records committed, including changelog records.",
            status.records_written,
        ),
    ] {
        family(name, help, vec![(String::new(), value.into())]);
    }
    let tasks = || {
        status
            .tasks
            .iter()
            .map(|(id, task)| (format!(",task=\"{id}\""), task))
    };
    let phases =
        tasks().map(|(labels, task)| (format!("{labels},phase=\"{}\"", task.phase.name()), 1));
    family("task", "1 for the task's current phase.", phases.collect());
    for (name, help, value) in OF_TASKS {
        family(
            name,
            help,
            tasks()
                .filter_map(|(labels, task)| Some((labels, value(task)?)))
                .collect(),
        );
    }
    let dropped = tasks().flat_map(|(labels, task)| {
        let sample = move |reason: &DropReason| {
            (
                format!("{labels},reason=\"{}\"", reason.name()),
                task.counters.dropped(*reason).into(),
            )
        };
        DropReason::ALL.iter().map(sample)
    });
    family(
        "dropped_total",
        "Records dropped, by reason.",
        dropped.collect(),
    );
    text
}
