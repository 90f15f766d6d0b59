//! A worker outside a node: its host, its builder, and the handle that owns its actors.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{Client, ClientConfig, ClientError};
use odeon_connect_data::Properties;
use odeon_kernel::supervisor::{ChildSpec, RootSupervisor, Supervisor, SupervisorOptions};
use odeon_kernel::{Seams, clock, system};

use super::Worker;
use crate::config::{NODE_KEY_PREFIX, WorkerConfig};
use crate::control::Entry;
use crate::host::Host;
use crate::plugin::Plugin;
use crate::topics::Unusable;

const JOIN_BACKOFF: Duration = Duration::from_millis(250);
/// The prefixes of the settings that a builder takes from its client.
const CLIENT_PREFIXES: [&str; 4] = ["bootstrap.", "security.", "ssl.", "sasl."];

/// Why a worker did not start, or ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// A setting is invalid, or is a security setting that cannot be honoured.
    #[error("invalid Connect configuration: {0}")]
    Config(String),
    /// The cluster rejected the worker, for example for its credentials or a missing ACL.
    #[error("the worker cannot join its group: {0}")]
    Rejected(ClientError),
    /// The worker did not join within its client's `api_timeout`. The value is the control topic.
    #[error(
        "the worker did not join its group in time; it must be able to read and write the topic {0}"
    )]
    TimedOut(String),
    /// The worker's actors failed.
    #[error("the worker failed: {0}")]
    Failed(String),
}

#[derive(Debug)]
struct Process {
    id: String,
    name: String,
    client: ClientConfig,
}

impl Host for Process {
    fn worker_id(&self) -> String {
        self.id.clone()
    }

    fn worker_name(&self) -> String {
        self.name.clone()
    }

    fn client_config(&self) -> ClientConfig {
        self.client.clone()
    }
}

impl Worker {
    /// Configures a worker inside a service. It connects as `client` does, with the same TLS and SASL settings.
    pub fn builder(client: &Client) -> WorkerBuilder {
        WorkerBuilder {
            client: client.config().clone(),
            plugins: Vec::new(),
            properties: Properties::new(),
        }
    }

    /// Creates a worker outside a node. The default `name` is the host name and the process id.
    #[doc(hidden)]
    pub fn standalone(
        config: WorkerConfig,
        plugins: Vec<Plugin>,
        client: ClientConfig,
        name: Option<String>,
    ) -> Self {
        let id = format!("worker-{:016x}", Seams::real().rng.next_u64());
        let name =
            name.unwrap_or_else(|| format!("{}:pid-{}", system::host_name(), std::process::id()));
        let clock = Arc::clone(&client.clock);
        Self::new(config, plugins, Arc::new(Process { id, name, client }), clock)
    }

    /// Starts a root supervisor with `children`, which include this worker's [`child_spec`](Self::child_spec).
    #[doc(hidden)]
    pub async fn start_root(
        &self,
        children: impl FnOnce(&SupervisorOptions) -> Vec<ChildSpec>,
    ) -> Result<RunningWorker, WorkerError> {
        let options = SupervisorOptions::new("Worker", Arc::clone(&self.shared.clock));
        let children = children(&options);
        let root = Box::pin(Supervisor::start_root(options, children)).await;
        let root = root.map_err(|error| WorkerError::Failed(error.to_string()))?;
        Ok(RunningWorker { worker: self.clone(), root })
    }

    /// Like [`Worker::joined`], but fails on an error that no retry repairs. It does not wait for the promotion of a
    /// standby cluster.
    pub(crate) async fn try_join(&self) -> Result<(), WorkerError> {
        while !matches!(self.shared.log().await, Err(Unusable::NotPromoted(_))) {
            match Box::pin(self.shared.write(&[Entry::Barrier])).await {
                Ok(()) => {
                    self.joined().await;
                    break;
                }
                Err(error) if error.is_retriable() => self.shared.clock.sleep(JOIN_BACKOFF).await,
                Err(error) => return Err(WorkerError::Rejected(error)),
            }
        }
        Ok(())
    }
}

/// Validates the properties of a worker that has no HTTP server.
pub(crate) fn config_without_rest(properties: &Properties) -> Result<WorkerConfig, WorkerError> {
    let config = WorkerConfig::load(properties, &[]).map_err(WorkerError::Config)?;
    let reason = "this worker has no REST API; the nodes serve it";
    if config.https().is_some() || config.has_credentials() {
        let key = if config.has_credentials() {
            "odeon.connect.rest.credentials.file"
        } else {
            "listeners"
        };
        return Err(WorkerError::Config(format!("{key} cannot be honoured: {reason}")));
    }
    if config.listener().is_some() {
        tracing::warn!("Connect worker setting listeners has no effect: {reason}");
    }
    Ok(config)
}

/// The plugins and settings of a worker inside a service. See [`Worker::builder`].
#[must_use]
pub struct WorkerBuilder {
    client: ClientConfig,
    plugins: Vec<Plugin>,
    properties: Properties,
}

impl WorkerBuilder {
    /// Adds a connector, converter, transform or predicate.
    pub fn plugin(mut self, plugin: Plugin) -> Self {
        self.plugins.push(plugin);
        self
    }

    /// Sets a key of Kafka Connect's `connect-distributed.properties`, other than those of the connection.
    pub fn set(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.insert(key.into(), value.into());
        self
    }

    /// Starts the worker, and waits until it has joined its group. On a mirror's standby cluster it does not wait,
    /// and the worker joins after the promotion.
    ///
    /// # Errors
    /// See [`WorkerError`]; the worker is stopped then.
    pub async fn start(self) -> Result<RunningWorker, WorkerError> {
        for key in self.properties.keys() {
            let short = key.strip_prefix(NODE_KEY_PREFIX).unwrap_or(key);
            if CLIENT_PREFIXES.iter().any(|prefix| short.starts_with(prefix)) {
                return Err(WorkerError::Config(format!(
                    "{key} cannot be honoured: the worker connects as its client does"
                )));
            }
        }
        let (config, limit) = (config_without_rest(&self.properties)?, self.client.api_timeout);
        let worker = Worker::standalone(config, self.plugins, self.client, None);
        let running =
            worker.start_root(|options| vec![worker.child_spec(options, || None)]).await?;
        let joined =
            clock::timeout(&*worker.shared.clock, limit, Box::pin(worker.try_join())).await;
        joined.map_err(|_| WorkerError::TimedOut(worker.config().control_topic()))??;
        Ok(running)
    }
}

impl fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The properties may contain passwords.
        f.debug_struct("WorkerBuilder").field("plugins", &self.plugins).finish_non_exhaustive()
    }
}

/// A started [`Worker`]. Dropping it stops the worker in the background; [`Worker::stop`] waits for the last commits.
#[derive(Debug)]
#[must_use = "the worker stops when this is dropped"]
pub struct RunningWorker {
    worker: Worker,
    pub(crate) root: RootSupervisor,
}

impl Deref for RunningWorker {
    type Target = Worker;

    fn deref(&self) -> &Worker {
        &self.worker
    }
}
