//! Waits for the results of a copy's passes, and shows their progress.

use std::time::Duration;

use odeon_connect::copies::{Outcome, TableStatus};
use odeon_kernel::{Clock, SystemClock};

use super::status::{Goal, Status, is_approved, is_stuck};
use super::{EXIT_DIFFERENT, EXIT_INCOMPLETE, NameArgs, POLL_INTERVAL, connectors, load, show};
use crate::cli::connector::api::Api;
use crate::cli::printable::printable;
use crate::cli::{Failure, output};

/// How long blocked tables are waited for. The sink retries them within 15 seconds.
const STUCK_TIMEOUT: Duration = Duration::from_secs(20);
/// How often progress is printed without a terminal.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

fn not_running(status: &Status) -> Failure {
    let Status { name, source, target, problems, .. } = status;
    let states = format!("source {}, target {}", source.state, target.state);
    Failure::new(format!("the copy {name} is not ready ({states})\n{}", problems.join("\n")))
        .multiline()
}

/// The status, once both tasks run.
pub(super) fn until_listed(api: &Api, name: &str) -> Result<Status, Failure> {
    let clock = SystemClock::new();
    loop {
        let status = load(api, name)?;
        if status.is_listed {
            return Ok(status);
        } else if status.halt.is_some() || clock.monotonic() > api.timeout {
            return Err(not_running(&status));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the source has these tables. A task with an earlier configuration may still be running.
pub(super) fn for_tables(api: &Api, name: &str, tables: &[String]) -> Result<(), Failure> {
    let clock = SystemClock::new();
    loop {
        let status = load(api, name)?;
        let Some(missing) = tables.iter().find(|table| !status.has(table)) else {
            return Ok(());
        };
        if clock.monotonic() > api.timeout {
            return Err(incomplete(name, &format!("the source does not list {missing} yet")));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the sink has used the approvals of these tables.
pub(super) fn for_approvals(
    api: &Api,
    args: &NameArgs,
    shown: &[TableStatus],
) -> Result<(), Failure> {
    let (clock, name) = (SystemClock::new(), &args.name);
    for old in shown {
        loop {
            let status = until_listed(api, name)?;
            let Some(new) = status.tables.iter().find(|new| new.table == old.table) else {
                break;
            };
            // A deletion that has begun may take long.
            let limit = if is_stuck(new) { Some(api.timeout) } else { args.common.timeout };
            let reason = match is_approved(old, new) {
                Some(true) => break,
                Some(false) => "is outdated, or its repair is blocked; repeat the command",
                None if limit.is_some_and(|limit| clock.monotonic() > limit) => "has no result yet",
                None => {
                    std::thread::sleep(POLL_INTERVAL);
                    continue;
                }
            };
            return Err(incomplete(name, &format!("the approval of {} {reason}", old.table)));
        }
    }
    Ok(())
}

fn incomplete(name: &str, reason: &str) -> Failure {
    output::note(&printable(&format!("{reason}. `odeon copy status {name}` shows more")));
    Failure::silent(EXIT_INCOMPLETE)
}

/// Prints the status once each of `tables` has a result or is stuck, and fails unless all are equal.
pub(super) fn for_goal(
    api: &Api,
    args: &NameArgs,
    tables: &[String],
    goal: Goal,
    mut on_status: impl FnMut(&Status),
) -> Result<(), Failure> {
    let (spinner, mut noted) = (output::spinner(), Duration::ZERO);
    let status = poll(api, args, tables, goal, |status, now| {
        on_status(status);
        let text = printable(&show::progress(status, goal));
        if spinner.is_hidden() && now >= noted + NOTE_INTERVAL {
            noted = now;
            output::note(&text);
        }
        spinner.set_message(text);
        spinner.tick();
    });
    spinner.finish_and_clear();
    let status = status?;
    show::status(&status, goal, args.common.json)?;
    match status.outcome(goal) {
        Outcome::Equal => Ok(()),
        Outcome::Different => Err(Failure::silent(EXIT_DIFFERENT)),
        Outcome::Incomplete => Err(Failure::silent(EXIT_INCOMPLETE)),
    }
}

/// Outlasts a restart of the worker or of a task.
fn poll(
    api: &Api,
    args: &NameArgs,
    tables: &[String],
    goal: Goal,
    mut on_progress: impl FnMut(&Status, Duration),
) -> Result<Status, Failure> {
    let clock = SystemClock::new();
    let (mut last_running, mut last_active) = (Duration::ZERO, Duration::ZERO);
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let (response, now) = (connectors(api, &args.name), clock.monotonic());
        let is_late = args.common.timeout.is_some_and(|limit| now >= limit);
        let is_down = now > last_running + api.timeout;
        let mut status = match response {
            Ok(details) => Status::new(&args.name, &details)?,
            Err(failure) if is_late || is_down => return Err(failure),
            Err(_) => continue,
        };
        status.select(tables);
        if status.is_listed {
            last_running = now;
        } else if status.halt.is_some() || is_down && !is_late {
            return Err(not_running(&status));
        }
        // A table that returns to the copy is blocked, with its old results, until its repair begins.
        let pending: Vec<_> = status
            .tables
            .iter()
            .filter(|table| {
                goal.result(table).is_none() || (goal == Goal::Current && is_stuck(table))
            })
            .collect();
        let is_finished = pending.is_empty() && !status.tables.is_empty();
        if !status.is_listed || !pending.into_iter().all(is_stuck) {
            last_active = now;
        } else if is_finished || now >= last_active + STUCK_TIMEOUT {
            return Ok(status);
        }
        if is_late {
            status.problems.push("--timeout has passed; the copy continues".to_owned());
            return Ok(status);
        }
        on_progress(&status, now);
    }
}
