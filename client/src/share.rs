//! The share consumer (KIP-932), which reads topics as a queue.
//!
//! ```text
//! poll, acknowledge --> State <-- membership: heartbeats and partition leaders
//!                         ^
//!                         `------ requests: one share session for each broker
//! ```
//!
//! Only the application accepts or rejects a record. Every acknowledgement is confirmed by a broker or fails a commit.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::{TaskGuard, clock, locks};
use odeon_model::{NodeId, Offset, PartitionId, TopicId, TopicPartition, Uuid};
use tokio::sync::Notify;

use crate::coordinator::Coordinator;
use crate::retry::Deadline;
use crate::{Client, ClientError, ConsumedRecord};

mod config;
mod decode;
mod membership;
mod requests;
mod session;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use config::MAX_RECORDS;
pub use config::QueueConfig;
use state::State;

/// How often timers are checked, and how often a waiting application repeats its demand for records.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// A partition as the protocol names it.
pub(crate) type PartitionKey = (TopicId, PartitionId);

/// The result of processing a record of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The record was processed, and is not delivered again.
    Accept = 1,
    /// The record is delivered again, unless it has reached the group's `share.delivery.count.limit`. A pool keeps
    /// retrying it beyond that limit if the group has no dead letter topic.
    Release = 2,
    /// The record cannot be processed. It goes to the group's dead letter topic, if there is one.
    Reject = 3,
}

/// A record that is locked for one member of a share group.
#[derive(Debug, Clone)]
pub struct AcquiredRecord {
    /// The record.
    pub record: ConsumedRecord,
    /// The number of this delivery, from 1. A pool also counts its own retries. A number can repeat after a broker
    /// failure, and in another member.
    pub delivery_count: u16,
    pub(crate) lock: LockId,
}

/// Identifies one delivery of a record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockId {
    node: NodeId,
    partition: PartitionKey,
    offset: Offset,
    /// The number of the request that acquired the record.
    request: u64,
}

impl LockId {
    /// Identifies the record in all its deliveries.
    pub(crate) fn key(&self) -> (PartitionKey, Offset) {
        (self.partition, self.offset)
    }

    #[cfg(test)]
    pub(crate) fn of_offset(offset: Offset) -> Self {
        Self { node: 0, partition: (TopicId::ZERO, 0), offset, request: 0 }
    }
}

/// What the application and the background task share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) config: QueueConfig,
    member_id: String,
    state: Mutex<State>,
    /// Notified when there may be a request to send.
    send: Notify,
    /// Notified when the partitions' leaders must be looked up.
    reroute: Notify,
    /// Notified when there may be records, confirmations or an error for the application.
    pub(crate) progress: Notify,
}

impl Shared {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        locks::lock(&self.state)
    }

    pub(crate) fn now(&self) -> Duration {
        self.client.clock().monotonic()
    }

    /// Requests that `records` records be ready. The demand lapses unless it is repeated every [`TICK`].
    pub(crate) fn demand(&self, records: usize) {
        self.state().demand(records, self.now());
        self.send.notify_one();
    }

    pub(crate) fn acknowledge(&self, lock: LockId, outcome: Outcome) {
        self.state().acknowledge(lock, outcome);
        self.send.notify_one();
    }

    /// Returns when each of these partitions was fetched once, so that the group has its start offset.
    pub(crate) async fn start(&self, partitions: BTreeSet<PartitionKey>) {
        self.state().start(partitions);
        self.reroute.notify_one();
        while !self.state().is_started() {
            self.client.clock().sleep(TICK / 10).await;
        }
        self.reroute.notify_one();
    }

    /// Waits for a notification, for at most `limit`.
    pub(crate) async fn wait(&self, notify: &Notify, limit: Duration) {
        let _ = clock::timeout(&**self.client.clock(), limit, notify.notified()).await;
    }
}

/// A member of a share group. Members read the same partitions concurrently, and acknowledge single records. It
/// requires Odeon, or Kafka 4.2 or later. [`Client::worker_pool`] runs this loop for you:
///
/// ```no_run
/// # async fn example(client: odeon_client::Client) -> Result<(), odeon_client::ClientError> {
/// use std::time::Duration;
/// use odeon_client::{Outcome, QueueConfig};
///
/// let mut consumer = client.share_consumer(QueueConfig::new("mailers", ["emails"]))?;
/// loop {
///     for email in consumer.poll(Duration::from_secs(1)).await? {
///         println!("{:?}", email.record.value);
///         consumer.acknowledge(&email, Outcome::Accept);
///     }
///     consumer.commit().await?;
/// }
/// # }
/// ```
///
/// A consumer that is dropped without [`close`](Self::close) releases its records, but keeps its partitions until its
/// group session times out.
#[derive(Debug)]
pub struct ShareConsumer {
    pub(crate) shared: Arc<Shared>,
    coordinator: Coordinator,
    task: TaskGuard<()>,
}

impl Client {
    /// Starts a share consumer, which joins its group in the background.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`].
    pub fn share_consumer(&self, config: QueueConfig) -> Result<ShareConsumer, ClientError> {
        config.check()?;
        let coordinator = Coordinator::new(self.clone(), &config.group_id);
        let shared = Arc::new(Shared {
            client: self.clone(),
            member_id: Uuid::from_random(self.rng().bytes16()).to_string(),
            state: Mutex::new(State::new(config.clone(), self.clock().monotonic())),
            config,
            send: Notify::new(),
            reroute: Notify::new(),
            progress: Notify::new(),
        });
        Ok(ShareConsumer {
            shared: Arc::clone(&shared),
            coordinator: coordinator.clone(),
            task: TaskGuard::spawn(async move {
                tokio::select! {
                    biased;
                    () = Box::pin(membership::send_heartbeats(&shared, coordinator)) => {}
                    () = Box::pin(membership::find_leaders(&shared)) => {}
                    () = Box::pin(requests::run(&shared)) => {}
                }
            }),
        })
    }
}

impl ShareConsumer {
    /// Returns up to [`max_records`](QueueConfig::max_records) records, or none if none arrive within `max_wait`.
    /// Their locks are renewed until you acknowledge them, for up to
    /// [`max_processing_time`](QueueConfig::max_processing_time). Transient failures are logged and retried.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// Access is denied, the cluster has no share groups, the group is full or of another type, or a batch is corrupt.
    /// The consumer remains usable.
    pub async fn poll(&mut self, max_wait: Duration) -> Result<Vec<AcquiredRecord>, ClientError> {
        self.poll_up_to(usize::MAX, max_wait).await
    }

    /// Like [`poll`](Self::poll), for at most `limit` records.
    ///
    /// # Errors
    /// As `poll`.
    pub async fn poll_up_to(
        &mut self,
        limit: usize,
        max_wait: Duration,
    ) -> Result<Vec<AcquiredRecord>, ClientError> {
        let shared = &self.shared;
        let limit = limit.min(shared.config.max_records);
        let deadline = Deadline::after(shared.client.clock(), max_wait);
        loop {
            self.check()?;
            let records = shared.state().take(limit, shared.now());
            shared.demand(if records.is_empty() { limit } else { 0 });
            if !records.is_empty() || deadline.is_over() {
                return Ok(records);
            }
            shared.wait(&shared.progress, deadline.left().min(TICK)).await;
        }
    }

    /// Sends a record's outcome in the background. [`commit`](Self::commit) reports whether it took effect.
    pub fn acknowledge(&self, record: &AcquiredRecord, outcome: Outcome) {
        self.shared.acknowledge(record.lock, outcome);
    }

    /// Waits until the brokers have stored all acknowledgements since the previous commit.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// At least one is not confirmed, so its record may be delivered again: its lock expired, its broker failed, or
    /// the record was acknowledged twice. It cannot be retried. The consumer remains usable.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        while !self.shared.state().is_committed() {
            if self.task.is_finished() {
                return Err(ClientError::Closed);
            }
            self.shared.wait(&self.shared.progress, TICK).await;
        }
        self.shared.state().unconfirmed.take().map_or(Ok(()), Err)
    }

    /// Commits, releases the records that were not acknowledged, and leaves the group.
    ///
    /// # Errors
    /// As [`commit`](Self::commit).
    pub async fn close(mut self) -> Result<(), ClientError> {
        self.shared.state().is_closing = true;
        self.shared.send.notify_one();
        let committed = self.commit().await;
        self.task.abort().await;
        Box::pin(membership::leave(&self.shared, &mut self.coordinator)).await;
        committed
    }

    /// Returns the partitions that are currently assigned. Other members may have them too.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared.state().named_assignment.clone()
    }

    /// Returns the last error if the group's coordinator has been unavailable for the client's `api_timeout`.
    pub fn coordinator_error(&self) -> Option<ClientError> {
        self.coordinator.failing_for(self.shared.client.config().api_timeout)
    }

    /// Takes the background task's error, if it has one.
    pub(crate) fn check(&self) -> Result<(), ClientError> {
        if self.task.is_finished() {
            return Err(ClientError::Closed);
        }
        self.shared.state().error.take().map_or(Ok(()), Err)
    }
}
