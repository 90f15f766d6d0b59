//! The goals that an operator gives a cluster, and that its Balancer carries out.

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// A state that the cluster is to reach.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// The node neither leads a partition nor is a preferred leader.
    Drain(NodeId),
    /// The node has no replicas.
    Decommission(NodeId),
    /// Each partition of a topic has this number of replicas.
    ReplicationFactor {
        /// The topic's name.
        topic: String,
        /// The number of replicas.
        factor: usize,
    },
    /// Replicas and leaders are spread evenly.
    Rebalance {
        /// The topics to count and move, each as `TOPIC` or `TOPIC:PARTITION`. Empty for all.
        topics: Vec<String>,
        /// The nodes that gain and lose nothing.
        exclude: Vec<NodeId>,
    },
}

impl Goal {
    /// Identifies the goal. Setting a goal replaces the one with the same name, and no other.
    pub fn name(&self) -> String {
        match self {
            Self::Drain(node) => format!("drain:{node}"),
            Self::Decommission(node) => format!("decommission:{node}"),
            Self::ReplicationFactor { topic, .. } => format!("replicas:{topic}"),
            Self::Rebalance { topics, .. } if topics.is_empty() => "rebalance".to_owned(),
            Self::Rebalance { topics, .. } => format!("rebalance:{}", topics.join(",")),
        }
    }

    /// Encodes the Balancer's problem while this goal is blocked. Its status has only texts, and every release
    /// recognizes this one by its beginning.
    pub fn encode_problem(&self, detail: &str) -> String {
        format!("The goal {} cannot proceed. {detail}", self.name())
    }

    /// Returns the detail of the Balancer's problem that says that this goal is blocked, if there is one.
    pub fn decode_problem<'a>(&self, problems: &'a [String]) -> Option<&'a str> {
        let start = self.encode_problem("");
        problems.iter().find_map(|problem| problem.strip_prefix(&start))
    }
}

/// A request about goals. Rates are bytes per second into and out of each node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GoalRequest {
    /// Changes nothing.
    List,
    /// Stores a goal. Without a rate, it keeps that of the goal that it replaces, or has no limit.
    Set(Goal, Option<u64>),
    /// Removes a goal and takes back its moves in progress. Its node is no longer drained or decommissioned.
    Cancel(Goal),
    /// Sets the rate of the reassignments in the same request. Without any, sets that of all goals and reassignments.
    Throttle(u64),
}

/// A goal that is not reached yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingGoal {
    /// The goal.
    pub goal: Goal,
    /// The limit on its copying, in bytes per second.
    pub rate: Option<u64>,
}

/// The goals of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Goals {
    /// The goals that are not reached yet, sorted by name.
    pub pending: Vec<PendingGoal>,
    /// The names of recently cancelled goals, by which a waiting command tells them from reached ones.
    pub cancelled: Vec<String>,
    /// The sequence number and the rate of the latest [`GoalRequest::Throttle`] for all moves. A command that sees it
    /// change uses that rate for its further batches.
    pub last_throttle: Option<(u64, u64)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_keeps_its_released_text_and_belongs_to_one_goal() {
        let problems = ["The goal drain:12 cannot proceed. It waits.".to_owned()];
        assert_eq!(Goal::Drain(12).encode_problem("It waits."), problems[0]);
        assert_eq!(Goal::Drain(12).decode_problem(&problems), Some("It waits."));
        assert_eq!(Goal::Drain(1).decode_problem(&problems), None);
    }
}
