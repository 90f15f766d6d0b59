//! Transactions: records in many partitions and a group's offsets, which become visible atomically.
//!
//! ```text
//!            begin            commit, abort
//! Over ------------> Open -------------------> Ending ---> Over
//!   ^                                            | aborted, version 1
//!   `-------------------- Renewing <-------------'
//! ```
//!
//! The next `begin` repeats a step that failed or was cancelled, and so gives the previous transaction its intended
//! outcome. After any error, even one that the caller ignores, a transaction can only be aborted.
//!
//! Source: KIP-98, KIP-360, KIP-447, KIP-890;
//! `org.apache.kafka.clients.producer.internals.TransactionManager`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_model::{ErrorCode, Offset, TopicPartition};

use super::batch::{Identity, TransactionVersion};
use super::{Deliveries, Delivery, Producer, ProducerConfig, Record, RecordMetadata, RecordRef};
use crate::committed::{CommittedOffset, Offsets};
use crate::coordinator::{Coordinated, Coordinator};
use crate::{Client, ClientError, GroupMetadata};

mod ongoing;
mod requests;

pub(super) use ongoing::Ongoing;

/// Configuration of a [`TransactionalProducer`].
#[derive(Debug, Clone)]
pub struct TransactionalConfig {
    /// The transactional id (`transactional.id`). Starting a producer fences all earlier producers with the same
    /// id. Required.
    pub transactional_id: String,
    /// The maximum duration of a transaction (`transaction.timeout.ms`). After it, the coordinator aborts the
    /// transaction and fences the producer. Default: 60 s.
    pub timeout: Duration,
    /// The producer's configuration, which must use idempotence and [`Acks::All`](crate::Acks::All).
    /// Default: that of [`ProducerConfig`].
    pub producer: ProducerConfig,
}

impl TransactionalConfig {
    /// Returns the default configuration for a transactional id.
    pub fn new(transactional_id: impl Into<String>) -> Self {
        Self {
            transactional_id: transactional_id.into(),
            timeout: Duration::from_secs(60),
            producer: ProducerConfig::default(),
        }
    }
}

/// The state of the last transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It has ended, or there was none.
    Over,
    Open,
    /// Its commit or abort was requested.
    Ending {
        commit: bool,
    },
    /// It is aborted, and may have left gaps in the sequence numbers: the next one needs another epoch.
    Renewing,
}

/// Writes records in transactions, one transaction at a time. See [`Client::transactional_producer`].
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::{Record, TransactionalConfig};
///
/// let config = TransactionalConfig::new("clerk-1");
/// let mut producer = client.transactional_producer(config).await?;
/// let transfer = producer.begin().await?;
/// transfer.enqueue(Record::to("accounts").key("ann").value("-5")).await?;
/// transfer.enqueue(Record::to("accounts").key("bob").value("+5")).await?;
/// transfer.commit().await?;
/// producer.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// After any error, call [`begin`](Self::begin) to find out whether the producer can continue. It aborts the
/// open transaction, or fails with [`ClientError::ProducerFenced`].
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
    coordinator: Coordinator,
    timeout: Duration,
    identity: Identity,
    stage: Stage,
    /// Why the last commit became an abort. It is kept until it is returned to the caller.
    aborted: Option<ClientError>,
    /// Why there is no further transaction.
    fenced: Option<ClientError>,
}

impl TransactionalProducer {
    pub(crate) async fn take_over(
        client: Client,
        config: TransactionalConfig,
    ) -> Result<Self, ClientError> {
        if !config.producer.is_idempotent() {
            let message = "transactions require idempotence and acks=all".to_owned();
            return Err(ClientError::InvalidConfig(message));
        }
        let (kind, id) = (Coordinated::TransactionalId, &config.transactional_id);
        let mut coordinator = Coordinator::of(kind, client.clone(), id);
        let id = Arc::clone(&coordinator.key);
        let producer = Producer::start(client, config.producer, Some(id))?;
        Ok(Self {
            producer,
            identity: requests::init(&mut coordinator, config.timeout, None).await?,
            coordinator,
            timeout: config.timeout,
            stage: Stage::Over,
            aborted: None,
            fenced: None,
        })
    }

    /// Begins a transaction. An unfinished previous transaction is completed first: it is committed if its
    /// [`commit`](Transaction::commit) was in progress, and aborted otherwise.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// - [`ClientError::ProducerFenced`]: the producer can no longer be used.
    /// - [`ClientError::TransactionAborted`]: the pending commit of the previous transaction failed.
    /// - Any other error: the outcome of the previous transaction is still unknown, and `begin` can be retried.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, ClientError> {
        self.settle().await?;
        self.producer.shared.lock().transaction = Some(Ongoing::new(self.identity));
        self.stage = Stage::Open;
        Ok(Transaction { owner: self })
    }

    /// Completes the previous transaction, as [`begin`](Self::begin) does, and closes the producer. If the
    /// producer or this future is dropped instead, the coordinator ends the transaction when it times out.
    ///
    /// # Errors
    /// As `begin`. The producer is closed anyway.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let settled = self.settle().await;
        self.producer.close().await;
        settled
    }

    async fn settle(&mut self) -> Result<(), ClientError> {
        if let Some(error) = &self.fenced {
            return Err(error.clone());
        }
        let settled = self.complete().await;
        if let Err(error @ ClientError::ProducerFenced(_)) = &settled {
            self.fenced = Some(error.clone());
        }
        settled
    }

    /// Drives the last transaction from its current state to its end.
    async fn complete(&mut self) -> Result<(), ClientError> {
        loop {
            match self.stage {
                Stage::Over => return self.aborted.take().map_or(Ok(()), Err),
                Stage::Open => {
                    self.fail(&ClientError::TransactionAborted { cause: None });
                    // After the flush, each batch in flight has arrived or never will.
                    self.producer.flush().await;
                    self.stage = Stage::Ending { commit: false };
                }
                Stage::Ending { commit } => match self.end(commit).await {
                    Err(error @ ClientError::TransactionAborted { .. }) => {
                        self.stage = Stage::Ending { commit: false };
                        self.aborted = Some(error);
                    }
                    ended => ended?,
                },
                Stage::Renewing => {
                    let last = Some(self.identity);
                    let renewed = requests::init(&mut self.coordinator, self.timeout, last).await;
                    self.identify(renewed?);
                    self.stage = Stage::Over;
                }
            }
        }
    }

    /// Ends the transaction at the coordinator, if it may have begun there. Otherwise EndTxn must not be sent: a
    /// coordinator that is still ending the previous transaction would report the producer as fenced.
    async fn end(&mut self, commit: bool) -> Result<(), ClientError> {
        let is_begun = self.ongoing(|transaction| transaction.is_begun);
        let keeps_epoch = self.identity.transactions == Some(TransactionVersion::Classic);
        let mut is_forgotten = false;
        if is_begun {
            match requests::end(&mut self.coordinator, self.identity, commit).await {
                Ok(next) => self.identify(next),
                // The transactional id expired, after a week without a transaction. Its latest producer gets it back.
                Err(error)
                    if !commit && error.code() == Some(ErrorCode::InvalidProducerIdMapping) =>
                {
                    is_forgotten = true;
                }
                Err(error) => return Err(error),
            }
        } else if !keeps_epoch {
            // The epoch is as new as before, whatever was sent and refused in it.
            self.producer.shared.lock().restart_sequences();
        }
        self.producer.shared.lock().transaction = None;
        self.stage = match is_forgotten || is_begun && !commit && keeps_epoch {
            true => Stage::Renewing,
            false => Stage::Over,
        };
        Ok(())
    }

    fn identify(&mut self, identity: Identity) {
        if self.identity != identity {
            self.producer.shared.lock().restart_sequences();
            self.identity = identity;
        }
    }

    /// Reads or changes the open transaction.
    fn ongoing<T>(&self, look: impl FnOnce(&mut Ongoing) -> T) -> T {
        let mut accumulator = self.producer.shared.lock();
        let transaction = accumulator.transaction.as_mut();
        look(transaction.expect("it is there from its begin to its end"))
    }

    fn fail(&self, error: &ClientError) {
        self.ongoing(|transaction| transaction.fail(error));
    }

    /// Does something without which the transaction must not be committed: whether it fails, or is
    /// dropped half-way and may be done or not.
    async fn fail_unless_completed<T>(
        &self,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let guard = FailOnDrop(self);
        match work.await {
            Ok(done) => {
                std::mem::forget(guard);
                Ok(done)
            }
            Err(error) => {
                self.fail(&error);
                Err(error.aborts())
            }
        }
    }

    async fn enqueue(&self, mut record: Record) -> Result<Delivery, ClientError> {
        crate::trace::propagate(&mut record);
        let index = self.producer.place(&record).await?;
        let partition = TopicPartition::new(Arc::clone(&record.topic), index);
        self.add_partition(partition).await?;
        self.producer.append(index, &record).await
    }

    /// Registers a partition with the coordinator, unless the brokers do that themselves.
    async fn add_partition(&self, partition: TopicPartition) -> Result<(), ClientError> {
        if self.ongoing(|transaction| transaction.must_add(&partition)) {
            self.ongoing(|transaction| transaction.is_begun = true);
            let mut coordinator = self.coordinator.clone();
            requests::add_partition(&mut coordinator, self.identity, &partition).await?;
            self.ongoing(|transaction| transaction.added.insert(partition));
        }
        Ok(())
    }

    async fn send_offsets(
        &self,
        group: &GroupMetadata,
        offsets: Offsets,
    ) -> Result<(), ClientError> {
        self.ongoing(|transaction| transaction.is_begun = true);
        let mut coordinator = self.coordinator.clone();
        if self.identity.transactions == Some(TransactionVersion::Classic) {
            requests::add_group(&mut coordinator, self.identity, group).await?;
        }
        requests::commit_offsets(&coordinator.key, self.identity, group, &offsets).await
    }
}

/// Fails the transaction when it is dropped, because a cancelled call has an unknown outcome.
struct FailOnDrop<'a>(&'a TransactionalProducer);

impl Drop for FailOnDrop<'_> {
    fn drop(&mut self) {
        self.0.fail(&ClientError::TransactionAborted { cause: None });
    }
}

/// An open transaction. `read_committed` consumers see its records only after it is committed.
///
/// After an error or a cancelled call, the transaction can only be aborted. A dropped transaction is aborted
/// when its producer begins the next one.
///
/// For exactly-once processing, commit the consumed offsets in the same transaction as the output. After an
/// error or a cancelled call, begin the next transaction, seek to the committed offsets, and poll, in that
/// order. `examples/transactional_copy.rs` is a complete program:
///
/// ```
/// # use std::time::Duration;
/// # use odeon_client::{Client, ClientError, GroupConfig, Record, TransactionalConfig};
/// # #[tokio::main]
/// # async fn main() -> Result<(), ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = Client::connect(broker.bootstrap()).await?;
/// # client.topic("orders", true).await?;
/// # let mut producer = client.transactional_producer(TransactionalConfig::new("copier-1")).await?;
/// # let has_failed = false;
/// let mut consumer = client.consumer(Default::default());
/// consumer.subscribe(GroupConfig {
///     auto_commit_interval: None, // the transactions commit the offsets
///     ..GroupConfig::new("copiers", vec!["orders".to_owned()])
/// });
/// // In a loop:
/// let transaction = producer.begin().await?; // also completes the previous transaction
/// if has_failed {
///     consumer.seek_to_committed().await?;
/// }
/// for record in consumer.poll(Duration::from_secs(1)).await? {
///     transaction.enqueue(Record::to("copy").value(record.value.unwrap_or_default())).await?;
/// }
/// transaction.send_offsets(&consumer.group_metadata()?, consumer.positions()).await?;
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction<'a> {
    owner: &'a mut TransactionalProducer,
}

impl Transaction<'_> {
    /// Sends a record in this transaction and waits for its acknowledgement.
    ///
    /// # Errors
    /// [`ClientError::TransactionAborted`] with the reason, or [`ClientError::ProducerFenced`].
    pub async fn send(&self, record: Record) -> Result<RecordMetadata, ClientError> {
        let mut delivery = self.enqueue(record).await?;
        delivery.wait().await.map_err(ClientError::aborts)
    }

    /// Enqueues a record, like [`Producer::enqueue`]. [`commit`](Self::commit) waits for its acknowledgement.
    ///
    /// # Errors
    /// As [`Transaction::send`].
    pub async fn enqueue(&self, record: Record) -> Result<Delivery, ClientError> {
        self.owner.fail_unless_completed(self.owner.enqueue(record)).await
    }

    /// Commits consumer offsets as part of this transaction. Each is the offset of the next record to read. The
    /// consumer must not commit automatically: see
    /// [`Consumer::group_metadata`](crate::Consumer::group_metadata).
    ///
    /// # Errors
    /// As [`Transaction::send`], and also if the consumer has lost its partitions.
    pub async fn send_offsets(
        &self,
        group: &GroupMetadata,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Result<(), ClientError> {
        let offsets = offsets.into_iter();
        let offsets: Offsets =
            offsets.map(|(partition, offset)| (partition, CommittedOffset::at(offset))).collect();
        if offsets.is_empty() {
            return Ok(());
        }
        self.owner.fail_unless_completed(self.owner.send_offsets(group, offsets)).await
    }

    /// Waits until all records are acknowledged, then commits. If a record failed, the transaction is aborted.
    ///
    /// Not cancel safe: after a cancellation or a timeout, the transaction may already be committed. The
    /// producer's next `begin` completes it.
    ///
    /// # Errors
    /// - [`ClientError::TransactionAborted`]: nothing was committed.
    /// - [`ClientError::ProducerFenced`]: nothing was committed, unless the producer was fenced after the
    ///   commit.
    /// - Any other error, such as a timeout or `UNKNOWN_SERVER_ERROR`: the outcome is unknown. Do not repeat the
    ///   work: the producer's next `begin` repeats the commit and reports its outcome.
    pub async fn commit(self) -> Result<(), ClientError> {
        let owner = self.owner;
        owner.producer.flush().await;
        let refusal = owner.ongoing(|transaction| transaction.refusal());
        if refusal.is_none() {
            owner.stage = Stage::Ending { commit: true };
        }
        let settled = owner.settle().await;
        match refusal {
            None => settled,
            // If the abort is incomplete, the next `begin` completes it.
            Some(refusal) => Err(owner.fenced.clone().unwrap_or(refusal)),
        }
    }

    /// Aborts the transaction. `read_committed` consumers see none of its records.
    ///
    /// Cancel safe: the producer's next `begin` completes the abort.
    ///
    /// # Errors
    /// [`ClientError::ProducerFenced`], or the coordinator does not respond in time.
    pub async fn abort(self) -> Result<(), ClientError> {
        self.owner.settle().await
    }

    /// Enqueues records for one partition, like [`Producer::enqueue_all`].
    ///
    /// # Errors
    /// As [`Transaction::send`].
    pub async fn enqueue_all<'a>(
        &self,
        partition: &TopicPartition,
        records: impl IntoIterator<Item = RecordRef<'a>>,
    ) -> Result<Deliveries, ClientError> {
        let (owner, mut records) = (&*self.owner, records.into_iter().peekable());
        let enqueue = async {
            owner.producer.check_exists(partition).await?;
            owner.add_partition(partition.clone()).await?;
            owner.producer.append_all(partition, &mut records).await
        };
        owner.fail_unless_completed(enqueue).await
    }

    /// As [`send_offsets`](Self::send_offsets), with a leader epoch and metadata for each offset.
    ///
    /// # Errors
    /// As `send_offsets`.
    pub async fn send_offsets_with_metadata(
        &self,
        group: &GroupMetadata,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        self.owner.fail_unless_completed(self.owner.send_offsets(group, offsets)).await
    }
}

#[cfg(test)]
mod tests;
