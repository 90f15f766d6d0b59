//! A copy's status as text or JSON.

use std::time::Duration;

use odeon_connect::copies::{Outcome, PassResult, TableState, TableStatus};
use odeon_kernel::{Clock, SystemClock};
use serde_json::{Value, json};

use super::status::{Goal, Side, Status, is_stuck};
use crate::cli::connector::show::text;
use crate::cli::printable::printable;
use crate::cli::{Failure, output};

fn to_json(status: &Status, goal: Goal) -> Value {
    let side = |side: &Side| json!({"url": side.url, "state": side.state});
    json!({
        "name": status.name,
        "source": side(&status.source),
        "target": side(&status.target),
        "outcome": status.outcome(goal),
        "problems": status.problems,
        "tables": Vec::from_iter(status.tables.iter().chain(&status.excluded)),
    })
}

pub(super) fn list(all: &[Status], as_json: bool) -> Result<(), Failure> {
    let object = |status: &Status| match as_json {
        true => to_json(status, Goal::Current),
        false => json!({
            "copy": status.name,
            "source": status.source.url,
            "target": status.target.url,
            "outcome": summary(status, Goal::Current),
            "problems": status.problems.len(),
        }),
    };
    let fields = ["copy", "source", "target", "outcome", "problems"];
    output::objects_or(as_json, &fields, all.iter().map(object).collect(), "no copies")
}

pub(super) fn status(status: &Status, goal: Goal, as_json: bool) -> Result<(), Failure> {
    if as_json {
        return output::json(&to_json(status, goal));
    }
    for (label, side) in [("source", &status.source), ("target", &status.target)] {
        output::line(&format!("{label}: {} ({})", side.url, side.state.to_lowercase()))?;
    }
    let now_ms = SystemClock::new().now_ms();
    let ago = |time_ms: i64| {
        let seconds = now_ms.saturating_sub(time_ms).max(0).unsigned_abs() / 1000;
        format!("{} ago", humantime::format_duration(Duration::from_secs(seconds)))
    };
    let row = |table: &TableStatus| {
        let result = goal.result(table).filter(|_| !is_stuck(table));
        let rows = rows_done(table).or_else(|| result.map(|result| result.rows.to_string()));
        let is_repair = result == table.repair.as_ref();
        vec![
            table.table.clone(),
            text(&json!(table.state)).replace('_', " "),
            rows.unwrap_or_else(|| "-".to_owned()),
            table.last_equal_ms.map_or_else(|| "never".to_owned(), ago),
            result.map_or_else(|| "-".to_owned(), |result| findings(result, is_repair)),
        ]
    };
    let rows: Vec<_> = status.tables.iter().chain(&status.excluded).map(row).collect();
    output::table(&["TABLE", "STATE", "ROWS", "EQUAL AS OF", "RESULT"], &rows)?;
    for problem in &status.problems {
        output::line(&format!("problem: {}", printable(problem)))?;
    }
    output::line(&summary(status, goal))
}

fn summary(status: &Status, goal: Goal) -> String {
    let (outcome, equal) = (text(&json!(status.outcome(goal))), status.count(goal, Outcome::Equal));
    if !status.is_listed {
        return format!("{outcome}: the copy is not running");
    }
    let excluded = match status.excluded.len() {
        0 => String::new(),
        count => format!(", and {count} excluded"),
    };
    format!(
        "{outcome}: {equal} of {} found equal{excluded}",
        output::count(status.tables.len(), "table")
    )
}

fn findings(result: &PassResult, is_repair: bool) -> String {
    let words =
        if is_repair { ["added", "rewritten", "deleted"] } else { ["missing", "wrong", "stale"] };
    let counts = [result.missing, result.wrong, result.stale].into_iter().zip(words);
    let counts =
        counts.chain([(result.faults, "still different"), (result.unchecked, "unchecked")]);
    let mut parts = vec![text(&json!(result.outcome))];
    parts.extend(
        counts.filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}")),
    );
    for (label, names) in
        [("columns", &result.columns), ("unchecked columns", &result.unchecked_columns)]
    {
        if !names.is_empty() {
            parts.push(format!("{label}: {}", names.join(", ")));
        }
    }
    parts.join("; ")
}

/// The progress of a table's pass, if one is running.
pub(super) fn rows_done(table: &TableStatus) -> Option<String> {
    use TableState::{Loading, Repairing, Verifying};
    let done = table.rows_done;
    matches!(table.state, Loading | Repairing | Verifying).then(|| match table.estimated_rows {
        Some(all) if all > done => format!("{done} of about {all}"),
        _ => done.to_string(),
    })
}

pub(super) fn progress(status: &Status, goal: Goal) -> String {
    let done = status.tables.iter().filter(|table| goal.result(table).is_some()).count();
    let running =
        |table: &TableStatus| Some(format!("{}: {} rows", table.table, rows_done(table)?));
    let activity = status.tables.iter().find_map(running).filter(|_| status.is_listed);
    let activity = activity.as_ref().or(status.problems.first()).map_or("waiting", String::as_str);
    format!("{done} of {} done; {activity}", output::count(status.tables.len(), "table"))
}
