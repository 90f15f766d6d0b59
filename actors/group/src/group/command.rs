//! The group coordinator's mailbox messages. Each request can be rejected without access to the groups.

use std::fmt;
use std::sync::Arc;

use odeon_model::ErrorCode;
use ractor::RpcReplyPort;

use super::context::{Effects, Now};
use super::message::*;
use super::state::{GroupProgress, Groups};
use crate::coordinators::CoordinatorLogError;
use crate::coordinators::journal::{Appended, Release};

/// A message of `GroupCoordinator`; only [`super::GroupHandle`] makes them.
#[derive(Debug)]
pub struct GroupMessage(pub(super) Command);

impl ractor::Message for GroupMessage {}

/// The inputs of a decision, or the error if the coordinator cannot serve requests now.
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
    /// JoinGroup. The reply waits until the next generation starts.
    Join(Box<JoinRequest>, RpcReplyPort<JoinReply>),
    /// SyncGroup. The reply waits for the leader's assignment.
    Sync(SyncRequest, RpcReplyPort<SyncReply>),
    Heartbeat(HeartbeatRequest, RpcReplyPort<ErrorCode>),
    ConsumerHeartbeat(
        Box<ConsumerHeartbeatRequest>,
        RpcReplyPort<Result<ConsumerHeartbeatReply, ErrorCode>>,
    ),
    /// Any other request.
    Decide(Decision),
    /// A page of the groups whose ids follow this one, for metrics.
    Progress(Option<Arc<str>>, RpcReplyPort<Result<Vec<GroupProgress>, ErrorCode>>),
    /// The names of deleted topics.
    TopicsDeleted(Vec<String>),
    /// The result of replaying the log.
    Loaded(Result<Box<Groups>, CoordinatorLogError>),
    /// Appends the staged records.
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
            | Self::Loaded(_)
            | Self::Flush
            | Self::Committed(_)
            | Self::Wake => {}
        }
    }
}
