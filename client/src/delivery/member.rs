//! The task of a delivery: it polls, passes batches to the recipient and commits the acknowledged ones.
//!
//! Outstanding batches are drained before a rebalance. If that times out they are late: their acknowledgements no
//! longer count, and the recipient gets no new batch until it has finished them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::clock;
use odeon_model::{ErrorCode, Offset, TopicPartition};

use super::outstanding::{Origin, Outstanding, Reply};
use super::{Batch, DeliveryConfig, Recipient};
use crate::retry::Deadline;
use crate::subscription::{DRAIN_TIMEOUT, StopSignal, is_fatal};
use crate::{Client, ClientError, ConsumedRecord, Consumer, Start, Subscription};

/// The longest wait for records.
const POLL: Duration = Duration::from_secs(1);
/// How long a stop waits for a stopped actor, which may have passed its reply ports to other tasks.
const STOPPED_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A [`Recipient`] as a trait object, so that the task is compiled once.
trait DynRecipient: Send + Sync {
    fn send(&self, batch: Batch) -> BoxFuture<'static, bool>;
    fn has_stopped(&self) -> bool;
}

impl<R: Recipient> DynRecipient for R {
    fn send(&self, batch: Batch) -> BoxFuture<'static, bool> {
        Box::pin(self.deliver(batch))
    }

    fn has_stopped(&self) -> bool {
        self.is_stopped()
    }
}

pub(crate) fn start(client: Client, config: DeliveryConfig, to: impl Recipient) -> Subscription {
    Member::start(&client, &config, Box::new(to))
}

struct Member {
    client: Client,
    config: DeliveryConfig,
    consumer: Consumer,
    recipient: Box<dyn DynRecipient>,
    /// Polled records that are not delivered yet, all from one partition.
    waiting: std::vec::IntoIter<ConsumedRecord>,
    outstanding: Outstanding,
    is_late: bool,
    /// The last acknowledged batch of each partition, until it is committed.
    acknowledged: BTreeMap<TopicPartition, Origin>,
    /// The oldest batch that failed. When an actor crashes, the later ones in its mailbox fail too.
    failed: Option<Reply>,
    /// When the partitions on which earlier subscriptions failed are resumed.
    delayed: BTreeMap<TopicPartition, Deadline>,
}

impl Member {
    fn start(
        client: &Client,
        config: &DeliveryConfig,
        recipient: Box<dyn DynRecipient>,
    ) -> Subscription {
        let mut member = Self {
            client: client.clone(),
            config: config.clone(),
            consumer: client.consumer(config.consumer.clone()),
            recipient,
            waiting: Default::default(),
            outstanding: Outstanding::new(),
            is_late: false,
            acknowledged: BTreeMap::new(),
            failed: None,
            delayed: BTreeMap::new(),
        };
        member.consumer.subscribe_managed(&config.group);
        Subscription::spawn(client, &config.group, Default::default(), |stop| {
            Box::pin(member.run(stop))
        })
    }

    async fn run(mut self, stop: StopSignal) -> Result<(), ClientError> {
        let (timeout, mut result) = tokio::select! {
            biased;
            timeout = stop => (timeout, Ok(())),
            result = Box::pin(self.work()) => (DRAIN_TIMEOUT, result),
        };
        let has_failed = self.failed.is_some();
        let deadline = Deadline::after(self.client.clock(), timeout);
        let limit = match self.recipient.has_stopped() {
            true => timeout.min(STOPPED_DRAIN_TIMEOUT),
            false => timeout,
        };
        self.drain(limit).await;
        if let Some(Reply { origin, result: Err(reason), .. }) = self.failed.take() {
            let group = &self.config.group.group_id;
            self.client.failed_batches().note_failure(group, &origin.partition);
            let error = ClientError::Unprocessed {
                partition: origin.partition,
                offset: origin.offsets.start,
                reason: reason.into(),
            };
            match has_failed {
                true => result = Err(error),
                false => {
                    tracing::warn!(%error, group, "delivery stopped; the batch will be delivered again")
                }
            }
        }
        let offsets = self.offsets();
        drop(self.outstanding);
        Box::pin(self.consumer.close_by(offsets, &deadline)).await;
        result
    }

    /// Delivers until a batch fails or an error is fatal. Cancel safe.
    async fn work(&mut self) -> Result<(), ClientError> {
        while self.failed.is_none() {
            let Err(error) = self.step().await else {
                continue;
            };
            if is_fatal(&error) {
                return Err(error);
            }
            let group = self.consumer.group_id();
            tracing::warn!(%error, group, "delivery failed; restarting from the committed offsets");
            self.settle().await;
            let consumer = self.client.consumer(self.config.consumer.clone());
            let previous = std::mem::replace(&mut self.consumer, consumer);
            self.consumer.subscribe_managed(&self.config.group);
            // As a task, so that a stop does not cancel leaving the group.
            let deadline =
                Deadline::after(self.client.clock(), self.config.group.rebalance_timeout);
            let _ =
                odeon_kernel::spawn(async move { previous.close_by(Vec::new(), &deadline).await })
                    .await;
            self.client.clock().sleep(self.client.config().retry_backoff_max).await;
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<(), ClientError> {
        self.acknowledge_skipped();
        self.commit().await?;
        let must_rebalance = self.consumer.must_rebalance();
        if !must_rebalance {
            self.deliver();
        } else if !self.settle().await {
            self.consumer.seek_to_committed().await?;
        }
        if self.failed.is_some() {
            return Ok(());
        }
        // Revoking partitions needs no capacity. But a consumer that has lost its membership does not join again
        // while the recipient is late, so that other members get the partitions.
        let may_rebalance = must_rebalance && (!self.is_late || self.consumer.is_member());
        let polls = self.waiting.len() == 0 && (self.has_capacity() || may_rebalance);
        for (partition, _) in self.delayed.iter().filter(|(_, end)| end.is_over()) {
            self.consumer.resume([partition]);
        }
        let rebalances = self.consumer.rebalances();
        tokio::select! {
            biased;
            Some(reply) = self.outstanding.next() => self.note(reply),
            polled = self.consumer.poll(POLL), if polls => self.take(polled).await?,
            () = rebalances, if !polls && !must_rebalance => {}
        }
        Ok(())
    }

    fn has_capacity(&self) -> bool {
        !self.is_late && self.outstanding.count < self.config.max_unanswered.max(1)
    }

    async fn take(
        &mut self,
        polled: Result<Vec<ConsumedRecord>, ClientError>,
    ) -> Result<(), ClientError> {
        match polled {
            Ok(records) => {
                self.waiting = records.into_iter();
                self.delay_failing_partition();
            }
            // The error concerns one partition, and the others continue.
            Err(error) if self.consumer.is_member() && !self.consumer.must_rebalance() => {
                tracing::warn!(%error, group = self.consumer.group_id(), "poll failed during delivery; retrying");
                self.client.clock().sleep(self.client.config().retry_backoff).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn delay_failing_partition(&mut self) {
        let group = &self.config.group.group_id;
        if let Some(ConsumedRecord { partition, offset, .. }) = self.waiting.as_slice().first()
            && !self.delayed.get(partition).is_some_and(Deadline::is_over)
            && let Some(delay) = self.client.failed_batches().delay(group, partition)
        {
            tracing::warn!(%partition, offset, group, ?delay, "the actor keeps failing on this partition; delaying it");
            let end = Deadline::after(self.client.clock(), delay);
            self.delayed.entry(partition.clone()).or_insert(end);
            self.consumer.pause([partition]);
            self.rewind();
        }
    }

    /// Returns the undelivered records to the consumer.
    fn rewind(&mut self) {
        if let Some(first) = std::mem::take(&mut self.waiting).next() {
            self.consumer.seek(&first.partition, Start::At(first.offset));
        }
    }

    fn deliver(&mut self) {
        while self.has_capacity() {
            let records: Vec<_> =
                self.waiting.by_ref().take(self.config.max_records.max(1)).collect();
            let Some((first, last)) = records.first().zip(records.last()) else {
                break;
            };
            let partition = first.partition.clone();
            let origin = Origin {
                partition: partition.clone(),
                topic_id: self.consumer.topic_id(&partition),
                offsets: first.offset..last.offset + 1,
            };
            // A rebalance can begin between this step's check and its poll, which must not revoke the partition then.
            self.consumer.set_in_use(&partition, true);
            self.outstanding.push(origin, self.recipient.send(Batch { partition, records }));
        }
    }

    fn note(&mut self, reply: Reply) {
        if reply.result.is_err() {
            if self.failed.as_ref().is_none_or(|failed| reply.sequence < failed.sequence) {
                self.failed = Some(reply);
            }
        } else if !self.is_late {
            // Progress counts as a poll, because the next poll waits until the last one's records are delivered.
            self.consumer.reset_poll_deadline();
            let partition = reply.origin.partition.clone();
            self.client.failed_batches().note_success(&self.config.group.group_id, &partition);
            self.acknowledged.insert(partition, reply.origin);
        }
        self.is_late &= self.outstanding.count > 0;
    }

    /// Acknowledges the transaction markers and aborted records that follow acknowledged batches.
    fn acknowledge_skipped(&mut self) {
        let waiting = self.waiting.as_slice().first().map(|one| &one.partition);
        let is_processed =
            |one: &TopicPartition| waiting != Some(one) && self.outstanding.is_acknowledged(one);
        for (partition, next) in self.consumer.take_skipped(is_processed) {
            let origin = Origin {
                partition: partition.clone(),
                topic_id: self.consumer.topic_id(&partition),
                offsets: next..next,
            };
            self.acknowledged.insert(partition, origin);
        }
    }

    /// The offsets to commit, without those of topics that were recreated since.
    fn offsets(&self) -> Vec<(TopicPartition, Offset)> {
        self.acknowledged
            .values()
            .filter(|batch| batch.topic_id == self.consumer.topic_id(&batch.partition))
            .map(|batch| (batch.partition.clone(), batch.offsets.end))
            .collect()
    }

    /// Cancel safe: the acknowledgements are kept until the commit has ended.
    async fn commit(&mut self) -> Result<(), ClientError> {
        let mut result = Ok(());
        if self.consumer.is_member() && !self.acknowledged.is_empty() {
            result = self.consumer.commit_at(self.offsets()).await;
        }
        self.acknowledged.clear();
        match result {
            // A restart would lose the position by which the consumer recognizes a recreated topic.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                tracing::warn!(%error, group = self.consumer.group_id(), "cannot commit offsets of a deleted topic");
                Ok(())
            }
            result => result,
        }
    }

    /// Waits for the outstanding batches, unless they are already late. Returns `false` if they become late.
    async fn drain(&mut self, limit: Duration) -> bool {
        let clock = self.client.clock().clone();
        let all = async {
            while !self.is_late
                && let Some(reply) = self.outstanding.next().await
            {
                self.note(reply);
            }
        };
        let in_time = clock::timeout(&*clock, limit, all).await.is_ok();
        if !in_time {
            self.is_late = true;
            tracing::warn!(
                group = self.consumer.group_id(),
                batches = self.outstanding.count,
                "the actor did not acknowledge its batches in time; they will be delivered again"
            );
        }
        in_time
    }

    /// Drains and commits before partitions are given up. Returns `false` if batches became late.
    async fn settle(&mut self) -> bool {
        self.rewind();
        let in_time = self.drain(self.config.group.rebalance_timeout / 2).await;
        if let Err(error) = self.commit().await {
            tracing::warn!(
                %error,
                group = self.consumer.group_id(),
                "failed to commit acknowledged batches; they will be delivered again"
            );
        }
        for partition in self.consumer.assignment() {
            self.consumer.set_in_use(&partition, false);
        }
        in_time
    }
}
