//! `odeon apply` makes a cluster match a file, and `odeon export` writes that file.
//!
//! [`file`](mod@file) and [`observe`] each give a [`state::State`], [`plan`] compares them without any I/O, and
//! [`execute`] makes the changes. Nothing is stored between runs, so repeating an interrupted run completes it.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use odeon_kernel::{Clock, SystemClock};
use serde_json::{Value, json};

use super::acl::text::parse_principal;
use super::printable::printable;
use super::{Failure, output};

mod change;
mod document;
mod execute;
mod file;
mod observe;
mod plan;
mod registry;
mod state;
mod target;
mod yaml;

use change::Risk;
use plan::{Options, Plan};
use state::{Section, State};
use target::{Target, TargetArgs};

pub(super) const RUN_AGAIN: &str =
    "The changes that were made stay. Run the command again to make the others.";
const EXIT_DRIFT: u8 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The most problems that an error lists.
const MAX_PROBLEMS: usize = 50;

#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 if no change is left to make, 3 if the plan has changes, 2 if the file is \
    invalid, and 1 if a change is refused or fails."
)]
pub(super) struct ApplyArgs {
    /// The YAML or JSON file, of at most 32 MiB, or `-` for standard input. `odeon export` prints one.
    #[arg(value_name = "FILE")]
    path: PathBuf,
    /// Make the changes.
    #[arg(long)]
    execute: bool,
    /// Also remove the users, ACLs, quotas, connectors and settings that a section of the file does not list. Topics
    /// and schemas are never deleted.
    #[arg(long)]
    prune: bool,
    /// Allow these kinds of change, separated by commas.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    allow: Vec<Risk>,
    /// Also set the passwords that cannot be compared, because the listener has no SCRAM.
    #[arg(long)]
    reset_passwords: bool,
    /// Leave the passwords that cannot be compared as they are.
    #[arg(long, conflicts_with = "reset_passwords")]
    keep_passwords: bool,
    /// Your own principal, whose access is protected. Needed only for Kafka, with a certificate or a token.
    #[arg(long, value_name = "USER", value_parser = parse_principal)]
    caller: Option<String>,
    /// Print the plan as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    /// Export only these sections, separated by commas.
    #[arg(long, value_name = "SECTION", value_delimiter = ',')]
    only: Vec<Section>,
    /// Print the file as JSON, which `apply` also reads.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) async fn run(args: ApplyArgs) -> Result<(), Failure> {
    let desired = file::read(&args.path)?;
    let needs_worker = desired.sections.contains(&Section::Connectors);
    let mut target = Box::pin(Target::connect(&args.target, needs_worker)).await?;
    target.principal = args.caller.clone().or(target.principal);
    let options = Options {
        prune: args.prune,
        reset_passwords: args.reset_passwords,
        keep_passwords: args.keep_passwords,
    };
    let observed = Box::pin(observe::for_plan(&target, &desired)).await?;
    let mut plan = plan::plan(&desired, &observed, options);
    plan.problems.extend(Box::pin(execute::validate(&target, &plan.changes)).await?);
    if !args.json {
        print(&plan, &args.allow)?;
    }
    let outcome = Box::pin(conclude(&args, &target, &desired, &plan)).await;
    if args.json {
        output::json(&json!({
            "changes": plan.changes.iter().map(change::Change::json).collect::<Value>(),
            "problems": plan.problems,
            "notes": plan.notes,
            "executed": args.execute && outcome.is_ok(),
        }))?;
    }
    outcome
}

fn print(plan: &Plan, allowed: &[Risk]) -> Result<(), Failure> {
    for change in &plan.changes {
        output::line(&printable(&change.to_string()))?;
        if let Some((risk, reason)) = change.risk() {
            let verb = if allowed.contains(&risk) { "accepted with" } else { "needs" };
            output::line(&format!("    {verb} --allow {}: {reason}", name_of(&risk)))?;
        }
    }
    print_notes(&plan.notes);
    Ok(())
}

fn print_notes(notes: &[String]) {
    for note in notes {
        output::note(&format!("note: {}", printable(note)));
    }
}

/// Executes a plan if that is requested and allowed, and gives the exit code.
async fn conclude(
    args: &ApplyArgs,
    target: &Target,
    desired: &State,
    plan: &Plan,
) -> Result<(), Failure> {
    if !plan.problems.is_empty() {
        let title = "the file cannot be applied, so nothing was changed";
        return Err(Failure::new(listing(title, &plan.problems)).multiline());
    }
    if plan.changes.is_empty() {
        output::note("No changes.");
        return Ok(());
    }
    let count = output::count(plan.changes.len(), "change");
    let missing: Vec<_> =
        plan.risks().iter().filter(|risk| !args.allow.contains(risk)).map(name_of).collect();
    let flags =
        if missing.is_empty() { String::new() } else { format!(" --allow {}", missing.join(",")) };
    if !args.execute {
        output::note(&format!("Nothing was changed. To make {count}, add --execute{flags}"));
        return Err(Failure::silent(EXIT_DRIFT));
    }
    if !missing.is_empty() {
        return Err(Failure::new(format!("nothing was changed, because the plan needs{flags}")));
    }
    let work = async {
        Box::pin(execute::execute(target, &plan.changes)).await?;
        Box::pin(confirm(target, desired, plan, args.prune)).await
    };
    work.await.map_err(|failure| failure.also_hint(RUN_AGAIN))?;
    output::note(&format!("Made {count}."));
    Ok(())
}

/// Waits until the next plan is empty, because brokers learn of a change after the controller acknowledges it.
async fn confirm(
    target: &Target,
    desired: &State,
    made: &Plan,
    prune: bool,
) -> Result<(), Failure> {
    let clock = SystemClock::new();
    loop {
        let observed = Box::pin(observe::for_plan(target, desired)).await?;
        let options = Options { prune, reset_passwords: false, keep_passwords: true };
        let plan = plan::plan(desired, &observed, options);
        let left: Vec<_> =
            plan.changes.iter().map(ToString::to_string).chain(plan.problems).collect();
        if left.is_empty() {
            return Ok(());
        }
        if let Some(name) = made.contested_topic(&observed.state) {
            let title = format!("another client has created or changed topic {name}");
            return Err(Failure::new(listing(&title, &left)).multiline());
        }
        if clock.monotonic() > target.cluster.timeout() {
            let title = "the cluster accepted the changes, but still differs from the file";
            return Err(Failure::new(listing(title, &left)).multiline());
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn export(args: ExportArgs) -> Result<(), Failure> {
    let needs_worker = args.only.is_empty() || args.only.contains(&Section::Connectors);
    let target = Box::pin(Target::connect(&args.target, needs_worker)).await?;
    let observed = Box::pin(observe::for_export(&target, &args.only)).await?;
    let (document, notes) = document::of(&observed);
    let comments: Vec<_> =
        notes.iter().map(|note| format!("# Note: {}\n", printable(note))).collect();
    let text = comments.concat() + &yaml::write(&document);
    if text.len() > file::MAX_BYTES {
        let message = format!("the file would exceed the limit of {} bytes", file::MAX_BYTES);
        return Err(Failure::new(message).hint("Export its sections separately, with --only."));
    }
    print_notes(&notes);
    if args.json { output::json(&document) } else { output::line(text.trim_end_matches('\n')) }
}

/// A value as the command line writes it.
fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn listing(title: &str, problems: &[String]) -> String {
    let mut lines = vec![printable(title)];
    lines.extend(problems.iter().take(MAX_PROBLEMS).map(|problem| printable(problem)));
    if problems.len() > MAX_PROBLEMS {
        lines.push(format!("and {} more", problems.len() - MAX_PROBLEMS));
    }
    lines.join("\n")
}
