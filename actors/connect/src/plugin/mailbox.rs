//! The worker's side of a connector's actor: it sends messages and learns why the actor ended.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::RetryHint;
use odeon_connect_data::Misfit;
use odeon_kernel::supervisor::{HostedExit, HostedGuard, MessageCounter, spawn_hosted};
use odeon_kernel::{Ambient, clock, watch};
use ractor::{Actor, ActorCell, SpawnErr};

use crate::api::{ConnectError, Reply};
use crate::failure::{Cause, Failure};

/// How long after a dropped reply the actor's exit reason may arrive.
const EXIT_REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds why an actor ended, once it has.
pub(super) type Exit = watch::Sender<Option<Failure>>;

/// See [`Plugin::inject_crashes`](crate::Plugin::inject_crashes).
pub(super) type ShouldCrash = Arc<dyn Fn() -> bool + Send + Sync>;

/// A running connector actor. Dropping this kills it.
pub(crate) struct Mailbox<M> {
    send: Box<dyn Fn(M) + Send + Sync>,
    exit: watch::Receiver<Option<Failure>>,
    /// The ractor actor and its monitor; `None` for an actix actor or a function, which ends with its thread.
    cells: Option<(ActorCell, HostedGuard)>,
    should_crash: Option<ShouldCrash>,
}

impl<M: Send + 'static> Mailbox<M> {
    pub(super) fn new(send: impl Fn(M) + Send + Sync + 'static, exit: &Exit) -> Self {
        Self { send: Box::new(send), exit: exit.subscribe(), cells: None, should_crash: None }
    }

    /// Spawns `actor` on the calling thread's runtime, below `parent`.
    pub(super) async fn spawn<A>(
        actor: A,
        arguments: A::Arguments,
        parent: ActorCell,
    ) -> Result<Self, Failure>
    where
        A: Actor<Msg: From<M>>,
    {
        let (sender, exit) = watch::channel(None);
        let on_exit = move |exit| drop(sender.send_replace(Some(failure_of(exit))));
        // The tree counts a task's records instead of its actor's messages.
        let spawned = spawn_hosted(actor, arguments, parent, MessageCounter::default(), on_exit);
        let (actor, monitor) = spawned.await.map_err(failed_start)?;
        Ok(Self {
            cells: Some((actor.get_cell(), monitor)),
            // If the actor has ended, the message's reply port is dropped, which `call` notices.
            send: Box::new(move |message| drop(actor.cast(message.into()))),
            exit,
            should_crash: None,
        })
    }

    pub(super) fn with_crashes(mut self, should_crash: ShouldCrash) -> Self {
        self.should_crash = Some(should_crash);
        self
    }

    /// An injected crash stands for the death of the worker, so it is not held against the connector.
    fn crash_point(&self) -> Result<(), Failure> {
        match self.should_crash.as_ref().is_some_and(|should_crash| should_crash()) {
            true => Err(Failure::new(Cause::Infrastructure, "a test crashed the task")),
            false => Ok(()),
        }
    }

    /// Sends a message and waits for its reply or for the actor's end.
    pub(crate) async fn call<T>(&self, message: impl FnOnce(Reply<T>) -> M) -> Result<T, Failure> {
        self.crash_point()?;
        let (reply, result) = Reply::channel();
        (self.send)(message(reply));
        let result = tokio::select! {
            biased;
            result = result => result,
            failure = self.ended() => return Err(failure),
        };
        if let Ok(result) = result {
            let result = result?;
            return self.crash_point().map(|()| result);
        }
        let clock = Ambient::current().clock;
        let reason = clock::timeout(&*clock, EXIT_REASON_TIMEOUT, self.ended()).await;
        let dropped = |_| Failure::crash("the connector dropped a message without a reply");
        Err(reason.unwrap_or_else(dropped))
    }

    /// Completes when the actor has ended, with the reason. Cancel safe.
    pub(crate) async fn ended(&self) -> Failure {
        let mut exit = self.exit.clone();
        let reason = exit.wait_for(Option::is_some).await;
        let reason = reason.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(|| Failure::crash("the connector's actor was killed"))
    }

    /// Shuts the actor down cleanly, so that its `post_stop` runs.
    pub(crate) async fn stop(&self) {
        if let Some((actor, _)) = &self.cells {
            actor.stop(None);
            self.ended().await;
        }
    }
}

fn failed_start(error: SpawnErr) -> Failure {
    match error {
        SpawnErr::StartupFailed(error) => {
            let known = ConnectError::from_boxed(&*error);
            known.unwrap_or_else(|| ConnectError::retriable(error)).into()
        }
        other => ConnectError::retriable(other).into(),
    }
}

fn failure_of(exit: HostedExit) -> Failure {
    match exit {
        Ok(reason) => Failure::crash(format!("the connector's actor stopped: {reason}")),
        Err(error) => match ConnectError::from_boxed(&*error) {
            Some(error) => error.into(),
            None if RetryHint::of(&*error).is_some() => ConnectError::boxed(error).into(),
            None => match Misfit::find(&*error) {
                Some(misfit) => {
                    Failure { misfit: Some(misfit), ..Failure::crash(error.to_string()) }
                }
                None => Failure::crash(format!("the connector panicked or failed: {error}")),
            },
        },
    }
}
