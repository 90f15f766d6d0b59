//! What the parts of one run share: its configuration, its client, and the link to its actor.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_client::{Client, ClientError, Isolation, Lineages, OffsetSpec, Topic, TopicPartition};
use odeon_kernel::supervisor::MessageCounter;
use odeon_kernel::{Clock, clock, watch};
use ractor::ActorRef;

use super::handle::Task;
use super::message::Message;
use crate::access::secrets::Secrets;
use crate::api::{Offsets, TaskContext};
use crate::config::ConnectorConfig;
use crate::config::connector::Direction;
use crate::config::keys::Tolerance;
use crate::control::Entry;
use crate::failure::{Cause, Failure};
use crate::plugin::{Connector, Role};
use crate::rights::Rights;

/// A short call timeout is meant for the connector. The cluster needs longer to elect a leader.
const MIN_KAFKA_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(super) struct Link {
    /// The `ConnectorWorker`, which also supervises the connector's actor.
    pub(super) actor: ActorRef<Message>,
    pub(super) records: MessageCounter,
    pub(super) stopping: watch::Receiver<bool>,
}

impl Link {
    /// Runs `work` unless the task is told to stop first.
    pub(super) async fn unless_stopping<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stopping = self.stopping.clone();
        tokio::select! {
            biased;
            () = async { drop(stopping.wait_for(|stop| *stop).await) } => None,
            result = work => Some(result),
        }
    }
}

pub(super) struct Run {
    pub(super) task: Arc<Task>,
    pub(super) link: Link,
    pub(super) connector: Connector,
    pub(super) config: ConnectorConfig,
    pub(super) context: TaskContext,
    pub(super) secrets: Secrets,
    /// A client of this task alone, so that its requests never queue behind another task's.
    pub(super) client: Client,
    /// The client has the worker's rights, so every use of a topic or group is checked against these.
    pub(super) rights: Rights,
}

impl Run {
    pub(super) async fn new(task: Arc<Task>, link: Link) -> Result<Self, Failure> {
        let Task { id, record, worker, report, .. } = &*task;
        let rights = Rights::of_connector(worker, &record.users);
        rights.check_references(worker, &record.config)?;
        // Retriable: the file of a secret may not be mounted yet.
        let resolved = worker.resolve(&record.config).await.map_err(|errors| Failure {
            cause: Cause::Connector,
            ..Failure::invalid_config(&errors)
        })?;
        let properties = resolved.properties;
        let class = properties.get("connector.class").map_or("", String::as_str);
        let Some(connector) = worker.catalog.connector(class).cloned() else {
            return Err(Failure::fatal("this worker does not have the connector's class"));
        };
        let infos = worker.catalog.infos().filter(|info| record.plugins.contains(&info.class));
        let keys: Vec<_> = infos.flat_map(|info| info.keys.clone()).collect();
        let secrets =
            Secrets::new(&properties, &keys, resolved.secrets).beside(&record.config, &keys);
        let masked = |failure: Failure| failure.masked(&secrets);
        let is_source = matches!(connector.role, Role::Source(_));
        let config = ConnectorConfig::parse(&properties, is_source, &worker.config);
        let config = config.map_err(|errors| masked(Failure::invalid_config(&errors)))?;
        rights.check_connector(worker, record, &config).map_err(|denied| masked(denied.into()))?;
        let (role, client_id) = match &config.direction {
            Direction::Source(_) => ("producer", config.producer.client_id.clone()),
            Direction::Sink(sink) => ("consumer", sink.consumer.client_id.clone()),
        };
        let connecting = worker.connect(client_id.unwrap_or(format!("connector-{role}-{id}")));
        let client = within_timeout(&task, &config, "connect to the cluster", Box::pin(connecting));
        let client = client.await.map_err(masked)?;
        let context = TaskContext::new(&id.connector, id.index, record.tasks)
            .with_properties(properties)
            .with_access(rights.access(worker))
            .with_created_format(record.created_format)
            .with_report(Arc::clone(report));
        Ok(Self { task, link, connector, config, context, secrets, client, rights })
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.task.worker.clock
    }

    pub(super) fn now(&self) -> Duration {
        self.clock().monotonic()
    }

    pub(super) fn tolerates(&self) -> bool {
        self.config.common.errors_tolerance == Tolerance::All
    }

    /// An actor that is stopping receives no messages.
    pub(super) fn send(&self, message: Message) {
        drop(self.link.actor.cast(message));
    }

    pub(super) fn committed(&self, records: u64, skipped: u64, lag: Option<u64>) {
        self.link.records.add(records);
        self.send(Message::Committed { records, skipped, lag, at_ms: self.clock().now_ms() });
    }

    /// Waits for the cluster for at most the call timeout, so that a task that cannot write is not shown as running.
    pub(super) fn kafka<'a, T>(
        &'a self,
        what: &'a str,
        work: impl Future<Output = Result<T, ClientError>> + Send + 'a,
    ) -> impl Future<Output = Result<T, Failure>> {
        // The client's futures are large.
        within_timeout(&self.task, &self.config, what, Box::pin(work))
    }

    pub(super) async fn lineages(&self, topics: &[&Topic]) -> Result<Lineages, Failure> {
        self.kafka("read the topics' settings", self.client.admin().lineages(topics)).await
    }

    /// The result has every one of the partitions.
    pub(super) async fn find_offsets(
        &self,
        partitions: Vec<TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<Offsets, Failure> {
        if partitions.is_empty() {
            return Ok(Offsets::new());
        }
        let admin = self.client.admin();
        let requested = partitions.into_iter().map(|partition| (partition, spec)).collect();
        let listing = admin.list_offsets(&requested, Isolation::ReadUncommitted);
        let mut found = self.kafka("look up offsets", listing).await?;
        let offsets = requested.into_keys().map(|partition| match found.remove(&partition) {
            Some(Some(found)) => Ok((partition, found.offset)),
            _ => Err(Failure::new(Cause::Infrastructure, format!("{partition} has no offsets"))),
        });
        offsets.collect()
    }

    pub(super) async fn write_control(&self, entries: &[Entry]) -> Result<(), Failure> {
        self.kafka("write to the control topic", self.task.worker.write(entries)).await
    }

    /// Reads the control topic to its end, and fails if the task is no longer this worker's to run.
    pub(super) async fn check_assignment(&self) -> Result<(), Failure> {
        self.kafka("read the control topic", self.task.worker.sync()).await?;
        self.is_assigned()
    }

    /// The same, also if a deposed leader still serves the topic: only the real one can acknowledge a write.
    pub(super) async fn confirm_assignment(&self) -> Result<(), Failure> {
        self.write_control(&[Entry::Barrier]).await?;
        self.is_assigned()
    }

    fn is_assigned(&self) -> Result<(), Failure> {
        match self.task.worker.state.borrow().should_run(&self.task.id, self.task.epoch) {
            true => Ok(()),
            false => Err(Failure::new(Cause::Reassigned, "the task was reassigned")),
        }
    }
}

async fn within_timeout<T>(
    task: &Task,
    config: &ConnectorConfig,
    what: &str,
    work: BoxFuture<'_, Result<T, ClientError>>,
) -> Result<T, Failure> {
    let limit = config.call_timeout().max(MIN_KAFKA_TIMEOUT);
    let ms = limit.as_millis();
    let failure = match clock::timeout(&*task.worker.clock, limit, work).await {
        Ok(Ok(result)) => return Ok(result),
        Ok(Err(error)) => Failure::from(error),
        Err(_) => Failure::new(Cause::Infrastructure, format!("timed out after {ms} ms")),
    };
    Err(Failure::new(failure.cause, format!("failed to {what}: {}", failure.message)))
}
