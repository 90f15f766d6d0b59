//! One run of a task, from its configuration to its end: the parts that sources and sinks share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_client::{Client, ClientError};
use odeon_connect_data::Properties;
use odeon_kernel::{Clock, clock, watch};
use ractor::ActorCell;

use super::undecodable::Undecodable;
use super::{Task, sink, source};
use crate::access::secrets::Secrets;
use crate::api::TaskContext;
use crate::config::ConnectorConfig;
use crate::config::connector::Direction;
use crate::control::Entry;
use crate::failure::{Cause, Failure};
use crate::plugin::Role;
use crate::rights::Rights;

pub(super) struct Run {
    pub(super) task: Arc<Task>,
    pub(super) config: ConnectorConfig,
    pub(super) secrets: Secrets,
    /// The task's clients have the worker's rights, so every use of a topic or group is checked against these.
    pub(super) rights: Rights,
    /// The `ConnectorWorker`, which supervises the connector's actor.
    pub(super) supervisor: ActorCell,
    pub(super) receives_signals: bool,
    pub(super) undecodable: Arc<Mutex<Undecodable>>,
    properties: Properties,
    stopping: watch::Receiver<bool>,
}

/// Runs the task until it fails, or until `stopping` is true and it has shut down cleanly.
pub(super) async fn run(
    task: Arc<Task>,
    supervisor: ActorCell,
    stopping: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let (worker, record) = (Arc::clone(&task.worker), Arc::clone(&task.record));
    let rights = Rights::of_connector(&worker, &record.users);
    rights.check_references(&worker, &record.config)?;
    let resolving = worker.resolve(&record.config).await;
    // Retriable: the file of a secret may not be mounted yet.
    let resolved = resolving.map_err(|errors| Failure {
        cause: Cause::Connector,
        ..Failure::invalid_config(&errors)
    })?;
    let class = resolved.properties.get("connector.class").map_or("", String::as_str);
    let Some(connector) = worker.catalog.connector(class) else {
        return Err(Failure::fatal("this worker does not have the connector's class"));
    };
    let infos = worker.catalog.infos().filter(|info| record.plugins.contains(&info.class));
    let keys: Vec<_> = infos.flat_map(|info| info.keys.clone()).collect();
    let secrets =
        Secrets::new(&resolved.properties, &keys, resolved.secrets).beside(&record.config, &keys);
    let masked = |failure: Failure| Failure::new(failure.cause, secrets.mask(&failure.message));
    let is_source = matches!(connector.role, Role::Source(_));
    let config = ConnectorConfig::parse(&resolved.properties, is_source, &worker.config);
    let run = Run {
        config: config.map_err(|errors| masked(Failure::invalid_config(&errors)))?,
        secrets: secrets.clone(),
        rights,
        receives_signals: connector.accepts_signals && task.id.index == 0,
        undecodable: Arc::default(),
        properties: resolved.properties,
        task,
        supervisor,
        stopping,
    };
    let checked = run.rights.check_connector(&worker, &record, &run.config);
    checked.map_err(|denied| masked(denied.into()))?;
    let result = match (&connector.role, &run.config.direction) {
        (Role::Source(start), Direction::Source(config)) => {
            Box::pin(source::run(&run, start, config)).await
        }
        (Role::Sink(start), Direction::Sink(config)) => loop {
            let result = Box::pin(sink::run(&run, start, config)).await;
            if !odeon_kernel::locks::lock(&run.undecodable).take_news() {
                break result;
            }
        },
        _ => unreachable!("the direction follows from the role"),
    };
    result.map_err(masked)
}

impl Run {
    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.task.worker.clock
    }

    pub(super) fn now(&self) -> Duration {
        self.clock().monotonic()
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Runs `work` unless the task is told to stop first.
    pub(super) async fn unless_stopping<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stopping = self.stopping.clone();
        let stop = async { drop(stopping.wait_for(|stop| *stop).await) };
        tokio::select! {
            biased;
            () = stop => None,
            result = work => Some(result),
        }
    }

    /// Waits for the cluster for at most the call timeout, so that a task that cannot write is not shown as running.
    pub(super) fn kafka<'a, T>(
        &'a self,
        what: &'a str,
        work: impl Future<Output = Result<T, ClientError>> + Send + 'a,
    ) -> impl Future<Output = Result<T, Failure>> {
        // The client's futures are large.
        self.within_timeout(what, Box::pin(work))
    }

    async fn within_timeout<T>(
        &self,
        what: &str,
        work: BoxFuture<'_, Result<T, ClientError>>,
    ) -> Result<T, Failure> {
        let limit = self.config.call_timeout().max(MIN_KAFKA_TIMEOUT);
        let failure = match clock::timeout(self.clock(), limit, work).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(error)) => Failure::from(error),
            Err(_) => Failure::new(
                Cause::Infrastructure,
                format!("timed out after {} ms", limit.as_millis()),
            ),
        };
        Err(Failure::new(failure.cause, format!("failed to {what}: {}", failure.message)))
    }

    /// A client of this task alone, so that its requests never queue behind another task's.
    pub(super) async fn client(
        &self,
        role: &str,
        client_id: Option<&String>,
    ) -> Result<Client, Failure> {
        let default = || format!("connector-{role}-{}", self.task.id);
        let client_id = client_id.cloned().unwrap_or_else(default);
        self.kafka("connect to the cluster", self.task.worker.connect(client_id)).await
    }

    /// Reads the control topic to its end, and fails if the task is no longer this worker's to run.
    pub(super) async fn check_assignment(&self) -> Result<(), Failure> {
        self.kafka("read the control topic", self.task.worker.sync()).await?;
        self.is_assigned()
    }

    /// The same, also if a deposed leader still serves the topic: only the real one can acknowledge a write.
    pub(super) async fn confirm_assignment(&self) -> Result<(), Failure> {
        self.kafka("write to the control topic", self.task.worker.write(&[Entry::Barrier])).await?;
        self.is_assigned()
    }

    fn is_assigned(&self) -> Result<(), Failure> {
        match self.task.worker.state.borrow().should_run(&self.task.id, self.task.epoch) {
            true => Ok(()),
            false => Err(Failure::new(Cause::Reassigned, "the task was reassigned")),
        }
    }

    pub(super) fn context(&self) -> TaskContext {
        let Task { id, record, worker, .. } = &*self.task;
        TaskContext::new(&id.connector, id.index, record.tasks)
            .with_properties(self.properties.clone())
            .with_access(self.rights.access(worker))
            .with_created_format(record.created_format)
            .with_report(Arc::clone(&self.task.report))
    }
}

/// A short call timeout is meant for the connector. The cluster needs longer to elect a leader.
const MIN_KAFKA_TIMEOUT: Duration = Duration::from_secs(15);
