//! The messages of a group coordinator.

use std::fmt;
use std::sync::Arc;

use odeon_model::ErrorCode;
use ractor::RpcReplyPort;

use super::config::GroupConfig;
use super::message::*;
use super::state::{GroupProgress, Groups};
use super::turn::{Effects, Now};
use crate::coordinators::CoordinatorLogError;
use crate::coordinators::journal::{Appended, Release};

/// A message of `GroupCoordinator`; only [`super::GroupHandle`] makes them.
#[derive(Debug)]
pub struct GroupMessage(pub(super) Command);

impl ractor::Message for GroupMessage {}

/// What a decision works on, or the reason why the coordinator cannot decide now.
type Input<'a> = Result<(&'a mut Groups, Now, &'a mut Effects), ErrorCode>;

/// A call of a method of [`Groups`]. Its reply is sent once all records that it wrote or saw are committed.
pub(super) struct Decision {
    must_write: bool,
    pub(super) run: Box<dyn FnOnce(Input<'_>) -> Release + Send>,
}

impl Decision {
    pub(super) fn new<T: Send + 'static>(
        must_write: bool,
        port: RpcReplyPort<Result<T, ErrorCode>>,
        decide: impl FnOnce(&mut Groups, Now, &mut Effects) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Self {
        let run = Box::new(move |input: Input<'_>| -> Release {
            let reply = input.and_then(|(groups, now, effects)| decide(groups, now, effects));
            Box::new(move || drop(port.send(reply)))
        });
        Self { must_write, run }
    }
}

impl fmt::Debug for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Decision")
    }
}

/// The coordinator's messages. It sends the last four to itself.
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
    /// Any other request.
    Decide(Decision),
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
    /// Whether the request always writes a record. While the log accepts no writes, such requests are rejected, so
    /// that their retries do not accumulate in memory.
    pub(super) fn must_write(&self) -> bool {
        match self {
            Self::Join(..) => true,
            Self::Decide(decision) => decision.must_write,
            // Only the group's leader sends assignments.
            Self::Sync(request, _) => !request.assignments.is_empty(),
            // The member joins or leaves.
            Self::ConsumerHeartbeat(request, _) => request.member_epoch <= 0,
            _ => false,
        }
    }

    /// Replies to a request with an error. Other messages are dropped.
    pub(super) fn refuse(self, error: ErrorCode) {
        match self {
            Self::Join(request, port) => {
                drop(port.send(JoinReply::refused(error, request.member_id)));
            }
            Self::Sync(_, port) => drop(port.send(SyncReply::refused(error))),
            Self::Heartbeat(_, port) => drop(port.send(error)),
            Self::ConsumerHeartbeat(_, port) => drop(port.send(Err(error))),
            Self::Decide(decision) => (decision.run)(Err(error))(),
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
