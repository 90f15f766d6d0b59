//! What a worker's actors and its REST API share: configuration, plugins, and the view of the control topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use odeon_client::{Client, ClientConfig, ClientError, NewTopic};
use odeon_connect_data::{ConfigError, Properties};
use odeon_kernel::{Blocking, Isolated, SharedClock, Stall, StallKind, Stalls, locks, watch};
use tokio::sync::{Mutex, OnceCell, Semaphore};

use crate::config::WorkerConfig;
use crate::control::{
    ControlLog, Entry, FORMAT, Location, SignalRecord, SignalState, State, TaskId, WorkerRecord,
};
use crate::host::Host;
use crate::limits::MAX_CONCURRENT_REQUESTS;
use crate::plugin::{Catalog, Plugin};
use crate::positions::{End, PositionReader, Stored};
use crate::providers::Resolved;
use crate::topics::{self, Unusable};

/// The backoff of the worker's clients. It is short, because it adds to the time of a failover.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));
/// How many outcomes of earlier signals a new signal leaves in the control topic.
const KEPT_OUTCOMES: usize = 10;

pub(crate) struct Shared {
    pub(crate) id: String,
    pub(crate) config: WorkerConfig,
    pub(crate) catalog: Catalog,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) clock: SharedClock,
    pub(crate) blocking: Blocking,
    pub(crate) stalls: Stalls,
    /// The failures of the work that `Membership` plans again and again.
    stall: std::sync::Mutex<Option<Stall>>,
    /// The control topic as far as it has been read. Only `Membership` changes this and the next two.
    pub(crate) state: watch::Sender<State>,
    /// The workers that this one counts as dead.
    pub(crate) dead: watch::Sender<BTreeSet<String>>,
    pub(crate) connection: watch::Sender<Connection>,
    /// Whether a REST request needs the worker to join its group.
    pub(crate) is_needed: watch::Sender<bool>,
    /// Whether the tasks stop because the control topic has become a mirror's copy.
    pub(crate) is_fenced: AtomicBool,
    pub(crate) rest: RequestGuards,
    admin: OnceCell<Client>,
    readers: Mutex<BTreeMap<String, Arc<Mutex<PositionReader>>>>,
}

pub(crate) static CONTROL: StallKind = StallKind {
    symptom: "cannot coordinate its connectors, so they do not start, change or fail over",
    remedy: "Connect's topics and __transaction_state need leaders and enough replicas in sync, and the worker needs \
             access to them.",
};

/// The locks and limits that REST requests share.
#[derive(Debug)]
pub(crate) struct RequestGuards {
    pub(crate) requests: Semaphore,
    /// Held from reading a connector to writing it.
    pub(crate) changes: Mutex<()>,
    /// By connector class, the threads whose validation did not return.
    pub(crate) stuck: Mutex<BTreeMap<String, Vec<Isolated>>>,
}

impl Default for RequestGuards {
    fn default() -> Self {
        Self {
            requests: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            changes: Mutex::default(),
            stuck: Mutex::default(),
        }
    }
}

/// The worker's connection to the control topic.
#[derive(Debug, Clone)]
pub(crate) enum Connection {
    None,
    /// The last attempt failed, and another follows.
    Failed(Unusable),
    Open(Arc<ControlLog>),
}

impl Shared {
    pub(crate) fn new(
        config: WorkerConfig,
        plugins: Vec<Plugin>,
        host: Arc<dyn Host>,
        clock: SharedClock,
    ) -> Self {
        Self {
            id: host.worker_id(),
            blocking: host.blocking(),
            stalls: host.stalls().unwrap_or_else(|| Stalls::new(Arc::clone(&clock))),
            stall: std::sync::Mutex::default(),
            config,
            catalog: Catalog::new(plugins),
            host,
            clock,
            state: watch::Sender::new(State::default()),
            dead: watch::Sender::new(BTreeSet::new()),
            connection: watch::Sender::new(Connection::None),
            is_needed: watch::Sender::new(false),
            is_fenced: AtomicBool::new(false),
            rest: RequestGuards::default(),
            admin: OnceCell::new(),
            readers: Mutex::default(),
        }
    }

    /// Reports a failure of work that `Membership` retries for as long as its plan has it.
    pub(crate) fn note_failure(
        &self,
        subject: impl std::fmt::Display,
        error: impl std::fmt::Display,
    ) {
        let mut stall = locks::lock(&self.stall);
        let stall = stall.get_or_insert_with(|| self.stalls.track(&CONTROL));
        stall.fail(subject, error);
        stall.lapse_after(std::time::Duration::from_secs(60));
    }

    /// What this worker publishes about itself.
    pub(crate) fn record(&self) -> WorkerRecord {
        WorkerRecord {
            name: self.host.worker_name(),
            location: Location {
                host: self.host.host_name(),
                dir: self.config.file_dir().map(|dir| dir.display().to_string()),
                node: self.host.node_id(),
            },
            plugins: self.catalog.infos().cloned().collect(),
            format: Some(FORMAT),
        }
    }

    /// See [`State::group_format`].
    pub(crate) fn group_format(&self) -> Option<u32> {
        let dead = self.dead.borrow().clone();
        self.state.borrow().group_format(&dead)
    }

    /// The format version that a connector was created with, or would be created with now.
    pub(crate) fn created_format(&self, connector: &str) -> Option<u32> {
        let stored = self.state.borrow().connectors.get(connector).cloned();
        stored.map_or_else(|| self.group_format(), |stored| stored.created_format)
    }

    pub(crate) fn client_config(&self, client_id: String) -> ClientConfig {
        ClientConfig {
            client_id,
            retry_backoff: RETRY_BACKOFF.0,
            retry_backoff_max: RETRY_BACKOFF.1,
            clock: Arc::clone(&self.clock),
            ..self.host.client_config()
        }
    }

    /// Connects a new client.
    pub(crate) async fn connect(&self, client_id: String) -> Result<Client, ClientError> {
        Client::with_config(self.client_config(client_id)).await
    }

    /// The client for administrative requests.
    pub(crate) async fn admin(&self) -> Result<&Client, ClientError> {
        self.admin.get_or_try_init(|| self.connect("connect-admin".to_owned())).await
    }

    /// Whether the group has a control topic. If it has none, it has no connectors either.
    pub(crate) async fn has_control_topic(&self) -> Result<bool, ClientError> {
        if matches!(*self.connection.borrow(), Connection::Open(_)) {
            return Ok(true);
        }
        topics::exists(self.admin().await?, &self.config.control_topic()).await
    }

    /// The control topic, which is created if it does not exist.
    pub(crate) async fn log(&self) -> Result<Arc<ControlLog>, Unusable> {
        self.is_needed.send_if_modified(|is_needed| !std::mem::replace(is_needed, true));
        let mut connection = self.connection.subscribe();
        loop {
            let now = connection.borrow_and_update().clone();
            match now {
                Connection::Open(log) => return Ok(log),
                Connection::Failed(Unusable::Failed(error)) if error.is_retriable() => {}
                Connection::Failed(error) => return Err(error),
                Connection::None => {}
            }
            connection.changed().await.map_err(|_| ClientError::Closed)?;
        }
    }

    /// Waits until the control topic lists this worker.
    pub(crate) async fn registered(&self) {
        drop(self.state.subscribe().wait_for(|state| state.workers.contains_key(&self.id)).await);
    }

    async fn applied(&self, position: i64) {
        drop(self.state.subscribe().wait_for(|state| state.position >= position).await);
    }

    /// Waits until `state` has every record that the control topic has now. The caller sets a timeout.
    pub(crate) async fn sync(&self) -> Result<(), ClientError> {
        self.applied(self.log().await?.end().await?).await;
        Ok(())
    }

    /// Appends to the control topic, and waits until `state` has the records.
    pub(crate) async fn write(&self, entries: &[Entry]) -> Result<(), ClientError> {
        self.applied(self.log().await?.append(entries).await?).await;
        Ok(())
    }

    /// Writes a signal to the control topic, and returns its id, unless the connector has `limit` queued signals.
    pub(crate) async fn queue_signal(
        &self,
        name: &str,
        value: String,
        limit: usize,
    ) -> Result<Option<String>, ClientError> {
        let _changing = self.rest.changes.lock().await;
        let (id, mut entries) = {
            let state = self.state.borrow();
            let signals = state.signals_of(name).into_iter();
            let (queued, handled): (Vec<_>, Vec<_>) =
                signals.partition(|(_, signal)| signal.state == SignalState::Queued);
            if queued.len() >= limit {
                return Ok(None);
            }
            let expired = handled.into_iter().rev().skip(KEPT_OUTCOMES);
            let deleted = expired.map(|(id, _)| Entry::Signal(name.to_owned(), id.clone(), None));
            // The lock gives each of this worker's signals another position.
            let id = format!("{}-{:08x}", state.position, crc32fast::hash(self.id.as_bytes()));
            (id, deleted.collect::<Vec<_>>())
        };
        let signal = SignalRecord { value, state: SignalState::Queued, error: None };
        entries.push(Entry::Signal(name.to_owned(), id.clone(), Some(signal)));
        self.write(&entries).await?;
        Ok(Some(id))
    }

    /// The description of a topic that Connect creates for itself. -1 leaves a number to the broker.
    pub(crate) fn new_topic(
        &self,
        client: &Client,
        name: &str,
        partitions: i32,
        replicas: Option<i16>,
    ) -> NewTopic {
        let brokers = i16::try_from(client.cluster().brokers.len().clamp(1, 3)).unwrap_or(1);
        let replicas = replicas.or(self.host.replication_factor()).unwrap_or(brokers);
        NewTopic {
            partitions: Some(partitions).filter(|count| *count != -1),
            replication_factor: Some(replicas).filter(|count| *count != -1),
            ..NewTopic::named(name)
        }
    }

    pub(crate) async fn ensure_offsets_topic(
        &self,
        client: &Client,
        name: &str,
    ) -> Result<(), ClientError> {
        let keys = &self.config.keys;
        let (partitions, replicas) =
            (keys.offset_storage_partitions, keys.offset_storage_replication_factor);
        let topic = self.new_topic(client, name, partitions, replicas);
        Ok(topics::ensure_compacted(client, topic).await?)
    }

    /// A source's committed positions in the offsets topic `topic`.
    pub(crate) async fn positions(
        &self,
        topic: &str,
        connector: &str,
        end: End,
    ) -> Result<Vec<Stored>, ClientError> {
        let client = self.admin().await?;
        client.disable_auto_create(topic);
        if !self.readers.lock().await.contains_key(topic) {
            // This refreshes the client's metadata, which may have the id of a topic that a failback has replaced.
            topics::exists(client, topic).await?;
        }
        let new = || Arc::new(Mutex::new(PositionReader::new(client.clone(), topic)));
        let reader =
            Arc::clone(self.readers.lock().await.entry(topic.to_owned()).or_insert_with(new));
        reader.lock().await.read(connector, end).await
    }

    /// Makes the next task read its offsets topic from the start.
    pub(crate) async fn forget_positions(&self) {
        self.readers.lock().await.clear();
    }

    pub(crate) fn transactional_id(&self, task: &TaskId) -> String {
        format!("{}-{task}", self.config.group())
    }

    /// Replaces the `${provider:...}` references of a configuration.
    pub(crate) async fn resolve(
        self: &Arc<Self>,
        config: &Properties,
    ) -> Result<Resolved, Vec<ConfigError>> {
        if !config.values().any(|value| value.contains("${")) {
            return self.config.providers.resolve(config);
        }
        let (worker, config) = (Arc::clone(self), config.clone());
        self.blocking.run(move || worker.config.providers.resolve(&config)).await
    }
}
