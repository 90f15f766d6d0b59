//! The state that a client's producers, consumers and admin calls share: configuration, cached metadata and connections
//! for short requests.
//!
//! The metadata is copied on write, so a snapshot that a caller holds never changes.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use odeon_kernel::locks;
use odeon_kernel::{Ambient, Backoff, Rng, SharedClock};
use odeon_model::config::HostPort;
use odeon_model::{ErrorCode, NodeId, TopicPartition};
use odeon_protocol::Request;

use crate::address::parse_addresses;
use crate::connection::{Connection, ConnectionOptions};
use crate::delivery::{self, FailedBatches};
use crate::pool::Pool;
use crate::retry::Deadline;
use crate::{
    Admin, ClientError, Cluster, Consumer, ConsumerConfig, DeliveryConfig, Producer,
    ProducerConfig, Recipient, Subscription, Topic, TransactionalConfig, TransactionalProducer,
};

mod config;
mod departures;
pub(crate) mod properties;
mod refresh;
mod replicas;

pub use config::ClientConfig;
pub(crate) use departures::{DepartureWatch, is_lookup};
pub(crate) use refresh::found;

/// How long a connection attempt to any broker may take before the next address is tried concurrently.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_secs(1);

/// A client of one cluster (Odeon, or Kafka 3.0 or later). It creates producers, consumers and admin clients,
/// which share its cluster metadata. Clones refer to the same client.
///
/// Requires a tokio runtime with I/O and timers enabled.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::Record;
///
/// let producer = client.producer(Default::default())?;
/// producer.send(Record::to("orders").value("paid")).await?;
/// assert_eq!(client.topic("orders", false).await?.partitions.len(), 1);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    config: ClientConfig,
    options: ConnectionOptions,
    pool: Pool,
    rng: Rng,
    cluster: Mutex<Arc<Cluster>>,
    departures: departures::Departures,
    /// The topics that this client never creates automatically.
    never_created: Mutex<BTreeSet<String>>,
    failed_batches: FailedBatches,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("bootstrap", &self.inner.config.bootstrap)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Connects to a cluster with the default configuration. `bootstrap` is a comma-separated list of
    /// `HOST:PORT` (`bootstrap.servers`).
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// An address is invalid, or no broker responds.
    pub async fn connect(bootstrap: &str) -> Result<Self, ClientError> {
        Self::with_config(ClientConfig::new(parse_addresses(bootstrap)?)).await
    }

    /// Connects to a cluster with the given configuration.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// No broker responds, or [`ClientError::InvalidConfig`].
    pub async fn with_config(config: ClientConfig) -> Result<Self, ClientError> {
        if config.bootstrap.is_empty() {
            let message = "at least one bootstrap address is required".to_owned();
            return Err(ClientError::InvalidConfig(message));
        }
        let mut options = config.connection_options()?;
        let inner = Arc::new_cyclic(|inner| {
            options.departures = DepartureWatch(inner.clone());
            Inner {
                pool: Pool::new(options.clone()),
                options,
                rng: Rng::from_seed(Ambient::current().rng.next_u64()),
                cluster: Mutex::default(),
                departures: Default::default(),
                never_created: Mutex::default(),
                failed_batches: FailedBatches::default(),
                config,
            }
        });
        let client = Self { inner };
        client.refresh(Some(&[]), false).await?;
        Ok(client)
    }

    /// Returns an admin client.
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// Starts a producer.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`].
    pub fn producer(&self, config: ProducerConfig) -> Result<Producer, ClientError> {
        Producer::start(self.clone(), config, None)
    }

    /// Starts a transactional producer: see [`Transaction`]. Any earlier producer with the same transactional id
    /// is fenced, and its open transaction is aborted.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`], or the cluster rejects the request or does not respond in time.
    ///
    /// [`Transaction`]: crate::Transaction
    pub async fn transactional_producer(
        &self,
        config: TransactionalConfig,
    ) -> Result<TransactionalProducer, ClientError> {
        TransactionalProducer::take_over(self.clone(), config).await
    }

    /// Creates a consumer. It reads nothing until you call [`Consumer::assign`] or [`Consumer::subscribe`].
    pub fn consumer(&self, config: ConsumerConfig) -> Consumer {
        Consumer::new(self.clone(), config)
    }

    /// Joins a consumer group and delivers its records to an actor in batches: see [`Subscription`].
    ///
    /// ```
    /// use odeon_client::{Client, Delivered, DeliveryConfig, GroupConfig, Subscription};
    /// use ractor::{Actor, ActorProcessingErr, ActorRef};
    ///
    /// struct Billing;
    ///
    /// #[ractor::async_trait]
    /// impl Actor for Billing {
    ///     type Msg = Delivered;
    ///     type State = Subscription;
    ///     type Arguments = Client;
    ///
    ///     async fn pre_start(
    ///         &self,
    ///         myself: ActorRef<Delivered>,
    ///         client: Client,
    ///     ) -> Result<Subscription, ActorProcessingErr> {
    ///         let group = GroupConfig::new("billing", vec!["orders".to_owned()]);
    ///         Ok(client.deliver(DeliveryConfig::new(group), myself))
    ///     }
    ///
    ///     async fn handle(
    ///         &self,
    ///         _: ActorRef<Delivered>,
    ///         orders: Delivered,
    ///         _: &mut Subscription,
    ///     ) -> Result<(), ActorProcessingErr> {
    ///         println!("{} orders to bill", orders.batch.records.len());
    ///         Ok(orders.done.send(())?) // commits them
    ///     }
    /// }
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = odeon_testing::broker();
    /// # let client = Client::connect(broker.bootstrap()).await?;
    ///
    /// let (billing, ended) = Actor::spawn(None, Billing, client).await?;
    /// # billing.stop(None);
    /// # ended.await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn deliver(&self, config: DeliveryConfig, to: impl Recipient) -> Subscription {
        delivery::start(self.clone(), config, to)
    }

    /// Keeps this client and its producers from creating `topic` automatically. Use it for a topic that must not come
    /// back with the broker's default configuration after it is deleted.
    pub fn disable_auto_create(&self, topic: &str) {
        locks::lock(&self.inner.never_created).insert(topic.to_owned());
    }

    /// Returns the cached cluster metadata.
    pub fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.lock())
    }

    /// Returns the client's configuration.
    pub fn config(&self) -> &ClientConfig {
        &self.inner.config
    }

    pub(crate) fn clock(&self) -> &SharedClock {
        &self.inner.config.clock
    }

    pub(crate) fn failed_batches(&self) -> &FailedBatches {
        &self.inner.failed_batches
    }

    pub(crate) fn rng(&self) -> &Rng {
        &self.inner.rng
    }

    /// An empty pool with this client's settings.
    pub(crate) fn new_pool(&self) -> Pool {
        Pool::new(self.inner.options.clone())
    }

    pub(crate) fn backoff(&self) -> Backoff {
        let config = &self.inner.config;
        Backoff::new(config.retry_backoff, config.retry_backoff_max)
    }

    /// Waits before the next attempt. Returns `false` immediately if the deadline would come first.
    pub(crate) async fn pause(&self, backoff: &mut Backoff, deadline: &Deadline) -> bool {
        let pause = backoff.next_delay();
        if deadline.left() <= pause {
            return false;
        }
        self.clock().sleep(pause).await;
        true
    }

    /// Waits before the next attempt after `error`, or returns the error if it is permanent or the deadline comes
    /// first.
    pub(crate) async fn retry_after(
        &self,
        error: ClientError,
        backoff: &mut Backoff,
        deadline: &Deadline,
    ) -> Result<(), ClientError> {
        if !error.is_retriable() {
            return Err(error);
        }
        match self.pause(backoff, deadline).await {
            true => Ok(()),
            false => Err(error.after_retries(deadline.timeout())),
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Arc<Cluster>> {
        locks::lock(&self.inner.cluster)
    }

    /// Returns the shared connection to a broker. Fails if the cached metadata does not list the broker.
    pub(crate) async fn broker(&self, id: NodeId) -> Result<Connection, ClientError> {
        self.inner.pool.get(self.cluster().reach(id)?).await
    }

    /// Explains an unreachable address that the user did not configure, if the cluster is reachable at another.
    pub(crate) fn advertised_address_note(&self, address: &HostPort) -> Option<String> {
        let (cluster, bootstrap) = (self.cluster(), &self.inner.config.bootstrap);
        let broker = cluster.brokers.values().find(|one| one.address == *address)?;
        if bootstrap.contains(address) || self.inner.pool.any_open().is_none() {
            return None;
        }
        let bootstrap = Vec::from_iter(bootstrap.iter().map(ToString::to_string));
        Some(format!(
            "the client reached the bootstrap address {}, but broker {} advertises {address}. If that broker is \
             running, correct its advertised.listeners",
            bootstrap.join(","),
            broker.id
        ))
    }

    /// A connection to any broker that responds. It prefers an open connection, then the known brokers, then the
    /// bootstrap addresses.
    #[inline(never)]
    pub(crate) fn any_broker(&self) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            if let Some(connection) = self.inner.pool.any_open() {
                return Ok(connection);
            }
            let cluster = self.cluster();
            let mut addresses: Vec<HostPort> = Vec::new();
            let known = cluster.brokers.values().map(|broker| &broker.address);
            for address in known.chain(&self.inner.config.bootstrap) {
                if !addresses.contains(address) {
                    addresses.push(address.clone());
                }
            }
            let mut last = ClientError::Closed;
            let (mut untried, mut attempts) = (addresses.iter(), FuturesUnordered::new());
            loop {
                if let Some(address) = untried.next() {
                    attempts.push(self.inner.pool.get(address));
                }
                match odeon_kernel::clock::timeout(
                    &**self.clock(),
                    NEXT_ADDRESS_DELAY,
                    attempts.next(),
                )
                .await
                {
                    Ok(Some(Ok(connection))) => return Ok(connection),
                    Ok(Some(Err(error))) => last = error,
                    Ok(None) => break,
                    Err(_) => {}
                }
            }
            if let [_] = addresses.as_slice() {
                return Err(last);
            }
            let shown: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            Err(ClientError::NoBroker { addresses: shown.join(", "), last: Box::new(last) })
        })
    }

    /// Returns a topic's metadata, and fetches it if it is not cached or is stale. An unknown topic is retried
    /// for [`ClientConfig::unknown_topic_timeout`], because it may just have been created.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// The topic does not exist, or the cluster does not respond.
    pub async fn topic(&self, name: &str, auto_create: bool) -> Result<Arc<Topic>, ClientError> {
        if let Some(topic) = self.known_topic(name) {
            return Ok(topic);
        }
        let auto_create = auto_create && !locks::lock(&self.inner.never_created).contains(name);
        let whole = self.inner.config.api_timeout;
        let deadline = Deadline::after(self.clock(), whole);
        let unknown = whole.min(self.inner.config.unknown_topic_timeout);
        let unknown = Deadline::after(self.clock(), unknown);
        let mut backoff = self.backoff();
        loop {
            let error = match self.ask_topic(name, auto_create).await {
                Ok(topic) => return Ok(topic),
                Err(error) => error,
            };
            if error.code() != Some(ErrorCode::UnknownTopicOrPartition) {
                self.retry_after(error, &mut backoff, &deadline).await?;
            } else if !self.pause(&mut backoff, &unknown).await {
                return Err(error);
            }
        }
    }

    /// Whether a topic's metadata is cached and fresh.
    pub(crate) fn knows(&self, topic: &str) -> bool {
        self.known_topic(topic).is_some()
    }

    /// A topic's cached metadata, if it is fresh.
    pub(crate) fn known_topic(&self, name: &str) -> Option<Arc<Topic>> {
        let now = self.clock().monotonic();
        let since = now.saturating_sub(self.inner.config.metadata_max_age);
        self.lock().topic_since(name, since).cloned()
    }

    /// Forgets a partition's leader after it rejected a request or did not respond. The leader epoch is kept, so that
    /// older metadata is still recognized.
    pub(crate) fn forget_leader(&self, partition: &TopicPartition) {
        Arc::make_mut(&mut self.lock()).forget_leader(partition);
    }

    /// Invalidates a topic's cached metadata, so that its next user fetches it. Its leader epochs are kept if it has an
    /// id.
    pub(crate) fn forget_topic(&self, name: &str) {
        let mut current = self.lock();
        if current.topic(name).is_some() {
            Arc::make_mut(&mut current).forget(name);
        }
    }

    /// Sends a request to any broker, and retries if the connection is lost or the request times out.
    pub(crate) async fn call_any<R: Request>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.patiently(|| async { self.any_broker().await?.call(request).await }).await
    }

    /// Retries an idempotent operation until the API timeout. A failure to connect is not retried.
    pub(crate) async fn patiently<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let deadline = Deadline::after(self.clock(), self.inner.config.api_timeout);
        let mut backoff = self.backoff();
        loop {
            match attempt().await {
                Err(error) if !error.is_unheard() => {
                    self.retry_after(error, &mut backoff, &deadline).await?;
                }
                result => return result,
            }
        }
    }
}
