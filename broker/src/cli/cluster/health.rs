//! `odeon cluster health`.

use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use odeon_client::{ClientConfig, ClusterHealth, HealthProblem, HealthStatus, ProblemKind};
use odeon_kernel::clock::timeout;
use odeon_kernel::{Clock, SystemClock};
use serde_json::{Value, json};

use super::PartitionCount;
use crate::cli::printable::printable;
use crate::cli::units::parse_duration;
use crate::cli::{ClusterArgs, Failure, diagnosis, output};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

const EXIT_CODES: &str = "\
A connector's task counts once it has been failed, without a worker, or reporting problems for 30 s.
That includes separate workers with the nodes' group.id.

Exit codes:
  0  healthy
  1  unknown: no node responds, or the user may not describe the cluster
  2  invalid command line or configuration
  3  degraded: everything can be read and written, but a node, replica, disk, upload or actor needs attention
  4  unavailable: some partitions cannot be read or written, or there is no controller";

#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(in crate::cli) struct HealthArgs {
    /// Wait up to this long for the cluster to become healthy, such as 2m.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Report problems of this kind, but leave them out of the status and the exit code. Can be repeated.
    #[arg(long, value_name = "KIND", value_parser = kind_names())]
    ignore: Vec<String>,
    /// Print the status and the problems as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn kind_names() -> PossibleValuesParser {
    PossibleValuesParser::new(ProblemKind::ALL.iter().map(|kind| kind.name()))
}

/// The result of one check.
struct Checked {
    health: ClusterHealth,
    /// The problems that `--ignore` removed from `health`.
    ignored: Vec<HealthProblem>,
}

pub(super) async fn run(args: HealthArgs) -> Result<(), Failure> {
    let (config, limit) = (args.cluster.client_config()?, args.cluster.node_timeout());
    let (clock, wait) = (SystemClock::new(), args.wait.unwrap_or_default());
    let (started, mut reported) = (clock.monotonic(), String::new());
    let mut result = check(&config, limit, &args.ignore).await;
    loop {
        let reason = match &result {
            Ok(Checked { health, .. }) => health.problems.first().map(|one| one.message.clone()),
            Err(failure) => Some(failure.to_string()).filter(|_| failure.is_operational()),
        };
        let left = wait.saturating_sub(clock.monotonic() - started);
        let Some(reason) = reason.filter(|_| !left.is_zero()) else {
            return report(result, args.json);
        };
        if reason != reported {
            output::note(&format!("waiting: {}", printable(&reason)));
            reported = reason;
        }
        let again = async {
            clock.sleep(POLL_INTERVAL).await;
            check(&config, limit, &args.ignore).await
        };
        if let Ok(next) =
            timeout(&clock, left.min(Duration::from_secs(86_400)), Box::pin(again)).await
        {
            result = next;
        }
    }
}

/// Connects each time, because the node that responded last time may be the one that restarts.
async fn check(
    config: &ClientConfig,
    limit: Duration,
    ignore: &[String],
) -> Result<Checked, Failure> {
    let admin = diagnosis::connect(config.clone()).await?.admin();
    let mut health = Box::pin(admin.health(limit)).await?;
    let is_ignored = |one: &mut HealthProblem| ignore.iter().any(|name| name == one.kind.name());
    let ignored = health.problems.extract_if(.., is_ignored).collect();
    Ok(Checked { health, ignored })
}

fn report(result: Result<Checked, Failure>, as_json: bool) -> Result<(), Failure> {
    // Finding no problem means nothing if the user cannot see them.
    let result = result.and_then(|checked| match checked.health.skipped.first() {
        Some(error) if checked.health.problems.is_empty() => Err(Failure::from(error.clone())
            .hint("The check needs the permission Describe on the cluster and on all topics. The target of a \
                   mirror also needs DescribeConfigs on both, and Read on __odeon_mirror.")),
        _ => Ok(checked),
    });
    let Checked { health, ignored } = match result {
        Ok(checked) => checked,
        Err(failure) => {
            if as_json {
                output::json(
                    &json!({"status": "unknown", "problems": [], "error": failure.to_string()}),
                )?;
            }
            return Err(failure);
        }
    };
    let status = health.status();
    let nodes = health.brokers.iter().filter(|one| !one.fenced).count();
    let partitions = PartitionCount::of(&health.cluster.topics());
    if as_json {
        output::json(&json!({
            "status": status.name(),
            "live_nodes": nodes,
            "partitions": partitions.all,
            "user_partitions": partitions.user,
            "problems": problems_json(&health.problems),
            "ignored": problems_json(&ignored),
            "hints": health.hints,
        }))?;
    } else {
        let (status, nodes) = (status.name(), output::count(nodes, "live node"));
        let (user, internal) =
            (output::count(partitions.user, "partition"), partitions.internal_note());
        output::line(&format!("{status}: {nodes}, {user}{internal}"))?;
        for problem in &health.problems {
            output::line(&format!("  {}", printable(&problem.message)))?;
        }
        for problem in &ignored {
            output::line(&format!("  ignored: {}", printable(&problem.message)))?;
        }
        for hint in &health.hints {
            output::line(&format!("  hint: {}", printable(hint)))?;
        }
    }
    for error in &health.skipped {
        output::note(&printable(&format!("warning: a check was skipped: {error}")));
    }
    match status {
        HealthStatus::Healthy => Ok(()),
        HealthStatus::Degraded => Err(Failure::silent(3)),
        HealthStatus::Unavailable => Err(Failure::silent(4)),
    }
}

fn problems_json(problems: &[HealthProblem]) -> Value {
    let problems = problems.iter().map(|problem| {
        let partitions = problem.partitions.iter();
        let partitions =
            partitions.map(|one| json!({"topic": &*one.topic, "partition": one.partition}));
        json!({
            "kind": problem.kind.name(),
            "severity": problem.severity.name(),
            "message": problem.message,
            "nodes": problem.nodes,
            "partitions": partitions.collect::<Value>(),
        })
    });
    problems.collect()
}
