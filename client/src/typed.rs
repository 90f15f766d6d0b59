//! Typed consumers: a function handles each record, with retries and dead letters.
//!
//! ```text
//! member (polls, commits) --> queue --> partition actor --> handler, one task for each record
//! ```
//!
//! An offset is committed only when all earlier records of its partition were handled or written as dead letters.
//! The commit's metadata names the later records that are finished too.

use std::time::Duration;

use odeon_kernel::supervisor::Backoff;
use serde::de::DeserializeOwned;

use crate::{
    Client, ClientError, ConsumedRecord, ConsumerConfig, GroupConfig, Isolation, OffsetReset,
    Subscription,
};

mod budget;
pub(crate) mod dead_letters;
mod errors;
mod finished;
pub(crate) mod function;
mod handler;
mod member;
mod partition;
mod queue;
mod record;

pub use errors::{Reject, RetryAfter, RetryHint};
use function::Function;
pub use record::FromRecord;

pub(crate) const DEFAULT_RETRIES: u32 = 3;
/// The shortest backoff of a blocked record, each attempt of which is logged.
pub(crate) const BLOCKED_BACKOFF: Duration = Duration::from_secs(1);

/// The error of a handler. `?` converts any error or string to it. It is retried, unless it is or wraps a
/// [`Reject`]. A [`RetryAfter`] sets the delay.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// Builds a consumer that calls a handler for each record, at least once. Each partition has a supervised actor, so a
/// slow or failing partition does not stall the others.
///
/// ```no_run
/// # async fn example(client: odeon_client::Client) -> Result<(), odeon_client::ClientError> {
/// use odeon_client::GroupConfig;
///
/// #[derive(serde::Deserialize)]
/// struct Order { cents: u64 }
///
/// let billing = client
///     .typed_consumer(GroupConfig::for_topics("billing", ["orders"]))
///     .dead_letters("orders.dead")
///     .start(|order: Order| async move {
///         println!("billed {} cents", order.cents);
///         Ok(())
///     })
///     .await?;
/// billing.stop().await;
/// # Ok(())
/// # }
/// ```
///
/// # Stopping and rebalancing
///
/// A stop does not wait for a retry or a blocked record, and cancels the handlers that still run after its timeout.
///
/// Each commit's metadata names the finished records after the committed offset, so the next consumer repeats nothing.
/// That takes up to 4 KiB for a partition. Those records are handled again if `offset.metadata.max.bytes` is lower,
/// which is logged, after a reset of the offsets or a truncation of the log, and if the next consumer is another
/// client.
///
/// A rebalance drains the revoked partitions in the same way, for up to half of `rebalance_timeout`. The default
/// protocol revokes all partitions, so the group waits for its longest running call. A consumer that was removed from
/// its group cancels its handlers when it learns of that. Until then, another member may handle the same records
/// concurrently.
#[derive(Debug, Clone)]
#[must_use = "call `start` to run the consumer"]
pub struct TypedConsumer {
    client: Client,
    group: GroupConfig,
    consumer: ConsumerConfig,
    concurrency: usize,
    retries: u32,
    backoff: Backoff,
    timeout: Duration,
    dead_letters: Option<String>,
    max_buffered_bytes: usize,
}

impl Client {
    /// Returns the builder of a [`TypedConsumer`]. It commits handled records at the group's `auto_commit_interval`.
    pub fn typed_consumer(&self, group: GroupConfig) -> TypedConsumer {
        TypedConsumer {
            client: self.clone(),
            group,
            consumer: ConsumerConfig {
                reset: OffsetReset::Earliest,
                isolation: Isolation::ReadCommitted,
                // A resumed partition waits for the fetch of the idle ones.
                max_wait: Duration::from_millis(100),
                ..Default::default()
            },
            concurrency: 1,
            retries: DEFAULT_RETRIES,
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(30)),
            timeout: Duration::from_secs(300),
            dead_letters: None,
            max_buffered_bytes: 64 << 20,
        }
    }
}

impl TypedConsumer {
    /// Sets how many records of each partition are handled concurrently, from 1 to 10,000. Records with the same key
    /// stay in order; records without a key do not. Default: 1, which keeps the whole partition in order.
    ///
    /// A partition handles at most `concurrency` records in the time of one call, and needs that many distinct keys.
    ///
    /// Other keys overtake a slow or frequent key by up to 10,000 records, while less than 4 MiB of the partition are
    /// unfinished and memory allows. The distance is shorter if offsets have gaps: 5,000 records if each has its own
    /// transaction.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets how often a record is retried after an error, a panic or a timeout. Default: 3.
    pub fn retries(mut self, retries: u32) -> Self {
        self.retries = retries;
        self
    }

    /// Sets the wait before the first retry, which doubles up to `max`. Default: 100 ms and 30 s.
    pub fn backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.backoff = Backoff::new(initial, max);
        self
    }

    /// Sets how long one call of the handler may take before it is cancelled and counts as failed. Default: 5 min.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the topic for records that are rejected or have used up their retries. Without one, such a record is
    /// retried indefinitely and [blocks](Subscription::blocked_records) its partition.
    pub fn dead_letters(mut self, topic: impl Into<String>) -> Self {
        self.dead_letters = Some(topic.into());
        self
    }

    /// Sets the memory for the unfinished records of all partitions together, at least 1 MiB. Fetches add up to a
    /// quarter of it, and the batch that is being decoded. Default: 64 MiB.
    ///
    /// Half of the limit is reserved for the partitions in equal shares, so that blocked ones cannot stall the rest.
    /// They can if their records are larger than a share, so allow four of your largest records for each partition.
    pub fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.max_buffered_bytes = bytes;
        self
    }

    /// Changes the consumer's configuration. It starts as the default with [`OffsetReset::Earliest`],
    /// [`Isolation::ReadCommitted`] and a `max_wait` of 100 ms.
    pub fn configure(mut self, change: impl FnOnce(&mut ConsumerConfig)) -> Self {
        change(&mut self.consumer);
        self
    }

    /// Starts the consumer with a handler of [JSON values](ConsumedRecord::json). A value that cannot be decoded is
    /// rejected. The consumer runs until the subscription is stopped or dropped.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`], or the dead letter topic does not exist and is not created automatically.
    pub async fn start<T, F>(
        self,
        handler: impl Fn(T) -> F + Send + Sync + 'static,
    ) -> Result<Subscription, ClientError>
    where
        T: DeserializeOwned,
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.start_with_records(move |record| {
            let handling = record.json().map(&handler);
            async move { handling?.await }
        })
        .await
    }

    /// Like [`start`](Self::start), for a handler that needs the key, the headers or another format.
    ///
    /// # Errors
    /// As `start`.
    pub async fn start_with_records<F>(
        self,
        handler: impl Fn(ConsumedRecord) -> F + Send + Sync + 'static,
    ) -> Result<Subscription, ClientError>
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.start_with_decoder(|record| std::future::ready(Ok(record)), handler).await
    }

    /// Like [`start`](Self::start), with a decoder that may depend on a service such as a schema registry. The timeout
    /// does not apply to the decoder. Unless its error is a [`Reject`], the record is blocked and retried indefinitely.
    ///
    /// # Errors
    /// As `start`.
    pub async fn start_with_decoder<T, D, F>(
        self,
        decoder: impl Fn(ConsumedRecord) -> D + Send + Sync + 'static,
        handler: impl Fn(T) -> F + Send + Sync + 'static,
    ) -> Result<Subscription, ClientError>
    where
        T: Send + 'static,
        D: Future<Output = Result<T, HandlerError>> + Send + 'static,
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        member::start(self, Function::new(decoder, handler)).await
    }

    /// Like [`start`](Self::start), for an async closure that captures state. Each call gets a clone of the closure,
    /// so share the state through an `Arc`. The argument is a serde type or a [`ConsumedRecord`].
    ///
    /// # Errors
    /// As `start`.
    pub async fn start_async<T, F>(
        self,
        handler: impl FnOnce(T) -> F + Clone + Send + Sync + 'static,
    ) -> Result<Subscription, ClientError>
    where
        T: FromRecord,
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.start_with_error(handler).await
    }

    /// Like [`start_async`](Self::start_async), for a function or an async closure with its own error type, such as
    /// `io::Error` or `anyhow::Error`. An error is retried unless it, or one of its sources, is a [`Reject`].
    ///
    /// # Errors
    /// As `start`.
    pub async fn start_with_error<T, E, F>(
        self,
        handler: impl FnOnce(T) -> F + Clone + Send + Sync + 'static,
    ) -> Result<Subscription, ClientError>
    where
        T: FromRecord,
        E: Into<HandlerError>,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        member::start(self, Function::cloning(handler)).await
    }

    fn check(&self) -> Result<(), ClientError> {
        let group = &self.group;
        let problem = if !(1..=10_000).contains(&self.concurrency) {
            "a concurrency from 1 to 10000"
        } else if self.max_buffered_bytes < 1 << 20 {
            "a max_buffered_bytes of at least 1 MiB"
        } else if self.timeout.is_zero() {
            "a timeout above zero"
        } else if self.backoff.initial > self.backoff.max {
            "an initial backoff that does not exceed the maximum"
        } else if group.group_id.is_empty()
            || group.topics.is_empty() && group.topic_pattern.is_none()
        {
            "a group id and at least one topic"
        } else if group.auto_commit_interval.is_none() {
            "an auto_commit_interval, at which it commits the handled records"
        } else if self.dead_letters.as_ref().is_some_and(|topic| group.topics.contains(topic)) {
            "a dead letter topic that is not one of its inputs"
        } else {
            return group.check();
        };
        Err(ClientError::InvalidConfig(format!("a typed consumer requires {problem}")))
    }
}
