//! `odeon mirror status`.

use std::collections::BTreeMap;

use odeon_kernel::{Clock, SystemClock};
use odeon_mirror::status::{Missing, Status};
use odeon_model::mirror::{MirrorProblem, MirrorReport};
use serde_json::{Value, json};

use super::StatusArgs;
use super::run::progress;
use super::settings::Settings;
use crate::cli::acl::text::{acl_json, command};
use crate::cli::printable::printable;
use crate::cli::{Failure, output};

/// The exit code of a mirror that needs attention, as that of a degraded cluster.
const NEEDS_ATTENTION: u8 = 3;
/// How many problems, topics or groups are listed.
pub(super) const SHOWN: usize = 10;
/// How many lines each of the other sections has.
const SHOWN_DETAILS: usize = 3;

pub(super) async fn show(args: StatusArgs) -> Result<(), Failure> {
    let mut settings = Settings::read(&args.mirror)?;
    settings.config.accepted.extend(args.accepted.accept);
    let status = Box::pin(read(&settings)).await?;
    let lag = |name: &String| status.lags.as_ref().and_then(|lags| lags.get(name));
    let topics = status.topics.iter().map(|topic| {
        json!({
            "topic": topic.name,
            "state": topic.state,
            "partitions": topic.partition_count,
            "lag_records": lag(&topic.name),
            "error": topic.error,
        })
    });
    let groups = status.groups.iter().map(|group| json!({"group": group.id, "state": group.state}));
    let mut topics = Vec::from_iter(topics);
    let groups = Vec::from_iter(groups);
    if args.json {
        let problem = |one: &MirrorProblem| json!({"topic": one.topic, "cause": one.cause, "remedy": one.remedy});
        output::json(&json!({
            "healthy": status.problems.is_empty(),
            "lag_records": status.lag(),
            "topics": topics,
            "groups": groups,
            "copiers": status.copiers,
            "problems": Vec::from_iter(status.problems.iter().map(problem)),
            "missing_acls": Vec::from_iter(status.missing.acls.iter().map(acl_json)),
            "missing_users": status.missing.users,
            "missing_quotas": status.missing.quotas,
            "notes": status.notes,
        }))?;
    } else {
        for topic in topics.iter_mut().filter(|one| !one["error"].is_null()) {
            topic["state"] = json!("stopped");
        }
        let limit = |lines| if args.all { usize::MAX } else { lines };
        section("Problems", first(limit(SHOWN), status.problems.iter().map(describe)))?;
        if status.problems.is_empty() {
            output::line(match status.lags {
                Some(_) => "No problems.",
                None => {
                    "No problems at the target. Add --from or a file to compare it with the source."
                }
            })?;
        }
        let lag = status.lag().map(|lag| format!(", {} behind", output::count(lag, "record")));
        output::line(&format!(
            "{}, {}{}.",
            total(&topics, "topic"),
            total(&groups, "group"),
            lag.unwrap_or_default()
        ))?;
        print(&status, limit(SHOWN_DETAILS))?;
        if topics.len() + groups.len() <= limit(SHOWN) {
            table(&["topic", "state", "partitions", "lag_records"], topics)?;
            table(&["group", "state"], groups)?;
        } else {
            output::line("Add --all to list everything.")?;
        }
    }
    if !status.problems.is_empty() {
        return Err(Failure::silent(NEEDS_ATTENTION));
    }
    Ok(())
}

async fn read(settings: &Settings) -> Result<Status, Failure> {
    let target = settings.target().await?;
    let mut unreachable = None;
    if settings.has_source() {
        match settings.mirror().await {
            Ok(mirror) => return Ok(Box::pin(Status::of_mirror(&mirror)).await?),
            Err(failure) => unreachable = Some(failure),
        }
    }
    let mut status = Status::of_target(&target, &settings.config, None).await?;
    if let Some(failure) = unreachable {
        status.add_source_failure(&failure);
    }
    Ok(status)
}

fn table(fields: &[&str], rows: Vec<Value>) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    output::line("")?;
    output::objects(false, fields, rows)
}

/// Counts rows by their state, as in `3 topics (2 copying, 1 stopped)`.
fn total(rows: &[Value], noun: &str) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for state in rows.iter().filter_map(|row| row["state"].as_str()) {
        *counts.entry(state).or_default() += 1;
    }
    let counts = Vec::from_iter(counts.iter().map(|(state, count)| format!("{count} {state}")));
    match rows.len() {
        0 => format!("no {noun}s"),
        all => format!("{} ({})", output::count(all, noun), counts.join(", ")),
    }
}

/// Keeps `limit` lines, and counts the others.
pub(super) fn first(limit: usize, lines: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut lines = Vec::from_iter(lines);
    if lines.len() > limit.saturating_add(1) {
        let omitted = lines.split_off(limit).len();
        lines.push(format!("and {omitted} more, which --json lists"));
    }
    lines
}

fn print(status: &Status, limit: usize) -> Result<(), Failure> {
    let now_ms = SystemClock::new().now_ms();
    let age = |time_ms: i64| now_ms.saturating_sub(time_ms).max(0) / 1000;
    // A copier that has never reached its source has only a problem to show.
    for report in status.copiers.iter().filter(|one| !one.source_cluster_id.is_empty()) {
        let mut lines = vec![progress(report)];
        lines.extend(
            report.last_round_ms.map(|time_ms| format!("the positions are {} s old", age(time_ms))),
        );
        lines.extend(
            report
                .round_held_by
                .as_ref()
                .map(|held| format!("the next positions wait: {}", held.cause)),
        );
        let (source, age) = (&report.source_cluster_id, age(report.time_ms));
        section(&format!("The copier from cluster {source} reported {age} s ago"), lines)?;
        section("Records that were not copied", first(limit, report.skipped.iter().map(describe)))?;
    }
    ignored_settings(&status.copiers, limit)?;
    missing(&status.missing, limit)?;
    section("Notes", first(limit, status.notes.clone()))
}

pub(super) fn missing(missing: &Missing, limit: usize) -> Result<(), Failure> {
    let acls = missing.acls.iter().map(|acl| command("add", acl));
    section("ACLs that the target lacks", first(limit, acls))?;
    section("Quotas that the target lacks", first(limit, missing.quotas.clone()))?;
    section("Users that the target lacks", first(limit, missing.users.clone()))
}

pub(super) fn ignored_settings(reports: &[MirrorReport], limit: usize) -> Result<(), Failure> {
    let all = reports.iter().flat_map(|report| &report.ignored_settings);
    section("Settings that the copies do not honour", first(limit, all.map(describe)))
}

fn describe(problem: &MirrorProblem) -> String {
    let MirrorProblem { topic, cause, remedy, .. } = problem;
    match topic {
        Some(topic) if !cause.contains(&format!("'{topic}'")) => {
            format!("topic '{topic}': {cause}; {remedy}")
        }
        _ => format!("{cause}; {remedy}"),
    }
}

/// Prints a heading and its lines, if there are any.
pub(super) fn section(
    heading: &str,
    lines: impl IntoIterator<Item = String>,
) -> Result<(), Failure> {
    let lines = Vec::from_iter(lines.into_iter().map(|line| printable(&line)));
    if lines.is_empty() {
        return Ok(());
    }
    output::line(&format!("{}:\n  {}", printable(heading), lines.join("\n  ")))
}
