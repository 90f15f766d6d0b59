//! The Kafka side of a sink task: it consumes as a static group member, and commits only what the sink has flushed.
//!
//! A task's successor joins with the same instance id, after which the broker rejects the old task's commits.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::vec::IntoIter;

use odeon_client::{
    ClientError, ConsumedRecord, Consumer, Delivery, GroupConfig, Producer, Rebalance,
    RebalanceListener, TopicId, TopicPartition,
};
use odeon_kernel::clock;
use odeon_kernel::sim::{Bug, is_planted};
use tokio::sync::mpsc;

use super::bad_records::{BadRecord, ErrorHandler};
use super::gaps::Gaps;
use super::message::Message;
use super::notes::{self, Note};
use super::pipeline::RecordError;
use super::policy::{Batch, Policy, Retry};
use super::run::Run;
use super::sink_requests;
use super::sink_thread::Put;
use super::subscription::Subscription;
use super::thread::PluginThread;
use crate::api::{Offsets, Rejections, SinkMessage};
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
    let mut policy = run.task.policy.lock().await;
    let opening = Box::pin(async {
        let errors = ErrorHandler::new(run).await?;
        run.check_assignment().await?;
        let context = run.context.clone().with_sink_requests(sender);
        let connector = PluginThread::open(run, start, context).await?;
        Sink::open(run, config, connector, errors, &mut policy).await
    });
    let Some(mut sink) = run.link.unless_stopping(opening).await.transpose()? else {
        return Ok(());
    };
    run.send(Message::Opened);
    let consuming = Box::pin(async move {
        while !*run.link.stopping.borrow() {
            Box::pin(sink.step()).await?;
        }
        sink.flush().await?;
        sink.connector.close(SinkMessage::Close).await
    });
    tokio::select! {
        biased;
        never = Box::pin(sink_requests::serve(run, requests)) => match never {},
        ended = consuming => ended?,
    }
    // A failback waits until the group is empty. The sink has committed and closed, and its consumer is dropped.
    if run.task.worker.is_fenced.load(Ordering::Relaxed) {
        // A successor would have the same instance id, and may still be flushing.
        run.check_assignment().await?;
        leave_group(run).await?;
    }
    Ok(())
}

async fn leave_group(run: &Run) -> Result<(), Failure> {
    let group = run.task.record.sink_group.as_deref().unwrap_or_default();
    let member = run.task.id.to_string();
    run.kafka("leave the group", run.client.admin().remove_static_members(group, &[&member])).await
}

fn rejected(run: &Run, record: ConsumedRecord, message: String) -> BadRecord {
    let class = run.config.common.connector_class.as_str().into();
    BadRecord::consumed(record, RecordError { stage: "TASK_PUT", class, message })
}

struct Sink<'a> {
    run: &'a Run,
    config: &'a SinkConfig,
    consumer: Consumer,
    group: GroupConfig,
    rebalances: mpsc::UnboundedReceiver<Rebalance>,
    subscription: Subscription,
    connector: PluginThread<SinkMessage>,
    rejections: (Rejections, mpsc::UnboundedReceiver<(ConsumedRecord, String)>),
    gaps: Gaps<'a>,
    policy: &'a mut Policy,
    /// The control topic's position when the problems were shown, and whether with a stall; `None` after a change.
    shown_at: Option<(i64, bool)>,
    errors: ErrorHandler,
    dead_letters: Option<Producer>,
    pending_dead_letters: Vec<Delivery>,
    /// For each partition, the offset after everything that the sink has received, and after the transaction markers
    /// and aborted records that follow.
    delivered: Offsets,
    committed: Offsets,
    /// The topics that the delivered offsets belong to.
    topic_ids: BTreeMap<TopicPartition, TopicId>,
    /// The flushed records that the status does not count yet.
    records: u64,
    next_flush: Duration,
}

impl<'a> Sink<'a> {
    async fn open(
        run: &'a Run,
        config: &'a SinkConfig,
        connector: PluginThread<SinkMessage>,
        errors: ErrorHandler,
        policy: &'a mut Policy,
    ) -> Result<Self, Failure> {
        let client = &run.client;
        let (changes, rebalances) = mpsc::unbounded_channel();
        let group_id = run.task.record.sink_group.as_deref().unwrap_or_default();
        let mut group = config.consumer.group(group_id, run.task.id.to_string());
        group.listener = Some(RebalanceListener::new(move |change| {
            drop(changes.send(change));
            async {}
        }));
        let timeout = run.config.call_timeout().min(group.rebalance_timeout);
        policy.opened(run.connector.is_function, timeout);
        let dead_letters =
            run.config.dead_letter_topic().map(|_| client.producer(run.config.producer.config()));
        let mut sink = Self {
            run,
            config,
            consumer: client.consumer(config.consumer.config()),
            gaps: Gaps::new(run),
            group,
            rebalances,
            subscription: Subscription::default(),
            connector,
            rejections: mpsc::unbounded_channel(),
            policy,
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
        run.kafka("look up the topics", sink.subscription.check(run, config, group_id)).await?;
        sink.subscribe();
        sink.show_problems(None);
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
        let assigned = self.consumer.assignment();
        if self.policy.check(&assigned, run.now()).is_err() {
            // The group's offsets then point at the unwritten records. The commit may also complete a retry.
            self.flush().await?;
        }
        let stall = self.policy.check(&assigned, run.now()).inspect_err(|_| {
            assigned.iter().for_each(|partition| self.policy.forget(partition));
            self.shown_at = None;
            self.show_problems(None);
        })?;
        let flush_at = (self.delivered != self.committed).then_some(self.next_flush);
        let due = [self.policy.wake(run.now()), run.context.sink_state().flush_due, flush_at];
        let wait = due.iter().flatten().map(|due| due.saturating_sub(run.now()));
        let wait = wait.fold(POLL_WAIT, Duration::min);
        let paused = self.consumer.paused();
        self.consumer.resume(paused.iter().filter(|partition| !self.policy.is_paused(partition)));
        let polled = tokio::select! {
            biased;
            failure = self.connector.ended() => return Err(failure),
            polled = run.link.unless_stopping(self.consumer.poll(wait)) => polled,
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
        // A copy's sink has a state for each table instead.
        self.show_problems(stall.filter(|_| !run.context.has_tables()));
        let is_idle = records.is_empty();
        self.deliver(records).await?;
        // Each polled record is now delivered, or the consumer was moved back to it.
        let may_read = |partition: &TopicPartition| run.rights.may_read(&partition.topic);
        self.delivered.extend(self.consumer.take_skipped(may_read));
        if is_idle && self.policy.unflushed == 0 && self.is_caught_up() {
            run.send(Message::Idle { lag: None });
        }
        Ok(())
    }

    fn note_delivered(&mut self, partition: &TopicPartition, next_offset: i64) {
        if let Some(id) = self.consumer.topic_id(partition)
            && self.topic_ids.insert(partition.clone(), id).is_some_and(|old| old != id)
        {
            // The record that blocked the partition was deleted with its topic.
            self.policy.forget(partition);
        }
        let next_offset = next_offset.min(self.policy.paused_at(partition));
        self.delivered.insert(partition.clone(), next_offset);
    }

    async fn revoke(&mut self, partitions: Vec<TopicPartition>) -> Result<(), Failure> {
        for partition in &partitions {
            self.delivered.remove(partition);
            self.committed.remove(partition);
            self.topic_ids.remove(partition);
            self.gaps.remove(partition);
            self.policy.forget(partition);
        }
        self.shown_at = None;
        self.connector.send("revoked", |reply| SinkMessage::Revoked(partitions, reply)).await
    }

    fn is_flush_due(&self) -> bool {
        self.run.context.sink_state().flush_due.is_some_and(|due| due <= self.run.now())
    }

    /// Updates the task's problems and the sink's list of gaps. The first task shows the stored reports.
    fn show_problems(&mut self, stall: Option<String>) {
        let (run, task) = (self.run, &self.run.task);
        let state = task.worker.state.borrow();
        let shown = (state.position, stall.is_some());
        if self.shown_at.replace(shown) == Some(shown) && stall.is_none() {
            return;
        }
        let mut found = Vec::from_iter(self.policy.problems());
        if task.id.index == 0 {
            found.extend(notes::reports(&state, &task.id.connector));
        }
        let gaps = [Note::Gap, Note::LateStart]
            .iter()
            .flat_map(|kind| kind.all(&state, &task.id.connector));
        let gaps = Vec::from_iter(gaps.map(|(topic, _)| topic.to_owned()));
        drop(state);
        if !gaps.is_empty() && gaps != self.run.context.gaps() {
            self.run.context.flush_within(Duration::ZERO);
        }
        self.run.context.sink_state().gaps = gaps;
        run.send(Message::Problems { found, stall });
    }

    /// Pauses a partition, and counts its records from an offset on as not delivered.
    fn pause(&mut self, at: (&TopicPartition, i64), failure: Failure, delay: Option<Duration>) {
        let (partition, offset) = at;
        let is_paused = self.policy.paused_at(partition) <= offset;
        let Some(next) = self.delivered.get_mut(partition).filter(|_| !is_paused) else { return };
        let offset = offset.min(*next);
        let undelivered = std::mem::replace(next, offset).abs_diff(offset) as usize;
        self.policy.unflushed = self.policy.unflushed.saturating_sub(undelivered);
        self.rewind(partition, offset);
        let failure = failure.masked(&self.run.secrets);
        let (task, error) = (&self.run.task.id, failure.message.clone());
        if self.policy.pause((partition, offset), failure, delay, self.run.now()) {
            tracing::warn!(%task, %partition, offset, error, "sink task cannot write a partition, and pauses it");
        }
        self.shown_at = None;
    }

    /// Has a partition fetched again from `offset`, once the policy allows it.
    fn rewind(&mut self, partition: &TopicPartition, offset: i64) {
        self.consumer.seek(partition, odeon_client::Start::At(offset));
        self.consumer.pause([partition]);
    }

    /// Applies the sink's calls of `TaskContext::set_aside`.
    fn apply_set_aside(&mut self) {
        let calls = take(&mut self.run.context.sink_state().set_aside);
        for (partition, offset, error) in calls {
            self.pause((&partition, offset), error.into(), None);
        }
    }

    fn is_caught_up(&self) -> bool {
        let is_fetched = |partition| {
            self.consumer.high_watermark(partition).is_some() || self.policy.is_paused(partition)
        };
        self.consumer.is_assigned() && self.consumer.assignment().iter().all(is_fetched)
    }

    async fn check_subscription(&mut self) -> Result<(), Failure> {
        let run = self.run;
        let checking = self.subscription.check(run, self.config, &self.group.group_id);
        // A check that fails is repeated.
        if let Ok(Ok(true)) = clock::timeout(run.clock(), CHECK_TIMEOUT, checking).await {
            self.flush().await?;
            run.check_assignment().await?;
            let revoked = self.consumer.assignment();
            self.consumer = run.client.consumer(self.config.consumer.config());
            if !revoked.is_empty() {
                self.revoke(revoked).await?;
            }
            // A static member that only rejoined would keep its old assignment.
            leave_group(run).await?;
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
                    let assigned = partitions.clone();
                    let message = |reply| SinkMessage::Assigned(assigned, reply);
                    let mut starts = self.connector.send("assigned", message).await?;
                    starts.retain(|partition, _| partitions.contains(partition));
                    for (partition, offset) in &starts {
                        self.consumer.seek(partition, odeon_client::Start::At(*offset));
                    }
                    moved.append(&mut starts);
                }
                // It is too late to commit. The next owner receives whatever the last flush left uncommitted.
                Rebalance::Revoked(lost) | Rebalance::Lost(lost) => self.revoke(lost).await?,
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
        let poll_due = run.now() + self.policy.timeout / 3;
        while let Some(first) = records.as_slice().first().map(|record| record.offset) {
            // The group needs a poll to rebalance.
            if self.policy.is_paused(&partition)
                || *run.link.stopping.borrow()
                || run.now() > poll_due
            {
                self.rewind(&partition, first.min(self.policy.paused_at(&partition)));
                break;
            }
            let batch = self.policy.next_batch(records.as_slice());
            if batch.is_suspect && batch.rejection.is_none() && self.policy.unflushed > 0 {
                self.flush().await?;
                continue;
            }
            let Some(mut put) = self.put(&mut records, &batch).await? else { continue };
            if !run.tolerates() && run.context.is_unbuffered() {
                put.end_at(self.take_rejected());
            }
            let next_offset = put.next_offset.unwrap_or(first);
            self.policy.delivered(&partition, next_offset, put.delivered as usize);
            self.note_delivered(&partition, next_offset);
            self.apply_set_aside();
            match put.has_changes {
                Some(true) => Box::pin(self.gaps.check_capture(&partition)).await?,
                Some(false) => self.gaps.note_ordinary(&partition),
                None => {}
            }
            if let Some(bad) = put.bad.first().filter(|_| !run.tolerates()) {
                if run.context.may_set_aside() {
                    let offset = bad.offset.unwrap_or(next_offset);
                    self.pause((&partition, offset), bad.failure(), None);
                    break;
                }
                // The records before it are committed, so that the group's offset points at the bad one.
                self.flush().await?;
                return Err(bad.failure());
            }
            self.skip(put.bad).await?;
            let is_full = batch.is_suspect || self.policy.records_until_flush() == 0;
            if is_full || run.now() >= self.next_flush {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Takes a batch from `pending` and passes it to the sink. Returns `None` if it will be retried.
    async fn put(
        &mut self,
        pending: &mut IntoIter<ConsumedRecord>,
        batch: &Batch,
    ) -> Result<Option<Put>, Failure> {
        let (run, first) = (self.run, pending.as_slice()[0].clone());
        if let Some(reason) = batch.rejection.clone() {
            let next_offset = pending.next().filter(|_| run.tolerates()).map(|bad| bad.offset + 1);
            let bad = vec![rejected(run, first, reason)];
            return Ok(Some(Put { next_offset, bad, ..Put::default() }));
        }
        let mut count =
            batch.count.min(self.config.consumer.max_records()).min(run.connector.max_batch);
        if let Some(misfit) = batch.misfit {
            let suspects = pending.as_slice()[..count].to_vec();
            count = self.connector.count_fitting(suspects, misfit).await?.max(1);
        }
        let end = pending.as_slice()[count - 1].offset + 1;
        let is_kept = self.policy.keeps_batches();
        let records = match is_kept {
            true => pending.as_slice()[..count].to_vec(),
            false => pending.take(count).collect(),
        };
        let started = run.now();
        let put = self.connector.put(records, self.rejections.0.clone(), run.tolerates()).await;
        // Records that a transform has dropped say nothing about the sink's speed.
        let received = put.as_ref().map_or(count, |put| put.delivered as usize);
        self.policy.timed(received, run.now() - started, put.is_ok());
        let Err(failure) = put else {
            pending.take(if is_kept { count } else { 0 }).for_each(drop);
            return put.map(Some);
        };
        if run.connector.is_function && failure.cause != Cause::Infrastructure {
            // Its earlier calls are durable, and the retry rejects the same records again.
            self.take_rejected();
            self.note_delivered(&first.partition, first.offset);
            self.flush().await?;
            run.context.count_event("failed_calls", 1);
        }
        match self.policy.put_failed(&first, (count, end), failure, run.now())? {
            Retry::Wait(delay) => run.clock().sleep(delay).await,
            Retry::Pause(delay, why) => {
                // Only a restart gives the function a secret that has changed.
                let resolved = run.task.worker.resolve(&run.task.record.config).await;
                if resolved.is_ok_and(|now| now.properties != *run.context.properties()) {
                    return Err(why);
                }
                self.pause((&first.partition, first.offset), why, Some(delay))
            }
        }
        if !is_kept {
            self.rewind(&first.partition, first.offset);
            *pending = IntoIter::default();
        }
        Ok(None)
    }

    /// The records that the sink has rejected since the last call.
    fn take_rejected(&mut self) -> Vec<BadRecord> {
        let all = std::iter::from_fn(|| self.rejections.1.try_recv().ok());
        all.map(|(record, reason)| rejected(self.run, record, reason)).collect()
    }

    /// Handles `bad` and the records that the sink has rejected, except those that a retry delivers again.
    async fn skip(&mut self, mut bad: Vec<BadRecord>) -> Result<(), Failure> {
        let run = self.run;
        bad.append(&mut self.take_rejected());
        bad.retain(|BadRecord { record, offset, .. }| {
            let partition = record.partition.map(|at| TopicPartition::new(&*record.topic, at));
            partition.is_none_or(|partition| *offset < Some(self.policy.paused_at(&partition)))
        });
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
        let pending = take(&mut self.pending_dead_letters);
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
        if self.delivered == self.committed && self.policy.unflushed == 0 && !self.is_flush_due() {
            return Ok(());
        }
        self.run.context.sink_state().flush_due.take_if(|due| *due <= run.now());
        let (offsets, started) = (self.delivered.clone(), run.now());
        let flushed = match run.connector.is_function {
            true => Ok(offsets),
            false => self.connector.send("flush", |reply| SinkMessage::Flush(offsets, reply)).await,
        };
        let mut safe = self.policy.flushed(flushed, &self.delivered, run.now() - started)?;
        self.apply_set_aside();
        for (partition, offset) in &mut safe {
            *offset = self.policy.paused_at(partition).min(*offset);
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
        }
        // This includes a deleted topic's offsets, which would otherwise be flushed again at every interval.
        if !safe.is_empty() {
            self.committed.append(&mut safe);
            self.policy.committed(&self.committed, run.now());
        }
        self.shown_at = None;
        self.records += take(&mut self.policy.unflushed) as u64;
        // A sink that has only buffered the same records again has not recovered.
        if self.records + self.errors.skipped > 0 && self.policy.failures == 0 {
            run.committed(take(&mut self.records), take(&mut self.errors.skipped), None);
        }
        Ok(())
    }
}
