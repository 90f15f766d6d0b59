//! `odeon mirror`: copies topics from another cluster at the same offsets, and hands them over to applications.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::topic::parse_pair;
use super::units::parse_duration;
use super::{ClusterArgs, Failure, interruptible, interruptible_with};

mod failback;
mod hand_over;
mod run;
mod settings;
mod status;
mod waiting;

const RUN_HELP: &str = "\
The copier keeps no files, so it can be restarted anywhere, and a second one is a standby.

Examples:
  odeon mirror run --from kafka:9092 -b odeon:9092
  odeon mirror run --from kafka:9092 -b odeon:9092 --set topics=orders,payments
  odeon mirror run mirror.properties --metrics 0.0.0.0:9744";

const STATUS_HELP: &str = "\
Without --from or a file, it reads only the target, and cannot compare the copies with their source.

Exit codes: 0 if the mirror works, 3 if it needs attention, 1 if the target cannot be read.";

const PROMOTE_HELP: &str = "\
The source's topics must not grow for 5 s and must have no open transaction, and their groups must
have no members there. A copy that differs from its source, or that cannot be compared with it,
prevents the promotion unless you accept that problem. After an interruption, run the command again.

Examples:
  odeon mirror promote --from kafka:9092 -b odeon:9092
  odeon mirror promote --from kafka:9092 -b odeon:9092 --execute --wait 1m
  odeon mirror promote mirror.properties --group billing --execute";

const FAILOVER_HELP: &str = "\
It never contacts the source. Records that were not copied yet are lost, and open transactions are
aborted. If the source still works, use `odeon mirror promote`. After an interruption, run the
command again.";

const FAILBACK_HELP: &str = "\
Start the primary's nodes with --await-failback first. When the command prints `move:`, restart the
applications with the primary's address. Records that only the primary has are saved in a topic of
their own. After an interruption, run the command again.

The properties are those of `odeon mirror run`: source.* is the primary, and target.* or else the
profile is the standby.

Examples:
  odeon mirror failback --from standby:9092 -b primary:9092
  odeon mirror failback mirror.properties --execute --accept diverged:orders";

const INTERRUPTED: &str =
    "Topics and groups may be left sealed, where no client can write. Run the command again.";

#[derive(Debug, Subcommand)]
pub(super) enum MirrorCommand {
    /// Copy topics, their settings and the positions of groups into Odeon, until it is stopped.
    Run(RunArgs),
    /// Show the state and lag of mirrored topics, and what needs attention.
    Status(StatusArgs),
    /// Copy the last records, and let applications write to the copies.
    Promote(PromoteArgs),
    /// Let applications write to the copies after the source is lost.
    Failover(FailoverArgs),
    /// Return to the primary after a failover, and make the standby follow it again.
    Failback(FailbackArgs),
}

/// The two clusters, and what is mirrored between them.
#[derive(Debug, Clone, Args)]
struct MirrorArgs {
    /// A properties file with source.* and target.* client settings, and the selection of topics and groups.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Brokers of the source, a Kafka or Odeon cluster (source.bootstrap.servers). --bootstrap names the target.
    #[arg(long, value_name = "HOST:PORT,...")]
    from: Option<String>,
    /// Set a property, overriding the file. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    target: ClusterArgs,
}

#[derive(Debug, Args)]
#[command(after_help = RUN_HELP)]
pub(super) struct RunArgs {
    #[command(flatten)]
    mirror: MirrorArgs,
    /// Continue the target's existing topics and empty groups, to mirror back after a promotion or failover.
    #[arg(long)]
    take_over: bool,
    /// Serve Prometheus metrics at this address, without TLS or a login. They contain no names.
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<String>,
    /// Print the start and the progress as lines of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = STATUS_HELP)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    accepted: AcceptArgs,
    /// List every topic, group, problem and note, not only the first ones.
    #[arg(long)]
    all: bool,
    /// Print the status as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct AcceptArgs {
    /// Accept a problem by the name that is printed with it, or all of a kind: access, acls, deny, diverged, grant,
    /// group, hidden, live, quotas, removed, replicas, schemas, settings, topic or unmatched. Can be repeated.
    #[arg(long, value_name = "KIND[:NAME]", value_parser = odeon_mirror::status::parse_accepted)]
    accept: Vec<String>,
}

/// A part of a mirror.
#[derive(Debug, Args)]
struct PartArgs {
    /// Only this topic, with its groups. Can be repeated [default: all].
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only this group. Its topics are still copied, unless --topic names them. Can be repeated.
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = PROMOTE_HELP)]
pub(super) struct PromoteArgs {
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    part: PartArgs,
    #[command(flatten)]
    accepted: AcceptArgs,
    /// Promote. Without this option, the command only prints what it would do, and what prevents it.
    #[arg(long)]
    execute: bool,
    /// Retry for this long while the source is in use, such as `1m`.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = FAILOVER_HELP)]
pub(super) struct FailoverArgs {
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    part: PartArgs,
    /// Fail over. Without this option, the command only prints what it would do.
    #[arg(long)]
    execute: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = FAILBACK_HELP)]
#[command(mut_arg("from", |arg| arg.help("Brokers of the standby. --bootstrap names the primary")))]
pub(super) struct FailbackArgs {
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    accepted: AcceptArgs,
    /// Fail back. Without this option, the command only prints what it would do, and what prevents it.
    #[arg(long)]
    execute: bool,
    /// Wait this long for the applications to leave the standby, such as `10m` [default: no limit].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Copy nothing back, and only make the standby follow: after a rehearsal, or a way back with `--take-over`.
    #[arg(long, conflicts_with = "wait")]
    keep_primary: bool,
    /// Afterwards, copy from the primary to the standby, as `odeon mirror run` does.
    #[arg(long, requires = "execute")]
    follow: bool,
    /// Print the progress and the result as lines of JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(command: MirrorCommand) -> Result<(), Failure> {
    let hint = |execute| if execute { INTERRUPTED } else { "" };
    match command {
        MirrorCommand::Run(args) => Box::pin(run::run(args)).await,
        MirrorCommand::Failback(args) => Box::pin(failback::run(args)).await,
        MirrorCommand::Status(args) => interruptible(status::show(args)).await,
        MirrorCommand::Promote(args) => {
            interruptible_with(hint(args.execute), hand_over::promote(args)).await
        }
        MirrorCommand::Failover(args) => {
            interruptible_with(hint(args.execute), hand_over::failover(args)).await
        }
    }
}
