//! `odeon cluster rebalance`.

use std::collections::BTreeSet;

use clap::Args;
use odeon_actors::placement::{self, Nodes, Placement, REBALANCE_MAX_PERCENT};
use odeon_model::NodeId;
use odeon_model::goal::Goal;
use serde_json::{Value, json};

use crate::cli::reassignment::{ExecuteArgs, Layout, Mover};
use crate::cli::{ClusterArgs, Failure, balancer, output, selection};

const AFTER_HELP: &str = "\
The plan moves replicas off disks that are over 80 % full, and evens out the replicas, bytes and
leaders of the nodes as far as their free space allows. It puts each partition in as many racks as
it can, and gives a node nothing that it cannot serve. It undoes a drain, but not a decommission.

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

pub(super) async fn run(args: RebalanceArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let named = selection::named(&client, &args.topics).await?;
    let mover = Mover::connect(client.admin(), &args.cluster).await?;
    let layout = Layout::fetch(&mover.admin).await?;
    let mut before = layout.placements();
    before.retain(|one| named.is_empty() || named.contains(&one.name()));
    let mut nodes = participants(&layout, &before, &args.exclude)?;
    if mover.has_goals {
        let restrictions = &layout.balancer.restrictions;
        for node in &restrictions.drained {
            let stays_drained = !named.is_empty() || restrictions.excluded_by_file.contains(node);
            if stays_drained && nodes.remove(node) {
                output::note(&format!("Node {node} stays drained or excluded, and is left out."));
            }
        }
    }
    let limit = args.cluster.node_timeout();
    let measured =
        layout.measure(&mover.admin, nodes.clone(), REBALANCE_MAX_PERCENT, &mut before, limit);
    let mut measured = measured.await?;
    let mut plan = before.clone();
    placement::rebalance(&mut plan, &mut measured);
    note_lack_of_space(&plan, &measured);
    for restriction in layout.balancer.restrictions.explain() {
        output::note(&format!("warning: {restriction}"));
    }
    if !args.execute.dry_run && named.is_empty() {
        balancer::include(&mover.admin, nodes.clone()).await;
    }

    let loads: Vec<Value> = nodes.iter().map(|node| load(*node, &before, &plan)).collect();
    if !args.execute.json {
        let columns = [
            "node",
            "old_replicas",
            "replicas",
            "old_leaders",
            "leaders",
            "old_size_bytes",
            "size_bytes",
        ];
        output::objects(false, &columns, loads.clone())?;
        output::line("")?;
    }
    let to_elect = plan.iter().filter(|one| {
        one.replicas.first().is_some_and(|id| nodes.contains(id) && !one.unfit.contains(id))
    });
    let to_elect = to_elect.map(Placement::name).collect();
    let topics = BTreeSet::from_iter(named.iter().map(|one| {
        match args.topics.iter().any(|topic| **topic == *one.topic) {
            true => one.topic.to_string(),
            false => format!("{}:{}", one.topic, one.partition),
        }
    }));
    // The goal waits for a node that goes down later, but not for one that is down already.
    let down = layout.brokers.iter().filter(|one| one.fenced).map(|one| one.broker.id);
    let exclude = BTreeSet::from_iter(down.chain(args.exclude.iter().copied()));
    let goal = Goal::Rebalance { topics: Vec::from_iter(topics), exclude: Vec::from_iter(exclude) };
    let mut result =
        mover.execute(layout.moves_to(&plan), &to_elect, Some(goal), &args.execute).await?;
    result["nodes"] = loads.into();
    match args.execute.json {
        true => output::json(&result),
        false if args.execute.dry_run || args.execute.no_wait => Ok(()),
        false => output::line("The cluster is balanced."),
    }
}

/// The live nodes that are neither excluded nor decommissioned. A node that is down and has replicas must be
/// decommissioned, or excluded on purpose.
fn participants(
    layout: &Layout,
    partitions: &[Placement],
    excluded: &[NodeId],
) -> Result<BTreeSet<NodeId>, Failure> {
    let holders: BTreeSet<NodeId> =
        partitions.iter().flat_map(|one| one.replicas.clone()).collect();
    for node in excluded.iter().filter(|node| !holders.contains(node)) {
        layout.is_live(*node)?;
    }
    let mut nodes = layout.live();
    let decommissioned = &layout.balancer.restrictions.decommissioned;
    let takes_part = |node: &NodeId| !excluded.contains(node) && !decommissioned.contains(node);
    if let Some(down) = holders.difference(&nodes).copied().find(takes_part) {
        let hint = format!("Start it, decommission it, or add --exclude {down}.");
        return Err(Failure::new(format!("node {down} is down and has replicas")).hint(hint));
    }
    nodes.retain(takes_part);
    Ok(nodes)
}

/// Names the nodes that stay below their share of replicas because another one might not fit.
fn note_lack_of_space(plan: &[Placement], nodes: &Nodes) {
    let share = plan.iter().map(|one| one.replicas.len()).sum::<usize>() / nodes.ids.len().max(1);
    let largest = plan.iter().map(|one| one.bytes).max().unwrap_or(0);
    for node in &nodes.ids {
        let count = plan.iter().filter(|one| one.replicas.contains(node)).count();
        if count < share && !nodes.space.has_spare_room(*node, largest) {
            output::note(&format!(
                "warning: node {node} lacks the disk space for its share of replicas, or is near its limit of them"
            ));
        }
    }
}

fn load(node: NodeId, before: &[Placement], after: &[Placement]) -> Value {
    let replicas =
        |all: &[Placement]| all.iter().filter(|one| one.replicas.contains(&node)).count();
    let leaders =
        |all: &[Placement]| all.iter().filter(|one| one.replicas.first() == Some(&node)).count();
    let bytes = |all: &[Placement]| {
        let held = all.iter().filter(|one| one.replicas.contains(&node));
        held.map(|one| one.bytes).sum::<u64>()
    };
    json!({
        "node": node,
        "old_size_bytes": bytes(before),
        "size_bytes": bytes(after),
        "old_replicas": replicas(before),
        "replicas": replicas(after),
        "old_leaders": leaders(before),
        "leaders": leaders(after),
    })
}
