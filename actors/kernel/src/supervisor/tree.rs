//! Snapshots of a supervision tree, for the console and metrics.

use std::sync::Arc;

use ractor::ActorId;

use super::spec::Restart;

/// The state of a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildState {
    /// Not started yet, or waiting for its turn in a restart of its group.
    Down,
    /// It is starting.
    Starting,
    /// It is running.
    Running,
    /// It is being stopped.
    Stopping,
    /// It has ended or failed to start, and is waiting for its backoff to elapse.
    BackingOff,
    /// It ended normally and is not to be restarted.
    Done,
    /// It is not restarted, after a fatal error.
    Failed,
}

/// A supervisor's information about one child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChildInfo {
    /// Its name, unique under its supervisor.
    pub name: Arc<str>,
    /// When it is restarted.
    pub restart: Restart,
    /// Its state.
    pub state: ChildState,
    /// The current incarnation, if one runs.
    pub actor_id: Option<ActorId>,
    /// How often it was restarted.
    pub restarts: u64,
    /// Why the last incarnation ended or a start failed.
    pub last_exit: Option<Arc<str>>,
}

/// A supervisor or another actor in the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SupervisionNode {
    /// Its name.
    pub name: Arc<str>,
    /// The current incarnation, if one runs.
    pub actor_id: Option<ActorId>,
    /// Its state.
    pub state: ChildState,
    /// How often it was restarted.
    pub restarts: u64,
    /// Why the last incarnation ended or a start failed.
    pub last_exit: Option<Arc<str>>,
    /// Its children in start order; empty if it is not a supervisor.
    pub children: Vec<SupervisionNode>,
    /// Children left out because there are too many, or because the supervisor did not reply.
    pub omitted: usize,
}

impl From<ChildInfo> for SupervisionNode {
    fn from(info: ChildInfo) -> Self {
        Self {
            name: info.name,
            actor_id: info.actor_id,
            state: info.state,
            restarts: info.restarts,
            last_exit: info.last_exit,
            children: Vec::new(),
            omitted: 0,
        }
    }
}

/// A [`SupervisionNode`] with counts of messages and restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActorSnapshot {
    /// Its name.
    pub name: Arc<str>,
    /// The current incarnation, if one runs.
    pub actor_id: Option<ActorId>,
    /// Its state.
    pub state: ChildState,
    /// How often it was restarted.
    pub restarts: u64,
    /// The restarts of all actors below it, including actors that are omitted or have been removed.
    pub restarts_below: u64,
    /// The messages that it has handled in all its incarnations. For a supervisor, those of all actors below it,
    /// including actors that are omitted or have been removed.
    pub messages: u64,
    /// Why the last incarnation ended or a start failed.
    pub last_exit: Option<Arc<str>>,
    /// Its children in start order; for the host of a user's actor, that actor's children.
    pub children: Vec<ActorSnapshot>,
    /// Children left out because there are too many, or because the supervisor did not reply.
    pub omitted: usize,
    /// For a user's actor: `standby`, `starting` or `active`.
    pub role: Option<&'static str>,
    /// The epoch of a singleton that runs here.
    pub epoch: Option<u64>,
    /// For the host of a user's actor: how many of that actor's children have failed.
    pub child_failures: u64,
}

impl ActorSnapshot {
    pub(super) fn new(name: Arc<str>, actor_id: Option<ActorId>, state: ChildState) -> Self {
        Self {
            name,
            actor_id,
            state,
            restarts: 0,
            restarts_below: 0,
            messages: 0,
            last_exit: None,
            children: Vec::new(),
            omitted: 0,
            role: None,
            epoch: None,
            child_failures: 0,
        }
    }
}

impl From<ActorSnapshot> for SupervisionNode {
    fn from(snapshot: ActorSnapshot) -> Self {
        Self {
            name: snapshot.name,
            actor_id: snapshot.actor_id,
            state: snapshot.state,
            restarts: snapshot.restarts,
            last_exit: snapshot.last_exit,
            children: snapshot.children.into_iter().map(Self::from).collect(),
            omitted: snapshot.omitted,
        }
    }
}
