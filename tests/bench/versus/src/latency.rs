//! End-to-end latency from a producer to a consumer, at a steady rate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use crate::client::{Consumer, Event, Make, Producer, Start, odeon, rdkafka};
use crate::figures::{self, Figures, Latencies};
use crate::{Result, Target};

/// How long to wait for the last records.
const TAIL: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// Of a record's value, at least 8
    #[arg(long, default_value_t = 100)]
    size_bytes: usize,
    #[command(flatten)]
    pace: Pace,
}

/// When records are due.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Pace {
    /// Records a second
    #[arg(long, default_value_t = 1000.0)]
    rate: f64,
    /// Before what is measured, in seconds
    #[arg(long, default_value_t = 5.0)]
    warm: f64,
    #[arg(long, default_value_t = 20.0)]
    seconds: f64,
}

impl Pace {
    pub(crate) fn warm(&self) -> Duration {
        Duration::from_secs_f64(self.warm)
    }

    pub(crate) fn end(&self) -> Duration {
        Duration::from_secs_f64(self.warm + self.seconds)
    }

    /// Calls `send` for each record when it is due, with the microseconds since the beginning.
    pub(crate) fn each(
        &self,
        began: Instant,
        mut send: impl FnMut([u8; 8]) -> Result<()>,
    ) -> Result<()> {
        let dues = (0_u64..).map(|count| Duration::from_secs_f64(count as f64 / self.rate));
        for due in dues.take_while(|due| *due < self.end()) {
            thread::sleep(due.saturating_sub(began.elapsed()));
            send(u64::try_from(began.elapsed().as_micros())?.to_be_bytes())?;
        }
        Ok(())
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    match arguments.target.client {
        Make::Rdkafka => measure::<rdkafka::Producer, rdkafka::Consumer>(arguments),
        Make::Odeon => measure::<odeon::Producer, odeon::Consumer>(arguments),
    }
}

/// A thread produces, this one reads.
fn measure<P: Producer, C: Consumer>(arguments: &Arguments) -> Result<()> {
    let mut consumer = C::new(
        &arguments.target,
        &[("group.id", "versus"), ("enable.auto.commit", "false")],
        Start::End,
    )?;
    // The consumer must have found the end offsets before anything is written.
    consumer.next(Duration::from_millis(500), |_| {});
    let mut producer = P::new(&arguments.target, &[("linger.ms", "0")])?;
    producer.partitions(Duration::from_secs(10))?;
    let cpu = figures::cpu();
    let end = arguments.pace.end();
    let mut figures = Figures::default();
    let mut latencies = Latencies::new(arguments.pace.warm());
    let began = latencies.began;
    let sent = AtomicU64::new(0);
    thread::scope(|scope| -> Result<()> {
        let paced = scope.spawn(|| produce(&mut producer, arguments, began, &sent));
        while !(paced.is_finished() && figures.records >= sent.load(Ordering::Relaxed)) {
            if began.elapsed() > end + TAIL {
                return Err("the last records did not come".into());
            }
            consumer.next(Duration::from_millis(10), |event| match event {
                Event::Record(value) => {
                    figures.records += 1;
                    let stamp = value.first_chunk().copied().map_or(0, u64::from_be_bytes);
                    latencies.record(began + Duration::from_micros(stamp));
                }
                Event::EndOfPartition => {}
                Event::Error(error) => eprintln!("odeon-versus: {error}"),
            });
        }
        paced.join().map_err(|_| "the producer panicked")?
    })?;
    figures.failed = producer.acks().failed;
    figures.size_bytes = figures.records * arguments.size_bytes as u64;
    figures.seconds = end.as_secs_f64();
    figures.client_cpu_s = (figures::cpu() - cpu).as_secs_f64();
    figures.ended_unix_s = figures::unix_s();
    figures.latency = latencies.percentiles();
    figures.print()
}

/// Each record starts with the time at which it was passed to the client, in microseconds since `began`.
fn produce(
    producer: &mut impl Producer,
    arguments: &Arguments,
    began: Instant,
    sent: &AtomicU64,
) -> Result<()> {
    let mut payload = vec![b'o'; arguments.size_bytes.max(8)];
    arguments.pace.each(began, |stamp| {
        payload[..8].copy_from_slice(&stamp);
        if producer.produce(None, &payload, None)? {
            sent.fetch_add(1, Ordering::Relaxed);
        }
        producer.poll(Duration::ZERO);
        Ok(())
    })?;
    producer.flush(TAIL)
}
