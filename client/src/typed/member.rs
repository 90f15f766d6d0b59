//! The task of a typed consumer: it polls, fills the partitions' queues and commits.
//!
//! Every record before the consumer's position is finished or in a queue, at every await. A partition with a queue is
//! marked as in use, so that the consumer gives it up only after it was drained and committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::supervisor::{RootSupervisor, SupervisorOptions};
use odeon_kernel::{Supervisor, clock};
use odeon_model::{ErrorCode, Offset, TopicPartition};
use tokio::sync::Notify;

use super::TypedConsumer;
use super::budget::Budget;
use super::dead_letters::DeadLetters;
use super::finished::{Finished, MAX_METADATA_BYTES};
use super::function::Function;
use super::handler::Handler;
use super::partition::Partition;
use super::queue::Queue;
use crate::committed::Offsets;
use crate::retry::Deadline;
use crate::subscription::{DRAIN_TIMEOUT, StopSignal, is_fatal};
use crate::{Client, ClientError, CommittedOffset, ConsumedRecord, Consumer, Start, Subscription};

/// The longest wait before the commit interval and the membership are checked again.
const TICK: Duration = Duration::from_millis(100);
/// The wait after an empty poll during a drain, when polls do not wait themselves.
const DRAIN_TICK: Duration = Duration::from_millis(10);
/// How long the last commit may take after the drain timeout.
const COMMIT_GRACE: Duration = Duration::from_secs(2);

pub(super) fn start(
    config: TypedConsumer,
    function: Function,
) -> BoxFuture<'static, Result<Subscription, ClientError>> {
    Box::pin(async move {
        config.check()?;
        let (client, group) = (config.client.clone(), config.group.clone());
        let dead_letters = match &config.dead_letters {
            Some(topic) => Some(DeadLetters::open(&client, &group.group_id, topic).await?),
            None => None,
        };
        let options = SupervisorOptions::new(&*group.group_id, Arc::clone(client.clock()));
        let supervisor = Supervisor::start_root(options, Vec::new())
            .await
            .map_err(|error| ClientError::SubscriptionFailed(error.to_string().into()))?;
        let mut member = Member {
            client: client.clone(),
            consumer: client.consumer(config.consumer.clone()),
            handler: Arc::new(Handler { config, function, dead_letters, blocked: Arc::default() }),
            supervisor,
            partitions: BTreeMap::new(),
            actors_started: 0,
            max_metadata_bytes: MAX_METADATA_BYTES,
            progress: Arc::default(),
        };
        member.consumer.subscribe_managed(&group);
        let blocked = Arc::clone(&member.handler.blocked);
        Ok(Subscription::spawn(&client, &group, blocked, |stop| Box::pin(member.run(stop))))
    })
}

fn is_denied(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed)
    )
}

fn is_too_large(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::OffsetMetadataTooLarge | ErrorCode::InvalidCommitOffsetSize)
    )
}

struct Member {
    client: Client,
    consumer: Consumer,
    handler: Arc<Handler>,
    supervisor: RootSupervisor,
    partitions: BTreeMap<TopicPartition, Partition>,
    actors_started: u64,
    /// Lowered when the coordinator rejects a commit for its size.
    max_metadata_bytes: usize,
    progress: Arc<Notify>,
}

impl Member {
    async fn run(mut self, stop: StopSignal) -> Result<(), ClientError> {
        let (timeout, result) = tokio::select! {
            biased;
            timeout = stop => (timeout, Ok(())),
            result = Box::pin(self.work()) => (DRAIN_TIMEOUT, result),
        };
        let deadline = Deadline::after(self.client.clock(), timeout);
        self.discard_recreated();
        self.release_all(timeout).await;
        let committed = deadline.run(COMMIT_GRACE, "the coordinator", self.commit());
        if let Err(error) = committed.await {
            let group = self.consumer.group_id();
            tracing::warn!(%error, group, "the last offset commit failed; records may be handled again");
        }
        Box::pin(self.consumer.close_by(Vec::new(), &deadline)).await;
        self.supervisor.shutdown().await;
        result
    }

    /// Runs until an error is fatal. Cancel safe.
    async fn work(&mut self) -> Result<(), ClientError> {
        let (clock, group) = (Arc::clone(self.client.clock()), self.handler.config.group.clone());
        let interval = group.auto_commit_interval.unwrap_or_default();
        let mut next_commit = Deadline::after(&clock, interval);
        loop {
            let revoked = self.revoked();
            for (name, partition) in &mut self.partitions {
                if revoked.contains(name) && !partition.is_draining() {
                    partition.drain(clock.monotonic(), group.rebalance_timeout / 2);
                }
            }
            if self.release_drained() || next_commit.is_over() {
                if let Err(error) = self.commit().await {
                    let group = &group.group_id;
                    tracing::warn!(%error, group, "offset commit failed; records may be handled again");
                }
                next_commit = Deadline::after(&clock, interval);
            }
            self.throttle(&revoked);
            let polled = tokio::select! {
                biased;
                () = self.progress.notified() => Ok(Vec::new()),
                polled = self.consumer.poll(TICK) => polled,
            };
            self.discard_recreated();
            match polled {
                Ok(records) if records.is_empty() => {
                    if self.partitions.values().any(Partition::is_draining) {
                        self.wait(DRAIN_TICK).await;
                    }
                }
                Ok(records) => self.enqueue(records)?,
                Err(error) if is_fatal(&error) || is_denied(&error) => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, group = group.group_id, "a typed consumer failed to poll; retrying");
                    // The consumer has its own backoff for single partitions, but not for joining.
                    let backoff = match self.consumer.is_assigned() {
                        true => self.client.config().retry_backoff,
                        false => self.client.config().retry_backoff_max,
                    };
                    clock.sleep(backoff).await;
                }
            }
        }
    }

    async fn wait(&self, limit: Duration) {
        let _ = clock::timeout(&**self.client.clock(), limit, self.progress.notified()).await;
    }

    /// The assigned partitions that the group is taking away.
    fn revoked(&self) -> BTreeSet<TopicPartition> {
        if !self.consumer.must_rebalance() {
            return BTreeSet::new();
        }
        let assignment = self.consumer.assignment().into_iter();
        assignment.filter(|name| self.consumer.is_revoked(name)).collect()
    }

    fn budget(&self) -> Budget {
        Budget::new(
            self.handler.config.max_buffered_bytes,
            self.consumer.partition_count(),
            self.partitions.values().map(|one| one.queue().bytes()),
        )
    }

    /// Fetches only the partitions that have room and stay.
    fn throttle(&mut self, revoked: &BTreeSet<TopicPartition>) {
        let budget = self.budget();
        let limits = budget.fetch_limits(self.client.cluster().brokers.len());
        self.consumer.throttle(limits, |name| {
            let Some(partition) = self.partitions.get(name) else {
                return revoked.contains(name) || budget.fetch_below(0) == 0;
            };
            let mut queue = partition.queue();
            queue.fetch_below = budget.fetch_below(queue.bytes());
            queue.is_full() || partition.is_draining()
        });
    }

    /// Queues the records of a poll that fit, and rewinds the consumer to the others.
    fn enqueue(&mut self, mut records: Vec<ConsumedRecord>) -> Result<(), ClientError> {
        let (name, offset) = (records[0].partition.clone(), records[0].offset);
        if !self.partitions.contains_key(&name) {
            let mut inherited = self.inherited(&name);
            if self.consumer.high_watermark(&name) < Some(inherited.end()) {
                // The log was truncated, so other records will get these offsets.
                inherited = Finished::default();
            }
            // Without a queue, a revoked partition would not be committed again.
            if self.consumer.is_revoked(&name) {
                self.rewind(&name, offset, &inherited);
                return Ok(());
            }
            self.start_partition(&name, offset, inherited)
                .inspect_err(|_| self.consumer.seek(&name, Start::At(offset)))?;
        }
        let partition = &self.partitions[&name];
        let bytes = partition.queue().bytes();
        let sizes = records.iter().map(ConsumedRecord::memory_bytes);
        let admitted = self.budget().admit(bytes, sizes);
        if let Some(record) = records.get(admitted) {
            self.consumer.unread(&name, record.offset);
        }
        records.truncate(admitted);
        partition.queue().enter_epoch(self.consumer.polled_epoch(&name));
        partition.push(records);
        Ok(())
    }

    fn start_partition(
        &mut self,
        name: &TopicPartition,
        offset: Offset,
        inherited: Finished,
    ) -> Result<(), ClientError> {
        self.actors_started += 1;
        let partition = Partition::start(
            self.supervisor.handle(),
            format!("{name}#{}", self.actors_started),
            self.consumer.topic_id(name),
            Queue::new(self.handler.config.concurrency, offset, inherited),
            Arc::clone(&self.handler),
            Arc::clone(&self.progress),
        )?;
        self.consumer.set_in_use(name, true);
        self.partitions.insert(name.clone(), partition);
        Ok(())
    }

    /// Discards the records of topics that were deleted and created again. Must follow each poll.
    fn discard_recreated(&mut self) {
        let recreated = self.partitions.iter().filter(|(name, partition)| {
            let ids = partition.topic_id.zip(self.consumer.topic_id(name));
            ids.is_some_and(|(queued, current)| queued != current)
        });
        for name in recreated.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            if let Some(offset) = self.partitions[&name].queue().unfinished_offset() {
                let group = self.consumer.group_id();
                tracing::warn!(partition = %name, offset, group, "discarded the unhandled records of a deleted topic");
            }
            self.remove(&name);
        }
    }

    fn remove(&mut self, name: &TopicPartition) {
        if let Some(partition) = self.partitions.remove(name) {
            partition.stop(self.supervisor.handle());
            self.consumer.set_in_use(name, false);
        }
    }

    async fn release_all(&mut self, timeout: Duration) {
        for partition in self.partitions.values_mut() {
            partition.drain(self.client.clock().monotonic(), timeout);
        }
        self.release_drained();
        while !self.partitions.is_empty() {
            self.consumer.reset_poll_deadline();
            self.wait(DRAIN_TICK).await;
            self.release_drained();
        }
    }

    /// Stops the actors whose drains have ended, and rewinds the consumer to their first unfinished records. Returns
    /// whether there were any. Does not wait if the membership is lost, because others then handle the same records.
    fn release_drained(&mut self) -> bool {
        let (now, is_lost) = (self.client.clock().monotonic(), !self.consumer.is_member());
        let ended = self
            .partitions
            .iter()
            .filter(|(_, one)| one.has_drain_ended(now) || one.is_draining() && is_lost);
        let names: Vec<_> = ended.map(|(name, _)| name.clone()).collect();
        for name in &names {
            if !self.partitions[name].queue().is_drained() {
                let group = self.consumer.group_id();
                tracing::warn!(partition = %name, group, "cancelled running handlers; their records will be repeated");
            }
            if let Some((offset, finished)) = self.progress_of(name) {
                self.rewind(name, offset, &finished);
            }
            self.remove(name);
        }
        !names.is_empty()
    }

    /// Leaves the progress of a partition without a queue to the consumer, where it lasts as long as the assignment.
    fn rewind(&mut self, name: &TopicPartition, offset: Offset, finished: &Finished) {
        let commit = CommittedOffset {
            metadata: finished.encode(offset, usize::MAX / 8),
            ..CommittedOffset::at(offset)
        };
        self.consumer.resume_from(name, commit);
    }

    /// What was finished before the partition got its queue.
    fn inherited(&self, name: &TopicPartition) -> Finished {
        let commit = self.consumer.resumed_from(name);
        let finished = commit.and_then(|one| Finished::decode(&one.metadata, one.offset));
        finished.unwrap_or_default()
    }

    /// Where a partition must resume, and what is finished after that. After a truncation, the position may be before
    /// the unfinished records.
    fn progress_of(&self, name: &TopicPartition) -> Option<(Offset, Finished)> {
        let position = self.consumer.position(name);
        let Some(partition) = self.partitions.get(name) else {
            return Some((position?, self.inherited(name)));
        };
        let queue = partition.queue();
        let offset = position.into_iter().chain(queue.unfinished_offset()).min()?;
        Some((offset, position.map(|next| queue.finished(next)).unwrap_or_default()))
    }

    fn offsets(&self) -> Offsets {
        let names = self.consumer.positions().into_keys();
        let offsets = names.filter_map(|name| {
            let (offset, finished) = self.progress_of(&name)?;
            let commit = CommittedOffset {
                metadata: finished.encode(offset, self.max_metadata_bytes),
                ..CommittedOffset::at(offset)
            };
            Some((name, commit))
        });
        offsets.collect()
    }

    /// Commits, with less metadata if the coordinator requires that.
    async fn commit(&mut self) -> Result<(), ClientError> {
        while self.consumer.is_member() {
            let offsets = self.offsets();
            let longest = offsets.values().map(|one| one.metadata.len()).max();
            match self.consumer.commit_with_metadata(&offsets).await {
                Err(error) if is_too_large(&error) && longest > Some(0) => {
                    self.max_metadata_bytes = longest.unwrap_or(0) / 2;
                    tracing::warn!(
                        %error,
                        group = self.consumer.group_id(),
                        max_bytes = self.max_metadata_bytes,
                        "shortened the metadata of offset commits; the next consumer may repeat finished records"
                    );
                }
                result => return result,
            }
        }
        Ok(())
    }
}
