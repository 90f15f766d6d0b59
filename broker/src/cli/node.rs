//! `odeon node`: lists, drains and decommissions nodes, and kills actors.

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use odeon_actors::placement::{self, DECOMMISSION_MAX_PERCENT, Placement, Shortage};
use odeon_model::NodeId;
use odeon_model::goal::{Goal, GoalRequest};
use serde_json::{Value, json};

use super::cluster::Status;
use super::reassignment::{GOAL_INTERRUPTED, Layout, Move, Mover, min_insync};
use super::units::parse_bytes;
use super::{ClusterArgs, Failure, balancer, interruptible, interruptible_with, output};

mod kill;

/// How long a drain may be blocked before its command fails. The Balancer reports once a second.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List the nodes with their leader and replica counts.
    List(ListArgs),
    /// Move all partition leadership off a node, so that stopping it does not disturb clients. Until `undrain`,
    /// the node leads only what no other can, and the Balancer leaves it alone even while
    /// it is down.
    Drain(MoveArgs),
    /// Undo a drain or a decommission: let a node get new replicas, and give it its fair share of partition
    /// leadership again. No data is copied.
    Undrain(MoveArgs),
    /// Reassign all replicas of a node to other nodes, and unregister the node once it is stopped. The node gets no
    /// new replicas meanwhile.
    Decommission(DecommissionArgs),
    /// Remove a node from the voters of the metadata quorum. The node may be down; its replicas are not moved.
    RemoveVoter(MoveArgs),
    /// Kill an actor to see how its supervisor recovers. For developers: the node must be started with
    /// `--set odeon.developer.kill.actors=true`.
    KillActor(kill::KillActorArgs),
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the nodes as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct MoveArgs {
    /// Id of the node (node.id).
    #[arg(value_name = "NODE")]
    node: NodeId,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct DecommissionArgs {
    #[command(flatten)]
    common: MoveArgs,
    /// Further nodes to decommission with it. With these, --json prints a list.
    #[arg(value_name = "NODE")]
    others: Vec<NodeId>,
    /// Limit the copying to this many bytes per second into and out of each node, such as 50MiB [default: no limit].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    throttle: Option<u64>,
}

pub(super) async fn run(command: NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::List(args) => interruptible(list(args)).await,
        NodeCommand::Drain(args) => interruptible_with(GOAL_INTERRUPTED, drain(args)).await,
        NodeCommand::Undrain(args) => interruptible(undrain(args)).await,
        NodeCommand::Decommission(args) => {
            interruptible_with(GOAL_INTERRUPTED, decommission(args)).await
        }
        NodeCommand::RemoveVoter(args) => interruptible(remove_voter(args)).await,
        NodeCommand::KillActor(args) => interruptible(kill::run(args)).await,
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let status = Status::ask(&args.cluster.connect().await?.admin()).await?;
    match args.json {
        true => output::json(&status.nodes_json()),
        false => status.print_nodes(),
    }
}

impl MoveArgs {
    /// Connects, and returns the layout and whether the node is up.
    async fn prepare(&self) -> Result<(Mover, Layout, bool), Failure> {
        let mover = Mover::connect(self.cluster.connect().await?.admin(), &self.cluster).await?;
        let layout = Layout::fetch(&mover.admin).await?;
        let is_live = layout.is_live(self.node).map_err(|failure| {
            failure.hint(
                "To remove a controller without the broker role, use `odeon node remove-voter`.",
            )
        })?;
        Ok((mover, layout, is_live))
    }

    /// Prints the result, with the number of partitions that the node now leads as `field`, and returns that number.
    async fn report(&self, mover: &Mover, moved: usize, field: &str) -> Result<usize, Failure> {
        let (node, topics) = (self.node, mover.admin.cluster().await?.topics());
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let leads = partitions.filter(|one| one.leader == Some(node)).count();
        let changed = output::count(moved, "partition");
        let text = format!("node {node}: {changed} changed, it now leads {leads}");
        output::result(self.json, &json!({"node": node, "moved": moved, field: leads}), &text)?;
        Ok(leads)
    }
}

async fn drain(args: MoveArgs) -> Result<(), Failure> {
    let ((mover, mut layout, _), node) = (args.prepare().await?, args.node);
    if !mover.has_goals && balancer::exclude(&mover.admin, node).await {
        layout = mover.layout_after_excluding(node).await?;
    }
    let state = |one: &Placement| {
        let now = layout.state(&one.name());
        now.map_or((None, &[][..]), |now| (now.leader, &now.isr[..]))
    };
    let mut plan = layout.placements();
    let shared = plan.iter().filter(|one| one.replicas.len() > 1 && state(one).1.contains(&node));
    let remaining = shared.map(|one| (one.name(), state(one).1.len() - 1)).collect();
    min_insync::warn(&mover.admin, &format!("stopping node {node} now"), remaining).await?;
    plan.retain(|one| {
        one.replicas.len() > 1 && (one.replicas[0] == node || state(one).0 == Some(node))
    });
    let mut outcome = Ok(());
    if mover.has_goals {
        mover.goals(GoalRequest::Set(Goal::Drain(node), None)).await?;
        outcome = Box::pin(mover.follow(&[Goal::Drain(node)], &[], DRAIN_TIMEOUT)).await;
    } else {
        let drained =
            Vec::from_iter(layout.balancer.restrictions.drained.iter().copied().chain([node]));
        placement::drain(&mut plan, &drained, state);
        mover.reorder(layout.moves_to(&plan)).await?;
        let can_move = plan.iter().filter(|one| state(one).1.contains(&one.replicas[0]));
        mover.settle_leaders(&can_move.map(Placement::name).collect()).await?;
    }
    let leads = args.report(&mover, plan.len(), "still_leads").await?;
    outcome.map_err(|failure| layout.with_restrictions(failure))?;
    match leads {
        0 => Ok(()),
        left => Err(layout.with_restrictions(Failure::new(format!(
            "node {node} still leads {} with no other in-sync replica that can take over",
            output::count(left, "partition")
        )))),
    }
}

async fn undrain(args: MoveArgs) -> Result<(), Failure> {
    let ((mover, mut layout, is_live), node) = (args.prepare().await?, args.node);
    if !is_live {
        return Err(Failure::new(format!("node {node} is down")).hint("Start it first."));
    }
    if mover.has_goals {
        for goal in [Goal::Decommission(node), Goal::Drain(node)] {
            mover.goals(GoalRequest::Cancel(goal)).await?;
        }
        layout = Layout::fetch(&mover.admin).await?;
    } else {
        balancer::recommission(&mover.admin, node).await;
    }
    layout.balancer.restrictions.decommissioned.remove(&node);
    let mut plan = layout.placements();
    placement::undrain(&mut plan, node);
    plan.retain(|one| one.replicas.first() == Some(&node) && !one.unfit.contains(&node));
    let moves = layout.moves_to(&plan);
    let moved = moves.iter().filter(|one| !one.is_started()).count();
    mover.reorder(moves).await?;
    mover.settle_leaders(&plan.iter().map(Placement::name).collect()).await?;
    args.report(&mover, moved, "leads").await.map(drop)
}

async fn remove_voter(args: MoveArgs) -> Result<(), Failure> {
    let (admin, node) = (args.cluster.connect().await?.admin(), args.node);
    let voters = Box::pin(admin.remove_voter(node)).await?;
    output::note(
        "If the node has controller.quorum.auto.join.enable=true, its next start makes it a voter again.",
    );
    let failures = output::count(voters.len().saturating_sub(1) / 2, "failure");
    let text =
        format!("node {node} is no longer a voter; the voters {voters:?} tolerate {failures}");
    output::result(args.json, &json!({"node": node, "voters": voters}), &text)
}

/// Plans a place on another live node for each replica of the nodes, and returns the moves that empty them.
async fn replacement(
    leaving: &[NodeId],
    mover: &Mover,
    layout: &Layout,
    limit: Duration,
) -> Result<Vec<Move>, Failure> {
    let mut plan = layout.placements();
    let mut others = layout.live();
    let excluded = &layout.balancer.restrictions.drained;
    others.retain(|id| !leaving.contains(id) && !excluded.contains(id));
    let nodes = layout.measure(&mover.admin, others, DECOMMISSION_MAX_PERCENT, &mut plan, limit);
    let mut nodes = nodes.await?;
    let lack = leaving.iter().find_map(|&node| {
        let left = placement::decommission(&mut plan, node, &mut nodes);
        left.first().map(|&(index, shortage)| (node, index, shortage))
    });
    let Some((node, index, shortage)) = lack else {
        layout.warn_of_risks(&plan);
        // A copy from a replaced move is neither an original nor a target, but it may be the only complete one.
        let mut moves = layout.moves_to(&plan);
        moves.retain(|one| {
            !one.is_started() || leaving.iter().any(|node| holds(layout, *node, one))
        });
        return Ok(moves);
    };
    let (name, count) = (plan[index].name(), plan[index].replicas.len());
    let mut failure = match shortage {
        Shortage::Nodes => Failure::new(format!(
            "{name} has {count} replicas, and no other live node can take the replica on node {node}"
        ))
        .hint(match count {
            0 | 1 => "Add or start a node.".to_owned(),
            _ => format!(
                "Add or start a node, or run `odeon topic alter {} --replication-factor {}`.",
                name.topic,
                count - 1
            ),
        }),
        Shortage::Space => {
            let size = HumanBytes(plan[index].bytes);
            Failure::new(format!(
                "no other live node has the disk space for {name} ({size}) and is below its limit of replicas"
            ))
            .hint("Add a node or disk space, or delete data. A disk is filled to at most 95 %.")
        }
    };
    for id in excluded
        .difference(&layout.balancer.restrictions.decommissioned)
        .filter(|id| !leaving.contains(id) && !plan[index].replicas.contains(id))
    {
        failure = failure
            .also_hint(&format!("Node {id} is drained or excluded; see `odeon node undrain`."));
    }
    Err(layout.with_restrictions(failure))
}

fn holds(layout: &Layout, node: NodeId, one: &Move) -> bool {
    layout.state(&one.partition).is_some_and(|now| now.replicas.contains(&node))
}

async fn decommission(args: DecommissionArgs) -> Result<(), Failure> {
    let DecommissionArgs { common: args, others, throttle } = args;
    let (mover, before, _) = args.prepare().await?;
    let mut nodes = Vec::from_iter(others.iter().copied().chain([args.node]));
    nodes.sort_unstable();
    nodes.dedup();
    for node in &others {
        before.is_live(*node)?;
    }
    let limit = args.cluster.node_timeout();
    let planned = replacement(&nodes, &mover, &before, limit).await?;
    let goals = Vec::from_iter(nodes.iter().copied().map(Goal::Decommission));
    for &node in &nodes {
        if mover.has_goals {
            mover.goals(GoalRequest::Set(Goal::Decommission(node), throttle)).await?;
            balancer::note_decommission(node);
        } else {
            balancer::decommission(&mover.admin, node).await;
        }
    }
    let mut moves = planned.clone();
    let after = loop {
        if mover.has_goals {
            Box::pin(mover.follow(&goals, &moves, args.cluster.timeout())).await?;
        } else {
            mover.run(moves, throttle).await?;
        }
        // Partitions may have been created or changed since the plan was made.
        let layout = Layout::fetch(&mover.admin).await?;
        if !nodes.iter().any(|node| layout.has_replicas(*node)) {
            break layout;
        }
        if mover.has_goals
            && !nodes.iter().all(|node| layout.balancer.restrictions.decommissioned.contains(node))
        {
            return Err(Failure::new("another command has returned the node to service"));
        }
        moves = replacement(&nodes, &mover, &layout, limit).await?;
    };
    let mut results: Vec<Value> = Vec::new();
    for node in nodes {
        let count = planned.iter().filter(|one| holds(&before, node, one)).count();
        let fenced = !before.live().contains(&node) && !after.live().contains(&node);
        if fenced {
            mover.admin.unregister_broker(node).await?;
            balancer::include(&mover.admin, [node]).await;
        } else if !mover.has_goals {
            // A controller of 0.1.2 knows only this list. Until here, the Balancer must be able to repair the node.
            balancer::exclude(&mover.admin, node).await;
        }
        match args.json {
            true => results.push(json!({"node": node, "moved": count, "forgotten": fenced})),
            false => print_removal(&mover, node, count, fenced).await?,
        }
    }
    match results.first() {
        None => Ok(()),
        Some(only) if others.is_empty() => output::json(only),
        Some(_) => output::json(&json!(results)),
    }
}

async fn print_removal(
    mover: &Mover,
    node: NodeId,
    count: usize,
    fenced: bool,
) -> Result<(), Failure> {
    let moved = output::count(count, "partition");
    output::line(&format!("node {node}: {moved} moved to other nodes"))?;
    if !fenced {
        return output::line(&format!(
            "Stop node {node}, then run this command again to unregister it."
        ));
    }
    output::line(&format!("node {node} is unregistered"))?;
    let voters = mover.admin.quorum().await?.voters;
    if voters.iter().any(|voter| voter.node == node) {
        let count = voters.len();
        output::line(&format!(
            "The node is still one of the {count} voters of the metadata quorum. It counts as \
                 a failed voter until you remove it with `odeon node remove-voter {node}`."
        ))?;
    }
    Ok(())
}
