//! `odeon node`: lists, drains and decommissions nodes, and kills actors.

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use odeon_actors::placement::{self, Placement, Shortage};
use odeon_model::NodeId;
use serde_json::json;

use super::cluster::Status;
use super::reassignment::{INTERRUPTED, Layout, Mover};
use super::units::parse_bytes;
use super::{ClusterArgs, Failure, balancer, interruptible, interruptible_with, output};

mod kill;

/// With this limit, a decommission fills disks up to 95 %, where the health check calls them almost full.
const DECOMMISSION_MAX_PERCENT: i64 = 90;

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List the nodes with their leader and replica counts.
    List(ListArgs),
    /// Move all partition leadership off a node, so that stopping it does not disturb clients. The node remains
    /// the least preferred replica of its partitions until `undrain`, and the Balancer leaves it alone even while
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
    /// Limit the copying to this many bytes per second into and out of each node, such as 50MiB [default: no limit].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    throttle: Option<u64>,
}

pub(super) async fn run(command: NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::List(args) => interruptible(list(args)).await,
        NodeCommand::Drain(args) => interruptible(drain(args)).await,
        NodeCommand::Undrain(args) => interruptible(undrain(args)).await,
        NodeCommand::Decommission(args) => {
            interruptible_with(INTERRUPTED, decommission(args.common, args.throttle)).await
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
        let mover = Mover::new(self.cluster.connect().await?.admin(), &self.cluster);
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
    if balancer::exclude(&mover.admin, node).await {
        layout = mover.layout_after_excluding(node).await?;
    }
    let state = |one: &Placement| {
        let now = layout.state(&one.name());
        now.map_or((None, &[][..]), |now| (now.leader, &now.isr[..]))
    };
    let mut plan = layout.placements();
    plan.retain(|one| {
        one.replicas.len() > 1 && (one.replicas[0] == node || state(one).0 == Some(node))
    });
    placement::drain(&mut plan, node, state);
    mover.reorder(layout.moves_to(&plan)).await?;
    let can_move = plan.iter().filter(|one| state(one).1.contains(&one.replicas[0]));
    mover.settle_leaders(&can_move.map(Placement::name).collect()).await?;
    match args.report(&mover, plan.len(), "still_leads").await? {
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
    balancer::recommission(&mover.admin, node).await;
    layout.balancer.restrictions.decommissioned.remove(&node);
    let mut plan = layout.placements();
    placement::undrain(&mut plan, node);
    plan.retain(|one| one.replicas.first() == Some(&node) && !one.unfit.contains(&node));
    let moves = layout.moves_to(&plan);
    let moved = moves.iter().filter(|one| !one.is_started).count();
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

/// Plans a place on another live node for each replica of the node.
async fn replacement(
    args: &MoveArgs,
    mover: &Mover,
    layout: &Layout,
) -> Result<Vec<Placement>, Failure> {
    let (node, limit) = (args.node, args.cluster.node_timeout());
    let (mut plan, mut others) = (layout.placements(), layout.live());
    let excluded = &layout.balancer.restrictions.drained;
    others.retain(|id| *id != node && !excluded.contains(id));
    let nodes = layout.measure(&mover.admin, others, DECOMMISSION_MAX_PERCENT, &mut plan, limit);
    let mut nodes = nodes.await?;
    let Some(&(index, shortage)) = placement::decommission(&mut plan, node, &mut nodes).first()
    else {
        layout.warn_of_risks(&plan);
        return Ok(plan);
    };
    let (name, count) = (plan[index].name(), plan[index].replicas.len());
    let mut failure = match shortage {
        Shortage::Nodes => Failure::new(format!(
            "{name} has {count} replicas, and no other live node can take the replica on node {node}"
        )),
        Shortage::Space => {
            let size = HumanBytes(plan[index].bytes);
            Failure::new(format!(
                "no other live node has the disk space for {name} ({size}) and is below its limit of replicas"
            ))
            .hint("Add a node or disk space, or delete data. A disk is filled to at most 95 %.")
        }
    };
    for id in excluded.iter().filter(|id| **id != node) {
        failure = failure
            .also_hint(&format!("Node {id} is drained or excluded; see `odeon node undrain`."));
    }
    Err(layout.with_restrictions(failure))
}

async fn decommission(args: MoveArgs, throttle: Option<u64>) -> Result<(), Failure> {
    let (mover, mut layout, is_live) = args.prepare().await?;
    let (admin, fenced) = (&mover.admin, !is_live);
    let mut plan = replacement(&args, &mover, &layout).await?;
    balancer::decommission(admin, args.node).await;
    // A copy from a replaced move is neither an original nor a target, but it may be the only complete one.
    let has_replica = |layout: &Layout, partition: &odeon_model::TopicPartition| {
        let state = layout.state(partition);
        state.is_some_and(|now| now.replicas.contains(&args.node))
    };
    let mut count = 0;
    loop {
        let mut moves = layout.moves_to(&plan);
        moves.retain(|one| !one.is_started || has_replica(&layout, &one.partition));
        count += moves.len();
        mover.run(moves, throttle).await?;
        // Partitions may have been created since the plan was made.
        layout = Layout::fetch(admin).await?;
        if layout
            .placements()
            .iter()
            .all(|one| !has_replica(&layout, &one.name()) && !one.replicas.contains(&args.node))
        {
            break;
        }
        plan = replacement(&args, &mover, &layout).await?;
    }
    if fenced {
        admin.unregister_broker(args.node).await?;
        balancer::include(admin, [args.node]).await;
    } else {
        // A controller of 0.1.2 knows only this list. Until here, the Balancer must be able to repair the node.
        balancer::exclude(admin, args.node).await;
    }
    if args.json {
        let result = json!({"node": args.node, "moved": count, "forgotten": fenced});
        return output::json(&result);
    }
    let node = args.node;
    let moved = output::count(count, "partition");
    output::line(&format!("node {node}: {moved} moved to other nodes"))?;
    if !fenced {
        return output::line(&format!(
            "Stop node {node}, then run this command again to unregister it."
        ));
    }
    output::line(&format!("node {node} is unregistered"))?;
    let voters = admin.quorum().await?.voters;
    if voters.iter().any(|voter| voter.node == node) {
        let count = voters.len();
        output::line(&format!(
            "The node is still one of the {count} voters of the metadata quorum. It counts as \
                 a failed voter until you remove it with `odeon node remove-voter {node}`."
        ))?;
    }
    Ok(())
}
