//! Sinks: connectors that consume topics and write to another system.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

use odeon_client::{ConsumedRecord, TopicPartition};
use odeon_connect_data::{Config, ConfigError, Record};
use tokio::sync::mpsc;

use super::{Reply, Result, TaskContext};
use crate::access::Access;

/// For each partition, the offset of the next record to consume.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// A connector that writes to another system.
///
/// The worker commits only the offsets that [`flush`](Self::flush) returns. After a failure the records since the
/// last commit are delivered again, so delivery is at-least-once.
///
/// Each task runs on a thread of its own, with its own tokio runtime. Every call must return within
/// `odeon.call.timeout.ms` (30 s). After an error, a panic or a timeout the value is dropped and opened again.
///
/// # Examples
///
/// ```
/// use odeon_connect::{Plugin, Result, Sink, SinkRecord, TaskContext};
///
/// #[derive(serde::Deserialize)]
/// struct Order {
///     cents: i64,
/// }
///
/// #[derive(serde::Deserialize, schemars::JsonSchema)]
/// struct Receipts {
///     /// What to print after each amount.
///     currency: String,
/// }
///
/// impl Sink for Receipts {
///     const NAME: &str = "Receipts";
///     type Config = Self;
///
///     async fn open(config: Self, _: &TaskContext) -> Result<Self> {
///         Ok(config)
///     }
///
///     async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
///         for record in records {
///             match record.value.to_serde::<Order>() {
///                 Ok(order) => println!("{} {}", order.cents, self.currency),
///                 Err(error) => record.reject(error),
///             }
///         }
///         Ok(())
///     }
/// }
///
/// let plugin = Plugin::sink::<Receipts>();
/// ```
pub trait Sink: Sized + Send + 'static {
    /// The value of `connector.class` that selects this connector.
    const NAME: &'static str;
    /// Other accepted values of `connector.class`.
    const ALIASES: &'static [&'static str] = &[];
    /// The most tasks that can share the work. The worker divides the partitions among them.
    const MAX_TASKS: u32 = u32::MAX;
    /// Whether the connector uses local files, so that its tasks must stay on one host.
    const HOST_BOUND: bool = false;
    /// Whether the target stores offsets, so that the offsets API calls [`forget_offsets`](Self::forget_offsets).
    const STORES_OFFSETS: bool = false;

    /// The configuration: a struct that derives `Deserialize` and `JsonSchema`. The field `batch_size` has the key
    /// `batch.size`. Doc comments appear in validation responses and in `odeon connector plugins`.
    type Config: Config;

    /// Checks what the types of the configuration cannot. It runs before the configuration is stored and before `open`.
    ///
    /// # Errors
    /// The key that is wrong, and why.
    fn validate(_config: &Self::Config, _access: &Access) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Connects to the other system and returns everything that would keep the connector from working, each with what
    /// fixes it. It must change nothing there, and return within 20 seconds.
    ///
    /// It runs after `validate` when a new or changed configuration is submitted, and not when a task starts. `task`
    /// has the connector's name, properties and access, and no positions.
    fn check(
        _config: Self::Config,
        _task: &TaskContext,
    ) -> impl Future<Output = Vec<ConfigError>> + Send {
        async { Vec::new() }
    }

    /// Connects to the other system.
    fn open(config: Self::Config, task: &TaskContext) -> impl Future<Output = Result<Self>> + Send;

    /// Writes or buffers records. The records of a partition arrive in order.
    ///
    /// Prefer [`SinkRecord::reject`] to returning a [`Reject`](crate::Reject) or the error of `to_serde`, after which
    /// the sink is opened again at its last commit. Those are ordinary errors if `flush` has held records back, or if
    /// you wrap them with `ConnectError::retriable`.
    fn put(&mut self, records: &[SinkRecord]) -> impl Future<Output = Result<()>> + Send;

    /// Makes the records durable, and returns the offsets that are safe to commit.
    ///
    /// `offsets` covers everything delivered so far, and the transaction markers and aborted records after it. A sink
    /// that still buffers some records returns lower offsets, or leaves their partitions out. The default suits a
    /// sink whose `put` returns only when the records are durable.
    /// It is called every `odeon.flush.interval.ms` (1 s) while records are uncommitted, and before a rebalance.
    fn flush(&mut self, offsets: Offsets) -> impl Future<Output = Result<Offsets>> + Send {
        async { Ok(offsets) }
    }

    /// Announces partitions before their first record. A sink that stores offsets itself returns where to start;
    /// other partitions start at the group's committed offset.
    fn assigned(
        &mut self,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<Offsets>> + Send {
        async { Ok(Offsets::new()) }
    }

    /// Announces that other tasks consume these partitions now. Their uncommitted records are delivered again there.
    fn revoked(
        &mut self,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Deletes the offsets that the target stores for `partitions`, or for all if that is `None`, so that the sink
    /// resumes at its group's offsets. The offsets API calls it while the connector is stopped, after it has changed
    /// those. It must return within 20 seconds.
    fn forget_offsets(
        _config: Self::Config,
        _task: &TaskContext,
        _partitions: Option<&[TopicPartition]>,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Releases resources when the task shuts down cleanly, after the last flush.
    fn close(&mut self) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }
}

/// Where a sink's rejected records go, each with its reason.
pub(crate) type Rejections = mpsc::UnboundedSender<(ConsumedRecord, String)>;

/// A record after converters and transforms. It dereferences to [`Record`].
#[derive(Debug, Clone)]
pub struct SinkRecord {
    record: Record,
    original: ConsumedRecord,
    rejections: Option<Rejections>,
}

impl SinkRecord {
    /// Wraps a record for a unit test of a sink. Rejecting it has no effect.
    pub fn new(record: Record) -> Self {
        let original = ConsumedRecord {
            partition: TopicPartition::new(record.topic.clone(), record.partition.unwrap_or(0)),
            offset: record.offset.unwrap_or(0),
            timestamp_ms: record.timestamp_ms.unwrap_or(-1),
            key: None,
            value: None,
            headers: Vec::new(),
        };
        Self { record, original, rejections: None }
    }

    pub(crate) fn consumed(record: Record, original: ConsumedRecord, to: Rejections) -> Self {
        Self { record, original, rejections: Some(to) }
    }

    /// The record as it was consumed: its partition, offset and bytes before any transform.
    pub fn original(&self) -> &ConsumedRecord {
        &self.original
    }

    /// Reports that the other system will never accept this record. Call it before the flush that covers the record.
    ///
    /// With `errors.tolerance=all` the record goes to the dead letter queue or the log. Otherwise the task fails.
    pub fn reject(&self, reason: impl fmt::Display) {
        if let Some(rejections) = &self.rejections {
            drop(rejections.send((self.original.clone(), reason.to_string())));
        }
    }
}

impl Deref for SinkRecord {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

/// The messages of a sink that is an actor. Each matches a method of [`Sink`].
///
/// The worker sends the next message only after the reply to the last one.
#[derive(Debug)]
pub enum SinkMessage {
    /// See [`Sink::assigned`].
    Assigned(Vec<TopicPartition>, Reply<Offsets>),
    /// See [`Sink::put`].
    Put(Vec<SinkRecord>, Reply<()>),
    /// See [`Sink::flush`].
    Flush(Offsets, Reply<Offsets>),
    /// See [`Sink::revoked`].
    Revoked(Vec<TopicPartition>, Reply<()>),
    /// See [`Sink::close`]. The actor is stopped after its reply.
    Close(Reply<()>),
}

impl SinkMessage {
    /// Replies as the default methods of [`Sink`] do, for the messages that an actor has no use for.
    /// `Put` has no default and fails the task.
    pub fn reply_with_default(self) {
        match self {
            Self::Assigned(_, reply) => reply.send(Ok(Offsets::new())),
            Self::Flush(offsets, reply) => reply.send(Ok(offsets)),
            Self::Revoked(_, reply) | Self::Close(reply) => reply.send(Ok(())),
            Self::Put(_, reply) => {
                let message = "the sink does not handle SinkMessage::Put";
                reply.send(Err(super::ConnectError::fatal(message)));
            }
        }
    }
}

impl ractor::Message for SinkMessage {}

#[cfg(feature = "actix")]
impl actix::Message for SinkMessage {
    type Result = ();
}
