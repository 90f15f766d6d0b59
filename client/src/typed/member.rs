//! The task of a typed consumer: it polls, fills the partitions' queues and commits.
//!
//! Every record before the consumer's position is finished or in a queue, at every await. A partition with a queue is
//! marked as in use, so that the consumer gives it up only after it was drained and committed.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::supervisor::{RootSupervisor, SupervisorOptions};
use odeon_kernel::{Supervisor, clock};
use odeon_model::{ErrorCode, Offset, TopicPartition};
use tokio::sync::Notify;

use super::TypedConsumer;
use super::dead_letters::DeadLetters;
use super::handler::{Handler, HandlerFn};
use super::partition::Partition;
use crate::retry::Deadline;
use crate::subscription::{DRAIN_TIMEOUT, StopSignal, is_fatal};
use crate::{Client, ClientError, ConsumedRecord, Consumer, Start, Subscription};

/// The longest wait before the commit interval and the membership are checked again.
const TICK: Duration = Duration::from_millis(100);

pub(super) fn start(
    config: TypedConsumer,
    function: HandlerFn,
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
            handler: Arc::new(Handler {
                config,
                function,
                dead_letters,
                blocked: Arc::default(),
            }),
            supervisor,
            partitions: BTreeMap::new(),
            actors_started: 0,
            progress: Arc::default(),
        };
        member.consumer.subscribe_managed(&group);
        let blocked = Arc::clone(&member.handler.blocked);
        Ok(Subscription::spawn(&client, &group, blocked, |stop| {
            Box::pin(member.run(stop))
        }))
    })
}

fn is_denied(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed)
    )
}

struct Member {
    client: Client,
    consumer: Consumer,
    handler: Arc<Handler>,
    supervisor: RootSupervisor,
    partitions: BTreeMap<TopicPartition, Partition>,
    actors_started: u64,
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
        self.release(self.consumer.assignment(), &deadline).await;
        let offsets = self.offsets();
        Box::pin(self.consumer.close_by(offsets, &deadline)).await;
        self.supervisor.shutdown().await;
        result
    }

    /// Runs until an error is fatal. Cancel safe.
    async fn work(&mut self) -> Result<(), ClientError> {
        let (clock, group) = (
            Arc::clone(self.client.clock()),
            self.handler.config.group.clone(),
        );
        let interval = group.auto_commit_interval.unwrap_or_default();
        let mut next_commit = Deadline::after(&clock, interval);
        loop {
            let revoked: Vec<_> = self
                .partitions
                .keys()
                .filter(|one| self.consumer.is_revoked(one))
                .cloned()
                .collect();
            if !revoked.is_empty() || next_commit.is_over() {
                self.release(
                    revoked,
                    &Deadline::after(&clock, group.rebalance_timeout / 2),
                )
                .await;
                self.commit().await;
                next_commit = Deadline::after(&clock, interval);
            }
            for (name, partition) in &self.partitions {
                match partition.queue().is_full() {
                    true => self.consumer.pause([name]),
                    false => self.consumer.resume([name]),
                }
            }
            let polled = tokio::select! {
                biased;
                () = self.progress.notified() => Ok(Vec::new()),
                polled = self.consumer.poll(TICK) => polled,
            };
            self.discard_recreated();
            match polled {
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

    fn enqueue(&mut self, records: Vec<ConsumedRecord>) -> Result<(), ClientError> {
        let Some(ConsumedRecord {
            partition: name,
            offset,
            ..
        }) = records.first()
        else {
            return Ok(());
        };
        let partition = match self.partitions.entry(name.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                self.actors_started += 1;
                self.consumer.set_in_use(name, true);
                let started = Partition::start(
                    self.supervisor.handle(),
                    format!("{name}#{}", self.actors_started),
                    self.consumer.topic_id(name),
                    Arc::clone(&self.handler),
                    Arc::clone(&self.progress),
                );
                entry.insert(started.inspect_err(|_| self.consumer.seek(name, Start::At(*offset)))?)
            }
        };
        partition.push(records);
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
            self.consumer.resume([name]);
        }
    }

    /// Drains partitions, stops their actors, and rewinds the consumer to their first unfinished records. Does not
    /// wait if the membership is lost, because other members then handle the same records.
    async fn release(&mut self, mut names: Vec<TopicPartition>, deadline: &Deadline) {
        names.retain(|name| self.partitions.contains_key(name));
        for name in &names {
            self.partitions[name].queue().drain();
        }
        while let Some(partition) = names
            .iter()
            .find(|name| !self.partitions[*name].queue().is_drained())
        {
            if deadline.is_over() || !self.consumer.is_member() {
                let group = self.consumer.group_id();
                tracing::warn!(%partition, group, "cancelled running handlers; their records will be handled again");
                break;
            }
            self.consumer.attend();
            let wait = deadline.left().min(TICK);
            let _ = clock::timeout(&**self.client.clock(), wait, self.progress.notified()).await;
        }
        for name in &names {
            if let Some(offset) = self.unfinished_offset(name) {
                self.consumer.seek(name, Start::At(offset));
            }
            self.remove(name);
        }
    }

    /// Where a partition with unfinished records must resume. After a truncation, the position may be before them.
    fn unfinished_offset(&self, name: &TopicPartition) -> Option<Offset> {
        let queued = self.partitions.get(name)?.queue().unfinished_offset()?;
        Some(
            self.consumer
                .position(name)
                .map_or(queued, |next| next.min(queued)),
        )
    }

    fn offsets(&self) -> Vec<(TopicPartition, Offset)> {
        let mut offsets = Vec::from_iter(self.consumer.positions());
        for (name, offset) in &mut offsets {
            *offset = self.unfinished_offset(name).unwrap_or(*offset);
        }
        offsets
    }

    async fn commit(&mut self) {
        if self.consumer.is_member()
            && let Err(error) = self.consumer.commit_at(self.offsets()).await
        {
            let group = self.consumer.group_id();
            tracing::warn!(%error, group, "offset commit failed; records may be handled again");
        }
    }
}
