//! The actors of a node, in layers. A module uses only those above it in this table; `cargo xtask tidy` checks that.
//!
//! | Modules | Actors | Crate |
//! |---|---|---|
//! | [`internal_topics`], [`schemas_topic`], [`settings`], [`limits`] | | `actors/controller` |
//! | [`restrictions`], [`quota`], [`client_metrics`] | | `actors/controller` |
//! | [`controller`], [`producer_ids`] | ClusterController | `actors/controller` |
//! | [`partition`] | PartitionLeader, PartitionFollower, ReplicaFetcher | `actors/partition` |
//! | [`storage`], [`cleaner`], [`mover`] | Storage, Cleaner, Mover | `actors/partition` |
//! | [`coordinators`], [`group`], [`transaction`] | GroupCoordinator, TransactionCoordinator | `actors/group` |
//! | [`failback_wait`] | | this one |
//! | [`tiering`], [`share_partition`] | Archiver, RemoteCache, OffsetArchiver, SharePartition | this one |
//! | [`quorum_guard`], [`peer_links`], [`broker`] | QuorumGuard, BrokerActor | this one |
//! | [`node`], [`lag`], [`recovered_offsets`] | None: the handles and measurements for the network layer | this one |
//! | [`placement`], [`balancer`] | Balancer | this one |
//!
//! No layer parses or encodes HTTP or Kafka requests.

pub mod balancer;
pub mod broker;
pub mod failback_wait;
pub mod lag;
pub mod node;
pub mod peer_links;
pub mod placement;
pub mod quorum_guard;
pub mod recovered_offsets;
pub mod share_partition;
pub mod tiering;

pub use odeon_actors_controller::{
    balancer_mode, balancer_moves, client_metrics, controller, goals, impaired_disks,
    internal_topics, limits, producer_ids, quota, restrictions, schemas_topic, settings, shell,
};
pub use odeon_actors_group::{group, transaction};
pub use odeon_actors_partition::{cleaner, mover, partition, storage};

/// The coordinators that run on a node, and the code that they share.
pub mod coordinators {
    pub use odeon_actors_group::coordinators::*;
    pub use odeon_actors_group::group::GroupRouter;
    pub use odeon_actors_group::routers::Coordinators;
    pub use odeon_actors_group::transaction::TransactionRouter;
}
