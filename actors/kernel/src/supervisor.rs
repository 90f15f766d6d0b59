//! Supervision: starts actors, restarts them when they fail, and stops them in order.
//!
//! A [`Supervisor`] is an actor that starts its children in order from [`ChildSpec`]s, and restarts them according to
//! its [`Strategy`]. If restarts are too frequent, it fails, and its own supervisor handles that failure. When it is
//! stopped, it stops its children in reverse order. A nested supervisor is an ordinary child.
//!
//! ```text
//! state.rs    the pure state machine: decides what follows an exit, a failed start or a stop
//! actor.rs    the actor around it;  shell.rs   its state and effects: ids, starts, stops, timers
//! stop.rs     stops one child: request, wait, kill, wait
//! spec.rs     a child's settings;  options.rs  a supervisor's settings
//! handle.rs   handles to a supervisor;  tree.rs  snapshots of the tree
//! activity.rs counts of messages and restarts
//! hosted.rs   a user's actor below a supervised child
//! ```
//!
//! Guarantees and rules:
//! - An exit is normal if the actor was stopped or stopped itself. A panic, an `Err` or a kill is a failure. The
//!   supervisor relies only on supervision events, because `post_stop` is skipped after a failure.
//! - A new incarnation starts only after the previous one's task has ended, so that its locks, leases and files are
//!   released. The supervisor waits at most [`GRACE`] for that.
//! - Children start in background tasks, so the supervisor can still reply, stop and be killed. A start that is no
//!   longer needed is aborted. The exception is the initial start of the children: it is part of the supervisor's own
//!   start, which fails if a child without a backoff fails to start.
//! - A start function must not await anything after it has spawned its actor. If it were aborted at that await, the
//!   actor would keep running untracked until the supervisor stops.
//! - Children with a [`Backoff`] are retried indefinitely, or until its restart limit, and never count towards the
//!   supervisor's [`Intensity`].
//! - With [`Strategy::OneForOne`], no event costs more than O(log n) for n children. The other strategies scan all
//!   children on each event, and are meant for a few children.

use std::time::Duration;

mod activity;
mod actor;
mod handle;
mod hosted;
mod options;
mod shell;
mod spec;
mod state;
mod stop;
mod task;
#[cfg(test)]
mod tests;
mod tree;

pub use crate::Backoff;
pub use activity::{MessageCounter, spawn_counted};
pub use actor::{Supervisor, SupervisorMsg};
pub use handle::{AddChildError, RootExit, RootSupervisor, SupervisorHandle};
pub use hosted::{HostedExit, HostedGuard, spawn_hosted};
pub use options::{Counters, CountersNow, Intensity, StopOrder, Strategy, SupervisorOptions};
pub use spec::{Child, ChildSpec, Fatal, Restart, Shutdown, StartError};
pub use stop::kill_tree;
pub use tree::{ActorSnapshot, ChildInfo, ChildState, SupervisionNode};

/// How long a supervisor waits for a killed actor to end, or for an ended actor to drop its state, before it continues
/// anyway. Only blocking code inside a handler takes that long.
pub const GRACE: Duration = Duration::from_secs(5);
