//! The handle of a delivery, a typed consumer or a worker pool. A stop is bounded in time, and any other end is logged
//! and reported.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{SharedClock, clock, locks, watch};
use odeon_model::{ErrorCode, Offset, TopicPartition};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::{Client, ClientError, ConsumedRecord, GroupConfig};

mod scope;

use scope::Registration;
pub use scope::SubscriptionScope;

/// How long a stop waits by default for records that are being processed.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How much longer it waits for the last commit and for leaving the group.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves to the drain timeout when the subscription must stop.
pub(crate) type StopSignal = BoxFuture<'static, Duration>;
/// The last error of each record that a typed consumer or a pool cannot finish.
pub(crate) type BlockedRecords = Arc<Mutex<BTreeMap<(TopicPartition, Offset), ClientError>>>;

/// A record's entry among the blocked records. Dropping it removes the entry.
#[derive(Debug)]
pub(crate) struct Listing {
    blocked: BlockedRecords,
    key: (TopicPartition, Offset),
}

impl Listing {
    pub(crate) fn new(blocked: &BlockedRecords, record: &ConsumedRecord) -> Self {
        Self { blocked: Arc::clone(blocked), key: (record.partition.clone(), record.offset) }
    }

    pub(crate) fn update(&self, reason: &str) {
        let error = ClientError::Unprocessed {
            partition: self.key.0.clone(),
            offset: self.key.1,
            reason: reason.into(),
        };
        locks::lock(&self.blocked).insert(self.key.clone(), error);
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        locks::lock(&self.blocked).remove(&self.key);
    }
}

/// A running delivery from [`Client::deliver`], a [`TypedConsumer`](crate::TypedConsumer) or a worker pool. Dropping
/// it stops it in the background.
///
/// An actor keeps it in its state, so that the delivery stops with the actor. After a restart, delivery resumes
/// from the last committed offset (at-least-once).
#[derive(Debug)]
#[must_use = "dropping a subscription stops it; keep it, and call `stop` or `failed`"]
pub struct Subscription {
    stop: oneshot::Sender<Duration>,
    task: JoinHandle<()>,
    failure: watch::Receiver<Option<ClientError>>,
    blocked: BlockedRecords,
    clock: SharedClock,
    group: String,
}

impl Subscription {
    pub(crate) fn spawn(
        client: &Client,
        config: &GroupConfig,
        blocked: BlockedRecords,
        run: impl FnOnce(StopSignal) -> BoxFuture<'static, Result<(), ClientError>>,
    ) -> Self {
        Self::spawn_for(client, &config.group_id, config.rebalance_timeout / 2, blocked, run)
    }

    /// `after_drop` is the drain timeout of a subscription that is dropped.
    pub(crate) fn spawn_for(
        client: &Client,
        group_id: &str,
        after_drop: Duration,
        blocked: BlockedRecords,
        run: impl FnOnce(StopSignal) -> BoxFuture<'static, Result<(), ClientError>>,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        let (failed, failure) = watch::channel(None);
        let group = group_id.to_owned();
        let registration = Registration::current();
        let running = run(match &registration {
            Some(registration) => registration.stop_signal(stopped, after_drop),
            None => Box::pin(async move { stopped.await.unwrap_or(after_drop) }),
        });
        let task = odeon_kernel::spawn(async move {
            let _registration = registration;
            let error = match catch_panic(running).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(panic) => ClientError::SubscriptionFailed(panic.into()),
            };
            tracing::error!(%error, group, "the subscription ended; it delivers no more records");
            failed.send_replace(Some(error));
        });
        Self {
            stop,
            task,
            failure,
            blocked,
            clock: Arc::clone(client.clock()),
            group: group_id.to_owned(),
        }
    }

    /// Waits until the subscription ends by itself, and returns why: an actor did not acknowledge a batch, the
    /// configuration is invalid, another consumer took the group instance id, a typed consumer or a pool is not
    /// authorized, or a pool meets a corrupt batch or a cluster without share groups.
    /// Other errors are logged and retried.
    ///
    /// Cancel safe.
    pub async fn failed(&self) -> ClientError {
        let mut failure = self.failure.clone();
        let _ = failure.wait_for(Option::is_some).await;
        failure.borrow().clone().unwrap_or(ClientError::Closed)
    }

    /// Returns a [`ClientError::Unprocessed`] for each record that a typed consumer or a pool can neither handle nor
    /// write to a dead letter topic, and keeps retrying. Use it in a health check.
    pub fn blocked_records(&self) -> Vec<ClientError> {
        locks::lock(&self.blocked).values().cloned().collect()
    }

    /// Stops reading, waits up to 10 s for the records that are being processed, commits and leaves the group.
    /// Returns within 15 s, even if the actor or the cluster does not respond. Records that were not committed are
    /// delivered again.
    ///
    /// Cancel safe: the shutdown continues in the background.
    pub async fn stop(self) {
        self.stop_with_timeout(DRAIN_TIMEOUT).await;
    }

    /// Like [`stop`](Self::stop), but waits up to `drain_timeout` for records, and returns at most 5 s after that.
    pub async fn stop_with_timeout(mut self, drain_timeout: Duration) {
        let _ = self.stop.send(drain_timeout);
        let limit = drain_timeout.saturating_add(CLOSE_TIMEOUT);
        if clock::timeout(&*self.clock, limit, &mut self.task).await.is_err() {
            self.task.abort();
            tracing::warn!(
                group = self.group,
                "the subscription did not stop in time and was aborted"
            );
        }
    }
}

/// Whether an error of the consumer ends a subscription.
pub(crate) fn is_fatal(error: &ClientError) -> bool {
    matches!(error, ClientError::InvalidConfig(_))
        || error.code() == Some(ErrorCode::FencedInstanceId)
}
