//! `odeon partition`: reassign replicas, follow and cancel reassignments, elect leaders, and accept losses.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use odeon_actors::placement::Placement;
use odeon_client::{Client, Reassignment};
use odeon_model::goal::GoalRequest;
use odeon_model::{NodeId, TopicPartition};
use serde_json::{Value, json};

use super::reassignment::{
    ExecuteArgs, INTERRUPTED, Layout, Move, Mover, copied_bytes, min_insync, replica_sizes, space,
};
use super::selection::{self, PARTITIONS};
use super::units::parse_bytes;
use super::{ClusterArgs, Failure, interruptible, interruptible_with, output};

mod accept_loss;
mod elect;
mod plan_file;

const EXAMPLES: &str = r#"Examples:
  odeon partition reassign orders:0,1 --replicas 4,2,3 --throttle 50MiB
  odeon partition reassign --file plan.json

The file has the format of kafka-reassign-partitions.sh:
  {"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [4, 2, 3]}]}"#;

#[derive(Debug, Subcommand)]
pub(super) enum PartitionCommand {
    /// Move partitions to other nodes or change their number of replicas, and wait until that is done.
    Reassign(ReassignArgs),
    /// Show the reassignments in progress, wait for them, or change their throttle.
    Reassignments(ReassignmentsArgs),
    /// Cancel reassignments in progress, which keeps the original replicas.
    Cancel(CancelArgs),
    /// Make the preferred replicas the leaders, or elect an out-of-sync replica where there is no leader.
    Elect(elect::ElectArgs),
    /// List lost records and offline partitions, or give those records up so that the partitions continue.
    AcceptLoss(accept_loss::AcceptLossArgs),
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReassignArgs {
    /// The partitions to reassign.
    #[arg(value_name = PARTITIONS, required_unless_present = "file", requires = "replicas")]
    partitions: Vec<String>,
    /// The nodes to hold them, preferred leader first.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    replicas: Vec<NodeId>,
    /// Read the partitions and their replicas from this JSON file, of up to 64 MiB.
    #[arg(long, short = 'f', value_name = "FILE|-", conflicts_with_all = ["partitions", "replicas"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    execute: ExecuteArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
pub(super) struct ReassignmentsArgs {
    /// Wait until they and the goals that move replicas have finished, then elect all preferred leaders.
    #[arg(long)]
    wait: bool,
    /// Limit their copying, and that of all goals, to this many bytes per second into and out of each node,
    /// such as 50MiB.
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    throttle: Option<u64>,
    /// Print the reassignments as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
pub(super) struct CancelArgs {
    /// The partitions whose reassignments to cancel [default: all, and the goals that move replicas].
    #[arg(value_name = PARTITIONS)]
    partitions: Vec<String>,
    /// Print the cancelled reassignments as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(command: PartitionCommand) -> Result<(), Failure> {
    match command {
        PartitionCommand::Reassign(args) => interruptible_with(INTERRUPTED, reassign(args)).await,
        PartitionCommand::Reassignments(args) => {
            interruptible_with(INTERRUPTED, reassignments(args)).await
        }
        PartitionCommand::Cancel(args) => interruptible(cancel(args)).await,
        PartitionCommand::Elect(args) => interruptible(elect::run(args)).await,
        PartitionCommand::AcceptLoss(args) => interruptible(accept_loss::run(args)).await,
    }
}

async fn reassign(args: ReassignArgs) -> Result<(), Failure> {
    let from_file = args.file.as_deref().map(plan_file::read).transpose()?;
    let client = args.cluster.connect().await?;
    let plan = match from_file {
        Some(plan) => plan,
        None => named_plan(&client, &args).await?,
    };
    let mover = Mover::connect(client.admin(), &args.cluster).await?;
    let layout = Layout::fetch(&mover.admin).await?;
    let partitions = check(&plan, &layout)?;
    let moves = layout.moves_to(&plan);
    space::check(&mover.admin, &moves, args.cluster.node_timeout()).await?;
    layout.warn_of_risks(&plan);
    let lowered = moves.iter().filter(|one| one.to.len() < one.from.len());
    let lowered = lowered.map(|one| (one.partition.clone(), one.to.len())).collect();
    min_insync::warn(&mover.admin, "the plan", lowered).await?;
    if !args.execute.dry_run && !mover.copying_goals().await?.is_empty() {
        // Replicas that are already as requested must override the goals too.
        let kept =
            plan.iter().filter(|one| layout.target(&one.name()).as_ref() == Some(&one.replicas));
        let kept = kept.map(|one| odeon_client::Placement {
            topic: one.topic.to_string(),
            partition: one.partition,
            replicas: one.replicas.clone(),
        });
        mover.assign(&Vec::from_iter(kept), None).await?;
    }
    let result = mover.execute(moves, &partitions, None, &args.execute).await?;
    match args.execute.json {
        true => output::json(&result),
        false if args.execute.dry_run || args.execute.no_wait => Ok(()),
        false => output::line("The partitions are on their new replicas."),
    }
}

async fn named_plan(client: &Client, args: &ReassignArgs) -> Result<Vec<Placement>, Failure> {
    let partitions = selection::named(client, &args.partitions).await?.into_iter();
    let placements =
        partitions.map(|one| Placement::new(one.topic, one.partition, args.replicas.clone()));
    Ok(placements.collect())
}

/// Rejects a plan that the cluster would carry out only in part. Returns its partitions.
fn check(plan: &[Placement], layout: &Layout) -> Result<BTreeSet<TopicPartition>, Failure> {
    let mut partitions = BTreeSet::new();
    for one in plan {
        let partition = one.name();
        let invalid = |problem: &str| Err(Failure::usage(format!("{partition}: {problem}")));
        let Some(now) = layout.state(&partition) else {
            return invalid("the partition does not exist");
        };
        if one.replicas.is_empty() {
            return invalid("the list of replicas is empty");
        }
        let unfit = layout.balancer.restrictions.unfit_for(&one.topic);
        let mut seen = BTreeSet::new();
        for node in &one.replicas {
            if !seen.insert(node) {
                return invalid(&format!("node {node} is listed twice"));
            }
            match layout.is_live(*node) {
                _ if now.replicas.contains(node) => {}
                Ok(true) if unfit.contains(node) => {
                    let failure =
                        Failure::new(format!("{partition}: node {node} cannot take a replica"));
                    return Err(layout.with_restrictions(failure));
                }
                Ok(true) => {}
                Ok(false) => return Err(Failure::new(format!("{partition}: node {node} is down"))),
                Err(_) => return invalid(&format!("node {node} does not exist")),
            }
        }
        if !partitions.insert(partition.clone()) {
            return invalid("the partition is listed twice");
        }
    }
    Ok(partitions)
}

async fn reassignments(args: ReassignmentsArgs) -> Result<(), Failure> {
    let mover = Mover::connect(args.cluster.connect().await?.admin(), &args.cluster).await?;
    let mut moves: Vec<Move> =
        mover.admin.list_reassignments().await?.iter().map(Move::from).collect();
    let sizes = replica_sizes(&mover.admin, &moves, args.cluster.node_timeout()).await?;
    let row = |one: &Move| {
        let (copied, total) = copied_bytes(one, &sizes);
        json!({
            "topic": &*one.partition.topic,
            "partition": one.partition.partition,
            "old_replicas": one.from,
            "replicas": one.to,
            "copied_bytes": copied,
            "total_bytes": total,
        })
    };
    let columns = ["topic", "partition", "old_replicas", "replicas", "copied_bytes", "total_bytes"];
    let rows = moves.iter().map(row).collect();
    output::objects_or(args.json, &columns, rows, "No reassignment is in progress.")?;
    let mut throttle = args.throttle;
    if let Some(rate) = throttle.take_if(|_| mover.has_goals) {
        mover.goals(GoalRequest::Throttle(rate)).await?;
    }
    if !args.wait {
        return mover.start(&moves, throttle).await;
    }
    let goals = mover.copying_goals().await?;
    if !goals.is_empty() {
        Box::pin(mover.follow(&goals, &moves, args.cluster.timeout())).await?;
        moves = mover.admin.list_reassignments().await?.iter().map(Move::from).collect();
    }
    mover.run(moves, throttle).await?;
    // Reassignments that ended before this command are not listed, and may still have their old leaders.
    let mut electable = BTreeSet::new();
    for topic in mover.admin.cluster().await?.topics() {
        let in_sync = topic
            .partitions
            .iter()
            .filter(|one| one.replicas.first().is_some_and(|id| one.isr.contains(id)));
        electable.extend(in_sync.map(|one| TopicPartition::new(topic.name.clone(), one.index)));
    }
    mover.settle_leaders(&electable).await
}

async fn cancel(args: CancelArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let (admin, named) = (client.admin(), selection::named(&client, &args.partitions).await?);
    let mut running = admin.list_reassignments().await?;
    running.retain(|one| named.is_empty() || named.contains(&one.partition));
    let partitions: Vec<_> = running.iter().map(|one| one.partition.clone()).collect();
    let mover = Mover::connect(client.admin(), &args.cluster).await?;
    // One move that cannot be taken back must not leave the goals running.
    let cancelled = admin.cancel_reassignments(&partitions).await;
    if named.is_empty() {
        for goal in mover.copying_goals().await? {
            mover.cancel(goal).await?;
        }
    }
    let cancelled = BTreeSet::from_iter(cancelled?);
    running.retain(|one| cancelled.contains(&one.partition));
    let row = |one: &Reassignment| -> Value {
        json!({
            "topic": &*one.partition.topic,
            "partition": one.partition.partition,
            "cancelled_replicas": one.target(),
            "replicas": one.original(),
        })
    };
    let columns = ["topic", "partition", "cancelled_replicas", "replicas"];
    let rows = running.iter().map(row).collect();
    output::objects_or(args.json, &columns, rows, "No reassignment was in progress.")?;
    mover.clean_up(false).await
}
