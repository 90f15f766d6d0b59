//! A child's specification: its name, start function, restart policy and stop timeout.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorCell, ActorRef};
use tokio::task::JoinHandle;

use super::activity::spawn_counted;
use crate::{Backoff, Slot};

/// When a child that ended is started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// Always.
    Permanent,
    /// After a failure, but not after a normal exit.
    Transient,
    /// Never. The child is removed once it has ended.
    Temporary,
}

/// How a child is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    /// Requests a stop, and kills the child if it has not stopped within this time.
    After(Duration),
    /// Requests a stop, and waits indefinitely. Use this for supervisors.
    Unlimited,
    /// Kills the child immediately. Its `post_stop` does not run.
    Kill,
}

/// An error that an actor returns from a handler to fail without being restarted. It stays in the tree as failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Fatal(pub String);

/// Why a start failed.
pub type StartError = Box<dyn std::error::Error + Send + Sync>;

/// A started child: what its spawn returned.
#[derive(Debug)]
pub struct Child {
    pub(crate) cell: ActorCell,
    /// Ends when the actor's state is dropped. Without it, the next incarnation may start before that.
    pub(crate) task: Option<JoinHandle<()>>,
}

impl<M> From<(ActorRef<M>, JoinHandle<()>)> for Child {
    fn from((actor, task): (ActorRef<M>, JoinHandle<()>)) -> Self {
        Self { cell: actor.get_cell(), task: Some(task) }
    }
}

impl<M> From<ActorRef<M>> for Child {
    fn from(actor: ActorRef<M>) -> Self {
        Self { cell: actor.get_cell(), task: None }
    }
}

impl From<ActorCell> for Child {
    fn from(cell: ActorCell) -> Self {
        Self { cell, task: None }
    }
}

type Started = Pin<Box<dyn Future<Output = Result<Child, StartError>> + Send>>;

/// A child's start function, which can be called either once or repeatedly.
pub(crate) enum StartFn {
    Once(Option<Box<dyn FnOnce(ActorCell) -> Started + Send>>),
    Many(Arc<dyn Fn(ActorCell) -> Started + Send + Sync>),
}

impl StartFn {
    /// Returns the future of the next start; `None` if a single-use function was already called.
    pub(crate) fn next(&mut self, parent: ActorCell) -> Option<Started> {
        match self {
            Self::Once(start) => {
                start.take().map(|start| -> Started { Box::pin(async { start(parent).await }) })
            }
            Self::Many(start) => {
                let start = Arc::clone(start);
                Some(Box::pin(async move { start(parent).await }))
            }
        }
    }
}

/// A child to be supervised.
///
/// The start function receives the supervisor's cell and spawns the actor linked to it. The spawn must be the last
/// thing that it awaits: see the module documentation.
pub struct ChildSpec {
    pub(crate) name: Arc<str>,
    pub(crate) restart: Restart,
    pub(crate) shutdown: Shutdown,
    pub(crate) start_timeout: Option<Duration>,
    pub(crate) backoff: Option<Backoff>,
    pub(crate) start: StartFn,
}

impl ChildSpec {
    /// A child that can be restarted: `start` is called for each start. It has 5 s to stop.
    pub fn new<S, F, C>(name: impl Into<Arc<str>>, restart: Restart, start: S) -> Self
    where
        S: Fn(ActorCell) -> F + Send + Sync + 'static,
        F: Future<Output = Result<C, StartError>> + Send + 'static,
        C: Into<Child>,
    {
        let start = move |parent| -> Started {
            let started = start(parent);
            Box::pin(async move { Ok(started.await?.into()) })
        };
        Self::build(name.into(), restart, StartFn::Many(Arc::new(start)))
    }

    /// A child that runs once, so `start` may own a value that cannot be cloned, such as a socket.
    pub fn temporary<S, F, C>(name: impl Into<Arc<str>>, start: S) -> Self
    where
        S: FnOnce(ActorCell) -> F + Send + 'static,
        F: Future<Output = Result<C, StartError>> + Send + 'static,
        C: Into<Child>,
    {
        let start = move |parent| -> Started {
            let started = start(parent);
            Box::pin(async move { Ok(started.await?.into()) })
        };
        let start = StartFn::Once(Some(Box::new(start)));
        Self::build(name.into(), Restart::Temporary, start)
    }

    /// An actor that `make` constructs for each start and that is published in `slot`.
    pub fn actor<A: Actor>(
        name: impl Into<Arc<str>>,
        restart: Restart,
        slot: &Slot<A::Msg>,
        make: impl Fn() -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        let slot = slot.clone();
        Self::new(name, restart, move |parent| {
            let (slot, (actor, arguments)) = (slot.clone(), make());
            async move {
                let (actor, task) = spawn_counted(actor, arguments, parent).await?;
                slot.publish(actor.clone());
                Ok((actor, task))
            }
        })
    }

    fn build(name: Arc<str>, restart: Restart, start: StartFn) -> Self {
        let shutdown = Shutdown::After(Duration::from_secs(5));
        Self { name, restart, shutdown, start_timeout: None, backoff: None, start }
    }

    /// Sets how the child is stopped.
    #[must_use]
    pub fn shutdown(mut self, shutdown: Shutdown) -> Self {
        self.shutdown = shutdown;
        self
    }

    /// Restarts the child with a backoff. These restarts do not count towards the supervisor's intensity.
    #[must_use]
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = Some(backoff);
        self
    }

    /// Fails a start that takes longer than `limit`. By default there is no limit.
    #[must_use]
    pub fn start_timeout(mut self, limit: Duration) -> Self {
        self.start_timeout = Some(limit);
        self
    }
}

impl fmt::Debug for ChildSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChildSpec")
            .field("name", &self.name)
            .field("restart", &self.restart)
            .field("shutdown", &self.shutdown)
            .field("backoff", &self.backoff)
            .finish_non_exhaustive()
    }
}
