//! Finds the problems in what was observed of a cluster. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use odeon_model::{LossKind, NodeId, TopicPartition, is_disk_almost_full, is_user_topic};

use super::{HealthProblem, ProblemKind, is_unauthorized};
use crate::{LogDir, LogDirs, QuorumReplica, QuorumState, RegisteredBroker, Topic};

/// A voter is behind if it has not fetched or has not caught up for this long.
const VOTER_LAG_MS: i64 = 10_000;
/// How many partitions or nodes a message names.
const NAMED: usize = 5;

/// What the cluster reported.
pub(super) struct Observations<'a> {
    pub(super) topics: &'a [Arc<Topic>],
    pub(super) brokers: &'a [RegisteredBroker],
    pub(super) has_controller: bool,
    pub(super) quorum: Option<&'a QuorumState>,
    /// When each voter last fetched from the quorum's leader.
    pub(super) last_fetch_ms: BTreeMap<NodeId, i64>,
    pub(super) log_dirs: &'a LogDirs,
    /// `min.insync.replicas` of the topics that have replicas out of sync.
    pub(super) min_isr: BTreeMap<String, usize>,
    /// The replicas that reassignments are adding.
    pub(super) adding: BTreeMap<TopicPartition, Vec<NodeId>>,
    /// The problems of tiered storage and of full disks, and the others that nodes report about themselves.
    pub(super) store_problems: Vec<HealthProblem>,
}

/// Partitions with the same problem, and their replicas that are out of sync.
#[derive(Default)]
struct Affected {
    partitions: Vec<TopicPartition>,
    nodes: BTreeSet<NodeId>,
}

impl Observations<'_> {
    /// Returns the problems, worst first.
    pub(super) fn problems(&self) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        if !self.has_controller {
            let message = "The cluster has no active controller, so failed leaders are not replaced and \
                           topics cannot be changed. A majority of the voters must be running.";
            problems.push(problem(
                ProblemKind::NoController,
                message.to_owned(),
                Vec::<NodeId>::new(),
            ));
        }
        let down = self.down_nodes();
        if !down.is_empty() {
            let message = format!("{} down.{}", subject("Node", &down), self.quorum_margin(&down));
            problems.push(problem(ProblemKind::NodeDown, message, down.clone()));
        }
        for (node, dirs) in self.log_dirs {
            match dirs {
                Ok(dirs) => problems.extend(dirs.iter().filter_map(|dir| of_log_dir(*node, dir))),
                Err(error) if is_unauthorized(error) || down.contains(node) => {}
                Err(error) => {
                    let message = format!("Node {node} does not respond: {error}.");
                    problems.push(problem(ProblemKind::NodeUnreachable, message, [*node]));
                }
            }
        }
        let mut behind = self.voters_behind();
        behind.retain(|voter| !down.contains(voter));
        if !behind.is_empty() {
            let message = format!(
                "{} not keeping up with the metadata log.{}",
                subject("Voter", &behind),
                self.quorum_margin(&behind)
            );
            problems.push(problem(ProblemKind::VoterBehind, message, behind));
        }
        problems.extend(self.of_partitions());
        problems.extend(LossKind::ALL.iter().filter_map(|kind| self.of_losses(*kind)));
        problems.extend(self.store_problems.iter().cloned());
        problems.sort_by_key(|one| std::cmp::Reverse(one.severity));
        problems
    }

    /// The fenced brokers. Kafka before 4.0 does not list them, but they still appear as replicas.
    pub(super) fn down_nodes(&self) -> Vec<NodeId> {
        let mut nodes: BTreeSet<NodeId> = self.brokers.iter().map(|one| one.broker.id).collect();
        for partition in self.topics.iter().flat_map(|topic| &topic.partitions) {
            nodes.extend(&partition.replicas);
        }
        for live in self.brokers.iter().filter(|one| !one.fenced) {
            nodes.remove(&live.broker.id);
        }
        nodes.into_iter().collect()
    }

    /// If one of `nodes` is a failed voter, returns a sentence to append on how many more may fail.
    fn quorum_margin(&self, nodes: &[NodeId]) -> String {
        let Some(quorum) = self.quorum.filter(|_| self.has_controller) else {
            return String::new();
        };
        let suspects = [self.down_nodes(), self.voters_behind()].concat();
        let mut failed: Vec<NodeId> = quorum.voters.iter().map(|one| one.node).collect();
        failed.retain(|id| *id != quorum.leader && suspects.contains(id));
        if !nodes.iter().any(|id| failed.contains(id)) {
            return String::new();
        }
        let all = quorum.voters.len();
        let working = all - failed.len();
        let margin = match working.saturating_sub(all / 2 + 1) {
            1 => "1 more failure".to_owned(),
            count => format!("{count} more failures"),
        };
        format!(
            " The metadata quorum has {working} of its {all} voters, so the cluster survives {margin} of a voter."
        )
    }

    fn voters_behind(&self) -> Vec<NodeId> {
        let Some(quorum) = self.quorum else {
            return Vec::new();
        };
        // The leader's own time is the reference, because this machine's clock may differ.
        let leader = quorum.voters.iter().find(|one| one.node == quorum.leader);
        let now_ms = leader.map_or(-1, |leader| leader.last_caught_up_ms);
        let is_behind = |voter: &&QuorumReplica| {
            let fetched_ms = self.last_fetch_ms.get(&voter.node).copied().unwrap_or(-1);
            now_ms.saturating_sub(fetched_ms.min(voter.last_caught_up_ms)) > VOTER_LAG_MS
        };
        let followers = quorum.voters.iter().filter(|one| one.node != quorum.leader);
        followers.filter(is_behind).map(|one| one.node).collect()
    }

    fn of_losses(&self, kind: LossKind) -> Option<HealthProblem> {
        let (mut nodes, mut partitions, mut places) =
            (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for (node, dirs) in self.log_dirs {
            let losses = dirs.iter().flatten().flat_map(|dir| &dir.losses);
            for loss in losses.filter(|loss| loss.kind == kind) {
                nodes.insert(*node);
                partitions.insert(loss.partition.clone());
                let is_internal = !is_user_topic(&loss.partition.topic);
                places.push((is_internal, format!("{loss} on node {node}")));
            }
        }
        places.sort_by_key(|(is_internal, _)| *is_internal);
        let places: Vec<_> = places.into_iter().map(|(_, place)| place).collect();
        let (kind, symptom) = match kind {
            LossKind::Corrupt => (
                ProblemKind::CorruptReplica,
                "Corrupt records await their repair from another replica",
            ),
            LossKind::Conflict => (
                ProblemKind::ReplicaConflict,
                "Followers have committed records that their leaders lack",
            ),
            _ => (ProblemKind::DataLoss, "Committed records were lost, or may have been"),
        };
        let message =
            format!("{symptom}: {}. `odeon partition accept-loss` lists them.", list(&places));
        (!places.is_empty()).then(|| HealthProblem {
            partitions: user_topics_first(Vec::from_iter(partitions)),
            ..problem(kind, message, Vec::from_iter(nodes))
        })
    }

    /// Each partition counts for its worst problem only.
    fn of_partitions(&self) -> Vec<HealthProblem> {
        let [mut offline, mut under_min_isr, mut under_replicated]: [Affected; 3] =
            Default::default();
        let down = self.down_nodes();
        for topic in self.topics {
            let min_isr = self.min_isr.get(&*topic.name).copied().unwrap_or(1);
            for one in &topic.partitions {
                let partition = TopicPartition::new(topic.name.clone(), one.index);
                let adding = self.adding.get(&partition).map_or(&[][..], Vec::as_slice);
                let expected = || one.replicas.iter().filter(|id| !adding.contains(id));
                let missing = || expected().filter(|id| !one.isr.contains(id));
                let affected = if one.leader.is_none() {
                    // A running node with an unfinished copy cannot help.
                    let is_needed = |id: &&NodeId| !adding.contains(id) || down.contains(id);
                    offline.nodes.extend(one.replicas.iter().filter(is_needed));
                    &mut offline
                } else if one.isr.len() < min_isr.min(expected().count()) {
                    &mut under_min_isr
                } else if missing().next().is_some() {
                    &mut under_replicated
                } else {
                    continue;
                };
                affected.nodes.extend(missing());
                affected.partitions.push(partition);
            }
        }
        let problems = [
            offline.into_problem(
                ProblemKind::OfflinePartitions,
                "no leader and cannot be read or written",
            ),
            under_min_isr.into_problem(
                ProblemKind::UnderMinIsr,
                "fewer in-sync replicas than min.insync.replicas, so writes with acks=all fail",
            ),
            under_replicated
                .into_problem(ProblemKind::UnderReplicated, "a replica that is out of sync"),
        ];
        problems.into_iter().flatten().collect()
    }
}

impl Affected {
    fn into_problem(self, kind: ProblemKind, symptom: &str) -> Option<HealthProblem> {
        let count = match self.partitions.len() {
            0 => return None,
            1 => "1 partition has".to_owned(),
            count => format!("{count} partitions have"),
        };
        let nodes: Vec<NodeId> = self.nodes.into_iter().collect();
        let plural = if nodes.len() == 1 { "" } else { "s" };
        let partitions = user_topics_first(self.partitions);
        let message = format!(
            "{count} {symptom}: {}. Check node{plural} {}.",
            list(&partitions),
            list(&nodes)
        );
        Some(HealthProblem { partitions, ..problem(kind, message, nodes) })
    }
}

pub(super) fn user_topics_first(mut partitions: Vec<TopicPartition>) -> Vec<TopicPartition> {
    partitions.sort_by_key(|one| !is_user_topic(&one.topic));
    partitions
}

fn of_log_dir(node: NodeId, dir: &LogDir) -> Option<HealthProblem> {
    let path = &dir.path;
    if dir.error.is_some() {
        let message = format!(
            "The log directory {path} of node {node} is offline. The node's log has the cause. Repair the disk, \
             and restart the node."
        );
        return Some(problem(ProblemKind::LogDirOffline, message, [node]));
    }
    let (free, total) = (dir.usable_bytes?, dir.total_bytes?);
    is_disk_almost_full(free, total).then(|| {
        let message = format!(
            "The disk of {path} on node {node} is almost full: {} MiB of {} MiB are free.",
            free >> 20,
            total >> 20
        );
        problem(ProblemKind::DiskAlmostFull, message, [node])
    })
}

pub(super) fn problem(
    kind: ProblemKind,
    message: String,
    nodes: impl Into<Vec<NodeId>>,
) -> HealthProblem {
    HealthProblem {
        kind,
        severity: kind.severity(),
        message,
        nodes: nodes.into(),
        partitions: Vec::new(),
    }
}

/// `Node 1 is`, or `Nodes 1, 2 are`.
fn subject(noun: &str, nodes: &[NodeId]) -> String {
    match nodes {
        [node] => format!("{noun} {node} is"),
        _ => format!("{noun}s {} are", list(nodes)),
    }
}

pub(super) fn list(items: &[impl Display]) -> String {
    let named: Vec<_> = items.iter().take(NAMED).map(ToString::to_string).collect();
    match items.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests;
