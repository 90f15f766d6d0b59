//! ClusterController: decides all changes to the cluster's metadata.
//!
//! - **Supervised by** `Roles`, on every controller-eligible node; permanent. It is active only on the leader of the
//!   metadata quorum, and replies `NOT_CONTROLLER` elsewhere.
//! - **Owns** the proposed image (the committed metadata plus this controller's uncommitted records) and the brokers'
//!   heartbeat sessions.
//! - **Receives** commands through [`ControllerHandle`], from this node or, through `link`, from other nodes.
//! - **Changes** the metadata log, through [`odeon_quorum::Quorum::propose`]. `state` makes the decisions without I/O;
//!   the actor writes their records and replies once those are committed.
//! - **A restart** or a loss of leadership discards the proposed image, and the outcome of pending commands is unknown.
//!   The next active controller commits an entry of its own, then starts from the committed image.

mod acls;
mod actor;
mod command;
mod credentials;
mod dispatch;
mod election_counts;
mod handle;
mod link;
mod log_report;
mod machine;
mod message;
mod process_exits;
mod recovery;
mod state;
mod voters;

pub use acls::MAX_ACLS_PER_REQUEST;
pub use actor::{ClusterController, ControllerArguments, ControllerState};
pub use command::ControllerMsg;
pub use credentials::{NewToken, ScramChange, ScramCredential, TokenCommand};
pub use election_counts::ElectionCounts;
pub use handle::ControllerHandle;
pub use link::{ControllerLink, serve};
pub use log_report::LogReport;
pub use log_report::{HANDOFF_FEATURE, LOG_REPORTS_FEATURE};
pub use machine::{ImageObserver, ImageStateMachine};
pub use message::{
    AlterConfigs, AlterPartition, AlteredPartition, AssignDirectories, BrokerHeartbeat,
    BrokerRegistration, ConfigAlteration, ConfigOperation, ConfigResult, Election, ElectionResult,
    FeatureUpdate, HeartbeatReply, InternalTopic, NewPartitions, NewTopic, PartitionAlteration,
    ProducerIdBlock, QuotaAlteration, Reassignment, Refusal, TopicCreation, TopicOrigin, TopicRef,
    TopicResult, UpdateType,
};
pub use recovery::{
    EPOCH_GAP, is_in_recovery_grace, last_epoch_before_recovery, note_recovery, recovered_image,
    recovery_times,
};
pub use state::{
    AlterConfigPolicy, ControllerSettings, CreateTopicPolicy, MAX_PARTITIONS_PER_REQUEST,
    PRODUCER_ID_BLOCK, check_topic_name, remote_deletions, topic_name_problem,
};
pub use state::{due_for_election, owner_of, topic_writer, writer_of};

#[cfg(test)]
mod tests;
