//! Sources: connectors that read another system and produce to topics.

use std::fmt;

use odeon_connect_data::{Config, ConfigError, Record};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Reply, Result, Signal, TaskContext};
use crate::access::Access;

/// A connector that reads from another system.
///
/// The worker commits each batch's records and positions in one transaction. A source that resumes from
/// [`TaskContext::position`] therefore delivers each record exactly once.
///
/// Each task runs on a thread of its own, with its own tokio runtime. Every call must return within
/// `odeon.call.timeout.ms` (30 s). After an error, a panic or a timeout the value is dropped and opened again.
///
/// # Examples
///
/// ```
/// use odeon_connect::{ConnectError, Data, Plugin, Record, Result, Source, SourceBatch, TaskContext, json};
///
/// #[derive(serde::Deserialize, schemars::JsonSchema)]
/// struct Config {
///     /// How many tickets to write.
///     limit: u64,
/// }
///
/// #[derive(serde::Serialize)]
/// struct Ticket {
///     number: u64,
/// }
///
/// struct Tickets(std::ops::Range<u64>);
///
/// impl Source for Tickets {
///     const NAME: &str = "Tickets";
///     type Config = Config;
///
///     async fn open(config: Config, task: &TaskContext) -> Result<Self> {
///         let next = match task.position(&json!({"input": "tickets"})) {
///             Some(offset) => offset["next"].as_u64().ok_or(ConnectError::fatal("the stored position is invalid"))?,
///             None => 0,
///         };
///         Ok(Self(next..config.limit))
///     }
///
///     async fn poll(&mut self) -> Result<SourceBatch> {
///         let mut batch = SourceBatch::new();
///         if let Some(number) = self.0.next() {
///             batch.push(Record::to("tickets").value(Data::from_serde(&Ticket { number })?));
///             batch.set_position(json!({"input": "tickets"}), json!({"next": number + 1}));
///         }
///         Ok(batch)
///     }
/// }
///
/// let plugin = Plugin::source::<Tickets>();
/// ```
pub trait Source: Sized + Send + 'static {
    /// The value of `connector.class` that selects this connector.
    const NAME: &'static str;
    /// Other accepted values of `connector.class`.
    const ALIASES: &'static [&'static str] = &[];
    /// The most tasks that can share the work. Raise it if the source divides its input by [`TaskContext::index`].
    const MAX_TASKS: u32 = 1;
    /// Whether the connector uses local files, so that its tasks must stay on one host.
    const HOST_BOUND: bool = false;
    /// Whether the source resumes exactly at its positions. If it may repeat records after a restart, set this to
    /// false, so that a configuration with `exactly.once.support=required` is rejected.
    const EXACTLY_ONCE: bool = true;
    /// Whether the source's first task handles [`Signal`]s.
    const SIGNALS: bool = false;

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

    /// Returns the topics that the configuration names as the destination of records. A user who may not write to them
    /// cannot submit it. Every record's topic is checked in any case. This method must not block.
    fn topics(_config: &Self::Config) -> Vec<&str> {
        Vec::new()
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

    /// Starts reading at the committed positions in `task`.
    fn open(config: Self::Config, task: &TaskContext) -> impl Future<Output = Result<Self>> + Send;

    /// Returns the next records, or an empty batch if there are none: the worker then polls again within 100 ms.
    ///
    /// Aim for at most [`SourceBatch::TARGET_BYTES`] in a batch. Waiting for data for up to a second is fine.
    fn poll(&mut self) -> impl Future<Output = Result<SourceBatch>> + Send;

    /// Reports that all records up to these positions are committed, so that the other system may release them.
    /// Later batches may have been polled already. A crash can skip this call.
    fn committed(&mut self, _positions: &[Position]) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Releases resources when the task shuts down cleanly.
    fn close(&mut self) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }
}

/// How far a source has read one of its inputs. Both parts are JSON objects, as in Kafka Connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Names the input, such as `{"filename": "a.txt"}`.
    pub partition: Json,
    /// Where to resume, such as `{"position": 1024}`. Null deletes the position.
    pub offset: Json,
}

impl Position {
    /// The key of an offset that describes the data before it. The offsets API does not show it, so that offsets keep
    /// the form that they have in Kafka Connect, and an edited offset has no stale description.
    #[doc(hidden)]
    pub const CONTENT_KEY: &str = "odeon.content";

    pub(crate) fn without_content(mut self) -> Self {
        if let Some(offset) = self.offset.as_object_mut() {
            offset.retain(|key, _| key != Self::CONTENT_KEY);
        }
        self
    }
}

/// Records, and the positions that the source has reached after them.
#[derive(Debug, Default)]
pub struct SourceBatch {
    pub(crate) items: Vec<SourceItem>,
    pub(crate) positions: Vec<Position>,
    pub(crate) lag: Option<u64>,
}

/// A record of a batch, with the reason if the source rejected it.
#[derive(Debug)]
pub(crate) struct SourceItem {
    pub(crate) record: Record,
    pub(crate) rejection: Option<String>,
}

impl SourceBatch {
    /// A good size for a batch.
    pub const TARGET_BYTES: usize = 1 << 20;
    /// The largest batch. A larger one fails the task.
    pub const MAX_BYTES: usize = 64 << 20;

    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a record.
    pub fn push(&mut self, record: Record) {
        let rejection = None;
        self.items.push(SourceItem { record, rejection });
    }

    /// Adds input that could not be read, as a record with the raw bytes or text as its value.
    ///
    /// With `errors.tolerance=all` the record goes to the dead letter queue or the log. Otherwise the task fails and
    /// nothing of this batch is written, so return the good records before it in a batch of their own.
    pub fn reject(&mut self, record: Record, reason: impl fmt::Display) {
        let rejection = Some(reason.to_string());
        self.items.push(SourceItem { record, rejection });
    }

    /// Sets where `partition` resumes once this batch is committed. A batch may have positions and no records.
    pub fn set_position(&mut self, partition: Json, offset: Json) {
        self.positions.push(Position { partition, offset });
    }

    /// Marks a signal as handled once this batch is committed. An error is the reason why the source rejects the
    /// signal: the worker logs it and reports it to the sender, and the task continues.
    pub fn acknowledge(&mut self, signal: &Signal, outcome: Result<(), String>) {
        self.positions.push(signal.acknowledgement(outcome));
    }

    /// Reports how much input remains to be read, in the source's own unit, for `odeon connector describe`.
    pub fn set_lag(&mut self, lag: u64) {
        self.lag = Some(lag);
    }

    /// Whether the batch has neither records nor positions.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty() && self.positions.is_empty()
    }

    /// The records that were not rejected.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        let accepted = self.items.iter().filter(|item| item.rejection.is_none());
        accepted.map(|item| &item.record)
    }

    /// The rejected records, each with its reason.
    pub fn rejected(&self) -> impl Iterator<Item = (&Record, &str)> {
        let items = self.items.iter();
        items.filter_map(|item| Some((&item.record, item.rejection.as_deref()?)))
    }

    /// The positions, in the order they were set. The last one of a partition counts.
    pub fn positions(&self) -> &[Position] {
        &self.positions
    }
}

/// The messages of a source that is an actor. Each matches a method of [`Source`].
///
/// The worker sends the next message only after the reply to the last one.
#[derive(Debug)]
pub enum SourceMessage {
    /// See [`Source::poll`].
    Poll(Reply<SourceBatch>),
    /// See [`Source::committed`].
    Committed(Vec<Position>, Reply<()>),
    /// See [`Source::close`]. The actor is stopped after its reply.
    Close(Reply<()>),
}

impl SourceMessage {
    /// Replies as the default methods of [`Source`] do, for the messages that an actor has no use for.
    /// `Poll` has no default and fails the task.
    pub fn reply_with_default(self) {
        match self {
            Self::Committed(_, reply) | Self::Close(reply) => reply.send(Ok(())),
            Self::Poll(reply) => {
                let message = "the source does not handle SourceMessage::Poll";
                reply.send(Err(super::ConnectError::fatal(message)));
            }
        }
    }
}

impl ractor::Message for SourceMessage {}

#[cfg(feature = "actix")]
impl actix::Message for SourceMessage {
    type Result = ();
}
