//! What the Balancer reports about its work.

use serde::{Deserialize, Serialize};

use crate::{NodeId, PartitionId};

/// The Balancer's state after its last round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancerStatus {
    /// The value of `odeon.balancer.mode`.
    pub mode: String,
    /// A sentence on what the Balancer is doing or waiting for.
    pub summary: String,
    /// The moves in progress.
    pub moves: Vec<BalancerMove>,
    /// The number of moves that have not started yet.
    pub planned: usize,
    /// The nodes in `odeon.balancer.excluded.nodes`.
    pub excluded: Vec<NodeId>,
    /// What the Balancer cannot fix, each with its remedy.
    pub problems: Vec<String>,
}

impl BalancerStatus {
    /// The released name of [`crate::tags::BALANCER`].
    #[doc(hidden)]
    pub const TAG: u32 = crate::tags::BALANCER;
    /// The setting that lists the nodes that the Balancer leaves alone.
    pub const EXCLUDED_NODES: &str = "odeon.balancer.excluded.nodes";
}

/// A replica that the Balancer is moving.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancerMove {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The node that gives up its replica once the new one is in sync.
    pub from: NodeId,
    /// The node that gets a replica.
    pub to: NodeId,
    /// Why it moves: `repair`, `disk`, `rack` or `balance`.
    pub reason: String,
    /// The size of the new replica, if its node has reported it.
    pub copied_bytes: Option<u64>,
    /// The size of the partition, if its leader has reported it.
    pub total_bytes: Option<u64>,
}
