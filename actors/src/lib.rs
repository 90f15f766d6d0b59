//! The actors of a node, and the state that each of them owns.
//!
//! | module | actor | state it owns |
//! |---|---|---|
//! | [`controller`] | ClusterController | pending metadata changes |
//! | [`broker`] | BrokerActor | this node's registration and replicas |
//! | [`partition`] | PartitionLeader | a partition's log end, acknowledgements, high watermark |
//! | [`partition::follower`] | PartitionFollower | a replica of a partition that another node leads |
//! | [`group`] | GroupCoordinator | members, assignments, committed offsets |
//! | [`share_partition`] | SharePartition | a share group's locks and delivery counts in one partition |
//! | [`transaction`] | TransactionCoordinator | transactional ids, their producers and transactions |
//! | [`coordinators`] | - | which coordinators run here, and their logs |
//! | [`mover`] | Mover | moves of replicas between log directories |
//! | [`storage`] | Storage | the maintenance of the log directories |
//! | [`cleaner`] | Cleaner | compaction |
//! | [`tiering`] | Archiver, RemoteCache | segments in remote storage |
//! | [`internal_topics`] | - | the rules for the coordinators' topics |
//! | [`schemas_topic`] | - | the rules for the schema registry's topic |
//! | [`lag`] | - | the lag of consumer groups, for metrics |
//! | [`client_metrics`] | - | which clients push which metrics |
//! | [`quorum_guard`] | QuorumGuard | the supervision of the Raft engine |
//!
//! This crate does not parse or encode HTTP or Kafka requests.

pub mod broker;
pub mod cleaner;
pub mod client_metrics;
pub mod controller;
pub mod coordinators;
pub mod group;
pub mod internal_topics;
pub mod lag;
pub mod mover;
pub mod node;
pub mod partition;
pub mod peer_links;
pub mod producer_ids;
pub mod quorum_guard;
pub mod quota;
pub mod schemas_topic;
pub mod settings;
pub mod share_partition;
pub mod shell;
pub mod storage;
pub mod tiering;
pub mod transaction;

#[cfg(test)]
mod test_logs;
