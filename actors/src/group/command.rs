//! What the coordinator's mailbox holds.

use std::sync::Arc;

use odeon_model::ErrorCode;
use ractor::RpcReplyPort;

use super::config::GroupConfig;
use super::message::*;
use super::producers::OffsetsGuard;
use super::state::{GroupProgress, Groups};
use crate::coordinators::CoordinatorLogError;
use crate::coordinators::journal::Appended;
use crate::producer_ids::Producer;
use crate::transaction::markers::Marker;

/// A message of `GroupCoordinator`; only [`super::GroupHandle`] makes them.
#[derive(Debug)]
pub struct GroupMessage(pub(super) Command);

impl ractor::Message for GroupMessage {}

/// The answers of a request about several partitions.
pub(super) type TopicsReply = Result<Vec<TopicErrors>, ErrorCode>;

/// The vocabulary. The last four are the actor's own.
#[derive(Debug)]
pub(super) enum Command {
    /// JoinGroup; parked until its generation begins.
    Join(Box<JoinRequest>, RpcReplyPort<JoinReply>),
    /// SyncGroup; parked until the leader's assignment is there.
    Sync(SyncRequest, RpcReplyPort<SyncReply>),
    /// Heartbeat.
    Heartbeat(HeartbeatRequest, RpcReplyPort<ErrorCode>),
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat(
        Box<ConsumerHeartbeatRequest>,
        RpcReplyPort<Result<ConsumerHeartbeatReply, ErrorCode>>,
    ),
    /// LeaveGroup.
    Leave(
        LeaveRequest,
        RpcReplyPort<Result<Vec<LeftMember>, ErrorCode>>,
    ),
    /// OffsetCommit.
    Commit(CommitRequest, RpcReplyPort<TopicsReply>),
    /// What a producer needs to commit offsets in its transaction.
    BeginOffsets(
        Producer,
        RpcReplyPort<Result<Option<OffsetsGuard>, ErrorCode>>,
    ),
    /// TxnOffsetCommit.
    CommitInTransaction(
        CommitRequest,
        (Producer, Option<OffsetsGuard>),
        RpcReplyPort<TopicsReply>,
    ),
    /// A transaction with offsets here ends.
    EndTransaction(Marker, RpcReplyPort<Result<(), ErrorCode>>),
    /// OffsetFetch, one group.
    Fetch(
        FetchRequest,
        RpcReplyPort<Result<Vec<FetchedTopic>, ErrorCode>>,
    ),
    /// OffsetDelete.
    DeleteOffsets(OffsetDeleteRequest, RpcReplyPort<TopicsReply>),
    /// DescribeGroups, one group.
    Describe(String, RpcReplyPort<Result<DescribedGroup, ErrorCode>>),
    /// ConsumerGroupDescribe, one group.
    DescribeConsumers(
        String,
        RpcReplyPort<Result<DescribedConsumerGroup, ErrorCode>>,
    ),
    /// ListGroups, those of this coordinator.
    List(
        ListFilter,
        RpcReplyPort<Result<Vec<ListedGroup>, ErrorCode>>,
    ),
    /// DeleteGroups, those of this coordinator.
    Delete(
        Vec<String>,
        RpcReplyPort<Result<Vec<(String, ErrorCode)>, ErrorCode>>,
    ),
    /// A page of the groups whose ids follow this one, for metrics.
    Progress(
        Option<Arc<str>>,
        RpcReplyPort<Result<Vec<GroupProgress>, ErrorCode>>,
    ),
    /// Topics were deleted; the names.
    TopicsDeleted(Vec<String>),
    /// The settings changed.
    Configure(GroupConfig),
    /// The log was read.
    Loaded(Result<Box<Groups>, CoordinatorLogError>),
    /// Append what was decided.
    Flush,
    /// An append is committed, or failed.
    Committed(Appended),
    /// A deadline may be due.
    Wake,
}

impl Command {
    /// Whether it comes to nothing without a record. Decisions that cannot be written yet are kept, so it is
    /// better refused than kept each time that it is tried again.
    pub(super) fn must_write(&self) -> bool {
        match self {
            Self::Join(..)
            | Self::Leave(..)
            | Self::Commit(..)
            | Self::CommitInTransaction(..)
            | Self::EndTransaction(..)
            | Self::DeleteOffsets(..)
            | Self::Delete(..) => true,
            // The leader's.
            Self::Sync(request, _) => !request.assignments.is_empty(),
            // Of one that comes or goes.
            Self::ConsumerHeartbeat(request, _) => request.member_epoch <= 0,
            _ => false,
        }
    }

    /// Answers a request with an error; does nothing for all else.
    pub(super) fn refuse(self, error: ErrorCode) {
        match self {
            Self::Join(request, port) => {
                drop(port.send(JoinReply::refused(error, request.member_id)));
            }
            Self::Sync(_, port) => drop(port.send(SyncReply::refused(error))),
            Self::Heartbeat(_, port) => drop(port.send(error)),
            Self::ConsumerHeartbeat(_, port) => drop(port.send(Err(error))),
            Self::Leave(_, port) => drop(port.send(Err(error))),
            Self::BeginOffsets(_, port) => drop(port.send(Err(error))),
            Self::EndTransaction(_, port) => drop(port.send(Err(error))),
            Self::Commit(_, port)
            | Self::CommitInTransaction(_, _, port)
            | Self::DeleteOffsets(_, port) => drop(port.send(Err(error))),
            Self::Fetch(_, port) => drop(port.send(Err(error))),
            Self::Describe(_, port) => drop(port.send(Err(error))),
            Self::DescribeConsumers(_, port) => drop(port.send(Err(error))),
            Self::List(_, port) => drop(port.send(Err(error))),
            Self::Delete(_, port) => drop(port.send(Err(error))),
            Self::Progress(_, port) => drop(port.send(Err(error))),
            Self::TopicsDeleted(_)
            | Self::Configure(_)
            | Self::Loaded(_)
            | Self::Flush
            | Self::Committed(_)
            | Self::Wake => {}
        }
    }
}
