//! The Kafka side of a source task: records and positions commit in one transaction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use odeon_client::{
    ClientError, Record, RetryAfter, RetryHint, Transaction, TransactionalConfig,
    TransactionalProducer,
};
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{Backoff, clock};

use super::bad_records::ErrorHandler;
use super::destinations::Destinations;
use super::message::Message;
use super::run::Run;
use super::signals::Signals;
use super::source_thread::Encoded;
use super::thread::{Call, PluginThread};
use crate::api::SourceMessage;
use crate::config::connector::SourceConfig;
use crate::config::keys::Boundary;
use crate::failure::Failure;
use crate::plugin::Start;
use crate::positions::{self, End, Positions, Stored};

/// How long a transaction stays open while records keep coming.
const TRANSACTION_LENGTH: Duration = Duration::from_millis(250);
/// How long an open transaction waits for the next batch.
const POLL_LINGER: Duration = Duration::from_millis(25);
/// How long a task that has failed tries to abort its transaction.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The backoff after empty polls.
const IDLE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
/// The set of topics known to exist is cleared at this size.
const MAX_KNOWN_TOPICS: usize = 10_000;

pub(super) async fn run(
    run: &Run,
    start: &Start<SourceMessage>,
    config: &SourceConfig,
) -> Result<(), Failure> {
    let Some(opened) = run.link.unless_stopping(Box::pin(open(run, start, config))).await else {
        return Ok(());
    };
    let (mut source, mut producer) = opened?;
    run.send(Message::Opened);
    let signals = Arc::clone(&source.signals);
    let producing = async {
        while let Some(batch) = run.link.unless_stopping(source.next_batch()).await {
            source.transaction(&mut producer, batch?).await?;
        }
        Ok(())
    };
    let ended = tokio::select! {
        biased;
        failure = signals.serve() => Err(failure),
        ended = producing => ended,
    };
    if ended.is_err() {
        // A transaction that stays open blocks the topic's readers until it times out.
        drop(clock::timeout(run.clock(), ABORT_TIMEOUT, Box::pin(producer.close())).await);
        return ended;
    }
    let last = source.committed.into_vec();
    if !last.is_empty() {
        // The call is queued now, after the poll in progress. `close` waits for it.
        drop(source.connector.send("committed", |reply| SourceMessage::Committed(last, reply)));
    }
    source.connector.close(SourceMessage::Close).await
}

async fn open<'a>(
    run: &'a Run,
    start: &Start<SourceMessage>,
    config: &'a SourceConfig,
) -> Result<(Source<'a>, TransactionalProducer), Failure> {
    let (task, worker) = (&run.task, &run.task.worker);
    let topic = &task.record.offsets_topic;
    run.kafka("create the offsets topic", worker.ensure_offsets_topic(&run.client, topic)).await?;
    let errors = ErrorHandler::new(run).await?;
    let read_positions = || {
        run.kafka("read the positions", worker.positions(topic, &task.id.connector, End::Confirmed))
    };
    let too_early = match is_planted(Bug::PositionsBeforeFencing) {
        true => Some(read_positions().await?),
        false => None,
    };
    // The first check keeps a zombie from fencing its successor. Safety rests on what is read after the fencing:
    // from then on the positions cannot change, and a planner that takes the task away fences this producer.
    run.check_assignment().await?;
    let transactional = TransactionalConfig {
        timeout: run.config.producer.transaction_timeout(),
        producer: run.config.producer.config(),
        ..TransactionalConfig::new(worker.transactional_id(&task.id))
    };
    let initializing = run.client.transactional_producer(transactional);
    let producer = run.kafka("initialize the transactional producer", initializing).await?;
    let ((), positions) = try_join(run.confirm_assignment(), read_positions()).await?;
    let positions = Stored::readable(too_early.unwrap_or(positions)).map_err(Failure::fatal)?;

    let signals = Arc::new(Signals::new(run));
    let positioned = run.context.clone().with_positions(signals.committed(positions));
    let source = Source {
        run,
        config,
        destinations: Destinations::new(run, config),
        connector: PluginThread::open(run, start, positioned).await?,
        errors,
        signals,
        interval: run.connector.interval_of(&run.context)?,
        next_poll: Duration::ZERO,
        poll: None,
        committed: Positions::default(),
        known_topics: BTreeSet::new(),
    };
    Ok((source, producer))
}

struct Source<'a> {
    run: &'a Run,
    config: &'a SourceConfig,
    connector: PluginThread<SourceMessage>,
    /// The least time between the starts of two polls.
    interval: Duration,
    next_poll: Duration,
    errors: ErrorHandler,
    destinations: Destinations<'a>,
    signals: Arc<Signals<'a>>,
    /// The poll in progress. There is at most one, which bounds the bytes in flight.
    poll: Option<Call<Encoded>>,
    /// Committed positions that the connector has not been notified of.
    committed: Positions,
    known_topics: BTreeSet<Arc<str>>,
}

impl Source<'_> {
    fn start_poll(&mut self) -> &mut Call<Encoded> {
        self.poll.get_or_insert_with(|| {
            self.next_poll = self.run.now() + self.interval;
            self.connector.poll(self.run, std::mem::take(&mut self.committed).into_vec())
        })
    }

    /// The result of the poll in progress, or of a new one. Cancel safe.
    async fn polled(&mut self) -> Result<Encoded, Failure> {
        let wait = self.next_poll.saturating_sub(self.run.now());
        if self.poll.is_none() && !wait.is_zero() {
            let committed = std::mem::take(&mut self.committed).into_vec();
            if !committed.is_empty() {
                let message = |reply| SourceMessage::Committed(committed, reply);
                self.connector.send("committed", message).await?;
            }
            let ended = clock::timeout(self.run.clock(), wait, self.connector.ended()).await;
            ended.map_or(Ok(()), Err)?;
        }
        let polled = self.start_poll().await;
        self.poll = None;
        // A retry keeps to the interval, unless that is too short to replace the backoff.
        let delay =
            Some(self.interval.min(RetryAfter::MAX_DELAY)).filter(|delay| delay.as_secs() > 0);
        let batch = polled.map_err(|failure| Failure {
            hint: failure.delay().or(delay).map(RetryHint::After),
            ..failure
        })?;
        if batch.has_items && self.run.connector.polls_until_empty {
            self.next_poll = Duration::ZERO;
        }
        // Nothing of the batch may be written, because its positions are past the bad record.
        match batch.bad.first() {
            Some(bad) if self.run.tolerates() => {
                self.run.context.note_skipped(&bad.record.topic);
                Ok(batch)
            }
            Some(bad) => Err(bad.failure()),
            None => Ok(batch),
        }
    }

    /// Polls until there is something to write. Cancel safe.
    async fn next_batch(&mut self) -> Result<Encoded, Failure> {
        let mut backoff = IDLE_BACKOFF;
        loop {
            Box::pin(self.destinations.watch()).await?;
            let batch = self.polled().await?;
            if !batch.is_empty {
                return Ok(batch);
            }
            self.run.send(Message::Idle { lag: batch.lag });
            self.run.clock().sleep(backoff.next_delay()).await;
        }
    }

    /// Writes `batch` and those that follow it closely in one transaction.
    async fn transaction(
        &mut self,
        producer: &mut TransactionalProducer,
        mut batch: Encoded,
    ) -> Result<(), Failure> {
        let (run, keys) = (self.run, &self.config.keys);
        let deadline = run.now()
            + match keys.transaction_boundary {
                Some(Boundary::Poll) => Duration::ZERO,
                Some(Boundary::Interval) => {
                    Duration::from_millis(keys.transaction_boundary_interval_ms)
                }
                None => TRANSACTION_LENGTH,
            };
        let transaction = run.kafka("begin a transaction", producer.begin()).await?;
        let (mut positions, mut records, mut lag) = (Positions::default(), 0, None);
        // A failed poll ends the task only after the batches before it are committed.
        let mut failure;
        loop {
            failure = Box::pin(self.destinations.screen(&mut batch)).await;
            match failure {
                Ok(()) => {}
                Err(_) if records == 0 => return failure,
                Err(_) => break,
            }
            self.signals.mask(&mut batch.positions);
            positions.extend(std::mem::take(&mut batch.positions));
            records += batch.records.len() as u64;
            lag = batch.lag.or(lag);
            if !batch.is_empty {
                // The connector reads on while this batch is written.
                if run.now() >= self.next_poll {
                    self.start_poll();
                }
                self.write(&transaction, batch).await?;
            } else if keys.transaction_boundary == Some(Boundary::Interval) {
                run.clock().sleep(IDLE_BACKOFF.max.min(deadline.saturating_sub(run.now()))).await;
            } else {
                break;
            }
            let left = deadline.saturating_sub(run.now());
            if left.is_zero() {
                break;
            }
            // Without an interval, records do not wait for a connector that waits for more.
            let left = keys.transaction_boundary.map_or(left.min(POLL_LINGER), |_| left);
            match run.link.unless_stopping(clock::timeout(run.clock(), left, self.polled())).await {
                Some(Ok(Ok(next))) => batch = next,
                Some(Ok(Err(failed))) => {
                    failure = Err(failed);
                    break;
                }
                Some(Err(clock::Elapsed)) | None => break,
            }
        }
        // Positions go last: an open transaction in the offsets topic delays every task that starts.
        let (topic, name) = (&run.task.record.offsets_topic, &run.task.id.connector);
        let stored = positions.iter().map(|position| positions::record(topic, name, position));
        run.rights.check_state(&run.task.worker, &run.task.record)?;
        run.kafka("write records and their positions", enqueue(&transaction, stored.collect()))
            .await?;
        run.kafka("commit a transaction", transaction.commit()).await?;
        self.committed.extend(self.signals.committed(positions.into_vec()));
        run.committed(records, std::mem::take(&mut self.errors.skipped), lag);
        Box::pin(self.destinations.committed()).await?;
        failure
    }

    async fn write(
        &mut self,
        transaction: &Transaction<'_>,
        batch: Encoded,
    ) -> Result<(), Failure> {
        let (run, mut records) = (self.run, batch.records);
        for same_topic in records.chunk_by(|a, b| a.topic == b.topic) {
            let topic = &same_topic[0].topic;
            run.rights.check_write(topic)?;
            run.task.used_topic(topic);
            if !self.known_topics.contains(topic) {
                self.destinations.create(topic).await?;
                self.known_topics.insert(Arc::clone(topic));
            }
        }
        if self.known_topics.len() >= MAX_KNOWN_TOPICS {
            self.known_topics.clear();
        }
        for bad in batch.bad {
            records.extend(self.errors.handle(run, bad)?);
        }
        run.kafka("write records", enqueue(transaction, records)).await
    }
}

async fn enqueue(transaction: &Transaction<'_>, records: Vec<Record>) -> Result<(), ClientError> {
    for record in records {
        transaction.enqueue(record).await?;
        // A large batch must not block the broker's tasks on this runtime.
        tokio::task::coop::consume_budget().await;
    }
    Ok(())
}
