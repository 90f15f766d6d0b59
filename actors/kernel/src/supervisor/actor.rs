//! The supervising actor: turns messages and supervision events into calls on the shell.

use std::fmt;
use std::sync::{Arc, OnceLock};

use ractor::{
    Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent,
};

use super::handle::{AddChildError, RootExit, RootSupervisor, SupervisorHandle};
use super::options::SupervisorOptions;
use super::shell::Shell;
use super::spec::{ChildSpec, Fatal, Restart, Shutdown, StartError};
use super::state::{Exit, Key};
use super::tree::{ActorSnapshot, ChildInfo};

/// Starts supervisors.
#[derive(Debug, Clone, Copy)]
pub struct Supervisor;

impl Supervisor {
    /// Starts a root supervisor and then all its children, in order.
    ///
    /// # Errors
    /// If a child without a backoff fails to start. The children that had already started are stopped.
    pub async fn start_root(
        options: SupervisorOptions,
        children: Vec<ChildSpec>,
    ) -> Result<RootSupervisor, StartError> {
        let handle = SupervisorHandle::new(Arc::clone(&options.clock));
        Self::start_root_as(handle, options, children).await
    }

    /// Like [`Supervisor::start_root`], with an existing `handle`, for a tree whose children hold the root's handle.
    ///
    /// # Errors
    /// As [`Supervisor::start_root`].
    pub async fn start_root_as(
        handle: SupervisorHandle,
        options: SupervisorOptions,
        children: Vec<ChildSpec>,
    ) -> Result<RootSupervisor, StartError> {
        let exit = Arc::new(OnceLock::new());
        let arguments = Arguments { options, children, exit: Arc::clone(&exit) };
        #[expect(clippy::disallowed_methods, reason = "the root of the tree has no supervisor")]
        let (actor, task) = Actor::spawn(None, SupervisorActor, arguments).await?;
        handle.publish(actor.clone());
        Ok(RootSupervisor::new(handle, actor.get_cell(), task, exit))
    }

    /// Describes a supervisor that is a child of another one. `children` is called for each start to create its
    /// children. `handle`, from [`SupervisorHandle::new`], always refers to the running incarnation.
    pub fn child(
        handle: &SupervisorHandle,
        options: SupervisorOptions,
        restart: Restart,
        children: impl Fn() -> Vec<ChildSpec> + Send + Sync + 'static,
    ) -> ChildSpec {
        let (handle, name) = (handle.clone(), Arc::clone(&options.name));
        let spec = ChildSpec::new(name, restart, move |parent| {
            let handle = handle.clone();
            let (options, children) = (options.clone(), children());
            let arguments = Arguments { options, children, exit: Arc::default() };
            async move {
                let (actor, task) =
                    Actor::spawn_linked(None, SupervisorActor, arguments, parent).await?;
                handle.publish(actor.clone());
                Ok((actor, task))
            }
        });
        spec.shutdown(Shutdown::Unlimited)
    }
}

/// A supervisor's message type. It is opaque: use [`SupervisorHandle`].
pub struct SupervisorMsg(pub(crate) Msg);

impl ractor::Message for SupervisorMsg {}

impl fmt::Debug for SupervisorMsg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SupervisorMsg")
    }
}

/// The reply port of a request to add a child.
pub(crate) type Added = RpcReplyPort<Result<ActorCell, AddChildError>>;

pub(crate) enum Msg {
    /// Add and start a child.
    Add { spec: Box<ChildSpec>, reply: Option<Added> },
    /// Stop and remove a child. Replies, after it has ended, whether it existed.
    Remove { name: Arc<str>, reply: RpcReplyPort<bool> },
    /// Restart a child now. Replies whether it exists.
    Restart { name: Arc<str>, reply: RpcReplyPort<bool> },
    /// List up to `limit` children in start order, with the total number of children.
    Children { limit: usize, reply: RpcReplyPort<(Vec<ChildInfo>, usize)> },
    /// Take a snapshot of this subtree, with up to `limit` children of each supervisor.
    Tree { limit: usize, reply: RpcReplyPort<ActorSnapshot> },
    /// Kill the actor at a path of names below this supervisor. Replies whether it exists.
    Kill { path: Vec<Arc<str>>, reply: RpcReplyPort<bool> },
    /// The task of a start has ended.
    StartDone { key: Key, attempt: u64 },
    /// The task that stopped a child has ended.
    Stopped { key: Key },
    /// A backoff has elapsed.
    DelayOver { key: Key, token: u64 },
    /// This incarnation may have ended before it was registered. If no exit was received, it counts as failed.
    CheckAlive { key: Key, id: ActorId },
}

/// The supervising actor. All its state is in the `Shell`.
pub(crate) struct SupervisorActor;

pub(crate) struct Arguments {
    options: SupervisorOptions,
    children: Vec<ChildSpec>,
    /// How the supervisor ended, for the caller that waits for a root.
    exit: Arc<OnceLock<RootExit>>,
}

#[ractor::async_trait]
impl Actor for SupervisorActor {
    type Msg = SupervisorMsg;
    type State = Shell;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorMsg>,
        arguments: Arguments,
    ) -> Result<Shell, ActorProcessingErr> {
        let Arguments { options, children, exit } = arguments;
        let mut shell = Shell::new(options, myself, exit);
        match shell.start_all(children).await {
            Ok(()) => Ok(shell),
            Err(error) => {
                shell.stop_all().await;
                Err(error)
            }
        }
    }

    async fn handle(
        &self,
        _myself: ActorRef<SupervisorMsg>,
        message: SupervisorMsg,
        shell: &mut Shell,
    ) -> Result<(), ActorProcessingErr> {
        match message.0 {
            Msg::Add { spec, reply } => shell.add(*spec, reply),
            Msg::Remove { name, reply } => shell.remove(&name, reply),
            Msg::Restart { name, reply } => shell.restart(&name, reply),
            Msg::Children { limit, reply } => drop(reply.send(shell.children(limit))),
            Msg::Tree { limit, reply } => shell.tree(limit, reply),
            Msg::Kill { path, reply } => shell.kill(path, reply),
            Msg::StartDone { key, attempt } => shell.start_done(key, attempt).await,
            Msg::Stopped { key } => shell.stopped(key),
            Msg::DelayOver { key, token } => shell.delay_over(key, token),
            Msg::CheckAlive { key, id } => shell.check_alive(key, id),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<SupervisorMsg>,
        event: SupervisionEvent,
        shell: &mut Shell,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorTerminated(cell, state, reason) => {
                // Release the child's resources before its next incarnation starts.
                drop(state);
                let exit = match reason.as_deref() {
                    Some(why @ ("killed" | "actor_task_cancelled")) => Exit::Failure(why.into()),
                    _ => Exit::Normal(reason),
                };
                shell.exited(cell.get_id(), exit);
            }
            SupervisionEvent::ActorFailed(cell, error) => {
                let exit = match error.is::<Fatal>() {
                    true => Exit::Fatal(error.to_string()),
                    false => Exit::Failure(error.to_string()),
                };
                shell.exited(cell.get_id(), exit);
            }
            _ => {}
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _myself: ActorRef<SupervisorMsg>,
        shell: &mut Shell,
    ) -> Result<(), ActorProcessingErr> {
        shell.stop_all().await;
        match shell.exit() {
            RootExit::Failed(why) => Err(why.into()),
            RootExit::Stopped => Ok(()),
        }
    }
}
