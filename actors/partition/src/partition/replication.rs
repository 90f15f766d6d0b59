//! Replication: followers pull from their leaders over the mesh's data connections, batched by node.
//!
//! ```text
//! node of the followers                               node of the leaders
//! PartitionFollower --position-->  ReplicaFetcher
//!                                   |--replica-fetch---> ReplicaServer    waits until there is something
//!                                   |<--- records -----   |  session: where each follower is
//! PartitionFollower <--fetched----  |                     |--report--> PartitionLeader
//!                                   |--replica-progress-> |            while a fetch waits
//! ```
//!
//! - There is one [`fetcher`] for each node that leads partitions followed here, with one fetch in flight.
//! - Only changes are sent, because the [`server`] keeps a session with each follower's position. After a lost
//!   response, a new session resends all positions.
//! - A partition is not sent again until its follower has reported its position.
//! - A view wakes the sessions that follow it, so that an idle partition costs nothing.

pub(crate) mod catch_up;
pub mod fetcher;
pub mod server;
mod session;
pub(crate) mod subscription;
pub(crate) mod wire;

#[cfg(test)]
mod tests;

use odeon_model::{PartitionId, TopicId};

/// Identifies a partition.
pub type Key = (TopicId, PartitionId);
