//! Where the replicas of a cluster are, and where they are going.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::balancer::Report;
use odeon_actors::limits::REPLICAS;
use odeon_actors::placement::{Disk, Nodes, Placement, Racks, Space, rack_count};
use odeon_client::{
    Admin, ConfigResource, LogDir, Partition, Reassignment, RegisteredBroker, Topic,
};
use odeon_kernel::Ambient;
use odeon_model::{ErrorCode, NodeId, TopicPartition};

use super::{Move, POLL_INTERVAL, RUN_AGAIN};
use crate::cli::{Failure, output};

/// How long a broker's metadata may lag behind the controller's list of reassignments.
pub(super) const METADATA_LAG: Duration = Duration::from_secs(5);
/// How often the layout is fetched at most, to get the same one twice.
const SNAPSHOTS: usize = 10;
/// How long one broker may take to report the Balancer's status.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A snapshot of the nodes, the partitions and the reassignments in progress.
pub(in crate::cli) struct Layout {
    pub(in crate::cli) brokers: Vec<RegisteredBroker>,
    /// Has the nodes that a plan must avoid. Empty for Kafka.
    pub(in crate::cli) balancer: Report,
    topics: BTreeMap<Arc<str>, Arc<Topic>>,
    reassignments: BTreeMap<TopicPartition, Reassignment>,
}

/// Why a move cannot proceed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Cancelled(TopicPartition),
    NoLeader(TopicPartition),
    NodeDown(TopicPartition, NodeId),
}

impl Obstacle {
    /// Fails if the obstacle has lasted too long.
    pub(super) fn check(&self, duration: Duration, timeout: Duration) -> Result<(), Failure> {
        let reason = match self {
            Self::Cancelled(partition) if duration >= METADATA_LAG => {
                let message = format!("the reassignment of {partition} was cancelled or replaced");
                return Err(Failure::new(message).hint(RUN_AGAIN));
            }
            Self::NoLeader(partition) if duration >= timeout => {
                format!("{partition} has no leader")
            }
            Self::NodeDown(partition, node) if duration >= timeout => {
                format!("node {node}, which is to hold {partition}, is down")
            }
            _ => return Ok(()),
        };
        Err(Failure::new(format!("the reassignment cannot proceed: {reason}")).hint(
            "It stays pending in the cluster. Run this command again when the nodes are back.",
        ))
    }
}

fn disk(node: NodeId, dir: LogDir) -> Disk {
    // Kafka before 3.3 reports only the sizes of replicas.
    let (total, free) = dir.total_bytes.zip(dir.usable_bytes).unwrap_or_else(|| {
        output::note(&format!(
            "warning: node {node} does not report its free space, so the plan may fill it"
        ));
        (u64::MAX, u64::MAX)
    });
    Disk::new(total, free, dir.replica_sizes)
}

fn by_name(topics: Vec<Arc<Topic>>) -> BTreeMap<Arc<str>, Arc<Topic>> {
    topics.into_iter().map(|one| (one.name.clone(), one)).collect()
}

impl Layout {
    /// Fetches the layout to plan with. A reassignment that ends between two requests would look like a partition
    /// with more replicas, so this repeats until the result is stable.
    pub(in crate::cli) async fn fetch(admin: &Admin) -> Result<Self, Failure> {
        let mut previous = None;
        for _ in 0..SNAPSHOTS {
            let layout = Self {
                balancer: Box::pin(admin.balancer_as(REPORT_TIMEOUT)).await?.unwrap_or_default(),
                brokers: admin.brokers().await?,
                reassignments: reassignments(admin).await?,
                topics: by_name(admin.cluster().await?.topics()),
            };
            let placements = layout.targets();
            let is_same = |before: &BTreeMap<_, _>| {
                placements.iter().all(|(key, now)| before.get(key).is_none_or(|old| old == now))
            };
            if previous.as_ref().is_some_and(is_same) {
                return Ok(layout);
            }
            previous = Some(placements);
            Ambient::current().clock.sleep(POLL_INTERVAL).await;
        }
        Err(Failure::new(
            "the replicas keep changing; another tool seems to be reassigning partitions",
        ))
    }

    /// Fetches what is needed to follow some moves.
    pub(super) async fn fetch_for(admin: &Admin, moves: &[Move]) -> Result<Self, Failure> {
        let topics: BTreeSet<&str> = moves.iter().map(|one| &*one.partition.topic).collect();
        Self::fetch_topics(admin, &Vec::from_iter(topics)).await
    }

    /// Fetches the layout of those of `topics` that exist.
    pub(super) async fn fetch_topics(admin: &Admin, topics: &[&str]) -> Result<Self, Failure> {
        let reassignments = reassignments(admin).await?;
        let brokers = admin.brokers().await?;
        let mut described = Vec::new();
        for (_, topic) in admin.describe_topics(topics).await? {
            match topic {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                topic => described.push(topic?),
            }
        }
        Ok(Self { brokers, balancer: Report::default(), topics: by_name(described), reassignments })
    }

    pub(in crate::cli) fn state(&self, of: &TopicPartition) -> Option<&Partition> {
        self.topics.get(&of.topic)?.partition(of.partition)
    }

    pub(in crate::cli) fn live(&self) -> BTreeSet<NodeId> {
        let live = self.brokers.iter().filter(|one| !one.fenced);
        live.map(|one| one.broker.id).collect()
    }

    /// Describes the nodes `ids` for a plan in which disks are full above `max_percent`, and gives `partitions` their
    /// sizes. Fails if one of those nodes does not report its disks within `limit`.
    pub(in crate::cli) async fn measure(
        &self,
        admin: &Admin,
        ids: BTreeSet<NodeId>,
        max_percent: i64,
        partitions: &mut [Placement],
        limit: Duration,
    ) -> Result<Nodes, Failure> {
        let mut disks = BTreeMap::new();
        for (node, dirs) in admin.log_dirs(None, limit).await? {
            let dirs = match dirs {
                Ok(dirs) => dirs,
                Err(_) if !ids.contains(&node) => continue,
                Err(error) => {
                    return Err(Failure::new(format!(
                        "node {node} does not report its disks: {error}"
                    )));
                }
            };
            let online = dirs.into_iter().filter(|dir| dir.error.is_none());
            disks.insert(node, online.map(|dir| disk(node, dir)).collect());
        }
        let mut space = Space::new(disks, max_percent);
        space.measure(partitions);
        for &node in &ids {
            if let Some(max) = max_replicas(admin, node).await? {
                let all = self.topics.values().flat_map(|topic| &topic.partitions);
                space.limit_replicas(
                    node,
                    all.filter(|one| one.replicas.contains(&node)).count() as u64,
                    max,
                );
            }
        }
        Ok(Nodes {
            ids,
            racks: self.racks(),
            space,
            failing: self.balancer.restrictions.failing_to_copy.clone(),
            failed_copies: BTreeMap::new(),
        })
    }

    pub(in crate::cli) fn racks(&self) -> Racks {
        let brokers = self.brokers.iter().map(|one| &one.broker);
        brokers.map(|one| (one.id, one.rack.clone())).collect()
    }

    /// Warns if a plan leaves partitions in fewer racks, or copies to a node that has failed to.
    pub(in crate::cli) fn warn_of_risks(&self, plan: &[Placement]) {
        let (racks, mut moves) = (self.racks(), self.moves_to(plan));
        for node in &self.balancer.restrictions.failing_to_copy {
            if moves.iter().flat_map(Move::added).any(|id| id == *node) {
                output::note(&format!(
                    "warning: node {node} has failed to copy records, so its moves may not finish"
                ));
            }
        }
        let count = |replicas: &[NodeId]| rack_count(&racks, replicas.iter().copied());
        moves.retain(|one| count(&one.to) < count(&one.from).min(one.to.len()));
        if let Some(first) = moves.first() {
            let (count, first) = (output::count(moves.len(), "partition"), &first.partition);
            output::note(&format!(
                "warning: the plan leaves {count} in fewer racks, such as {first}"
            ));
        }
    }

    /// Adds the nodes' restrictions to the failure of a plan.
    pub(in crate::cli) fn with_restrictions(&self, failure: Failure) -> Failure {
        let restrictions = self.balancer.restrictions.explain();
        restrictions.iter().fold(failure, |failure, one| failure.also_hint(one))
    }

    /// Whether a reassignment in progress copies a replica to a node.
    pub(super) fn is_target(&self, node: NodeId) -> bool {
        self.reassignments
            .values()
            .any(|one| one.target().contains(&node) && !one.original().contains(&node))
    }

    pub(in crate::cli) fn has_replicas(&self, node: NodeId) -> bool {
        let mut partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        self.is_target(node) || partitions.any(|one| one.replicas.contains(&node))
    }

    /// Whether a node is up; a failure if it does not exist.
    pub(in crate::cli) fn is_live(&self, node: NodeId) -> Result<bool, Failure> {
        let found = self.brokers.iter().find(|one| one.broker.id == node);
        let found = found.ok_or_else(|| Failure::new(format!("node {node} does not exist")))?;
        Ok(!found.fenced)
    }

    /// The replicas of each partition once the reassignments in progress have finished.
    pub(super) fn targets(&self) -> BTreeMap<TopicPartition, Vec<NodeId>> {
        let mut targets = BTreeMap::new();
        for topic in self.topics.values() {
            for one in &topic.partitions {
                let partition = TopicPartition::new(topic.name.clone(), one.index);
                let target = self.reassignments.get(&partition).map(Reassignment::target);
                targets.insert(partition, target.unwrap_or_else(|| one.replicas.clone()));
            }
        }
        targets
    }

    /// The starting point of a plan, which counts the reassignments in progress as finished.
    pub(in crate::cli) fn placements(&self) -> Vec<Placement> {
        let placements = self.targets().into_iter().map(|(partition, replicas)| Placement {
            unfit: self.balancer.restrictions.unfit_for(&partition.topic),
            ..Placement::new(partition.topic, partition.partition, replicas)
        });
        placements.collect()
    }

    /// The moves that lead to a plan, including those of its partitions that are in progress.
    pub(in crate::cli) fn moves_to(&self, plan: &[Placement]) -> Vec<Move> {
        let to_move = |one: &Placement| {
            let partition = one.name();
            let to = one.replicas.clone();
            if let Some(running) = self.running(&partition) {
                return Some(Move { to, ..running });
            }
            let from = self.target(&partition).filter(|now| *now != to)?;
            Some(Move { partition, basis: from.clone(), from, to })
        };
        plan.iter().filter_map(to_move).collect()
    }

    /// A partition's reassignment in progress.
    pub(super) fn running(&self, of: &TopicPartition) -> Option<Move> {
        self.reassignments.get(of).map(Move::from)
    }

    /// The replicas of a partition once its reassignment, if it has one, has finished.
    pub(in crate::cli) fn target(&self, of: &TopicPartition) -> Option<Vec<NodeId>> {
        let running = self.reassignments.get(of).map(Reassignment::target);
        running.or_else(|| self.state(of).map(|now| now.replicas.clone()))
    }

    /// Whether a move has finished, or its topic was deleted.
    pub(super) fn is_done(&self, one: &Move) -> bool {
        !self.reassignments.contains_key(&one.partition)
            && self.state(&one.partition).is_none_or(|now| now.replicas == one.to)
    }

    pub(super) fn obstacle(&self, one: &Move) -> Option<Obstacle> {
        let partition = one.partition.clone();
        let running = self.reassignments.get(&partition);
        if running.is_none_or(|running| running.target() != one.to) {
            return Some(Obstacle::Cancelled(partition));
        }
        let now = self.state(&partition)?;
        if now.leader.is_none() {
            return Some(Obstacle::NoLeader(partition));
        }
        // Once everything is copied, Kafka may also wait for a replica that stays.
        let is_copied = one.added().all(|node| now.isr.contains(&node));
        let mut needed =
            one.to.iter().copied().filter(|node| is_copied || !one.from.contains(node));
        let down = needed.find(|node| !self.is_live(*node).unwrap_or(false))?;
        Some(Obstacle::NodeDown(partition, down))
    }
}

/// A broker's limit of replicas, if it reports one to this user. The controller enforces it in any case.
async fn max_replicas(admin: &Admin, node: NodeId) -> Result<Option<u64>, Failure> {
    let configs = match admin.describe_configs(&ConfigResource::Broker(node)).await {
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            return Ok(None);
        }
        configs => configs?,
    };
    let limit = configs.into_iter().find(|one| one.name == REPLICAS.setting);
    Ok(limit.and_then(|one| one.value?.parse().ok()))
}

async fn reassignments(admin: &Admin) -> Result<BTreeMap<TopicPartition, Reassignment>, Failure> {
    let running = admin.list_reassignments().await?.into_iter();
    Ok(running.map(|one| (one.partition.clone(), one)).collect())
}
