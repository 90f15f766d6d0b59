//! An instance's status in Prometheus's text format.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::{Status, TaskStatus};
use crate::ActorProblem;
use crate::engine::DropReason;

type TaskMetric = (&'static str, &'static str, fn(&TaskStatus) -> Option<i128>);

const OF_TASKS: &[TaskMetric] = &[
    (
        "lag",
        "Input offsets that a running task has not read, or changelog offsets that another lacks.",
        |task| task.lag.map(i128::from),
    ),
    ("processed_total", "Input records processed and committed.", |task| {
        Some(task.counters.processed.into())
    }),
    ("dead_letters_total", "Records written to the dead-letter topic.", |task| {
        Some(task.counters.dead_letters.into())
    }),
    (
        "misplaced_keys_total",
        "Sampled keys of joins that were in another partition than murmur2 gives.",
        |task| Some(task.counters.misplaced_keys.into()),
    ),
    ("cache_hits_total", "Reads served by the cache.", |task| {
        Some(task.counters.cache_hits.into())
    }),
    ("cache_misses_total", "Reads not served by the cache.", |task| {
        Some(task.counters.cache_misses.into())
    }),
    ("restored_total", "Changelog offsets read.", |task| Some(task.restored.into())),
    ("task_failures_total", "Failures of the task.", |task| Some(task.failures.into())),
    ("stream_time_ms", "The highest record time processed.", |task| {
        task.stream_time.map(i128::from)
    }),
    ("held_until_ms", "The stream time that a held-back result waits for.", |task| {
        task.held_until.map(i128::from)
    }),
    ("held_commands", "Commands of durable actors that wait for another release.", |task| {
        Some(task.held_commands.into())
    }),
    ("pending_calls", "Calls of durable actors that have not ended.", |task| {
        Some(task.pending_calls.into())
    }),
    ("failed_attempts_total", "Attempts of calls that failed or timed out.", |task| {
        Some(task.counters.failed_attempts.into())
    }),
    (
        "interrupted_attempts_total",
        "Attempts of calls during which their host died or lost the task.",
        |task| Some(task.counters.interrupted_attempts.into()),
    ),
];

/// The application's id is a valid topic name, so it needs no escaping as a label.
pub(super) fn render(application: &str, status: &Status) -> String {
    let mut text = String::new();
    let mut family = |name: &str, help: &str, samples: Vec<(String, i128)>| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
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
        ("instances", "Instances in the group.", status.instances as u64),
        ("rebalances_total", "Assignments received.", status.rebalances),
        ("commits_total", "Commits that succeeded.", status.commits),
        ("failed_commits_total", "Commits that failed.", status.failed_commits),
        (
            "records_written_total",
            "Records committed, including changelog records.",
            status.records_written,
        ),
    ] {
        family(name, help, vec![(String::new(), value.into())]);
    }
    let tasks = || status.tasks.iter().map(|(id, task)| (format!(",task=\"{id}\""), task));
    let phases =
        tasks().map(|(labels, task)| (format!("{labels},phase=\"{}\"", task.phase.name()), 1));
    family("task", "1 for the task's current phase.", phases.collect());
    for (name, help, value) in OF_TASKS {
        family(
            name,
            help,
            tasks().filter_map(|(labels, task)| Some((labels, value(task)?))).collect(),
        );
    }
    let key_label =
        |key: &str| format!(",key=\"{}\"", key.replace('\\', "\\\\").replace('"', "\\\""));
    let stalled = tasks().filter_map(|(labels, task)| {
        let (time, key) = task.stalled.as_ref()?;
        Some((labels + &key_label(key.as_deref().unwrap_or_default()), time.as_secs().into()))
    });
    family(
        "stalled_seconds",
        "How long a task's current step has not returned, from 30 s on.",
        stalled.collect(),
    );
    // Two long keys can have the same start, and Prometheus rejects a repeated series.
    let problems = BTreeMap::from_iter(tasks().flat_map(|(labels, task)| {
        let sample = move |one: &ActorProblem| {
            (format!("{labels},kind=\"{}\"{}", one.kind.name(), key_label(&one.key)), 1)
        };
        task.problems.iter().map(sample)
    }));
    family(
        "actor_problem",
        "1 for each durable actor that a task's status names.",
        problems.into_iter().collect(),
    );
    let dropped = tasks().flat_map(|(labels, task)| {
        let sample = move |reason: &DropReason| {
            (
                format!("{labels},reason=\"{}\"", reason.name()),
                task.counters.dropped(*reason).into(),
            )
        };
        DropReason::ALL.iter().map(sample)
    });
    family("dropped_total", "Records dropped, by reason.", dropped.collect());
    text
}
