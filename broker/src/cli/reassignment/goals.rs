//! `odeon cluster goals`, and how the other commands set goals and wait for them.

use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use odeon_actors::balancer::Report;
use odeon_model::goal::{Goal, GoalRequest, Goals};
use serde_json::json;

use super::layout::METADATA_LAG;
use super::{Layout, Move, Mover, POLL_INTERVAL, Progress, RUN_AGAIN, replica_sizes};
use crate::cli::{ClusterArgs, Failure, output};

/// How many partitions an error names.
const MAX_NAMED: usize = 20;

#[derive(Debug, Args)]
pub(in crate::cli) struct GoalsArgs {
    /// Cancel this goal, such as decommission:3, and take back its moves in progress. Its node returns to service.
    #[arg(long, value_name = "GOAL")]
    cancel: Option<String>,
    /// Print the pending goals as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(in crate::cli) async fn run(args: GoalsArgs) -> Result<(), Failure> {
    let mover = Mover::connect(args.cluster.connect().await?.admin(), &args.cluster).await?;
    let mut goals = mover.goals(GoalRequest::List).await?;
    if let Some(name) = &args.cancel {
        let found = goals.pending.into_iter().find(|one| one.goal.name() == *name);
        let found = found.ok_or_else(|| Failure::new(format!("the goal {name} is not pending")))?;
        goals = mover.cancel(found.goal).await?;
    }
    let problems = mover.problems().await?;
    let rows = goals.pending.iter().map(|one| {
        let problem = one.goal.decode_problem(&problems);
        let factor = match &one.goal {
            Goal::ReplicationFactor { factor, .. } => Some(*factor),
            _ => None,
        };
        let mut row =
            json!({"goal": one.goal.name(), "replication_factor": factor, "problem": problem});
        match args.json {
            true => row["throttle_bytes"] = json!(one.rate),
            false => {
                row["throttle"] = json!(one.rate.map(|rate| format!("{}/s", HumanBytes(rate))))
            }
        }
        row
    });
    output::objects_or(
        args.json,
        &["goal", "replication_factor", "throttle", "problem"],
        rows.collect(),
        "No goal is pending.",
    )
}

impl Mover {
    /// Lists or changes the goals. Fails if the cluster cannot have any.
    pub(in crate::cli) async fn goals(&self, request: GoalRequest) -> Result<Goals, Failure> {
        if !self.has_goals {
            let message = "goals need Odeon 0.1.4 on all nodes, and then `odeon cluster upgrade`";
            return Err(
                Failure::new(message).hint("`odeon partition reassign` works without them.")
            );
        }
        Ok(Box::pin(self.admin.goals(&request)).await?)
    }

    pub(in crate::cli) async fn cancel(&self, goal: Goal) -> Result<Goals, Failure> {
        let name = goal.name();
        let goals = self.goals(GoalRequest::Cancel(goal)).await?;
        output::note(&format!("The goal {name} is cancelled."));
        Ok(goals)
    }

    /// Lists the goals, also of a cluster that cannot have any.
    pub(super) async fn listed_goals(&self) -> Result<Goals, Failure> {
        match self.has_goals {
            true => self.goals(GoalRequest::List).await,
            false => Ok(Goals::default()),
        }
    }

    /// The pending goals that move replicas.
    pub(in crate::cli) async fn copying_goals(&self) -> Result<Vec<Goal>, Failure> {
        let pending = self.listed_goals().await?.pending.into_iter();
        Ok(pending.map(|one| one.goal).filter(|goal| !matches!(goal, Goal::Drain(_))).collect())
    }

    /// Fails if the cluster would reject a goal with this replication factor.
    pub(in crate::cli) async fn validate_factor(&self, factor: usize) -> Result<(), Failure> {
        self.goals(GoalRequest::List).await?;
        let report = Box::pin(self.admin.balancer_as::<Report>(self.node_timeout)).await?;
        let leaving = report.unwrap_or_default().restrictions.decommissioned;
        let brokers = self.admin.brokers().await?;
        let max = brokers.iter().filter(|one| !leaving.contains(&one.broker.id)).count();
        if factor > max {
            let message =
                format!("the replication factor must be from 1 to {max}, the number of brokers");
            return Err(Failure::new(message).hint("Nothing was changed."));
        }
        Ok(())
    }

    /// Fails if a goal has ended without giving each partition of its topic the factor.
    pub(in crate::cli) async fn confirm_factor(
        &self,
        topic: &str,
        factor: usize,
    ) -> Result<(), Failure> {
        let deadline = self.clock.monotonic() + METADATA_LAG;
        loop {
            let mut left = Layout::fetch_topics(&self.admin, &[topic]).await?.targets();
            left.retain(|_, replicas| replicas.len() != factor);
            if left.is_empty() {
                return Ok(());
            }
            if self.clock.monotonic() >= deadline {
                let count = output::count(left.len(), "partition");
                let names =
                    Vec::from_iter(left.keys().take(MAX_NAMED).map(ToString::to_string)).join(", ");
                let more = if left.len() > MAX_NAMED { ", ..." } else { "" };
                let message = format!(
                    "another command has left {count} without replication factor {factor}: {names}{more}"
                );
                return Err(Failure::new(message).hint(format!(
                    "`odeon topic alter {topic} --replication-factor {factor}` changes the rest."
                )));
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    async fn problems(&self) -> Result<Vec<String>, Failure> {
        let status = Box::pin(self.admin.balancer(self.node_timeout)).await?;
        Ok(status.map(|status| status.problems).unwrap_or_default())
    }

    /// Shows the progress until goals are reached. Fails if one is cancelled, or has been blocked for `timeout`.
    /// `expected` are the moves that they will probably make.
    pub(in crate::cli) async fn follow(
        &self,
        goals: &[Goal],
        expected: &[Move],
        timeout: Duration,
    ) -> Result<(), Failure> {
        let mut unblocked_at = self.clock.monotonic();
        let sizes = replica_sizes(&self.admin, expected, self.node_timeout).await?;
        let mut progress = Progress::new(expected, &sizes, unblocked_at);
        let mut unfinished = expected.to_vec();
        let names = Vec::from_iter(goals.iter().map(Goal::name));
        loop {
            let mut all = self.goals(GoalRequest::List).await?;
            all.pending.retain(|one| names.contains(&one.goal.name()));
            let replaced = all.pending.iter().filter(|one| !goals.contains(&one.goal));
            all.cancelled.extend(replaced.map(|one| one.goal.name()));
            // After the last poll, this lets the brokers' metadata catch up with the controller's.
            self.clock.sleep(POLL_INTERVAL).await;
            if let Some(goal) = goals.iter().find(|goal| all.cancelled.contains(&goal.name())) {
                if let Goal::ReplicationFactor { topic, .. } = goal
                    && Layout::fetch_topics(&self.admin, &[topic.as_str()])
                        .await?
                        .targets()
                        .is_empty()
                {
                    return Err(Failure::new(format!("the topic {topic} was deleted")));
                }
                let name = goal.name();
                let message = format!("the goal {name} was cancelled or replaced");
                return Err(Failure::new(message).hint(RUN_AGAIN));
            }
            if all.pending.is_empty() {
                return Ok(());
            }
            let now = self.clock.monotonic();
            let problems = self.problems().await?;
            let blocked = |goal: &Goal| Some(goal.encode_problem(goal.decode_problem(&problems)?));
            match goals.iter().find_map(blocked) {
                Some(problem) if now >= unblocked_at + timeout => {
                    return Err(Failure::new(problem)
                        .hint("The goal stays pending, and continues as soon as it can."));
                }
                Some(_) => {}
                None => unblocked_at = now,
            }
            if !unfinished.is_empty() && progress.is_due(now) {
                let layout = Layout::fetch_for(&self.admin, &unfinished).await?;
                let running = |one: &Move| layout.running(&one.partition);
                // The Balancer may choose other targets than expected, and a cancellation may reorder the replicas.
                let (done, rest): (Vec<_>, _) = unfinished.into_iter().partition(|one| {
                    running(one).is_none()
                        && layout.target(&one.partition).is_none_or(|replicas| {
                            let has_copy = replicas.iter().any(|id| !one.from.contains(id));
                            replicas != one.from
                                && replicas.len() == one.to.len()
                                && (has_copy || !one.adds_replica())
                        })
                });
                unfinished = rest;
                progress.finish(&done);
                let copying = Vec::from_iter(unfinished.iter().filter_map(running));
                let sizes = replica_sizes(&self.admin, &copying, self.node_timeout).await?;
                progress.report(&copying, &sizes, now);
            }
        }
    }
}
