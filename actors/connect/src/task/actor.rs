//! The effects of `ConnectorWorker`: it starts and stops runs, and publishes the task's status.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Fatal, MessageCounter, Restart, Shutdown};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{TaskGuard, watch};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};

use super::handle::Task;
use super::message::Message;
use super::run::{Link, Run};
use super::state::{Decision, FIRST_BACKOFF};
use super::{sink, source};
use crate::config::connector::Direction;
use crate::failure::Failure;
use crate::limits::STOP_TIMEOUT;
use crate::plugin::Role;

type Myself = ActorRef<Message>;
type Outcome<T = ()> = Result<T, ActorProcessingErr>;

/// The restarted actor waits for the rest of the backoff itself, because its length depends on the failure.
pub(crate) fn child_spec(task: Arc<Task>) -> ChildSpec {
    let spec = ChildSpec::new(task.actor_name(), Restart::Transient, move |parent| {
        let actor = ConnectorWorker { task: Arc::clone(&task), records: MessageCounter::current() };
        // The tree counts the task's records instead of its messages.
        async { Ok(Actor::spawn_linked(None, actor, (), parent).await?) }
    });
    spec.backoff(Backoff::new(FIRST_BACKOFF, FIRST_BACKOFF)).shutdown(Shutdown::After(STOP_TIMEOUT))
}

struct ConnectorWorker {
    task: Arc<Task>,
    records: MessageCounter,
}

struct Running {
    stop: watch::Sender<bool>,
    run: TaskGuard<()>,
}

impl ConnectorWorker {
    fn start_run(&self, myself: Myself, delay: Duration) -> Running {
        let (stop, stopping) = watch::channel(false);
        let link = Link { actor: myself.clone(), records: self.records.clone(), stopping };
        let task = Arc::clone(&self.task);
        let run = TaskGuard::spawn(async move {
            let crashed = |panic| Err(Failure::crash(format!("the task panicked: {panic}")));
            let ended = catch_panic(run(&task, link, delay)).await;
            if let Err(failure) = ended.unwrap_or_else(crashed) {
                let error = failure.message.clone();
                if myself.cast(Message::Failed(failure)).is_err() {
                    tracing::warn!(task = %task.id, error, "connector task failed while it was stopping");
                }
            }
        });
        Running { stop, run }
    }
}

/// Runs the task after `delay`, until it fails or has shut down cleanly.
async fn run(task: &Arc<Task>, link: Link, delay: Duration) -> Result<(), Failure> {
    let opening = Box::pin(async {
        task.worker.clock.sleep(delay).await;
        Run::new(Arc::clone(task), link.clone()).await.map(Box::new)
    });
    let Some(run) = link.unless_stopping(opening).await.transpose()? else { return Ok(()) };
    let result = match (&run.connector.role, &run.config.direction) {
        (Role::Source(start), Direction::Source(config)) => {
            Box::pin(source::run(&run, start, config)).await
        }
        (Role::Sink(start), Direction::Sink(config)) => {
            Box::pin(sink::run(&run, start, config)).await
        }
        _ => unreachable!("the direction follows from the role"),
    };
    result.map_err(|failure| failure.masked(&run.secrets))
}

#[ractor::async_trait]
impl Actor for ConnectorWorker {
    type Msg = Message;
    type State = Running;
    type Arguments = ();

    async fn pre_start(&self, myself: Myself, (): ()) -> Outcome<Running> {
        let delay = lock(&self.task.state).start(self.task.worker.clock.monotonic());
        (self.task.notify)();
        Ok(self.start_run(myself, delay))
    }

    async fn handle(&self, myself: Myself, message: Message, running: &mut Running) -> Outcome {
        let task = &self.task;
        let decision = lock(&task.state).apply(message, task.worker.clock.monotonic());
        if decision != Decision::Unchanged {
            task.publish_problems();
            (task.notify)();
        }
        match decision {
            Decision::Unchanged | Decision::Publish => {}
            Decision::Reopen => *running = self.start_run(myself, Duration::ZERO),
            // The supervisor logs it.
            Decision::Restart(error) => return Err(error.into()),
            Decision::GiveUp(error) => {
                tracing::error!(task = %task.id, error, "connector task failed and will not restart by itself");
                return Err(Fatal(error).into());
            }
            Decision::Stop(reason) => myself.stop(Some(reason)),
        }
        Ok(())
    }

    /// The run learns of the end of the connector's actor through its mailbox, on the connector's thread.
    async fn handle_supervisor_evt(
        &self,
        _: Myself,
        _: SupervisionEvent,
        _: &mut Running,
    ) -> Outcome {
        Ok(())
    }

    async fn post_stop(&self, _: Myself, running: &mut Running) -> Outcome {
        running.stop.send_replace(true);
        running.run.join().await;
        Ok(())
    }
}
