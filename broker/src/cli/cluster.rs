//! `odeon cluster`: the state and the settings of the whole cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use odeon_actors::balancer::Report;
use odeon_actors::restrictions::Restrictions;
use odeon_client::{Admin, ClientError, QuorumReplica, QuorumState, RegisteredBroker, Topic};
use odeon_kernel::{Clock, SystemClock, TaskGuard};
use odeon_model::{NodeId, is_user_topic};
use serde_json::{Value, json};

use super::reassignment::{GOAL_INTERRUPTED, goals};
use super::{ClusterArgs, Failure, balancer, interruptible, interruptible_with, output};

mod config;
mod health;
mod rebalance;
mod recover;
mod upgrade;

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the nodes, leader counts, under-replicated partitions and the state of the metadata quorum.
    Status(StatusArgs),
    /// Check the cluster, name its problems, and exit with a code that says how bad they are.
    Health(health::HealthArgs),
    /// Spread replicas and leaders evenly over the nodes, for example after adding one.
    Rebalance(rebalance::RebalanceArgs),
    /// List or cancel the drains, decommissions, rebalances and changes of replication factors in progress.
    Goals(goals::GoalsArgs),
    /// Show what the Balancer is moving and why, and what it cannot fix.
    Balancer(balancer::BalancerArgs),
    /// Show and change the settings of running nodes.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Show or change the log levels of running nodes. A change lasts until the node restarts.
    LogLevel(config::LogLevelArgs),
    /// Raise all feature levels, after every node has been upgraded to a new release.
    Upgrade(upgrade::UpgradeArgs),
    /// Make a stopped node the only voter of a new cluster, after a majority of the voters was permanently lost.
    Recover(recover::RecoverArgs),
}

#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the status as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status(args) => interruptible(status(args)).await,
        ClusterCommand::Health(args) => interruptible(health::run(args)).await,
        ClusterCommand::Rebalance(args) => {
            interruptible_with(GOAL_INTERRUPTED, rebalance::run(args)).await
        }
        ClusterCommand::Goals(args) => interruptible(goals::run(args)).await,
        ClusterCommand::Balancer(args) => interruptible(balancer::show(args)).await,
        ClusterCommand::Config(command) => interruptible(config::run(command)).await,
        ClusterCommand::LogLevel(args) => interruptible(config::log_level(args)).await,
        ClusterCommand::Recover(args) => recover::run(&args),
        ClusterCommand::Upgrade(args) => interruptible(upgrade::run(args)).await,
    }
}

async fn status(args: StatusArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let status = Status::ask(&client.admin()).await?;
    if args.json {
        output::json(&status.to_json())
    } else {
        output::line(&status.heading())?;
        status.print_nodes()?;
        match upgrade::upgradable(&client.admin()).await?.len() {
            0 => Ok(()),
            count => output::line(&format!(
                "\n{} can be raised. Run `odeon cluster upgrade` once all nodes run the same release.",
                output::count(count, "feature level")
            )),
        }
    }
}

/// A cluster's state as a client sees it.
#[derive(Debug)]
pub(super) struct Status {
    cluster_id: String,
    brokers: Vec<RegisteredBroker>,
    quorum: QuorumState,
    topics: Vec<Arc<Topic>>,
    /// The number of actor restarts on each node that responded.
    restarts: BTreeMap<NodeId, u64>,
    /// `None` if no broker has reported them.
    restrictions: Option<Restrictions>,
    now_ms: i64,
}

/// The timeout for querying a node's number of actor restarts.
const RESTARTS_LIMIT: Duration = Duration::from_secs(1);

/// The partition counts of one node, or of the cluster.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Counts {
    replicas: usize,
    leads: usize,
    out_of_sync: usize,
}

/// The number of partitions of all topics, and of users' topics.
struct PartitionCount {
    all: usize,
    user: usize,
}

impl PartitionCount {
    fn of(topics: &[Arc<Topic>]) -> Self {
        let users = topics.iter().filter(|topic| is_user_topic(&topic.name));
        Self {
            all: topics.iter().map(|topic| topic.partitions.len()).sum(),
            user: users.map(|topic| topic.partitions.len()).sum(),
        }
    }

    /// The text that follows the number of users' partitions.
    fn internal_note(&self) -> String {
        match self.all - self.user {
            0 => String::new(),
            internal => format!(" and {internal} internal"),
        }
    }
}

impl Status {
    pub(super) async fn ask(admin: &Admin) -> Result<Self, ClientError> {
        let cluster = admin.cluster().await?;
        let brokers = admin.brokers().await?;
        let report = Box::pin(admin.balancer_as::<Report>(RESTARTS_LIMIT * 2)).await;
        Ok(Self {
            restrictions: report.ok().flatten().map(|report| report.restrictions),
            cluster_id: cluster.id.clone().unwrap_or_default(),
            restarts: restarts(admin, &brokers).await,
            brokers,
            quorum: admin.quorum().await?,
            topics: cluster.topics(),
            now_ms: SystemClock::new().now_ms(),
        })
    }

    /// The sum of actor restarts on the nodes that responded.
    fn restarts(&self) -> u64 {
        self.restarts.values().sum()
    }

    fn partitions(&self) -> impl Iterator<Item = &odeon_client::Partition> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }

    fn counts(&self) -> BTreeMap<NodeId, Counts> {
        let mut counts: BTreeMap<NodeId, Counts> = BTreeMap::new();
        for partition in self.partitions() {
            if let Some(leader) = partition.leader {
                counts.entry(leader).or_default().leads += 1;
            }
            for replica in &partition.replicas {
                let count = counts.entry(*replica).or_default();
                count.replicas += 1;
                count.out_of_sync += usize::from(!partition.isr.contains(replica));
            }
        }
        counts
    }

    fn offline(&self) -> usize {
        self.partitions().filter(|one| one.leader.is_none()).count()
    }

    fn under_replicated(&self) -> usize {
        let under = |one: &&odeon_client::Partition| one.isr.len() < one.replicas.len();
        self.partitions().filter(under).count()
    }

    fn voter(&self, node: NodeId) -> Option<&QuorumReplica> {
        self.quorum.voters.iter().find(|voter| voter.node == node)
    }

    /// Every node that is known, by id.
    fn nodes(&self) -> Vec<NodeId> {
        let brokers = self.brokers.iter().map(|one| one.broker.id);
        let voters = self.quorum.voters.iter().map(|voter| voter.node);
        let mut nodes: Vec<_> = brokers.chain(voters).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    fn broker(&self, node: NodeId) -> Option<&RegisteredBroker> {
        self.brokers.iter().find(|one| one.broker.id == node)
    }

    fn roles(&self, node: NodeId) -> Vec<&'static str> {
        let roles = [
            (self.broker(node).is_some(), "broker"),
            (self.quorum.leader == node, "active controller"),
            (self.quorum.leader != node && self.voter(node).is_some(), "controller"),
        ];
        let roles = roles.into_iter();
        roles.filter(|(is, _)| *is).map(|(_, role)| role).collect()
    }

    fn state(&self, node: NodeId) -> &'static str {
        match self.broker(node) {
            Some(one) if one.fenced => "fenced",
            Some(_) => "alive",
            None => "-",
        }
    }

    /// Whether a node is in service, if that is known.
    fn service(&self, node: NodeId) -> Option<&'static str> {
        Some(match self.restrictions.as_ref()? {
            all if all.decommissioned.contains(&node) => {
                match self.partitions().any(|one| one.replicas.contains(&node)) {
                    true => "decommissioning",
                    false => "decommissioned",
                }
            }
            all if all.drained.contains(&node) => "drained",
            _ => "active",
        })
    }

    /// Entries of the metadata log that a node lacks, as far as its leader knows.
    fn lag(&self, node: NodeId) -> Option<i64> {
        let quorum = &self.quorum;
        let mut replicas = quorum.voters.iter().chain(&quorum.observers);
        let replica = replicas.find(|replica| replica.node == node)?;
        let known = replica.log_end_offset >= 0;
        known.then(|| quorum.high_watermark.saturating_sub(replica.log_end_offset).max(0))
    }

    /// The time since a node was last caught up with the metadata log.
    fn behind_ms(&self, node: NodeId) -> Option<i64> {
        let quorum = &self.quorum;
        let mut replicas = quorum.voters.iter().chain(&quorum.observers);
        let replica = replicas.find(|replica| replica.node == node)?;
        let known = replica.last_caught_up_ms >= 0;
        known.then(|| self.now_ms.saturating_sub(replica.last_caught_up_ms).max(0))
    }

    fn heading(&self) -> String {
        let partitions = PartitionCount::of(&self.topics);
        let (user, internal) = (partitions.user, partitions.internal_note());
        let (offline, under) = (self.offline(), self.under_replicated());
        let verdict = match (offline, under) {
            (0, 0) => "all in sync".to_owned(),
            (0, under) => format!("{under} under-replicated"),
            (offline, under) => format!("{offline} OFFLINE, {under} under-replicated"),
        };
        format!(
            "cluster {}\n  partitions  {user}{internal}, {verdict}\n  \
             metadata    led by node {} in epoch {}, committed up to {}\n  \
             actors      {} restarted\n",
            super::printable::printable(&self.cluster_id),
            self.quorum.leader,
            self.quorum.leader_epoch,
            self.quorum.high_watermark,
            self.restarts()
        )
    }

    pub(super) fn print_nodes(&self) -> Result<(), Failure> {
        let counts = self.counts();
        let dash = || "-".to_owned();
        let row = |node: &NodeId| {
            let count = counts.get(node).copied().unwrap_or_default();
            let address = self.broker(*node).map(|one| one.broker.address.to_string());
            vec![
                node.to_string(),
                match self.service(*node) {
                    None | Some("active") => self.state(*node).to_owned(),
                    Some(service) => format!("{}, {service}", self.state(*node)),
                },
                address.unwrap_or_else(dash),
                self.roles(*node).join(", "),
                count.leads.to_string(),
                count.replicas.to_string(),
                count.out_of_sync.to_string(),
                self.lag(*node).map_or_else(dash, |lag| lag.to_string()),
                self.restarts.get(node).map_or_else(dash, u64::to_string),
            ]
        };
        let rows: Vec<_> = self.nodes().iter().map(row).collect();
        let heads = [
            "NODE",
            "STATE",
            "ADDRESS",
            "ROLES",
            "LEADS",
            "REPLICAS",
            "OUT OF SYNC",
            "METADATA LAG",
            "RESTARTS",
        ];
        output::table(&heads, &rows)
    }

    pub(super) fn nodes_json(&self) -> Value {
        let counts = self.counts();
        let nodes = self.nodes().into_iter().map(|node| {
            let count = counts.get(&node).copied().unwrap_or_default();
            let broker = self.broker(node);
            json!({
                "node": node,
                "state": self.state(node),
                "service": self.service(node),
                "address": broker.map(|one| one.broker.address.to_string()),
                "rack": broker.and_then(|one| one.broker.rack.clone()),
                "roles": self.roles(node),
                "leads": count.leads,
                "replicas": count.replicas,
                "out_of_sync": count.out_of_sync,
                "metadata_lag": self.lag(node),
                "metadata_behind_ms": self.behind_ms(node),
                "actor_restarts": self.restarts.get(&node),
            })
        });
        nodes.collect()
    }

    fn to_json(&self) -> Value {
        let voters: Vec<_> = self.quorum.voters.iter().map(|voter| voter.node).collect();
        let observers = self.quorum.observers.iter();
        let observers: Vec<_> = observers.map(|observer| observer.node).collect();
        json!({
            "cluster_id": self.cluster_id,
            "partitions": {
                "all": self.partitions().count(),
                "user": PartitionCount::of(&self.topics).user,
                "offline": self.offline(),
                "under_replicated": self.under_replicated(),
            },
            "quorum": {
                "leader": self.quorum.leader,
                "leader_epoch": self.quorum.leader_epoch,
                "high_watermark": self.quorum.high_watermark,
                "voters": voters,
                "observers": observers,
            },
            "actor_restarts": self.restarts(),
            "nodes": self.nodes_json(),
        })
    }
}

/// Queries the running nodes concurrently for their numbers of actor restarts.
async fn restarts(admin: &Admin, brokers: &[RegisteredBroker]) -> BTreeMap<NodeId, u64> {
    let there = brokers.iter().filter(|one| !one.fenced);
    let ask = |one: &RegisteredBroker| {
        let (admin, node) = (admin.clone(), one.broker.id);
        TaskGuard::spawn(async move { Some((node, admin.restarts(node, RESTARTS_LIMIT).await?)) })
    };
    let mut known = BTreeMap::new();
    for mut asked in there.map(ask).collect::<Vec<_>>() {
        known.extend(asked.join().await.flatten());
    }
    known
}
