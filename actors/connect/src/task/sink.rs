//! The Kafka side of a sink task: it consumes as a static group member, and commits only what the sink has flushed.
//!
//! A task's successor joins with the same instance id, after which the broker rejects the old task's commits.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::{
    Client, ClientError, ConsumedRecord, Consumer, Delivery, GroupConfig, Producer, Rebalance,
    RebalanceListener, TopicId, TopicPartition,
};
use odeon_kernel::clock;
use odeon_kernel::sim::{Bug, is_planted};
use tokio::sync::mpsc;

use super::bad_records::{BadRecord, ErrorHandler, tolerates};
use super::health::Health;
use super::run::Run;
use super::sink_requests;
use super::sink_thread::{Put, SinkThread};
use super::subscription::Subscription;
use super::thread::PluginThread;
use crate::api::{Offsets, SinkMessage, TaskContext};
use crate::config::connector::SinkConfig;
use crate::failure::Failure;
use crate::plugin::Start;

/// The longest wait for records.
const POLL_WAIT: Duration = Duration::from_millis(500);
/// How long a check of the subscription may block consuming.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Dead letters in flight beyond this number are waited for.
const MAX_PENDING_DEAD_LETTERS: usize = 10_000;

pub(super) async fn run(
    run: &Run,
    start: &Start<SinkMessage>,
    config: &SinkConfig,
) -> Result<(), Failure> {
    let (sender, requests) = mpsc::channel(1);
    let context = run.context().with_sink_requests(sender);
    let Some(opened) = run.unless_stopping(Box::pin(Sink::open(run, start, config, context))).await
    else {
        return Ok(());
    };
    let mut sink = opened?;
    run.task.update(Health::opened);
    let client = sink.client.clone();
    let consuming = Box::pin(async move {
        while !run.is_stopping() {
            Box::pin(sink.step()).await?;
        }
        sink.flush().await?;
        sink.connector.thread.close(SinkMessage::Close).await
    });
    tokio::select! {
        biased;
        never = Box::pin(sink_requests::serve(run, &client, requests)) => match never {},
        ended = consuming => ended,
    }
}

struct Sink<'a> {
    run: &'a Run,
    config: &'a SinkConfig,
    client: Client,
    consumer: Consumer,
    group: GroupConfig,
    rebalances: mpsc::UnboundedReceiver<Rebalance>,
    subscription: Subscription,
    connector: SinkThread,
    /// See [`TaskContext::set_unbuffered`].
    is_unbuffered: bool,
    errors: ErrorHandler,
    dead_letters: Option<Producer>,
    pending_dead_letters: Vec<Delivery>,
    /// For each partition, the offset after everything that the sink has received, and after the transaction markers
    /// and aborted records that follow.
    delivered: Offsets,
    committed: Offsets,
    /// The topics that the delivered offsets belong to.
    topic_ids: BTreeMap<TopicPartition, TopicId>,
    /// Records delivered since the last commit.
    records: u64,
    next_flush: Duration,
}

impl<'a> Sink<'a> {
    async fn open(
        run: &'a Run,
        start: &Start<SinkMessage>,
        config: &'a SinkConfig,
        context: TaskContext,
    ) -> Result<Self, Failure> {
        let client = run.client("consumer", config.consumer.client_id.as_ref()).await?;
        let errors = ErrorHandler::new(run, &client).await?;
        run.check_assignment().await?;
        let thread = PluginThread::open(run, start, context.clone()).await?;
        let connector = SinkThread::new(run, thread);
        let (changes, rebalances) = mpsc::unbounded_channel();
        let group_id = run.task.record.sink_group.as_deref().unwrap_or_default();
        let mut group = config.consumer.group(group_id, run.task.id.to_string());
        group.listener = Some(RebalanceListener::new(move |change| {
            drop(changes.send(change));
            async {}
        }));
        let dead_letters =
            run.config.dead_letter_topic().map(|_| client.producer(run.config.producer.config()));
        let mut sink = Self {
            run,
            config,
            consumer: client.consumer(config.consumer.config()),
            client,
            group,
            rebalances,
            subscription: Subscription::default(),
            connector,
            is_unbuffered: context.is_unbuffered(),
            errors,
            dead_letters: dead_letters.transpose()?,
            pending_dead_letters: Vec::new(),
            delivered: Offsets::new(),
            committed: Offsets::new(),
            topic_ids: BTreeMap::new(),
            records: 0,
            next_flush: Duration::ZERO,
        };
        let checking = sink.subscription.check(run, config, &sink.client, group_id);
        run.kafka("look up the topics", checking).await?;
        sink.subscribe();
        Ok(sink)
    }

    fn subscribe(&mut self) {
        self.group.topics.clone_from(&self.subscription.topics);
        match self.group.topics.is_empty() {
            true => self.consumer.assign([]),
            // This commits the starting offsets, so that a restart before the first flush skips nothing.
            false if self.config.consumer.config().reset == odeon_client::OffsetReset::Latest => {
                self.consumer.subscribe_managed(&self.group);
            }
            false => self.consumer.subscribe(self.group.clone()),
        }
    }

    async fn step(&mut self) -> Result<(), Failure> {
        let run = self.run;
        if run.now() >= self.subscription.next_check {
            self.check_subscription().await?;
        }
        // The next poll may give partitions away, so their offsets are committed first.
        if run.now() >= self.next_flush || !self.consumer.is_assigned() {
            self.flush().await?;
        }
        let mut wait = POLL_WAIT;
        if self.delivered != self.committed {
            wait = wait.min(self.next_flush.saturating_sub(run.now()));
        }
        let polled = tokio::select! {
            biased;
            failure = self.connector.thread.ended() => return Err(failure),
            polled = run.unless_stopping(self.consumer.poll(wait)) => polled,
        };
        let mut records = polled.transpose()?.unwrap_or_default();
        let moved = self.apply_rebalances().await?;
        // These records were fetched before the seek. The sink's own offset replaces the group's at the next flush.
        records.retain(|record| !moved.contains_key(&record.partition));
        self.delivered.extend(moved);
        let is_idle = records.is_empty();
        self.deliver(records).await?;
        // Each polled record is now delivered, or the consumer was moved back to it.
        let may_read = |partition: &TopicPartition| run.rights.may_read(&partition.topic);
        self.delivered.extend(self.consumer.take_skipped(may_read));
        if is_idle && self.records == 0 && self.is_caught_up() {
            run.task.update(|health| health.idle(None));
        }
        Ok(())
    }

    fn is_caught_up(&self) -> bool {
        let is_fetched = |partition| self.consumer.high_watermark(partition).is_some();
        self.consumer.is_assigned() && self.consumer.assignment().iter().all(is_fetched)
    }

    async fn check_subscription(&mut self) -> Result<(), Failure> {
        let run = self.run;
        let checking =
            self.subscription.check(run, self.config, &self.client, &self.group.group_id);
        // A check that fails is repeated.
        if let Ok(Ok(true)) = clock::timeout(run.clock(), CHECK_TIMEOUT, checking).await {
            self.flush().await?;
            run.check_assignment().await?;
            let revoked = self.consumer.assignment();
            self.consumer = self.client.consumer(self.config.consumer.config());
            self.delivered.clear();
            self.committed.clear();
            self.topic_ids.clear();
            if !revoked.is_empty() {
                self.connector.revoked(revoked).await?;
            }
            // A static member that only rejoined would keep its old assignment.
            let (admin, member) = (self.client.admin(), run.task.id.to_string());
            run.kafka(
                "leave the group",
                admin.remove_static_members(&self.group.group_id, &[&member]),
            )
            .await?;
            self.subscribe();
        }
        Ok(())
    }

    /// Notifies the sink of the last poll's rebalances. Returns the partitions that the sink moved to other offsets.
    async fn apply_rebalances(&mut self) -> Result<Offsets, Failure> {
        let mut moved = Offsets::new();
        while let Ok(change) = self.rebalances.try_recv() {
            match change {
                Rebalance::Assigned(partitions) => {
                    let mut starts = self.connector.assigned(partitions.clone()).await?;
                    starts.retain(|partition, _| partitions.contains(partition));
                    for (partition, offset) in &starts {
                        self.consumer.seek(partition, odeon_client::Start::At(*offset));
                    }
                    moved.append(&mut starts);
                }
                // It is too late to commit. The next owner receives whatever the last flush left uncommitted.
                Rebalance::Revoked(partitions) | Rebalance::Lost(partitions) => {
                    for partition in &partitions {
                        self.delivered.remove(partition);
                        self.committed.remove(partition);
                        self.topic_ids.remove(partition);
                    }
                    self.connector.revoked(partitions).await?;
                }
            }
        }
        Ok(moved)
    }

    /// Delivers the records of one poll, which are all from one partition.
    async fn deliver(&mut self, records: Vec<ConsumedRecord>) -> Result<(), Failure> {
        let Some(partition) = records.first().map(|record| record.partition.clone()) else {
            return Ok(());
        };
        // The group's leader chooses the assignment, and ACLs can change, so the subscription proves nothing.
        let (rights, task) = (&self.run.rights, &self.run.task);
        rights.check_state(&task.worker, &task.record)?;
        for same in records.chunk_by(|a, b| a.partition == b.partition) {
            rights.check_read(&same[0].partition.topic)?;
        }
        self.run.task.used_topic(&partition.topic);
        if self.committed.get(&partition) > Some(&records[0].offset) {
            // The topic was recreated or truncated.
            self.committed.remove(&partition);
        }
        let (run, mut records) = (self.run, records.into_iter());
        let poll_due = run.now() + self.call_timeout() / 3;
        while let Some(next) = records.as_slice().first() {
            if run.is_stopping() || run.now() > poll_due {
                // The group needs a poll to rebalance, so the rest is fetched again.
                self.consumer.seek(&partition, odeon_client::Start::At(next.offset));
                break;
            }
            let mut put = self.put(&mut records).await?;
            if self.is_unbuffered && !tolerates(run) {
                put.end_at(self.connector.take_rejected());
            }
            self.records += put.delivered;
            let topic_id = put.next_offset.and(self.consumer.topic_id(&partition));
            self.topic_ids.extend(topic_id.map(|id| (partition.clone(), id)));
            self.delivered.extend(put.next_offset.map(|offset| (partition.clone(), offset)));
            if let Some(bad) = put.bad.first().filter(|_| !tolerates(self.run)) {
                // The records before it are committed, so that the group's offset points at the bad one.
                self.flush().await?;
                return Err(bad.failure());
            }
            self.skip(put.bad).await?;
            if run.now() >= self.next_flush || self.records_until_flush() == 0 {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// How long a call may take before the task fails or loses its partitions.
    fn call_timeout(&self) -> Duration {
        self.run.config.call_timeout().min(self.group.rebalance_timeout)
    }

    fn records_until_flush(&self) -> usize {
        let limit = self.run.task.progress().flush_limit;
        limit.0.saturating_sub(self.records as usize)
    }

    /// Passes the sink as many of `records` as it can handle in time.
    async fn put(
        &mut self,
        records: &mut std::vec::IntoIter<ConsumedRecord>,
    ) -> Result<Put, Failure> {
        let (run, most) = (self.run, self.config.consumer.max_records());
        let mut limit = run.task.progress().put_limit;
        let count = self.records_until_flush().clamp(1, limit.0.min(most));
        let batch: Vec<_> = records.take(count).collect();
        let (count, started) = (batch.len(), run.now());
        let put = self.connector.put(batch).await;
        // Records that a transform has dropped say nothing about the sink's speed.
        let count = put.as_ref().map_or(count, |put| put.delivered as usize);
        limit.observe(count, run.now() - started, self.call_timeout(), put.is_ok());
        run.task.progress().put_limit = limit;
        put
    }

    /// Handles `bad` and the records that the sink has rejected.
    async fn skip(&mut self, mut bad: Vec<BadRecord>) -> Result<(), Failure> {
        let run = self.run;
        bad.append(&mut self.connector.take_rejected());
        for bad in bad {
            if let Some((letter, producer)) =
                self.errors.handle(run, bad)?.zip(self.dead_letters.as_ref())
            {
                self.pending_dead_letters
                    .push(run.kafka("write a dead letter", producer.enqueue(letter)).await?);
            }
        }
        if self.pending_dead_letters.len() > MAX_PENDING_DEAD_LETTERS {
            self.await_dead_letters().await?;
        }
        Ok(())
    }

    async fn await_dead_letters(&mut self) -> Result<(), Failure> {
        let pending = std::mem::take(&mut self.pending_dead_letters);
        let acknowledged = async {
            for mut delivery in pending {
                delivery.wait().await?;
            }
            Ok::<_, ClientError>(())
        };
        self.run.kafka("write a dead letter", acknowledged).await
    }

    /// Has the sink flush, and commits what it reports as safe.
    async fn flush(&mut self) -> Result<(), Failure> {
        let run = self.run;
        if self.delivered == self.committed {
            return Ok(());
        }
        let (count, timeout, started) = (self.records as usize, self.call_timeout(), run.now());
        let flushed = self.connector.flush(self.delivered.clone()).await;
        let (elapsed, has_succeeded) = (run.now() - started, flushed.is_ok());
        run.task.progress().flush_limit.observe(count, elapsed, timeout, has_succeeded);
        let mut safe = flushed?;
        self.next_flush =
            run.now() + Duration::from_millis(self.config.keys.odeon_flush_interval_ms);
        if is_planted(Bug::CommitUnflushed) {
            safe.clone_from(&self.delivered);
        }
        // The sink may have rejected records during the flush. The commit passes them, so a crash would lose them
        // unless their dead letters are stored first.
        self.skip(Vec::new()).await?;
        self.await_dead_letters().await?;
        // A sink cannot commit what it has not received.
        safe.retain(|partition, offset| {
            self.delivered.get(partition).is_some_and(|next| (0..=*next).contains(offset))
        });
        safe.retain(|partition, offset| self.committed.get(partition) != Some(offset));
        // An offset of a deleted topic would skip the first records of its successor.
        let mut current = safe.clone();
        current.retain(|partition, _| {
            let ids = self.topic_ids.get(partition).zip(self.consumer.topic_id(partition));
            ids.is_none_or(|(delivered, now)| *delivered == now)
        });
        if !current.is_empty() {
            run.kafka("commit offsets", self.consumer.commit_at(current)).await?;
        }
        // This includes a deleted topic's offsets, which would otherwise be flushed again at every interval.
        self.committed.append(&mut safe);
        let (records, skipped) =
            (std::mem::take(&mut self.records), std::mem::take(&mut self.errors.skipped));
        if records + skipped > 0 {
            let now_ms = run.clock().now_ms();
            run.task.update(|health| health.committed(records, skipped, None, now_ms));
        }
        Ok(())
    }
}
