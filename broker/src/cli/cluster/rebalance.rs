//! `odeon cluster rebalance`.

use std::collections::BTreeSet;

use clap::Args;
use odeon_client::Placement;
use odeon_model::{NodeId, TopicPartition};
use serde_json::{Value, json};

use crate::cli::reassignment::{ExecuteArgs, Layout, Mover};
use crate::cli::{ClusterArgs, Failure, output, placement, selection};

const AFTER_HELP: &str = "\
The plan evens out the number of replicas and of leaders on each node with as few copies as possible,
and keeps each partition in as many racks as before. It also undoes a drain.

Examples:
  odeon cluster rebalance --dry-run
  odeon cluster rebalance --throttle 50MiB";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(in crate::cli) struct RebalanceArgs {
    /// Count and move only the partitions of this topic. Can be repeated [default: all topics].
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topics: Vec<String>,
    /// Leave these nodes as they are: they gain and lose nothing.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    exclude: Vec<NodeId>,
    #[command(flatten)]
    execute: ExecuteArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn partition(of: &Placement) -> TopicPartition {
    TopicPartition::new(of.topic.as_str(), of.partition)
}

pub(super) async fn run(args: RebalanceArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let named = selection::named(&client, &args.topics).await?;
    let mover = Mover::new(client.admin(), &args.cluster);
    let layout = Layout::fetch(&mover.admin).await?;
    let mut before = layout.placements();
    before.retain(|one| named.is_empty() || named.contains(&partition(one)));
    let nodes = participants(&layout, &before, &args.exclude)?;
    let mut plan = before.clone();
    placement::rebalance(&mut plan, &nodes, &layout.racks());

    let loads: Vec<Value> = nodes
        .iter()
        .map(|node| load(*node, &before, &plan))
        .collect();
    if !args.execute.json {
        let columns = ["node", "old_replicas", "replicas", "old_leaders", "leaders"];
        output::objects(false, &columns, loads.clone())?;
        output::line("")?;
    }
    let to_elect = plan
        .iter()
        .filter(|one| one.replicas.first().is_some_and(|id| nodes.contains(id)));
    let to_elect = to_elect.map(partition).collect();
    let mut result = mover
        .execute(layout.moves_to(&plan), &to_elect, &args.execute)
        .await?;
    result["nodes"] = loads.into();
    match args.execute.json {
        true => output::json(&result),
        false if args.execute.dry_run || args.execute.no_wait => Ok(()),
        false => output::line("The cluster is balanced."),
    }
}

/// The live nodes that are not excluded. A node that is down and has replicas must be excluded on purpose.
fn participants(
    layout: &Layout,
    partitions: &[Placement],
    excluded: &[NodeId],
) -> Result<BTreeSet<NodeId>, Failure> {
    let holders: BTreeSet<NodeId> = partitions
        .iter()
        .flat_map(|one| one.replicas.clone())
        .collect();
    for node in excluded.iter().filter(|node| !holders.contains(node)) {
        layout.is_live(*node)?;
    }
    let mut nodes = layout.live();
    if let Some(down) = holders
        .difference(&nodes)
        .find(|node| !excluded.contains(node))
    {
        let hint = format!("Start it, decommission it, or add --exclude {down}.");
        return Err(Failure::new(format!("node {down} is down and has replicas")).hint(hint));
    }
    nodes.retain(|node| !excluded.contains(node));
    Ok(nodes)
}

fn load(node: NodeId, before: &[Placement], after: &[Placement]) -> Value {
    let replicas = |all: &[Placement]| {
        all.iter()
            .filter(|one| one.replicas.contains(&node))
            .count()
    };
    let leaders = |all: &[Placement]| {
        all.iter()
            .filter(|one| one.replicas.first() == Some(&node))
            .count()
    };
    json!({
        "node": node,
        "old_replicas": replicas(before),
        "replicas": replicas(after),
        "old_leaders": leaders(before),
        "leaders": leaders(after),
    })
}
