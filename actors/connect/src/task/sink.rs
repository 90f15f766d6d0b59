//! The Kafka side of a sink task: it consumes as a static group member, and commits only what the sink has flushed.
//!
//! A task's successor joins with the same instance id, after which the broker rejects the old task's commits.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_client::{
    Client, ClientError, ConsumedRecord, Consumer, Delivery, GroupConfig, Producer, Rebalance,
    RebalanceListener, TopicId, TopicPartition,
};
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{clock, locks};
use tokio::sync::mpsc;

use super::bad_records::{BadRecord, ErrorHandler, tolerates};
use super::gaps::Gaps;
use super::health::Health;
use super::notes::{self, Note};
use super::run::Run;
use super::set_aside::SetAside;
use super::sink_requests;
use super::sink_thread::{Put, SinkThread};
use super::subscription::Subscription;
use super::thread::PluginThread;
use crate::api::{Offsets, SinkMessage, TaskContext};
use crate::config::connector::SinkConfig;
use crate::failure::{Cause, Failure};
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
    let (client, group_id) = (sink.client.clone(), sink.group.group_id.clone());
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
        ended = consuming => ended?,
    }
    // A failback waits until the group is empty. The sink has committed and closed, and its consumer is dropped.
    if run.task.worker.is_fenced.load(Ordering::Relaxed) {
        // A successor would have the same instance id, and may still be flushing.
        run.check_assignment().await?;
        leave_group(run, &client, &group_id).await?;
    }
    Ok(())
}

async fn leave_group(run: &Run, client: &Client, group_id: &str) -> Result<(), Failure> {
    let (admin, member) = (client.admin(), run.task.id.to_string());
    let members = [member.as_str()];
    run.kafka("leave the group", admin.remove_static_members(group_id, &members)).await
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
    context: TaskContext,
    gaps: Gaps<'a>,
    aside: SetAside,
    /// When a commit last advanced an offset.
    committed_at: Duration,
    /// The position in the control topic at which the problems were shown; `None` if they have changed since.
    shown_at: Option<i64>,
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
            gaps: Gaps::new(run, client.clone()),
            client,
            group,
            rebalances,
            subscription: Subscription::default(),
            connector,
            is_unbuffered: context.is_unbuffered(),
            context,
            aside: SetAside::default(),
            committed_at: Duration::ZERO,
            shown_at: None,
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
        sink.show_problems();
        Ok(sink)
    }

    fn subscribe(&mut self) {
        self.group.topics.clone_from(&self.subscription.topics);
        match self.group.topics.is_empty() {
            true => self.consumer.assign([]),
            // This commits the starting offsets, so that a restart before the first flush skips nothing.
            false if self.config.consumer.config().reset == odeon_client::OffsetReset::Latest => {
                self.consumer.subscribe_managed(&self.group);
                self.gaps.start_at_end(&mut self.consumer);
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
        if run.now() >= self.next_flush || !self.consumer.is_assigned() || self.is_flush_due() {
            self.flush().await?;
        }
        self.fail_if_all_aside().await?;
        self.consumer.resume(&self.aside.take_due(run.now()));
        let due = self.context.sink_state().flush_due;
        let mut wait = due.map_or(POLL_WAIT, |due| POLL_WAIT.min(due.saturating_sub(run.now())));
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
        Box::pin(self.gaps.note_own_offsets(&moved)).await?;
        // These records were fetched before the seek. The sink's own offset replaces the group's at the next flush.
        records.retain(|record| !moved.contains_key(&record.partition));
        self.delivered.extend(moved);
        let skipped =
            Box::pin(self.gaps.check(&mut self.consumer, &self.delivered, &records)).await;
        if skipped.as_ref().is_err_and(|failure| failure.cause == Cause::Reassigned) {
            // As at any stop, the successor must not repeat what was delivered.
            self.flush().await?;
        }
        for (partition, offset) in skipped? {
            self.note_delivered(&partition, offset);
        }
        self.show_problems();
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

    fn note_delivered(&mut self, partition: &TopicPartition, next_offset: i64) {
        if let Some(id) = self.consumer.topic_id(partition)
            && self.topic_ids.insert(partition.clone(), id).is_some_and(|old| old != id)
        {
            // The record that blocked the partition was deleted with its topic.
            self.aside.remove(partition);
        }
        let next_offset =
            self.aside.paused_at(partition).map_or(next_offset, |at| at.min(next_offset));
        self.delivered.insert(partition.clone(), next_offset);
    }

    fn forget(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.delivered.remove(partition);
            self.committed.remove(partition);
            self.topic_ids.remove(partition);
            self.gaps.remove(partition);
            self.aside.remove(partition);
        }
        self.shown_at = None;
    }

    fn is_flush_due(&self) -> bool {
        self.context.sink_state().flush_due.is_some_and(|due| due <= self.run.now())
    }

    /// Updates the task's problems and the sink's list of gaps. The first task shows the stored reports.
    fn show_problems(&mut self) {
        let (run, task) = (self.run, &self.run.task);
        let state = task.worker.state.borrow();
        // A copy's sink has a state for each table instead.
        let stall =
            self.aside.stall(self.committed_at, run.now()).filter(|_| !self.context.has_tables());
        if self.shown_at.replace(state.position) == Some(state.position) && stall.is_none() {
            return;
        }
        let mut found = Vec::from_iter(self.aside.problems().map(|text| run.secrets.mask(&text)));
        if task.id.index == 0 {
            found.extend(notes::reports(&state, &task.id.connector));
        }
        let gaps = [Note::Gap, Note::LateStart]
            .iter()
            .flat_map(|kind| kind.all(&state, &task.id.connector));
        let gaps = Vec::from_iter(gaps.map(|(topic, _)| topic.to_owned()));
        drop(state);
        if !gaps.is_empty() && gaps != self.context.gaps() {
            self.context.flush_within(Duration::ZERO);
        }
        self.context.sink_state().gaps = gaps;
        task.progress().found = found;
        task.update(|health| {
            health.set_blocked(stall.map(|failure| run.secrets.mask(&failure.message)))
        });
    }

    /// Pauses a partition, and counts its records from `offset` on as not delivered.
    fn set_aside(&mut self, partition: &TopicPartition, offset: i64, failure: Failure) {
        let is_paused = self.aside.paused_at(partition).is_some_and(|at| at <= offset);
        let Some(next) = self.delivered.get_mut(partition).filter(|_| !is_paused) else {
            return;
        };
        let offset = offset.min(*next);
        self.records =
            self.records.saturating_sub(std::mem::replace(next, offset).abs_diff(offset));
        self.consumer.seek(partition, odeon_client::Start::At(offset));
        self.consumer.pause([partition]);
        let (task, error) = (&self.run.task.id, self.run.secrets.mask(&failure.message));
        if self.aside.pause(partition, offset, failure, self.run.now()) {
            tracing::warn!(%task, %partition, offset, error, "sink task cannot write a partition, and pauses it");
        }
        self.shown_at = None;
    }

    /// Applies the sink's calls of `TaskContext::set_aside`.
    fn apply_set_aside(&mut self) {
        let calls = std::mem::take(&mut self.context.sink_state().set_aside);
        for (partition, offset, error) in calls {
            self.set_aside(&partition, offset, error.into());
        }
    }

    async fn fail_if_all_aside(&mut self) -> Result<(), Failure> {
        let assigned = self.consumer.assignment();
        if self.aside.failure(&assigned).is_some() {
            // The group's offsets then point at the unwritten records. The commit may also complete a retry.
            self.flush().await?;
        }
        let Some(failure) = self.aside.failure(&assigned) else {
            return Ok(());
        };
        self.forget(&assigned);
        self.show_problems();
        Err(failure)
    }

    /// Whether a record is delivered again when its partition is retried.
    fn is_set_aside(&self, bad: &BadRecord) -> bool {
        let partition =
            bad.record.partition.map(|index| TopicPartition::new(bad.record.topic.clone(), index));
        partition
            .and_then(|one| self.aside.paused_at(&one))
            .is_some_and(|at| Some(at) <= bad.offset)
    }

    fn is_caught_up(&self) -> bool {
        let is_fetched = |partition| {
            self.consumer.high_watermark(partition).is_some()
                || self.aside.paused_at(partition).is_some()
        };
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
            self.gaps = Gaps::new(run, self.client.clone());
            (self.aside, self.shown_at) = (SetAside::default(), None);
            if !revoked.is_empty() {
                self.connector.revoked(revoked).await?;
            }
            // A static member that only rejoined would keep its old assignment.
            leave_group(run, &self.client, &self.group.group_id).await?;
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
                    self.forget(&partitions);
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
        while let Some(next) = records.as_slice().first()
            && self.aside.paused_at(&partition).is_none()
        {
            if run.is_stopping() || run.now() > poll_due {
                // The group needs a poll to rebalance, so the rest is fetched again.
                self.consumer.seek(&partition, odeon_client::Start::At(next.offset));
                break;
            }
            let first = next.offset;
            let mut put = self.put(&mut records).await?;
            if self.is_unbuffered && !tolerates(run) {
                put.end_at(self.connector.take_rejected());
            }
            self.records += put.delivered;
            let next_offset = put.next_offset.unwrap_or(first);
            self.note_delivered(&partition, next_offset);
            self.apply_set_aside();
            if put.has_changes {
                Box::pin(self.gaps.check_capture(&partition)).await?;
            }
            if let Some(bad) = put.bad.first().filter(|_| !tolerates(self.run)) {
                if self.context.may_set_aside() {
                    self.set_aside(&partition, bad.offset.unwrap_or(next_offset), bad.failure());
                    break;
                }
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
        let (allowed, must_commit) =
            locks::lock(&run.undecodable).next_batch(records.as_slice(), &self.committed);
        if must_commit {
            Box::pin(self.flush()).await?;
        }
        let mut limit = run.task.progress().put_limit;
        let count = self.records_until_flush().clamp(1, limit.0.min(most));
        let batch: Vec<_> = records.take(count.min(allowed)).collect();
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
        bad.retain(|bad| !self.is_set_aside(bad));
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
        if self.delivered == self.committed && !self.is_flush_due() {
            return Ok(());
        }
        self.context.sink_state().flush_due.take_if(|due| *due <= run.now());
        let (count, timeout, started) = (self.records as usize, self.call_timeout(), run.now());
        let flushed = self.connector.flush(self.delivered.clone()).await;
        let (elapsed, has_succeeded) = (run.now() - started, flushed.is_ok());
        run.task.progress().flush_limit.observe(count, elapsed, timeout, has_succeeded);
        let mut safe = flushed?;
        self.apply_set_aside();
        for (partition, offset) in &mut safe {
            *offset = self.aside.paused_at(partition).map_or(*offset, |at| at.min(*offset));
        }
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
            self.committed_at = run.now();
        }
        // This includes a deleted topic's offsets, which would otherwise be flushed again at every interval.
        self.committed.append(&mut safe);
        self.aside.committed(&self.committed);
        self.shown_at = None;
        let (records, skipped) =
            (std::mem::take(&mut self.records), std::mem::take(&mut self.errors.skipped));
        if records + skipped > 0 {
            let now_ms = run.clock().now_ms();
            run.task.update(|health| health.committed(records, skipped, None, now_ms));
        }
        Ok(())
    }
}
