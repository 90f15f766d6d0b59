//! The supervision tree of an instance.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use odeon_client::{ClientError, ErrorCode};
use odeon_kernel::supervisor::{Backoff, Restart, RootSupervisor, Strategy, SupervisorOptions};
use odeon_kernel::{ChildSpec, Supervisor, SupervisorHandle};

use super::directory::StateDirectory;
use super::instance::Instance;
use super::reader::Purpose;
use super::{committer, member, purger, reader, task, watermarks};
use crate::Error;

type Work = BoxFuture<'static, Result<(), Error>>;

/// A child that runs one loop. Stopping it cancels the loop; an orderly stop of the instance happens before that.
fn worker(
    name: &str,
    instance: &Arc<Instance>,
    start: impl Fn(Arc<Instance>) -> Work + Send + Sync + 'static,
) -> ChildSpec {
    let instance = Arc::clone(instance);
    let spec = ChildSpec::task(name, move || {
        let (instance, work) = (Arc::clone(&instance), start(Arc::clone(&instance)));
        let work = work.inspect(move |outcome| {
            if let Err(error @ Error::Client(cause)) = outcome
                && is_fatal(cause)
            {
                instance
                    .fatal
                    .send_modify(|fatal| *fatal = fatal.take().or_else(|| Some(error.clone())));
            }
        });
        work.map(|outcome| outcome.map_err(|error| error.to_string()))
    });
    spec.backoff(Backoff::new(Duration::from_millis(100), Duration::from_secs(10)))
}

/// Whether an error comes from the settings or the rights of the application, so that restarts would not end it.
fn is_fatal(error: &ClientError) -> bool {
    matches!(error, ClientError::InvalidConfig(_) | ClientError::Unsupported { .. })
        || matches!(
            error.code(),
            Some(
                ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed
                    | ErrorCode::FencedInstanceId
                    | ErrorCode::InconsistentGroupProtocol
                    | ErrorCode::InvalidSessionTimeout
                    | ErrorCode::InvalidTransactionTimeout
                    | ErrorCode::GroupMaxSizeReached
            )
        )
}

pub(super) async fn start(
    instance: &Arc<Instance>,
    directory: &Arc<StateDirectory>,
) -> Result<RootSupervisor, Error> {
    let clock = &instance.context.seams.clock;
    let global = instance.state_spec(directory, None);
    let tasks = {
        let (instance, directory) = (Arc::clone(instance), Arc::clone(directory));
        move || {
            let task = |id: crate::TaskId| {
                let spec = instance.state_spec(&directory, Some(id));
                worker(&id.to_string(), &instance, move |instance| {
                    task::run(instance, id, spec.clone()).boxed()
                })
            };
            instance.layout.counts.tasks().map(task).collect()
        }
    };
    let options = |name: &str| SupervisorOptions::new(name, Arc::clone(clock));
    let children = vec![
        worker("Member", instance, |instance| member::run(instance).boxed()),
        worker("Committer", instance, |instance| committer::run(instance).boxed()),
        worker("Purger", instance, |instance| purger::run(instance).boxed()),
        worker("Reader", instance, |instance| reader::run(instance, Purpose::Inputs).boxed()),
        worker("Restorer", instance, |instance| reader::run(instance, Purpose::Changelogs).boxed()),
        worker("Global", instance, move |instance| {
            task::run_global(instance, global.clone()).boxed()
        }),
        worker("Watermarks", instance, |instance| watermarks::run(instance).boxed()),
        Supervisor::child(
            &SupervisorHandle::new(Arc::clone(clock)),
            options("Tasks"),
            Restart::Permanent,
            tasks,
        ),
    ];
    let root = Supervisor::start_root(
        options(instance.application()).strategy(Strategy::RestForOne),
        children,
    );
    root.await.map_err(|error| Error::Runtime(format!("failed to start the actors: {error}")))
}
