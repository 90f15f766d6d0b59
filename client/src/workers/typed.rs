//! A pool whose workers call a function, with the handlers and decoders of typed consumers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::clock;
use serde::de::DeserializeOwned;

use super::attempt::Pool;
use super::policy::Policy;
use super::settings::SettingsCache;
use super::{Processor, Workers, dispatcher};
use crate::share::{MAX_RECORDS, PartitionKey};
use crate::typed::dead_letters::DeadLetters;
use crate::typed::function::Function;
use crate::{
    Client, ClientError, ConsumedRecord, FromRecord, HandlerError, QueueConfig, Subscription,
    TopicPartition,
};

/// How long a start waits for the group's offsets, without which it fetches every partition once.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds a pool that calls a handler for each record of a queue, at least once and in no particular order.
///
/// It has the handlers and the settings of a [`TypedConsumer`](crate::TypedConsumer). A failed job is retried until it
/// succeeds or becomes a dead letter. Only a handler's [`Reject`](crate::Reject) can drop it.
#[derive(Debug, Clone)]
#[must_use = "call `start` to run the pool"]
pub struct WorkerPool {
    client: Client,
    config: QueueConfig,
    concurrency: usize,
    retries: Option<u32>,
    dead_letters: Option<String>,
}

impl Client {
    /// Returns the builder of a [`WorkerPool`].
    pub fn worker_pool(&self, config: QueueConfig) -> WorkerPool {
        WorkerPool {
            client: self.clone(),
            config,
            concurrency: 1,
            retries: None,
            dead_letters: None,
        }
    }
}

impl WorkerPool {
    /// Sets the number of workers, from 1 to 10,000. Default: 1.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets how often a job is retried after an error, a panic or a timeout. Default: 3, or as the group's
    /// `share.delivery.count.limit` allows if the group's own dead letter topic is used.
    pub fn retries(mut self, retries: u32) -> Self {
        self.retries = Some(retries);
        self
    }

    /// Sets the wait before the first retry, which doubles up to `max`. It is [`QueueConfig::backoff`].
    pub fn backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.config = self.config.backoff(initial, max);
        self
    }

    /// Sets how long one attempt may take before it is cancelled and counts as failed. It is
    /// [`QueueConfig::max_processing_time`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config = self.config.max_processing_time(timeout);
        self
    }

    /// Sets the topic for jobs that are rejected or have used up their retries. Default: the group's dead letter
    /// topic. Without either, a failing job is retried indefinitely and [listed](Subscription::blocked_records).
    pub fn dead_letters(mut self, topic: impl Into<String>) -> Self {
        self.dead_letters = Some(topic.into());
        self
    }

    /// Starts the pool with a handler of [JSON values](ConsumedRecord::json), and returns once the group can miss no
    /// later job. The pool runs until the subscription is stopped or dropped.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`], a topic does not exist and is not created automatically, or a new group gets
    /// no start offsets within the client's `api_timeout`.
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

    /// Like [`start`](Self::start), with a decoder that may depend on a service such as a schema registry. Unless its
    /// error is a [`Reject`](crate::Reject), the job is blocked and retried indefinitely.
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
        start(self, Function::new(decoder, handler)).await
    }

    /// Like [`start`](Self::start), for an async closure that captures state. See
    /// [`TypedConsumer::start_async`](crate::TypedConsumer::start_async).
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

    /// Like [`start_async`](Self::start_async), for a handler with its own error type. See
    /// [`TypedConsumer::start_with_error`](crate::TypedConsumer::start_with_error).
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
        start(self, Function::cloning(handler)).await
    }

    fn check(&self) -> Result<(), ClientError> {
        let is_input = |topic| self.config.topics.contains(topic);
        let problem = if !(1..=MAX_RECORDS).contains(&self.concurrency) {
            "a concurrency from 1 to 10000"
        } else if self.dead_letters.as_ref().is_some_and(is_input) {
            "a dead letter topic that is not one of its inputs"
        } else {
            return self.config.check();
        };
        Err(ClientError::InvalidConfig(format!("a worker pool requires {problem}")))
    }

    /// The partitions for which the group may have no start offset yet.
    async fn unstarted(&self) -> Result<BTreeSet<PartitionKey>, ClientError> {
        let (client, admin) = (&self.client, self.client.admin());
        let status = Box::pin(admin.group_status(&self.config.group_id));
        let status = clock::timeout(&**client.clock(), OFFSETS_TIMEOUT, status).await;
        let status = status.ok().and_then(Result::ok);
        let offsets = status.filter(|one| one.share_lags.is_some()).map(|one| one.offsets);
        let mut unstarted = BTreeSet::new();
        for name in &self.config.topics {
            // The group would skip the first jobs of a topic that is created later. The cache may lack partitions.
            client.forget_topic(name);
            let topic = client.topic(name, true).await?;
            for partition in &topic.partitions {
                let name = TopicPartition::new(Arc::clone(&topic.name), partition.index);
                if offsets.as_ref().and_then(|known| *known.get(&name)?).is_none() {
                    unstarted.insert((topic.id, partition.index));
                }
            }
        }
        Ok(unstarted)
    }
}

fn start(
    builder: WorkerPool,
    function: Function,
) -> BoxFuture<'static, Result<Subscription, ClientError>> {
    Box::pin(async move {
        builder.check()?;
        let (client, group) = (&builder.client, &builder.config.group_id);
        let dead_letters = match &builder.dead_letters {
            Some(topic) => Some(DeadLetters::open(client, group, topic).await?),
            None => None,
        };
        let settings = SettingsCache::new(client, group);
        let unstarted = if settings.current().await.starts_at_earliest {
            BTreeSet::new()
        } else {
            builder.unstarted().await?
        };
        let workers = Workers::new();
        for _ in 0..builder.concurrency {
            workers.add_processor(Processor::Function(function.clone()));
        }
        let consumer = client.share_consumer(builder.config.clone())?;
        let shared = Arc::clone(&consumer.shared);
        let pool = Pool {
            shared: Arc::clone(&shared),
            policy: Policy { retries: builder.retries, has_dead_letters: dead_letters.is_some() },
            settings,
            dead_letters,
            blocked: Arc::default(),
        };
        let subscription = dispatcher::spawn(consumer, pool, workers);
        let limit = client.config().api_timeout;
        tokio::select! {
            biased;
            error = subscription.failed() => return Err(error),
            started = clock::timeout(&**client.clock(), limit, shared.start(unstarted)) => {
                let what = format!("the start offsets of share group '{group}'");
                started.map_err(|_| ClientError::timeout(what, limit))?;
            }
        }
        Ok(subscription)
    })
}
