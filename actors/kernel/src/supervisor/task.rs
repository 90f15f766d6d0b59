//! The actor for a child that does all its work in one task.

use std::pin::Pin;
use std::sync::Arc;

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};

use super::{Child, ChildSpec, Restart, StartError, spawn_counted};
use crate::task::{TaskGuard, catch_panic};

type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl ChildSpec {
    /// A permanent child that runs a future, which `run` creates for each start.
    ///
    /// An error or a panic is a failure of the child. After `Ok`, the child is idle, so that a loop may end when its
    /// inputs close during a shutdown. Stopping the child cancels the future.
    pub fn task<F>(name: impl Into<Arc<str>>, run: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        Self::task_with_stop(name, move || (run(), std::future::ready(())))
    }

    /// A [`task`](Self::task) with a second future, which runs in an orderly stop, after the first is cancelled.
    pub fn task_with_stop<F, S>(
        name: impl Into<Arc<str>>,
        make: impl Fn() -> (F, S) + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
        S: Future<Output = ()> + Send + 'static,
    {
        Self::new(name, Restart::Permanent, move |parent| {
            let (run, stop) = make();
            start(Box::pin(run), Box::pin(stop), parent)
        })
    }
}

/// Boxed, so that the actor's code is compiled only in this crate.
fn start(
    run: Work<Result<(), String>>,
    stop: Work<()>,
    parent: ActorCell,
) -> Work<Result<Child, StartError>> {
    Box::pin(async { Ok(spawn_counted(TaskActor, (run, stop), parent).await?.into()) })
}

struct TaskActor;

struct Failed(String);

impl ractor::Message for Failed {}

#[ractor::async_trait]
impl Actor for TaskActor {
    type Msg = Failed;
    type State = Option<(TaskGuard<()>, Work<()>)>;
    type Arguments = (Work<Result<(), String>>, Work<()>);

    async fn pre_start(
        &self,
        myself: ActorRef<Failed>,
        (run, stop): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let task = TaskGuard::spawn(async move {
            if let Err(reason) | Ok(Err(reason)) = catch_panic(run).await {
                // The cast fails only if the actor is already stopping.
                let _ = myself.cast(Failed(reason));
            }
        });
        Ok(Some((task, stop)))
    }

    async fn handle(
        &self,
        _: ActorRef<Failed>,
        Failed(reason): Failed,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        Err(reason.into())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Failed>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        if let Some((task, stop)) = state.take() {
            task.abort().await;
            stop.await;
        }
        Ok(())
    }
}
