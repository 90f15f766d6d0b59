//! The producer, which batches records. Each record is written once and in order, or fails with a reason. All clones
//! share one buffer and one sender task.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::locks;
use odeon_kernel::{ByteBudget, Permit, TaskGuard, clock};
use odeon_model::PartitionId;
use odeon_records::Codec;
use tokio::sync::Notify;

use crate::error::detail;
use crate::partitioner::Partitioner;
use crate::{Client, ClientError};

mod accumulator;
mod actor;
mod batch;
mod bulk;
mod metrics;
mod record;
mod remote;
mod request;
mod routes;
mod sender;
mod transaction;

use accumulator::{Accumulator, Appended, Reservation, Rules, Target};
pub use actor::{Produce, ProducerActor};
pub use bulk::Deliveries;
pub use metrics::ProducerMetrics;
use record::Outcome;
pub use record::{Delivery, Record, RecordMetadata, RecordRef};
use routes::Routes;
use sender::Sender;
pub use transaction::{Transaction, TransactionalConfig, TransactionalProducer};

/// The acknowledgements that a producer waits for (`acks`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// No acknowledgement (`acks=0`). Records may be lost without an error.
    None,
    /// The leader's acknowledgement (`acks=1`).
    Leader,
    /// The acknowledgement of all in-sync replicas (`acks=all`).
    #[default]
    All,
}

impl Acks {
    const fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Producer configuration. Each field gives its default and the matching Kafka property.
///
/// ```
/// use std::time::Duration;
/// use odeon_client::{Compression, ProducerConfig};
///
/// let config = ProducerConfig {
///     compression: Compression::Zstd.into(),
///     linger: Duration::from_millis(20),
///     batch_bytes: 256 * 1024,
///     ..Default::default()
/// };
/// ```
#[derive(Debug, Clone)]
pub struct ProducerConfig {
    /// The acknowledgements to wait for (`acks`). Default: [`Acks::All`].
    pub acks: Acks,
    /// Enables idempotence (`enable.idempotence`): brokers discard duplicate batches caused by retries.
    /// Default: `None`, which enables it when `acks` is [`Acks::All`].
    pub idempotence: Option<bool>,
    /// Chooses the partition of records without one (`partitioner.class`). Default: `None`, which works like the
    /// Java producer: it hashes the key, and switches partitions after each batch for records without a key.
    pub partitioner: Option<Partitioner>,
    /// The compression codec (`compression.type`). Default: no compression.
    pub compression: Codec,
    /// How long a batch waits for more records (`linger.ms`). Default: 5 ms.
    pub linger: Duration,
    /// The maximum size of a batch, in bytes (`batch.size`). A batch that exceeds the topic's
    /// `max.message.bytes` is split and sent again, except with [`Acks::None`], where the broker reports no
    /// error. Default: 256 KiB.
    pub batch_bytes: usize,
    /// The memory for records that are buffered or in flight, in bytes (`buffer.memory`). Default: 32 MiB.
    pub buffer_bytes: usize,
    /// The maximum size of a request, and therefore of a record, in bytes (`max.request.size`). Default: 1 MiB.
    pub max_request_bytes: usize,
    /// The maximum number of unacknowledged requests per broker (`max.in.flight.requests.per.connection`). Must
    /// be 1 to 5 with idempotence. Default: 5.
    pub max_in_flight: usize,
    /// The timeout for one produce request (`request.timeout.ms`). Default: 30 s.
    pub request_timeout: Duration,
    /// How long a record may wait to be sent or retried (`delivery.timeout.ms`). The response to the last
    /// attempt may take up to `request_timeout` longer, or `delivery_timeout` if that is smaller, plus the time
    /// for which the broker throttles the client. Default: 120 s.
    pub delivery_timeout: Duration,
    /// How long `send` and `enqueue` wait for buffer memory (`max.block.ms`). Default: 60 s.
    pub max_block: Duration,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotence: None,
            partitioner: None,
            compression: Codec::default(),
            linger: Duration::from_millis(5),
            batch_bytes: 256 * 1024,
            buffer_bytes: 32 * 1024 * 1024,
            max_request_bytes: 1024 * 1024,
            max_in_flight: 5,
            request_timeout: Duration::from_secs(30),
            delivery_timeout: Duration::from_secs(120),
            max_block: Duration::from_secs(60),
        }
    }
}

impl ProducerConfig {
    fn is_idempotent(&self) -> bool {
        self.idempotence.unwrap_or(self.acks == Acks::All)
    }

    fn check(&self) -> Result<(), ClientError> {
        let wrong = |message: &str| Err(ClientError::InvalidConfig(message.to_owned()));
        if self.is_idempotent() && self.acks != Acks::All {
            return wrong("idempotence requires acks=all");
        }
        if self.is_idempotent() && !(1..=5).contains(&self.max_in_flight) {
            return wrong("idempotence requires max_in_flight to be from 1 to 5");
        }
        if self.max_in_flight == 0 || self.batch_bytes == 0 {
            return wrong("max_in_flight and batch_bytes must be at least 1");
        }
        Ok(())
    }
}

/// The state that the producer's clones share with the sender task.
struct Shared {
    accumulator: Mutex<Accumulator>,
    wake: Notify,
    memory: ByteBudget,
    rules: Rules,
    transactional_id: Option<Arc<str>>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Accumulator> {
        locks::lock(&self.accumulator)
    }
}

/// While this guard exists, batches are sent without waiting for `linger`.
struct Urgent<'a>(&'a Shared);

impl<'a> Urgent<'a> {
    fn new(shared: &'a Shared) -> Self {
        shared.lock().urgent += 1;
        shared.wake.notify_one();
        Self(shared)
    }
}

impl Drop for Urgent<'_> {
    fn drop(&mut self) {
        self.0.lock().urgent -= 1;
    }
}

/// Writes records to topics. The records of a partition are written in the order in which they were enqueued.
/// Without idempotence this holds only if `max_in_flight` is 1, because a retried batch is written after the
/// other batches in flight.
///
/// Enqueue several records before waiting, so that they are sent in one batch:
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::Record;
///
/// let producer = client.producer(Default::default())?;
/// let mut deliveries = Vec::new();
/// for number in 0..100 {
///     let record = Record::to("orders").value(format!("order {number}"));
///     deliveries.push(producer.enqueue(record).await?);
/// }
/// for delivery in deliveries {
///     delivery.await?;
/// }
/// producer.close().await;
/// # Ok(())
/// # }
/// ```
///
/// Clones share the buffer, the connections and the order. [`Producer::close`] closes all of them and sends what is
/// buffered. Dropping the last clone without it discards unsent records.
///
/// A record fails with "outcome unknown" if its acknowledgement was lost and the broker cannot recognize the retry, for
/// example after `max.message.bytes` was lowered or an Apache Kafka broker restarted. The producer continues with later
/// records, or aborts its transaction. Java's producer resends the record instead, which can store it twice.
#[derive(Clone)]
pub struct Producer {
    client: Client,
    config: ProducerConfig,
    shared: Arc<Shared>,
    routes: Arc<Mutex<Routes>>,
    /// The sender task; `None` after it has ended.
    task: Arc<tokio::sync::Mutex<Option<TaskGuard<()>>>>,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Producer {
    pub(crate) fn start(
        client: Client,
        config: ProducerConfig,
        transactional_id: Option<Arc<str>>,
    ) -> Result<Self, ClientError> {
        config.check()?;
        let shared = Arc::new(Shared {
            accumulator: Mutex::default(),
            wake: Notify::new(),
            memory: ByteBudget::new(config.buffer_bytes as u64),
            rules: Rules {
                batch_bytes: config.batch_bytes,
                linger: config.linger,
                delivery_timeout: config.delivery_timeout,
                max_in_flight: config.max_in_flight,
                max_request_bytes: config.max_request_bytes,
            },
            transactional_id,
        });
        let sender = Sender::new(client.clone(), config.clone(), Arc::clone(&shared));
        Ok(Self {
            task: Arc::new(Some(TaskGuard::spawn(sender.run())).into()),
            client,
            config,
            shared,
            routes: Arc::default(),
        })
    }

    /// Sends a record and waits for its acknowledgement.
    ///
    /// Not cancel safe: the record may still be written.
    ///
    /// # Errors
    /// As [`Producer::enqueue`] and [`Delivery::wait`].
    pub async fn send(&self, record: Record) -> Result<RecordMetadata, ClientError> {
        self.enqueue(record).await?.wait().await
    }

    /// Adds a record to a batch, which is sent when it is full or `linger` has passed. Waits for buffer memory
    /// and for the topic's metadata; the metadata request may create the topic.
    ///
    /// Cancel safe: if the call is cancelled, the record is not enqueued.
    ///
    /// # Errors
    /// The topic or partition does not exist, the record is too large, or no buffer memory became free within
    /// [`ProducerConfig::max_block`].
    pub async fn enqueue(&self, mut record: Record) -> Result<Delivery, ClientError> {
        crate::trace::propagate(&mut record);
        let partition = self.place(&record).await?;
        self.append(partition, &record).await
    }

    /// Checks the record's size, and chooses its partition.
    async fn place(&self, record: &Record) -> Result<PartitionId, ClientError> {
        let bytes = record.batch_size_bytes();
        if bytes > self.config.max_request_bytes {
            return Err(ClientError::RecordTooLarge {
                bytes,
                limit: self.config.max_request_bytes,
            });
        }
        let mut newest = None;
        loop {
            let (config, rng) = (&self.config, self.client.rng());
            let chosen = self.routes().choose(record, newest.as_ref(), config, rng)?;
            if let Some(partition) = chosen {
                return Ok(partition);
            }
            newest = Some(self.client.topic(&record.topic, true).await?);
        }
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        locks::lock(&self.routes)
    }

    async fn append(
        &self,
        partition: PartitionId,
        record: &Record,
    ) -> Result<Delivery, ClientError> {
        let clock = self.client.clock();
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(|| clock.now_ms());
        let mut reservation = None;
        loop {
            let rules = &self.shared.rules;
            let appended = {
                let mut accumulator = self.shared.lock();
                accumulator.append(partition, record, rules, timestamp_ms, &mut reservation)?
            };
            match appended {
                Appended::Done { delivery, wakes_sender } => {
                    if wakes_sender {
                        self.shared.wake.notify_one();
                    }
                    return Ok(delivery);
                }
                Appended::NeedsMemory(bytes) => {
                    self.routes().forget();
                    let permit = self.memory(bytes as u64).await?;
                    let now = clock.monotonic();
                    reservation = Some(Reservation { permit, now });
                }
            }
        }
    }

    async fn memory(&self, bytes: u64) -> Result<Permit, ClientError> {
        if let Some(permit) = self.shared.memory.try_acquire(bytes) {
            return Ok(permit);
        }
        let _hurry = Urgent::new(&self.shared);
        let wait = self.shared.memory.acquire(bytes);
        let limit = self.config.max_block;
        clock::timeout(&**self.client.clock(), limit, wait).await.map_err(|_| {
            ClientError::Timeout {
                what: format!(
                    "producer buffer memory{}",
                    detail(self.shared.lock().last_error.as_deref())
                ),
                timeout_ms: limit.as_millis(),
            }
        })
    }

    /// Sends all enqueued records and waits until each is acknowledged or has failed. Each [`Delivery`] has the
    /// result for its record.
    ///
    /// Cancel safe.
    pub async fn flush(&self) {
        let _hurry = Urgent::new(&self.shared);
        let mut unfinished = self.shared.lock().unfinished();
        while let Some(batch) = unfinished.pop() {
            if let Outcome::Parts(parts) = batch.settled().await {
                unfinished.extend(parts.iter().map(|(_, part)| Arc::clone(part)));
            }
        }
    }

    /// Closes the producer and all its clones, and waits until every enqueued record is acknowledged or has failed.
    /// Later records fail with [`ClientError::Closed`]. To finish with only this clone, [`flush`](Self::flush) and
    /// drop it.
    ///
    /// Not cancel safe: cancelling discards the unsent records if this is the last clone.
    pub async fn close(self) {
        self.shared.lock().closed = true;
        self.shared.wake.notify_one();
        let mut task = self.task.lock().await;
        if let Some(task) = &mut *task {
            task.join().await;
        }
        *task = None;
    }
}
