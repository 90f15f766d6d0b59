//! The thread that runs a task's plugin code, and the deadline on every call into it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use odeon_kernel::locks::lock;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Isolated, clock, watch};
use ractor::ActorCell;
use tokio::sync::{mpsc, oneshot};

use super::handle::Task;
use super::pipeline::{Pipeline, check_plugins};
use super::run::Run;
use crate::api::{Reply, TaskContext};
use crate::failure::{Cause, Failure};
use crate::plugin::{Mailbox, Start};
use crate::rights::Rights;

/// A task fails permanently when this many of its threads are stuck.
const MAX_STUCK_THREADS: usize = 3;
/// How long a new run waits for the last run's thread to release its files and connections.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for `close` when a task shuts down cleanly.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The plugins that the thread owns.
pub(super) struct Plugins<M> {
    pub(super) connector: Mailbox<M>,
    pub(super) pipeline: Pipeline,
}

pub(super) type Call<T> = BoxFuture<'static, Result<T, Failure>>;
type Job<M> = Box<dyn for<'a> FnOnce(&'a mut Plugins<M>) -> BoxFuture<'a, ()> + Send>;

/// A handle to the thread. Dropping it cancels whatever runs there.
pub(super) struct PluginThread<M> {
    jobs: mpsc::UnboundedSender<Job<M>>,
    /// Why the thread has ended by itself.
    exit: watch::Receiver<Option<Failure>>,
    thread: Option<Isolated>,
    /// The calls that have not returned.
    pending: Arc<AtomicUsize>,
    task: Arc<Task>,
    context: TaskContext,
    call_timeout: Duration,
}

impl<M: Send + 'static> PluginThread<M> {
    /// Starts the thread and opens the connector on it.
    pub(super) async fn open(
        run: &Run,
        start: &Start<M>,
        context: TaskContext,
    ) -> Result<Self, Failure> {
        let task = &run.task;
        retire_threads(task).await?;
        let (jobs, queue) = mpsc::unbounded_channel();
        let (ended, exit) = watch::channel(None);
        let parent = run.link.actor.get_cell();
        let serving = serve(Arc::clone(task), Arc::clone(start), context, parent, queue);
        let serving = run.link.records.clone().scope(serving);
        let work = async move {
            let panicked = |panic| Failure::crash(format!("the connector panicked: {panic}"));
            ended.send_replace(Some(catch_panic(serving).await.unwrap_or_else(panicked)));
        };
        let thread = Isolated::spawn("odeon-connector", task.worker.blocking, work);
        let no_thread =
            |error| Failure::new(Cause::Connector, format!("failed to start a thread: {error}"));
        let thread = Self {
            jobs,
            exit,
            thread: Some(thread.map_err(no_thread)?),
            pending: Arc::default(),
            task: Arc::clone(task),
            context: run.context.clone(),
            call_timeout: run.config.call_timeout(),
        };
        thread.call("open", |_| Box::pin(async { Ok(()) })).await?;
        Ok(thread)
    }

    /// Starts `job` on the thread now. The returned future gives its result, or a failure at the deadline.
    pub(super) fn call<T: Send + 'static>(
        &self,
        what: &'static str,
        job: impl for<'a> FnOnce(&'a mut Plugins<M>) -> BoxFuture<'a, Result<T, Failure>>
        + Send
        + 'static,
    ) -> Call<T> {
        let (reply, result) = oneshot::channel();
        let pending = Arc::clone(&self.pending);
        pending.fetch_add(1, Ordering::Relaxed);
        // If the thread has ended, the reply is dropped with the job.
        drop(self.jobs.send(Box::new(move |plugins| {
            Box::pin(async move {
                let result = job(plugins).await;
                pending.fetch_sub(1, Ordering::Relaxed);
                drop(reply.send(result));
            })
        })));
        let (clock, limit, ended) =
            (Arc::clone(&self.task.worker.clock), self.call_timeout, self.ended());
        let (deadline, context) = (clock.monotonic() + limit, self.context.clone());
        Box::pin(async move {
            let mut outcome = std::pin::pin!(async {
                match result.await {
                    Ok(result) => result,
                    Err(_) => Err(ended.await),
                }
            });
            let mut left = deadline.saturating_sub(clock.monotonic());
            loop {
                if let Ok(outcome) = clock::timeout(&*clock, left, outcome.as_mut()).await {
                    return outcome;
                }
                left = context.extension();
                if left.is_zero() {
                    break;
                }
            }
            let ms = limit.as_millis();
            let message = format!(
                "the connector's {what} did not return within {ms} ms (odeon.call.timeout.ms)"
            );
            Err(Failure::new(Cause::Timeout, message))
        })
    }

    /// A [`call`](Self::call) that only sends the connector a message.
    pub(super) fn send<T: Send + 'static>(
        &self,
        what: &'static str,
        message: impl FnOnce(Reply<T>) -> M + Send + 'static,
    ) -> Call<T> {
        self.call(what, |plugins| Box::pin(plugins.connector.call(message)))
    }

    /// Completes when the connector has ended by itself. Cancel safe.
    pub(super) fn ended(&self) -> impl Future<Output = Failure> + Send + use<M> {
        let mut exit = self.exit.clone();
        async move {
            let reason = exit.wait_for(Option::is_some).await;
            let reason = reason.ok().and_then(|reason| reason.clone());
            reason.unwrap_or_else(|| Failure::crash("the connector's thread ended"))
        }
    }

    /// Sends the closing message after the calls in progress, and stops the connector's actor.
    pub(super) async fn close(self, message: fn(Reply<()>) -> M) -> Result<(), Failure> {
        let closing = self.call("close", move |plugins| {
            Box::pin(async move {
                let closed = plugins.connector.call(message).await;
                plugins.connector.stop().await;
                closed
            })
        });
        let closed = clock::timeout(&*self.task.worker.clock, CLOSE_TIMEOUT, closing).await;
        closed.unwrap_or_else(|_| {
            Err(Failure::new(Cause::Connector, "the connector did not close in time"))
        })
    }
}

impl<M> Drop for PluginThread<M> {
    fn drop(&mut self) {
        if let Some(mut thread) = self.thread.take() {
            // A call that has not returned may be spinning, and no later run may come to notice it.
            match self.pending.load(Ordering::Relaxed) > 0 && self.exit.borrow().is_none() {
                true => thread.abandon(),
                false => thread.cancel(),
            }
            lock(&self.task.threads).push(thread);
        }
    }
}

/// The thread's work. It returns why the connector cannot continue.
async fn serve<M: Send + 'static>(
    task: Arc<Task>,
    start: Start<M>,
    context: TaskContext,
    supervisor: ActorCell,
    mut queue: mpsc::UnboundedReceiver<Job<M>>,
) -> Failure {
    let registry = Rights::of_connector(&task.worker, &task.record.users).registry(&task.worker);
    let pipeline = match check_plugins(&task.worker, &context, registry) {
        Ok(pipeline) => pipeline,
        Err(errors) => return Failure::invalid_config(&errors),
    };
    let mut plugins = match start(context, supervisor).await {
        Ok(connector) => Plugins { connector, pipeline },
        Err(failure) => return failure,
    };
    loop {
        let job = tokio::select! {
            biased;
            failure = plugins.connector.ended() => return failure,
            job = queue.recv() => job,
        };
        match job {
            Some(job) => job(&mut plugins).await,
            None => return Failure::new(Cause::Reassigned, "the task has ended"),
        }
    }
}

/// Waits for the threads of earlier runs, and abandons those that are blocked or spinning.
async fn retire_threads(task: &Task) -> Result<(), Failure> {
    let exits: Vec<_> = lock(&task.threads).iter().map(Isolated::finished).collect();
    let _ = clock::timeout(&*task.worker.clock, THREAD_EXIT_TIMEOUT, join_all(exits)).await;
    let threads = &mut *lock(&task.threads);
    threads.retain(|thread| !thread.is_finished());
    threads.iter_mut().for_each(Isolated::abandon);
    match threads.len() < MAX_STUCK_THREADS {
        true => Ok(()),
        false => Err(Failure::fatal(format!(
            "the connector has blocked {MAX_STUCK_THREADS} threads: its calls did not return within \
             odeon.call.timeout.ms and could not be cancelled"
        ))),
    }
}
