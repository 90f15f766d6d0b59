//! Carries out reassignments: starts them, reports their progress, and cleans up after them.
//!
//! A cluster carries out a goal itself, and the command only follows it. An explicit plan, and any plan for Kafka or an
//! older cluster, is sent in batches. If that is interrupted, the next run counts the moves in progress as made.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use odeon_actors::balancer::Report;
use odeon_client::{Admin, ElectionType, Placement, Reassignment};
use odeon_kernel::{Ambient, SharedClock};
use odeon_metadata::OPERATIONS_VERSION_FEATURE;
use odeon_model::goal::{Goal, GoalRequest};
use odeon_model::{NodeId, TopicPartition};
use serde_json::{Value, json};

use super::units::parse_bytes;
use super::{ClusterArgs, Failure, output};

pub(super) mod goals;
mod layout;
pub(super) mod min_insync;
mod progress;
pub(super) mod space;
mod throttle;

pub(super) use layout::Layout;
use progress::Progress;
pub(super) use progress::{copied_bytes, replica_sizes};

/// How many partitions are copied at a time. Until a move ends, its old and its new replicas both take disk space.
const BATCH: usize = 100;
/// How many partitions one request names.
const PER_REQUEST: usize = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The message of an interrupted command that reassigns replicas.
pub(super) const INTERRUPTED: &str = "Goals and reassignments that have started continue. Run the command again to \
    wait for the rest,\nor `odeon partition cancel` to take them back.";

/// The message of an interrupted command that sets a goal.
pub(super) const GOAL_INTERRUPTED: &str = "A goal that has started continues. `odeon cluster goals` lists it, and \
    `odeon cluster goals --cancel NAME` cancels it.\nIn a cluster without goals, run the command again to finish.";

const RUN_AGAIN: &str = "Run this command again if you still want it.";

/// The options of the commands that carry out a plan.
#[derive(Debug, Args)]
pub(super) struct ExecuteArgs {
    /// Limit the copying to this many bytes per second into and out of each node, such as 50MiB. It must be more than
    /// producers write to the partitions that move [default: no limit].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    pub(super) throttle: Option<u64>,
    /// Only show the plan. With --json, the output is a file for `odeon partition reassign --file`.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Start the work and return. `odeon partition reassignments --wait` waits for it.
    #[arg(long, conflicts_with = "dry_run")]
    pub(super) no_wait: bool,
    /// Print the plan as JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// The change of one partition's replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) partition: TopicPartition,
    pub(super) from: Vec<NodeId>,
    pub(super) to: Vec<NodeId>,
    /// The replicas that the partition had, or was moving to, when this was planned.
    basis: Vec<NodeId>,
}

impl From<&Reassignment> for Move {
    fn from(one: &Reassignment) -> Self {
        Self {
            partition: one.partition.clone(),
            from: one.original(),
            to: one.target(),
            basis: one.target(),
        }
    }
}

impl Move {
    /// Whether the cluster is already carrying it out.
    pub(super) fn is_started(&self) -> bool {
        self.basis == self.to
    }

    /// The nodes that get a copy.
    pub(super) fn added(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    fn adds_replica(&self) -> bool {
        self.added().next().is_some()
    }

    fn placement(&self) -> Placement {
        Placement {
            topic: self.partition.topic.to_string(),
            partition: self.partition.partition,
            replicas: self.to.clone(),
        }
    }
}

/// Carries out moves in one cluster.
pub(super) struct Mover {
    pub(super) admin: Admin,
    /// Whether the cluster carries out goals, and keeps the rates of moves.
    pub(super) has_goals: bool,
    /// How long a move may be unable to proceed.
    timeout: Duration,
    node_timeout: Duration,
    clock: SharedClock,
}

impl Mover {
    pub(super) async fn connect(admin: Admin, cluster: &ClusterArgs) -> Result<Self, Failure> {
        let features = Box::pin(admin.features()).await?;
        Ok(Self {
            admin,
            has_goals: features
                .iter()
                .any(|one| one.name == OPERATIONS_VERSION_FEATURE && one.level >= 1),
            timeout: cluster.timeout(),
            node_timeout: cluster.node_timeout(),
            clock: Ambient::current().clock,
        })
    }

    /// Shows a plan and, unless it is a dry run, carries it out. Then the preferred replicas of `to_elect` lead.
    /// A cluster with goals gets `goal` instead, if there is one. Returns the plan as JSON.
    pub(super) async fn execute(
        &self,
        moves: Vec<Move>,
        to_elect: &BTreeSet<TopicPartition>,
        goal: Option<Goal>,
        args: &ExecuteArgs,
    ) -> Result<Value, Failure> {
        let sizes = replica_sizes(&self.admin, &moves, self.node_timeout).await?;
        let bytes = |one: &Move| copied_bytes(one, &sizes).1;
        let rows = moves.iter().map(|one| {
            json!({
                "topic": &*one.partition.topic,
                "partition": one.partition.partition,
                "old_replicas": one.from,
                "replicas": one.to,
                "copy_bytes": bytes(one),
            })
        });
        let rows: Vec<Value> = rows.collect();
        let copies: usize = moves.iter().map(|one| one.added().count()).sum();
        let total: u64 = moves.iter().map(bytes).sum();
        let result = json!({
            "version": 1,
            "partitions": rows,
            "replicas_to_copy": copies,
            "copy_bytes": total,
            "executed": !args.dry_run,
        });
        if !args.json {
            if args.dry_run && !rows.is_empty() {
                let columns = ["topic", "partition", "old_replicas", "replicas", "copy_bytes"];
                output::objects(false, &columns, rows)?;
            }
            output::line(&format!(
                "{} to change, {} to copy ({})",
                output::count(moves.len(), "partition"),
                output::count(copies, "replica"),
                HumanBytes(total)
            ))?;
        }
        if args.dry_run {
            output::note("Nothing was changed. Leave out --dry-run to carry out this plan.");
        } else if let Some(goal) = goal.filter(|_| self.has_goals) {
            self.goals(GoalRequest::Set(goal.clone(), args.throttle)).await?;
            if !args.no_wait {
                Box::pin(self.follow(&[goal], &moves, self.timeout)).await?;
            }
        } else if args.no_wait {
            self.start(&moves, args.throttle).await?;
        } else {
            let changed = Box::pin(self.run(moves.clone(), args.throttle)).await?;
            self.settle_leaders(to_elect).await?;
            if let Some(first) = changed.first() {
                let message =
                    format!("{first} has been reassigned meanwhile, and was left as it is");
                return Err(Failure::new(message).hint(RUN_AGAIN));
            }
        }
        if args.no_wait && !moves.is_empty() {
            output::note("Started. `odeon partition reassignments --wait` waits for it.");
        }
        Ok(result)
    }

    /// Starts moves, and applies the throttle also to those that have started before.
    pub(super) async fn start(&self, moves: &[Move], throttle: Option<u64>) -> Result<(), Failure> {
        match throttle.filter(|_| !self.has_goals) {
            Some(rate) => Box::pin(throttle::apply(&self.admin, moves, rate)).await?,
            None => Box::pin(throttle::note_earlier(&self.admin, moves)).await?,
        }
        self.submit(moves, throttle).await
    }

    async fn submit(&self, moves: &[Move], throttle: Option<u64>) -> Result<(), Failure> {
        let rate = throttle.filter(|_| self.has_goals);
        let new = moves.iter().filter(|one| !one.is_started() || rate.is_some());
        let placements: Vec<Placement> = new.map(Move::placement).collect();
        let result = self.assign(&placements, rate).await;
        if result.is_err() {
            // The rejection is the error to report.
            let _ = self.clean_up(throttle.is_some()).await;
        }
        result
    }

    pub(super) async fn assign(
        &self,
        placements: &[Placement],
        rate: Option<u64>,
    ) -> Result<(), Failure> {
        for some in placements.chunks(PER_REQUEST) {
            Box::pin(self.admin.reassign_partitions_at(some, rate)).await?;
        }
        Ok(())
    }

    /// Removes Kafka's throttle settings, unless the cluster keeps rates itself, so that they are the user's.
    pub(super) async fn clean_up(&self, is_throttled: bool) -> Result<(), Failure> {
        match self.has_goals {
            true => Ok(()),
            false => Box::pin(throttle::remove_if_idle(&self.admin, is_throttled)).await,
        }
    }

    /// Carries out moves and waits for them. Returns the partitions that it left alone, because they had changed
    /// before their batch.
    pub(super) async fn run(
        &self,
        mut moves: Vec<Move>,
        mut throttle: Option<u64>,
    ) -> Result<Vec<TopicPartition>, Failure> {
        let sizes = replica_sizes(&self.admin, &moves, self.node_timeout).await?;
        let mut progress = Progress::new(&moves, &sizes, self.clock.monotonic());
        // The first batch also has all moves that are in progress or copy nothing.
        let is_extra = |one: &Move| one.is_started() || !one.adds_replica();
        moves.sort_by_key(|one| !is_extra(one));
        let started = moves.iter().filter(|one| one.is_started()).count();
        let extra = moves.iter().filter(|one| is_extra(one)).count();
        let (first, rest) = moves.split_at(moves.len().min(extra + BATCH.saturating_sub(started)));
        let earlier_throttle = self.listed_goals().await?.last_throttle;
        let (mut previous, mut last) = (Vec::new(), Vec::new());
        let mut changed = Vec::new();
        let batches = [first].into_iter().chain(rest.chunks(BATCH));
        for (index, planned) in batches.filter(|batch| !batch.is_empty()).enumerate() {
            let layout = Box::pin(Layout::fetch_for(&self.admin, planned)).await?;
            let mut batch = Vec::new();
            for one in planned {
                match layout.target(&one.partition) {
                    Some(now) if !one.is_started() && now != one.basis && now != one.to => {
                        changed.push(one.partition.clone());
                    }
                    // The topic was deleted. At first, it may instead be too new for the broker that responds.
                    None if index > 0 => {}
                    _ => batch.push(one.clone()),
                }
            }
            // `partition reassignments --throttle` also holds for the batches that follow it.
            let latest = self.listed_goals().await?.last_throttle;
            throttle =
                latest.filter(|_| latest != earlier_throttle).map(|(_, rate)| rate).or(throttle);
            match throttle.filter(|_| index > 0 && !self.has_goals) {
                Some(rate) => {
                    let next = throttle::advance(&self.admin, &previous, &last, &batch, rate);
                    throttle = Some(Box::pin(next).await?);
                    self.submit(&batch, throttle).await?;
                }
                None => self.start(&batch, throttle).await?,
            }
            last = Box::pin(self.wait(&batch, &mut progress)).await?;
            previous = batch;
        }
        drop(progress);
        self.clean_up(throttle.is_some()).await?;
        Ok(changed)
    }

    /// Fetches the layout once the Balancer has cancelled its moves to a node that was just excluded. Reordering such a
    /// partition any earlier would start its copy again, without a throttle.
    pub(super) async fn layout_after_excluding(&self, node: NodeId) -> Result<Layout, Failure> {
        let deadline = self.clock.monotonic() + self.timeout;
        loop {
            let layout = Layout::fetch(&self.admin).await?;
            if !layout.is_target(node) || layout.balancer.status.excluded.contains(&node) {
                return Ok(layout);
            }
            if self.clock.monotonic() >= deadline {
                let failure =
                    Failure::new(format!("the Balancer has not excluded node {node} yet"));
                return Err(
                    failure.hint("Check `odeon cluster balancer`, and run this command again.")
                );
            }
        }
    }

    /// Changes the order of replicas, and waits until the cluster shows it where nothing is being copied.
    pub(super) async fn reorder(&self, mut moves: Vec<Move>) -> Result<(), Failure> {
        self.start(&moves, None).await?;
        moves.retain(|one| !one.is_started() && !one.adds_replica());
        let mut progress = Progress::new(&moves, &Default::default(), self.clock.monotonic());
        self.wait(&moves, &mut progress).await.map(drop)
    }

    /// Waits for moves. Returns those that were the last to finish copying.
    async fn wait(&self, batch: &[Move], progress: &mut Progress) -> Result<Vec<Move>, Failure> {
        let mut last = Vec::new();
        let (mut pending, mut movable_at) = (batch.to_vec(), self.clock.monotonic());
        while !pending.is_empty() {
            let layout = Layout::fetch_for(&self.admin, &pending).await?;
            let (done, rest): (Vec<_>, _) =
                pending.into_iter().partition(|one| layout.is_done(one));
            pending = rest;
            let now = self.clock.monotonic();
            progress.finish(&done);
            if done.iter().any(Move::adds_replica) {
                last = done;
            }
            if progress.is_due(now) {
                let sizes = replica_sizes(&self.admin, &pending, self.node_timeout).await?;
                progress.report(&pending, &sizes, now);
            }
            // Copying a large partition may take any time, so only a move that cannot proceed times out.
            match pending.iter().find_map(|one| layout.obstacle(one)) {
                None => movable_at = now,
                Some(obstacle) => obstacle.check(now - movable_at, self.timeout)?,
            }
            if !pending.is_empty() {
                self.clock.sleep(POLL_INTERVAL).await;
            }
        }
        Ok(last)
    }

    /// Elects the preferred replicas of partitions, and waits until they lead. A replica that is catching up gets
    /// the command's timeout.
    pub(super) async fn settle_leaders(
        &self,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<(), Failure> {
        let deadline = self.clock.monotonic() + self.timeout;
        // With goals, the controller does not elect a drained node while another can lead.
        let mut drained = BTreeSet::new();
        if self.has_goals {
            let report = Box::pin(self.admin.balancer_as::<Report>(self.node_timeout)).await?;
            drained = report.unwrap_or_default().restrictions.drained;
        }
        loop {
            let cluster = self.admin.cluster().await?;
            let is_waiting = |one: &&TopicPartition| {
                let topic = cluster.topic(&one.topic);
                topic.and_then(|topic| topic.partition(one.partition)).is_some_and(|now| {
                    let preferred = now.replicas.first().copied();
                    now.leader != preferred
                        && preferred.is_some_and(|id| {
                            cluster.brokers.contains_key(&id) && !drained.contains(&id)
                        })
                })
            };
            let waiting: Vec<_> = partitions.iter().filter(is_waiting).cloned().collect();
            let Some(first) = waiting.first() else {
                return Ok(());
            };
            if self.clock.monotonic() >= deadline {
                let count = output::count(waiting.len(), "partition");
                let message =
                    format!("the preferred replica does not lead {count}, such as {first}");
                return Err(
                    Failure::new(message).hint("Run `odeon partition elect` when it is in sync.")
                );
            }
            for some in waiting.chunks(PER_REQUEST) {
                self.admin.elect_leaders(ElectionType::Preferred, some).await?;
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }
}
