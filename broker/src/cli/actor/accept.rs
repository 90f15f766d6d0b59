//! `odeon actor accept`: list the tasks whose state is torn, and let them continue.

use clap::Args;
use odeon_client::Client;
use odeon_streams::torn::{self, Report};
use serde_json::json;

use crate::cli::printable::printable;
use crate::cli::{ClusterArgs, Failure, output};

#[derive(Debug, Args)]
pub(in crate::cli) struct AcceptArgs {
    /// The name of the actors, as given to `Durable::new`, or of a Streams application.
    name: String,
    /// Let the stopped tasks continue with the state that they have.
    #[arg(long)]
    execute: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: AcceptArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let mut reports = Box::pin(torn::reports(&client, &args.name)).await.map_err(|error| {
        Failure::new(format!("failed to read the reports of torn state: {error}"))
    })?;
    let stopped = reports.iter().filter(|report| !report.is_accepted).count();
    for report in &mut reports {
        if args.execute && !report.is_accepted {
            let accepted = Box::pin(report.accept(&client, &args.name)).await;
            accepted.map_err(|error| {
                Failure::new(format!("failed to accept task {}: {error}", report.task))
            })?;
        }
    }
    if args.json {
        return output::json(&json!({"tasks": reports, "executed": args.execute}));
    }
    reports.iter().try_for_each(show)?;
    let tasks = output::count(stopped, "task");
    output::line(&match (stopped, args.execute) {
        (0, _) => {
            "no task waits for acceptance; a task reports a torn state once a host has restored it"
                .to_owned()
        }
        (_, true) => format!("accepted the state of {tasks}; check the keys above"),
        (_, false) => format!(
            "would accept the state of {tasks}, in which work may be lost or repeated; add --execute"
        ),
    })
}

/// Counts the tasks that wait for acceptance, and says so if there are any. Warns if the reports are unreadable.
pub(super) async fn announce_torn(
    client: &Client,
    name: &str,
    json: bool,
) -> Result<Option<usize>, Failure> {
    let stopped = match Box::pin(torn::reports(client, name)).await {
        Ok(reports) => reports.iter().filter(|report| !report.is_accepted).count(),
        Err(error) => {
            output::note(&format!("warning: failed to check {name} for torn state: {error}"));
            return Ok(None);
        }
    };
    if stopped > 0 && !json {
        let tasks = output::count(stopped, "task");
        output::line(&format!(
            "a torn state has stopped {tasks} of {name}; see `odeon actor accept {name}`"
        ))?;
    }
    Ok(Some(stopped))
}

fn show(report: &Report) -> Result<(), Failure> {
    let state = if report.is_accepted { "accepted" } else { "stopped" };
    output::line(&format!("task {}: {state}", printable(&report.task)))?;
    for reason in &report.reasons {
        output::line(&format!("  {}", printable(reason)))?;
    }
    let more = if report.has_more_keys { "more than " } else { "" };
    output::line(&format!("  keys that may be affected: {more}{}", report.keys.len()))?;
    report.keys.iter().try_for_each(|key| output::line(&format!("    {}", printable(key))))
}
