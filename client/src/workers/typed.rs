//! A pool whose workers call a function, with the handlers and decoders of typed consumers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::{SharedClock, clock};
use serde::de::DeserializeOwned;

use super::{Worker, Workers};
use crate::share::MAX_RECORDS;
use crate::typed::handler::{HandlerFn, describe, erase};
use crate::{
    AcquiredRecord, Client, ClientError, ConsumedRecord, HandlerError, Outcome, QueueConfig,
    Reject, Subscription,
};

const DECODER_BACKOFF: Duration = Duration::from_secs(1);

/// Builds a pool that calls a handler for each record of a queue, at least once and in no particular order.
///
/// It takes the handlers of a [`TypedConsumer`](crate::TypedConsumer). `Ok` accepts the record and a [`Reject`] rejects
/// it. Any other error, a panic or a timeout releases it for another delivery.
#[derive(Debug, Clone)]
#[must_use = "call `start` to run the pool"]
pub struct WorkerPool {
    client: Client,
    config: QueueConfig,
    concurrency: usize,
}

impl Client {
    /// Returns the builder of a [`WorkerPool`].
    pub fn worker_pool(&self, config: QueueConfig) -> WorkerPool {
        WorkerPool {
            client: self.clone(),
            config,
            concurrency: 1,
        }
    }
}

impl WorkerPool {
    /// Sets the number of workers, from 1 to 10,000. Default: 1.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Starts the pool with a handler of [JSON values](ConsumedRecord::json). A value that cannot be decoded is
    /// rejected. The pool runs until the subscription is stopped or dropped.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`].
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
        self.start_with_decoder(|record| std::future::ready(Ok(record)), handler)
            .await
    }

    /// Like [`start`](Self::start), with a decoder that may depend on a service such as a schema registry. Unless its
    /// error is a [`Reject`], the worker retries it indefinitely and takes no other record.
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
        self.start_workers(erase(decoder, handler))
    }

    fn start_workers(self, function: HandlerFn) -> Result<Subscription, ClientError> {
        if !(1..=MAX_RECORDS).contains(&self.concurrency) {
            let message = "a worker pool requires a concurrency from 1 to 10000";
            return Err(ClientError::InvalidConfig(message.to_owned()));
        }
        let workers = Workers::new();
        for _ in 0..self.concurrency {
            workers.add(FunctionWorker {
                function: Arc::clone(&function),
                clock: Arc::clone(self.client.clock()),
                group: self.config.group_id.clone(),
                timeout: self.config.max_processing_time,
            });
        }
        self.client.work(self.config, &workers)
    }
}

struct FunctionWorker {
    function: HandlerFn,
    clock: SharedClock,
    group: String,
    timeout: Duration,
}

impl FunctionWorker {
    async fn call(&self, record: &ConsumedRecord) -> Result<(), HandlerError> {
        let (partition, offset, group) = (&record.partition, record.offset, &self.group);
        let call = loop {
            let reason = match (self.function)(record.clone()).await {
                Ok(call) => break call,
                Err(error) if error.is::<Reject>() => return Err(error),
                Err(error) => describe(&error),
            };
            tracing::error!(%partition, offset, group, reason, "a failing decoder blocks a worker; retrying");
            self.clock.sleep(DECODER_BACKOFF).await;
        };
        match clock::timeout(&*self.clock, self.timeout, call).await {
            Ok(result) => result,
            Err(_) => Err(ClientError::timeout("the handler", self.timeout).into()),
        }
    }
}

impl Worker for FunctionWorker {
    fn process(&self, acquired: AcquiredRecord) -> BoxFuture<'_, Option<Outcome>> {
        Box::pin(async move {
            let AcquiredRecord {
                record,
                delivery_count,
                ..
            } = acquired;
            let Err(error) = self.call(&record).await else {
                return Some(Outcome::Accept);
            };
            let outcome = if error.is::<Reject>() {
                Outcome::Reject
            } else {
                Outcome::Release
            };
            // An acknowledgement carries no text, so only this line has the reason.
            let (partition, offset, group, reason) = (
                &record.partition,
                record.offset,
                &self.group,
                describe(&error),
            );
            tracing::warn!(%partition, offset, group, delivery_count, ?outcome, reason, "a job's handler failed");
            Some(outcome)
        })
    }
}
