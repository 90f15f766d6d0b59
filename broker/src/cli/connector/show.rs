//! The responses of Connect's REST API as text for a terminal.

use odeon_kernel::{Clock, SystemClock};
use serde_json::Value;

pub(super) use crate::cli::printable::printable;
use crate::cli::{Failure, output};

pub(in crate::cli) fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => printable(text),
        other => printable(&other.to_string()),
    }
}

pub(in crate::cli) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn joined(array: &Value) -> String {
    let texts: Vec<_> = items(array).map(text).collect();
    if texts.is_empty() { "-".to_owned() } else { texts.join(", ") }
}

fn table<'a>(
    heads: &[&str],
    rows: impl Iterator<Item = &'a Value>,
    row: impl Fn(&Value) -> Vec<String>,
) -> Result<(), Failure> {
    output::table(heads, &rows.map(row).collect::<Vec<_>>())
}

pub(super) fn connectors(all: &Value) -> Result<(), Failure> {
    let statuses = entries(all).map(|(_, connector)| &connector["status"]);
    table(&["CONNECTOR", "TYPE", "STATE", "TASKS"], statuses, |status| {
        let count = |state| items(&status["tasks"]).filter(|task| task["state"] == state).count();
        let counts = ["RUNNING", "PAUSED", "FAILED", "UNASSIGNED", "RESTARTING"]
            .map(|state| (count(state), state));
        let counts = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, state)| format!("{count} {state}"));
        let tasks = joined(&counts.collect());
        vec![
            text(&status["name"]),
            text(&status["type"]),
            text(&status["connector"]["state"]),
            tasks,
        ]
    })
}

pub(super) fn connector(details: &Value) -> Result<(), Failure> {
    let field = |name: &str| text(&details[name]);
    output::line(&format!(
        "connector {} ({}) is {}\nlag     {}\ntopics  {}\n",
        field("name"),
        field("type"),
        field("state"),
        field("lag"),
        joined(&details["topics"])
    ))?;
    let now_ms = SystemClock::new().now_ms();
    let heads = ["TASK", "STATE", "WORKER", "RECORDS", "SKIPPED", "RESTARTS", "LAST COMMIT"];
    table(&heads, items(&details["tasks"]), |task| {
        let age = task["last_commit_ms"]
            .as_i64()
            .map(|ms| format!("{} s ago", now_ms.saturating_sub(ms).max(0) / 1000));
        let fields = ["id", "state", "worker_id", "records", "skipped", "restarts"];
        fields.iter().map(|name| text(&task[name])).chain([text(&age.into())]).collect()
    })?;
    for task in items(&details["tasks"]) {
        if !task["progress"].is_null() {
            output::line(&format!("task {}: {}", task["id"], text(&task["progress"])))?;
        }
        for problem in items(&task["problems"]) {
            output::line(&format!("task {}, problem: {}", task["id"], text(problem)))?;
        }
        for (name, count) in entries(&task["counts"]) {
            output::line(&format!("task {}, {}: {}", task["id"], printable(name), text(count)))?;
        }
        let (label, error) = match (&task["trace"], &task["last_error"]) {
            (Value::Null, Value::Null) => continue,
            (Value::Null, error) => ("last error", error),
            (trace, _) if task["retrying"] == true => ("retrying after", trace),
            (trace, _) => ("not running", trace),
        };
        output::line(&format!("\ntask {}, {label}: {}", task["id"], text(error)))?;
    }
    for signal in items(&details["signals"]) {
        let [id, state, value] = ["id", "state", "signal"].map(|name| text(&signal[name]));
        let reason = signal["error"].as_str().map_or(value, printable);
        output::line(&format!("signal {id}, {state}: {reason}"))?;
    }
    output::line("")?;
    let config: Vec<_> =
        entries(&details["config"]).map(|(key, value)| vec![printable(key), text(value)]).collect();
    output::table(&["KEY", "VALUE"], &config)?;
    for warning in items(&details["warnings"]) {
        output::note(&format!("warning: {}", text(warning)));
    }
    Ok(())
}

pub(super) fn offsets(body: &Value) -> Result<(), Failure> {
    table(&["PARTITION", "OFFSET"], items(&body["offsets"]), |one| {
        vec![text(&one["partition"]), text(&one["offset"])]
    })
}

pub(super) fn workers(all: &Value) -> Result<(), Failure> {
    table(&["WORKER", "HOST", "NODE", "TASKS"], items(all), |worker| {
        vec![
            text(&worker["worker_id"]),
            text(&worker["host"]),
            text(&worker["node_id"]),
            joined(&worker["tasks"]),
        ]
    })
}

pub(super) fn plugins(all: &Value) -> Result<(), Failure> {
    table(&["PLUGIN", "TYPE", "CLASS"], items(all), |plugin| {
        ["name", "type", "class"].iter().map(|name| text(&plugin[name])).collect()
    })
}

pub(super) fn plugin(plugin: &Value) -> Result<(), Failure> {
    let prose = |value: &Value| {
        printable(
            &value.as_str().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" "),
        )
    };
    let (class, kind) = (text(&plugin["class"]), text(&plugin["type"]));
    output::line(format!("{class} ({kind})\n{}", prose(&plugin["documentation"])).trim_end())?;
    for key in items(&plugin["keys"]) {
        let mut notes = match key["allowed"].is_array() {
            true => format!("one of {}", joined(&key["allowed"])),
            false => text(&key["kind"]).to_lowercase(),
        };
        if key["required"] == true {
            notes += "; required";
        } else if key["default"].as_str().is_some_and(|default| !default.is_empty()) {
            notes += &format!("; default {}", text(&key["default"]));
        }
        output::line(
            format!("\n{} ({notes})\n    {}", text(&key["name"]), prose(&key["documentation"]))
                .trim_end(),
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_other_text_is_kept() {
        assert_eq!(printable("é \"a\"\n\x1b[2J\u{9b}"), r#"é "a"\n\u{1b}[2J\u{9b}"#);
    }
}
