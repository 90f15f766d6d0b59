//! The producer and the consumer of a load test.
//!
//! Each value starts with the time at which its record was due. At a fixed rate that is its place in the schedule, so a
//! stall counts for every record that it delays.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::try_join;
use odeon_client::{Client, Consumer, Delivery, Producer, ProducerConfig, Record, Start};
use odeon_kernel::{Clock, Rng, SystemClock, TaskGuard};
use odeon_model::TopicPartition;
use tokio::sync::mpsc;

use super::latencies::Latencies;
use crate::cli::{Failure, output};

/// The random bytes that values are cut from. It is larger than a batch, so that batches do not compress.
const POOL_BYTES: usize = 4 << 20;
const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// The total while the producer is still running.
const UNKNOWN: u64 = u64::MAX;

/// What to send.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) topic: Arc<str>,
    pub(super) partitions: i32,
    pub(super) duration: Duration,
    pub(super) max_records: u64,
    pub(super) rate: Option<u32>,
    pub(super) record_size: usize,
    /// How long the consumer waits for a record that was sent.
    pub(super) timeout: Duration,
    pub(super) producer: ProducerConfig,
}

/// The time from the start until the last record, and the latencies of all.
pub(super) type Timing = (Duration, Latencies);

#[derive(Debug)]
pub(super) struct Measured {
    pub(super) records: u64,
    /// Until the acknowledgement.
    pub(super) produced: Timing,
    /// Until the consumer has the record.
    pub(super) consumed: Timing,
}

/// What the tasks of a run share.
struct Run {
    clock: SystemClock,
    started: Duration,
    total: AtomicU64,
}

impl Run {
    fn elapsed(&self) -> Duration {
        self.clock.monotonic().saturating_sub(self.started)
    }

    fn elapsed_us(&self) -> u64 {
        self.elapsed().as_micros() as u64
    }
}

fn ended<T>(result: Option<Result<T, Failure>>) -> Result<T, Failure> {
    result.unwrap_or_else(|| Err(Failure::new("a task of the load test ended unexpectedly")))
}

impl Workload {
    pub(super) async fn run(&self, client: &Client) -> Result<Measured, Failure> {
        let producer = client.producer(self.producer.clone())?;
        let mut consumer = client.consumer(Default::default());
        self.warm_up(client, &producer, &mut consumer).await?;
        let rng = Rng::from_entropy();
        let words = (0..(POOL_BYTES + self.record_size) / 8 + 1).map(|_| rng.next_u64());
        let pool: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        let clock = SystemClock::new();
        let run =
            Arc::new(Run { started: clock.monotonic(), clock, total: AtomicU64::new(UNKNOWN) });
        let mut consuming = TaskGuard::spawn(consume(consumer, Arc::clone(&run), self.timeout));
        let consumed = async { ended(consuming.join().await) };
        let (produced, consumed) = try_join(self.produce(&producer, &run, &pool), consumed).await?;
        producer.close().await;
        Ok(Measured { records: produced.1.count, produced, consumed })
    }

    /// Passes one record through each partition, so that elections and connections are not measured.
    async fn warm_up(
        &self,
        client: &Client,
        producer: &Producer,
        consumer: &mut Consumer,
    ) -> Result<(), Failure> {
        client.topic(&self.topic, false).await?;
        let mut deliveries = Vec::new();
        for index in 0..self.partitions {
            deliveries
                .push(producer.enqueue(Record::to(self.topic.clone()).partition(index)).await?);
        }
        for mut delivery in deliveries {
            delivery.wait().await?;
        }
        let partitions =
            (0..self.partitions).map(|index| TopicPartition::new(self.topic.clone(), index));
        consumer.assign(partitions.map(|partition| (partition, Start::At(0))));
        let mut missing = self.partitions as usize;
        while missing > 0 {
            match consumer.poll(self.timeout).await?.len() {
                0 => {
                    return Err(Failure::new("the consumer did not receive the first records"));
                }
                count => missing = missing.saturating_sub(count),
            }
        }
        Ok(())
    }

    async fn produce(
        &self,
        producer: &Producer,
        run: &Arc<Run>,
        pool: &[u8],
    ) -> Result<Timing, Failure> {
        // Acknowledgements are in order only within a partition, so each has a task that waits for them.
        let (queues, tasks): (Vec<_>, Vec<_>) = (0..self.partitions)
            .map(|_| {
                let (queue, deliveries) = mpsc::unbounded_channel();
                (queue, TaskGuard::spawn(acknowledgements(deliveries, Arc::clone(run))))
            })
            .unzip();
        let bar = output::progress(None).with_finish(indicatif::ProgressFinish::AndClear);
        let mut sent = 0;
        while sent < self.max_records {
            let now = run.elapsed();
            let due = self.rate.map_or(now, |rate| Duration::from_secs(sent) / rate);
            if sent > 0 && due.max(now) >= self.duration {
                run.clock.sleep(self.duration.saturating_sub(now)).await;
                break;
            }
            if due > now {
                run.clock.sleep(due - now).await;
            }
            let (due_us, at) =
                (due.as_micros() as u64, sent as usize * self.record_size % POOL_BYTES);
            let mut value = pool[at..at + self.record_size].to_vec();
            value[..8].copy_from_slice(&due_us.to_be_bytes());
            let delivery = producer.enqueue(Record::to(self.topic.clone()).value(value)).await?;
            let queue = queues.get(delivery.partition().partition as usize);
            if queue.is_none_or(|queue| queue.send((delivery, due_us)).is_err()) {
                // The partition's task has failed, and its result says why.
                break;
            }
            sent += 1;
            if sent % 256 == 0 || self.rate.is_some() {
                bar.set_position(sent * self.record_size as u64);
                tokio::task::yield_now().await;
            }
        }
        drop(queues);
        run.total.store(sent, Ordering::Relaxed);
        let mut latencies = Latencies::default();
        for mut task in tasks {
            latencies.merge(&ended(task.join().await)?);
        }
        Ok((run.elapsed(), latencies))
    }
}

async fn acknowledgements(
    mut deliveries: mpsc::UnboundedReceiver<(Delivery, u64)>,
    run: Arc<Run>,
) -> Result<Latencies, Failure> {
    let mut latencies = Latencies::default();
    while let Some((mut delivery, due_us)) = deliveries.recv().await {
        delivery.wait().await?;
        latencies.record(run.elapsed_us().saturating_sub(due_us));
    }
    Ok(latencies)
}

async fn consume(
    mut consumer: Consumer,
    run: Arc<Run>,
    timeout: Duration,
) -> Result<Timing, Failure> {
    let (mut latencies, mut waiting_since) = (Latencies::default(), Duration::ZERO);
    loop {
        let records = consumer.poll(POLL_TIMEOUT).await?;
        let (now, total) = (run.elapsed(), run.total.load(Ordering::Relaxed));
        for due in records.iter().filter_map(|one| one.value.as_ref()?.first_chunk()) {
            latencies.record((now.as_micros() as u64).saturating_sub(u64::from_be_bytes(*due)));
        }
        if latencies.count >= total {
            return Ok((now, latencies));
        }
        if !records.is_empty() || total == UNKNOWN {
            waiting_since = now;
        } else if now - waiting_since > timeout {
            let count = latencies.count;
            return Err(Failure::new(format!(
                "the consumer received only {count} of {total} records"
            )));
        }
    }
}
