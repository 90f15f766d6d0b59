//! Handles to a supervisor and to the root of a tree.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ractor::{ActorCell, ActorRef};
use tokio::task::JoinHandle;

use super::actor::{Msg, SupervisorMsg};
use super::spec::ChildSpec;
use super::tree::{ActorSnapshot, ChildInfo, SupervisionNode};
use crate::clock::SharedClock;
use crate::slot::{Slot, SlotError};

/// Why a child was not added.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddChildError {
    /// A child of this name exists.
    #[error("a child with this name already exists")]
    NameTaken,
    /// The supervisor already has its maximum number of children.
    #[error("the supervisor has too many children")]
    TooManyChildren,
    /// Its start failed.
    #[error("failed to start: {reason}")]
    StartFailed {
        /// The start function's error.
        reason: String,
        /// Whether the child is kept and its start is retried.
        retrying: bool,
    },
    /// The supervisor is not running, or stopped before it replied.
    #[error("the supervisor is not running")]
    Unavailable,
}

/// A handle to a supervisor that stays valid across its restarts. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SupervisorHandle {
    slot: Slot<SupervisorMsg>,
}

impl SupervisorHandle {
    /// A handle to a supervisor that will be started with it.
    pub fn new(clock: SharedClock) -> Self {
        Self { slot: Slot::new(clock) }
    }

    pub(crate) fn publish(&self, actor: ActorRef<SupervisorMsg>) {
        self.slot.publish(actor);
    }

    /// The underlying slot, for getting the supervisor's `ActorRef` or waiting until it runs.
    pub fn slot(&self) -> &Slot<SupervisorMsg> {
        &self.slot
    }

    /// Adds a child after all existing ones, and waits until it has started. Dropping the future does not cancel the
    /// request.
    ///
    /// # Errors
    /// See [`AddChildError`]. The child is kept only if the error has `retrying` set.
    pub async fn add_child(&self, spec: ChildSpec) -> Result<ActorCell, AddChildError> {
        let spec = Box::new(spec);
        let build = |reply| SupervisorMsg(Msg::Add { spec, reply: Some(reply) });
        self.slot.call_unbounded(build).await.map_err(|_| AddChildError::Unavailable)?
    }

    /// Adds a child without waiting. A rejection or a failed start is logged.
    ///
    /// # Errors
    /// [`SlotError::Unavailable`] when the supervisor is not running.
    pub fn add_child_later(&self, spec: ChildSpec) -> Result<(), SlotError> {
        self.slot.cast(SupervisorMsg(Msg::Add { spec: Box::new(spec), reply: None }))
    }

    /// Stops and removes a child, and waits until it has ended. Returns whether it existed. Dropping the future does
    /// not cancel the request.
    ///
    /// # Errors
    /// [`SlotError::Unavailable`] or [`SlotError::NoReply`] when the supervisor is not running.
    pub async fn remove_child(&self, name: &str) -> Result<bool, SlotError> {
        let name = Arc::from(name);
        self.slot.call_unbounded(|reply| SupervisorMsg(Msg::Remove { name, reply })).await
    }

    /// Restarts a child, even one that has reached its restart limit. Returns whether it exists, without waiting for
    /// the start.
    ///
    /// # Errors
    /// [`SlotError::Unavailable`] or [`SlotError::NoReply`] when the supervisor is not running.
    pub async fn restart_child(&self, name: &str) -> Result<bool, SlotError> {
        let name = Arc::from(name);
        self.slot.call_unbounded(|reply| SupervisorMsg(Msg::Restart { name, reply })).await
    }

    /// Returns up to `limit` children in start order, and the total number of children.
    ///
    /// # Errors
    /// [`SlotError::Unavailable`] or [`SlotError::NoReply`] when the supervisor is not running.
    pub async fn which_children(&self, limit: usize) -> Result<(Vec<ChildInfo>, usize), SlotError> {
        self.slot.call_unbounded(|reply| SupervisorMsg(Msg::Children { limit, reply })).await
    }

    /// Returns this supervisor's subtree, with up to `limit` children of each supervisor. A nested supervisor that does
    /// not reply within a second is shown without its children.
    ///
    /// # Errors
    /// See [`SlotError`].
    pub async fn tree(
        &self,
        limit: usize,
        deadline: Duration,
    ) -> Result<SupervisionNode, SlotError> {
        Ok(self.snapshot(limit, deadline).await?.into())
    }

    /// Like [`SupervisorHandle::tree`], with each actor's counts of messages and restarts.
    ///
    /// # Errors
    /// See [`SlotError`].
    pub async fn snapshot(
        &self,
        limit: usize,
        deadline: Duration,
    ) -> Result<ActorSnapshot, SlotError> {
        self.slot.call(|reply| SupervisorMsg(Msg::Tree { limit, reply }), deadline).await
    }

    /// Kills the actor at a path of names below this supervisor, such as `Roles/BrokerActor`, without a clean stop, to
    /// show that its supervisor recovers. Returns whether the actor exists.
    ///
    /// # Errors
    /// See [`SlotError`].
    pub async fn kill(&self, path: &str, deadline: Duration) -> Result<bool, SlotError> {
        let path = path.split('/').map(Arc::from).collect();
        self.slot.call(|reply| SupervisorMsg(Msg::Kill { path, reply }), deadline).await
    }

    /// Requests that the supervisor stop its children and itself. Does not wait.
    pub fn stop(&self) {
        if let Some(actor) = self.slot.get() {
            actor.stop(Some("shutdown".to_owned()));
        }
    }
}

/// How a root supervisor ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RootExit {
    /// It was stopped.
    Stopped,
    /// It exceeded its restart limit, panicked or was killed.
    Failed(String),
}

/// The root of a supervision tree. Dropping it requests that the tree stop.
#[derive(Debug)]
pub struct RootSupervisor {
    handle: SupervisorHandle,
    cell: ActorCell,
    task: JoinHandle<()>,
    exit: Arc<OnceLock<RootExit>>,
}

impl RootSupervisor {
    pub(crate) fn new(
        handle: SupervisorHandle,
        actor: ActorCell,
        task: JoinHandle<()>,
        exit: Arc<OnceLock<RootExit>>,
    ) -> Self {
        Self { handle, cell: actor, task, exit }
    }

    /// The supervisor's handle.
    pub fn handle(&self) -> &SupervisorHandle {
        &self.handle
    }

    /// Waits until the tree has ended. Cancel safe.
    pub async fn ended(&mut self) -> RootExit {
        if !self.task.is_finished() {
            drop((&mut self.task).await);
        }
        let killed = || RootExit::Failed("the root supervisor was killed or panicked".to_owned());
        self.exit.get().cloned().unwrap_or_else(killed)
    }

    /// Stops the tree in order and waits until it has ended.
    pub async fn shutdown(mut self) -> RootExit {
        self.handle.stop();
        self.ended().await
    }
}

impl Drop for RootSupervisor {
    fn drop(&mut self) {
        self.cell.stop(Some("shutdown".to_owned()));
    }
}
