//! Starting, watching and stopping an instance.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::Client;
use odeon_kernel::supervisor::{RootExit, RootSupervisor};
use odeon_kernel::{Seams, TaskGuard, watch};

use super::directory::{self, StateDirectory};
use super::instance::{Context, Departure, Instance, until};
use super::layout::Layout;
use super::{Config, Phase, Status, metrics, tree};
use crate::{Error, Topology};

impl Topology {
    /// Runs an instance of the application until the process gets SIGINT or SIGTERM, and then stops it cleanly. To
    /// scale, run it in more processes. [`Topology::start`] leaves the signals to the caller and allows queries.
    ///
    /// # Errors
    /// As [`Topology::start`] and [`Application::stop`].
    pub async fn run(&self, client: &Client, config: Config) -> Result<(), Error> {
        self.start(client, config).await?.stop_at_signal().await
    }

    /// Checks the topics, creates the internal ones, and starts an instance in the background.
    ///
    /// # Errors
    /// - [`Error::Topology`]: an input or output topic is missing, or joined topics differ in their partitions.
    /// - [`Error::Incompatible`]: the topology does not fit the state that the application has.
    /// - The configuration is invalid, the state directory cannot be used, or the cluster does not respond.
    pub async fn start(&self, client: &Client, config: Config) -> Result<Application, Error> {
        config.check()?;
        let seams = config.seams.clone().unwrap_or_else(Seams::real);
        let context = Context {
            topology: self.clone(),
            client: client.clone(),
            config: Arc::new(config),
            seams,
        };
        let claim = context.clone();
        let claim = move || {
            let (seams, application) = (&claim.seams, claim.topology.application());
            match &claim.config.state_dir {
                Some(root) => StateDirectory::claim(seams, root, application),
                None => {
                    StateDirectory::claim_default(seams, directory::user_state_home(), application)
                }
            }
        };
        let directory = Arc::new(context.seams.blocking.run(claim).await?);
        let (instance, root) = Box::pin(launch(&context, &directory, None)).await?;
        let shared = Arc::new(Shared {
            instance: watch::Sender::new(instance),
            stop: watch::Sender::new(false),
            outcome: watch::Sender::new(None),
        });
        let driver = Arc::clone(&shared);
        let driver = TaskGuard::spawn(async move {
            let outcome = Box::pin(drive(&driver, directory, root)).await;
            driver.outcome.send_replace(Some(outcome));
        });
        Ok(Application { shared, _driver: Arc::new(driver) })
    }
}

#[derive(Debug)]
pub(super) struct Shared {
    /// Replaced when the topics change.
    pub(super) instance: watch::Sender<Arc<Instance>>,
    stop: watch::Sender<bool>,
    pub(super) outcome: watch::Sender<Option<Result<(), Error>>>,
}

/// A running instance of an application. Clones refer to the same instance.
///
/// Dropping the last clone ends the instance as a crash would: nothing is lost, but its tasks wait for the session
/// timeout. [`Application::stop`] hands them over immediately.
#[derive(Debug, Clone)]
#[must_use = "the instance ends when this is dropped"]
pub struct Application {
    pub(super) shared: Arc<Shared>,
    _driver: Arc<TaskGuard<()>>,
}

impl Application {
    pub(super) fn instance(&self) -> Arc<Instance> {
        Arc::clone(&self.shared.instance.borrow())
    }

    /// Waits until the instance has ended, and stops it at SIGINT or SIGTERM.
    pub(crate) async fn stop_at_signal(&self) -> Result<(), Error> {
        use tokio::signal::unix::{SignalKind, signal};
        let listen = |kind| {
            signal(kind)
                .map_err(|error| Error::Runtime(format!("failed to handle signals: {error}")))
        };
        let (mut interrupt, mut terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        tokio::select! {
            biased;
            outcome = self.ended() => outcome,
            _ = interrupt.recv() => self.stop().await,
            _ = terminate.recv() => self.stop().await,
        }
    }

    /// Returns what the instance and its tasks are doing.
    pub fn status(&self) -> Status {
        self.instance().status()
    }

    /// Returns the [status](Self::status) in Prometheus's text format.
    pub fn metrics(&self) -> String {
        let instance = self.instance();
        metrics::render(instance.application(), &instance.status())
    }

    /// Restarts the tasks that have stopped after repeated failures.
    pub fn retry_failed(&self) {
        let instance = self.instance();
        instance.slots.keys().for_each(|task| instance.report(*task, |report| report.strikes = 0));
    }

    /// Waits until the instance has ended: it was stopped, it had all tasks and all have failed, or it hit an error
    /// that no restart can fix, such as a missing right. Cancel safe.
    ///
    /// # Errors
    /// That error, or the error of a task that had failed when the instance stopped.
    pub async fn ended(&self) -> Result<(), Error> {
        until(&self.shared.outcome, |outcome| outcome.is_some()).await;
        self.shared.outcome.borrow().clone().unwrap_or(Ok(()))
    }

    /// Commits what the tasks have processed, writes their state to disk, and leaves the group.
    ///
    /// # Errors
    /// As [`Application::ended`].
    pub async fn stop(&self) -> Result<(), Error> {
        self.shared.stop.send_replace(true);
        self.ended().await
    }
}

async fn launch(
    context: &Context,
    directory: &Arc<StateDirectory>,
    previous: Option<&Layout>,
) -> Result<(Arc<Instance>, RootSupervisor), Error> {
    let mut layout = Box::pin(Layout::establish(context)).await?;
    Box::pin(layout.find_latest(context, previous)).await?;
    let instance = Arc::new(Instance::new(context.clone(), layout, directory.instance_id()));
    let (known, stale): (Vec<String>, _) =
        (instance.slots.keys().map(ToString::to_string).collect(), Arc::clone(directory));
    let clean = move || {
        stale.delete_other_tasks(|name| name == "global" || known.iter().any(|task| task == name))
    };
    if let Err(error) = context.seams.blocking.run(clean).await {
        tracing::warn!(application = instance.application(), %error, "failed to delete the files of former tasks");
    }
    let root = tree::start(&instance, directory).await?;
    Ok((instance, root))
}

/// Why an instance is shut down.
enum End {
    Stop,
    Failure(Error),
    TopicsChanged,
}

async fn drive(
    shared: &Shared,
    directory: Arc<StateDirectory>,
    mut root: RootSupervisor,
) -> Result<(), Error> {
    loop {
        let instance = Arc::clone(&shared.instance.borrow());

        let end = tokio::select! {
            biased;
            () = until(&shared.stop, |stop| *stop) => End::Stop,
            Some(error) = fatal_error(&instance) => End::Failure(error),
            RootExit::Failed(reason) = root.ended() => End::Failure(Error::Runtime(reason)),
            () = all_tasks_failed(&instance) => End::Stop,
            () = topics_changed(&instance) => End::TopicsChanged,
        };
        let failed = instance.status().tasks.into_values().find(|task| task.phase == Phase::Failed);
        shut_down(&instance, root, &end).await;
        match end {
            End::Stop => return failed.and_then(|task| task.error).map_or(Ok(()), Err),
            End::Failure(error) => return Err(error),
            End::TopicsChanged => tracing::info!(
                application = instance.application(),
                "the topics have changed; restarting"
            ),
        }
        let launched = loop {
            match Box::pin(launch(&instance.context, &directory, Some(&instance.layout))).await {
                Err(Error::Client(error)) if error.is_retriable() && !*shared.stop.borrow() => {
                    tracing::warn!(application = instance.application(), %error, "failed to restart; retrying");
                    instance.sleep(Duration::from_secs(1)).await;
                }
                launched => break launched?,
            }
        };
        shared.instance.send_replace(launched.0);
        root = launched.1;
    }
}

async fn fatal_error(instance: &Instance) -> Option<Error> {
    until(&instance.fatal, |fatal| fatal.is_some()).await;
    instance.fatal.borrow().clone()
}

/// Waits until this instance has all tasks of the application, and none of them can work. A torn task keeps its
/// ownership, because it resumes when an operator accepts its state.
async fn all_tasks_failed(instance: &Instance) {
    let has_failed = |reports: &std::collections::BTreeMap<_, super::instance::TaskReport>| {
        let active: Vec<_> = instance.assignment.borrow().active.keys().copied().collect();
        active.len() == reports.len()
            && active.iter().all(|task| {
                reports[task].status.phase == Phase::Failed && reports[task].ownership.is_none()
            })
    };
    instance.until_reports(|reports| !reports.is_empty() && has_failed(reports)).await;
}

async fn topics_changed(instance: &Instance) {
    loop {
        instance.within(instance.config().maintenance_interval, instance.recheck.notified()).await;
        if matches!(Box::pin(instance.layout.is_outdated(&instance.context)).await, Ok(true)) {
            return;
        }
    }
}

async fn shut_down(instance: &Instance, root: RootSupervisor, end: &End) {
    let config = instance.config();
    let clock = &instance.context.seams.clock;
    let deadline = clock.monotonic().saturating_add(config.stop_timeout);
    instance.assignment.send_modify(|assignment| assignment.is_stopping = true);
    if !matches!(end, End::Failure(_)) {
        let closed = instance.until_reports(|reports| {
            reports.values().all(|report| report.status.phase == Phase::Idle)
        });
        if instance.within(config.stop_timeout, closed).await.is_none() {
            let application = instance.application();
            tracing::warn!(
                application,
                "tasks did not stop in time; their uncommitted work will be repeated"
            );
        }
    }
    if config.leave_on_stop && matches!(end, End::Stop) {
        instance.departure.send_replace(Departure::Requested);

        instance
            .within(
                config.session_timeout,
                until(&instance.departure, |step| *step == Departure::Done),
            )
            .await;
    }
    root.shutdown().await;
    // Closes what is still open, which releases the state directory.
    let slots: Vec<_> = instance.slots.values().chain([&instance.global]).collect();
    for slot in slots {
        // A function that does not return keeps its task's state locked.
        let left = deadline.saturating_sub(clock.monotonic());
        let (Some(mut state), now) =
            (instance.within(left, Arc::clone(&slot.state).lock_owned()).await, instance.now_ms())
        else {
            continue;
        };
        let close = move || state.take().map_or(Ok(()), |mut state| state.checkpoint(now));
        if let Err(error) = instance.context.seams.blocking.run(close).await {
            let application = instance.application();
            tracing::warn!(application, %error, "failed to write a checkpoint; the next start restores more");
        }
    }
}
