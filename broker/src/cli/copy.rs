//! `odeon copy`: keeps a copy of a database exact, through two connectors and a worker's REST API.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, Subcommand};
use odeon_connect::copies;
use odeon_connect_copy::names;
use odeon_connect_copy::settings::MAX_REQUESTED;
use odeon_kernel::{Blocking, Clock, SystemClock};
use serde_json::{Value, json};

use self::status::{Goal, Status};
use super::connector::api::{Api, WorkerArgs, path};
use super::printable::printable;
use super::{Failure, output, units};

mod create;
mod delete;
mod login;
mod show;
mod status;
#[cfg(test)]
mod tests;
mod wait;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// When an idle copy first gets a request again that has no result.
const REPEAT_AFTER: Duration = Duration::from_secs(30);
const EXIT_DIFFERENT: u8 = 3;
const EXIT_INCOMPLETE: u8 = 4;

#[derive(Debug, Subcommand)]
pub(super) enum CopyCommand {
    /// Check both databases, start a copy, and wait for its first load. Repeat it to change the options.
    Create(Box<create::CreateArgs>),
    /// List the copies.
    List(CommonArgs),
    /// Show each table's state, and when it was last found equal.
    Status(NameArgs),
    /// Compare every row. Exits with 0 if all are equal, 3 if one differs, and 4 if not all were compared.
    Verify(PassArgs),
    /// Compare every row, and correct those that differ. Exits like verify, for the tables after the repair.
    Repair(PassArgs),
    /// Allow what a guard has stopped, such as a large deletion.
    Approve(ApproveArgs),
    /// Delete a copy's connectors, topics and replication slot. The target's tables stay.
    Delete(delete::DeleteArgs),
}

#[derive(Debug, Args)]
pub(super) struct CommonArgs {
    #[command(flatten)]
    worker: WorkerArgs,
    /// How long to wait, such as 90s or 2h [default: 60s for a request, and no limit for a load or a comparison].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct NameArgs {
    /// The copy: up to 40 lower-case letters, digits, hyphens and underscores.
    name: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct PassArgs {
    /// Only these tables, as TABLE or SCHEMA.TABLE [default: all].
    #[arg(long, value_name = "TABLE,...", value_delimiter = ',')]
    tables: Vec<String>,
    /// Do not wait for the result.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    copy: NameArgs,
}

#[derive(Debug, Args)]
pub(super) struct ApproveArgs {
    /// Only these tables, as TABLE or SCHEMA.TABLE [default: all].
    #[arg(long, value_name = "TABLE,...", value_delimiter = ',')]
    tables: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    copy: NameArgs,
}

/// A number without a unit is in seconds, as in the other commands' `--timeout`.
fn parse_duration(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| units::parse_duration(text))
}

impl CommonArgs {
    fn api(&self) -> Result<Api, Failure> {
        let timeout = self.timeout.unwrap_or(REQUEST_TIMEOUT);
        Api::with_timeout(&self.worker, timeout.clamp(Duration::from_secs(1), REQUEST_TIMEOUT))
    }
}

impl NameArgs {
    /// Checks the name first. Clap's error would quote it, and it may be a misplaced URL with a password.
    fn api(&self) -> Result<Api, Failure> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_valid = self.name.len() <= 40
            && self.name.starts_with(is_plain)
            && self.name.chars().all(|c| is_plain(c) || "-_".contains(c));
        if !is_valid {
            return Err(Failure::usage("the copy's name is invalid")
                .hint("Use up to 40 of a-z, 0-9, - and _, and start with a letter or a digit."));
        }
        self.common.api()
    }

    fn report(&self, result: &str, text: &str) -> Result<(), Failure> {
        output::result(self.common.json, &json!({"name": self.name, "result": result}), text)
    }
}

pub(super) async fn run(command: CopyCommand) -> Result<(), Failure> {
    Blocking::Pool.run(move || execute(command)).await
}

fn execute(command: CopyCommand) -> Result<(), Failure> {
    match command {
        CopyCommand::Create(args) => create::run(&args),
        CopyCommand::List(args) => list(&args),
        CopyCommand::Status(args) => {
            show::status(&load(&args.api()?, &args.name)?, Goal::Current, args.common.json)
        }
        CopyCommand::Verify(args) => pass(&args, "verify", Goal::Verified),
        CopyCommand::Repair(args) => pass(&args, "repair", Goal::Repaired),
        CopyCommand::Approve(args) => approve(&args),
        CopyCommand::Delete(args) => delete::run(&args),
    }
}

fn connector_names(api: &Api) -> Result<Vec<String>, Failure> {
    serde_json::from_value(api.get("/connectors")?).map_err(status::unreadable)
}

/// The details of a copy's source and sink. A connector that does not exist is null.
fn connectors(api: &Api, name: &str) -> Result<[Value; 2], Failure> {
    let existing = connector_names(api)?;
    let details = |connector: String| {
        if !existing.contains(&connector) {
            return Ok(Value::Null);
        }
        let details = api.get(&format!("/odeon{}", path(&connector)))?;
        match details["config"]["copy.id"].is_string() {
            true => Ok(details),
            false => Err(Failure::new(format!("the connector {connector} is not part of a copy"))),
        }
    };
    Ok([details(names::source_connector(name))?, details(names::sink_connector(name))?])
}

fn load(api: &Api, name: &str) -> Result<Status, Failure> {
    Status::new(name, &connectors(api, name)?)
}

fn list(args: &CommonArgs) -> Result<(), Failure> {
    let api = args.api()?;
    let all = api.get("/connectors?expand=info")?;
    let mut names: Vec<&str> = (all.as_object().into_iter().flatten())
        .filter(|(_, parts)| parts["info"]["config"]["copy.id"].is_string())
        .filter_map(|(name, _)| copies::of_source(name).or(copies::of_sink(name)))
        .collect();
    names.sort_unstable();
    names.dedup();
    let all: Result<Vec<_>, _> = names.into_iter().map(|name| load(&api, name)).collect();
    show::list(&all?, args.json)
}

/// Sends a request to the copy's source. Returns whether it is accepted already; otherwise it is queued.
fn signal(api: &Api, name: &str, request: &Value) -> Result<bool, Failure> {
    let route = format!("{}/signals", path(&names::source_connector(name)));
    Ok(api.send("POST", &route, Some(request))?["state"] == "accepted")
}

fn pass(args: &PassArgs, kind: &str, goal: fn(u64) -> Goal) -> Result<(), Failure> {
    let (api, name) = (args.copy.api()?, &args.copy.name);
    // A task that is starting shows neither its tables nor their tickets.
    let status = wait::until_listed(&api, name)?;
    let tables = status.resolve(&args.tables)?;
    // The source responds that they are gone, which an operator can then approve.
    for orphan in &status.orphans {
        signal(&api, name, &json!({"type": "repair", "tables": [orphan], "ticket": 0}))?;
    }
    let ticket = status.next_ticket(SystemClock::new().now_ms());
    let request = |tables: &[String]| {
        signal(&api, name, &json!({"type": kind, "tables": tables, "ticket": ticket}))
    };
    request(&tables)?;
    if args.no_wait {
        return args.copy.report(
            "requested",
            &format!("requested; `odeon copy status {name}` shows the result"),
        );
    }
    // The source may find further tables, which the request has missed.
    let mut requested = BTreeSet::from_iter(status.tables.into_iter().map(|one| one.table));
    let (clock, mut repeat_at) = (SystemClock::new(), REPEAT_AFTER);
    wait::for_goal(&api, &args.copy, &tables, goal(ticket), |status| {
        // A gap in a topic may have taken the pass's start, and its ticket with it.
        if clock.monotonic() >= repeat_at
            && status.tables.iter().all(|one| show::rows_done(one).is_none())
        {
            repeat_at = clock.monotonic() * 2;
            for one in status.tables.iter().filter(|one| goal(ticket).result(one).is_none()) {
                requested.remove(&one.table);
            }
        }
        let names = status.tables.iter().filter(|one| !status::is_stuck(one)).map(|one| &one.table);
        let new = Vec::from_iter(
            names.filter(|one| !requested.contains(*one)).take(MAX_REQUESTED).cloned(),
        );
        if !new.is_empty() && request(&new).is_ok() {
            requested.extend(new);
        }
    })
}

fn approve(args: &ApproveArgs) -> Result<(), Failure> {
    let (api, name) = (args.copy.api()?, &args.copy.name);
    let mut status = wait::until_listed(&api, name)?;
    let selected = status.resolve(&args.tables)?;
    status.select(&selected);
    status.tables.retain(|table| table.approval.is_some());
    if status.tables.is_empty() {
        return args.copy.report("unchanged", "no table needs approval");
    }
    for problem in status.tables.iter().filter_map(status::problem_of) {
        output::note(&printable(&problem));
    }
    let count = output::count(status.tables.len(), "table");
    confirm(args.yes, &format!("Approve this for {count}?"))?;
    for table in &status.tables {
        signal(
            &api,
            name,
            &json!({"type": "approve", "table": table.table, "token": table.approval}),
        )?;
    }
    wait::for_approvals(&api, &args.copy, &status.tables)?;
    args.copy.report(
        "approved",
        &format!("approved {count}; `odeon copy status {name}` shows the result"),
    )
}

fn confirm(is_confirmed: bool, question: &str) -> Result<(), Failure> {
    if is_confirmed {
        return Ok(());
    } else if !io::stdin().is_terminal() {
        return Err(
            Failure::usage("nothing was changed").hint(format!("{question} Confirm with --yes."))
        );
    }
    output::note(&format!("{question} [y/N]"));
    let mut reply = String::new();
    io::stdin().read_line(&mut reply)?;
    match &*reply.trim().to_lowercase() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new("nothing was changed")),
    }
}
