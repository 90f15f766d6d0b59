//! ClusterController: decides what the cluster's metadata becomes.
//!
//! - **Supervised by** `Roles`, on every controller-eligible node; permanent. It is active on the
//!   leader of the metadata quorum only; elsewhere it answers `NOT_CONTROLLER`.
//! - **Owns** the proposed image (what the metadata will be once everything it wrote is committed)
//!   and the heartbeat sessions of the brokers.
//! - **Receives** one message per public method of [`ControllerHandle`], from anyone on this node,
//!   and from brokers elsewhere through `link`.
//! - **Changes** the metadata log, through [`odeon_quorum::Quorum::propose`]. Decisions are taken in
//!   `state` without I/O; the actor only writes and answers.
//! - **A restart**, or a lost leadership, forgets the proposed image: callers get "perhaps", and it
//!   begins again from what is committed, after an entry of its own has been.

mod acls;
mod actor;
mod credentials;
mod deaths;
mod dispatch;
mod election_counts;
mod handle;
mod link;
mod log_report;
mod machine;
mod message;
mod recovery;
mod state;
mod vocabulary;
mod voters;

pub use acls::MAX_ACLS_PER_REQUEST;
pub use actor::{ClusterController, ControllerArguments, ControllerState};
pub use credentials::{NewToken, ScramChange, ScramCredential, TokenCommand};
pub use election_counts::ElectionCounts;
pub use handle::ControllerHandle;
pub use link::{ControllerLink, serve};
pub(crate) use log_report::LOG_REPORTS_FEATURE;
pub use log_report::LogReport;
pub use machine::{ImageObserver, ImageStateMachine};
pub use message::{
    AlterConfigs, AlterPartition, AlteredPartition, AssignDirectories, BrokerHeartbeat,
    BrokerRegistration, ConfigAlteration, ConfigOperation, ConfigResult, Election, ElectionResult,
    FeatureUpdate, HeartbeatReply, InternalTopic, NewPartitions, NewTopic, PartitionAlteration,
    ProducerIdBlock, QuotaAlteration, Reassignment, Refusal, TopicCreation, TopicOrigin, TopicRef,
    TopicResult, UpdateType,
};
pub use recovery::recovered_image;
pub(crate) use state::owner_of;
pub use state::{
    AlterConfigPolicy, ControllerSettings, CreateTopicPolicy, MAX_PARTITIONS_PER_REQUEST,
    PRODUCER_ID_BLOCK, check_topic_name, remote_deletions, topic_name_problem,
};
pub use vocabulary::ControllerMsg;

#[cfg(test)]
mod tests;
