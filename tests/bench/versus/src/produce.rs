//! Produces at full speed or at a fixed rate.

use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use crate::client::{Make, POLL_EVERY, Producer, odeon, rdkafka};
use crate::figures::{self, Figures, Latencies};
use crate::{Result, Target};

/// Queue limits that keep a fast producer busy, as its user would set them.
const QUEUE: [(&str, &str); 2] =
    [("queue.buffering.max.messages", "1000000"), ("queue.buffering.max.kbytes", "262144")];
/// How long the last acknowledgement may take.
const FLUSH_LIMIT: Duration = Duration::from_secs(60);
/// The latency of one in this many records is measured.
const STAMP_EVERY: u64 = 64;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// Producers, each with a connection and a thread of its own
    #[arg(long, default_value_t = 1)]
    clients: u32,
    /// Of a record's value
    #[arg(long, default_value_t = 100)]
    size_bytes: usize,
    /// Before what is measured of latencies, in seconds
    #[arg(long, default_value_t = 0.0)]
    warm: f64,
    #[arg(long, default_value_t = 1.5)]
    seconds: f64,
    /// Records a second of all together; as many as possible without it
    #[arg(long)]
    rate: Option<f64>,
    /// Print the figures of every so many seconds too, of each producer
    #[arg(long)]
    every: Option<f64>,
    /// No more than so many records of all together
    #[arg(long, default_value_t = u64::MAX)]
    records: u64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    match arguments.target.client {
        Make::Rdkafka => measure::<rdkafka::Producer>(arguments),
        Make::Odeon => measure::<odeon::Producer>(arguments),
    }
}

/// Runs all producers concurrently, and prints their combined results.
fn measure<P: Producer>(arguments: &Arguments) -> Result<()> {
    let size_bytes = arguments.size_bytes;
    let payloads = payloads(size_bytes);
    let mut producers = Vec::new();
    for _ in 0..arguments.clients {
        let producer = P::new(&arguments.target, &QUEUE)?;
        producer.partitions(Duration::from_secs(10))?;
        producers.push(producer);
    }
    let share = Share {
        payloads: &payloads,
        size_bytes,
        warm: Duration::from_secs_f64(arguments.warm),
        seconds: Duration::from_secs_f64(arguments.warm + arguments.seconds),
        records: arguments.records / u64::from(arguments.clients.max(1)),
        pause: arguments.rate.map(|rate| f64::from(arguments.clients) / rate),
        every: arguments.every.map(Duration::from_secs_f64),
    };
    let start = Barrier::new(producers.len() + 1);
    let mut figures = Figures::default();
    let (began, cpu) = thread::scope(|scope| -> Result<_> {
        let threads: Vec<_> = producers
            .iter_mut()
            .map(|producer| {
                scope.spawn(|| {
                    start.wait();
                    produce(producer, &share)
                })
            })
            .collect();
        start.wait();
        let from = (Instant::now(), figures::cpu());
        for thread in threads {
            thread.join().map_err(|_| "a producer panicked")??;
        }
        Ok(from)
    })?;
    figures.seconds = began.elapsed().as_secs_f64();
    figures.ended_unix_s = figures::unix_s();
    figures.client_cpu_s = (figures::cpu() - cpu).as_secs_f64();
    let mut latencies = Latencies::new(Duration::ZERO);
    for producer in &producers {
        let acks = producer.acks();
        figures.records += acks.acknowledged;
        figures.failed += acks.failed;
        latencies.add(&acks.latencies);
        if let Some(error) = &acks.error {
            eprintln!("odeon-versus: {error}");
        }
    }
    figures.size_bytes = figures.records * size_bytes as u64;
    figures.latency = latencies.percentiles();
    figures.print()
}

/// One producer's part.
struct Share<'a> {
    payloads: &'a [u8],
    size_bytes: usize,
    warm: Duration,
    /// The total duration, including the warm-up.
    seconds: Duration,
    records: u64,
    /// Between two records, in seconds.
    pause: Option<f64>,
    every: Option<Duration>,
}

fn produce(producer: &mut impl Producer, share: &Share<'_>) -> Result<()> {
    let began = producer.begin(share.warm);
    let ring = share.payloads.len() - share.size_bytes;
    let mut spans = share.every.map(Spans::new);
    let mut sent = 0;
    while sent < share.records {
        // A paced record's latency counts from its due time, which avoids coordinated omission.
        let due = share.pause.map(|pause| {
            let after = pause * sent as f64;
            began + Duration::from_secs_f64(after)
        });
        if let Some(left) = due.and_then(|due| due.checked_duration_since(Instant::now())) {
            producer.poll(Duration::ZERO);
            thread::sleep(left.min(Duration::from_millis(1)));
            continue;
        }
        let at = usize::try_from(sent)?.wrapping_mul(share.size_bytes) % ring;
        let payload = &share.payloads[at..at + share.size_bytes];
        let is_measured = due.is_some() || sent % STAMP_EVERY == 0;
        let stamp = is_measured.then(|| due.unwrap_or_else(Instant::now));
        if !producer.produce(None, payload, stamp)? {
            producer.poll(Duration::from_millis(10));
            if began.elapsed() > share.seconds {
                break;
            }
            continue;
        }
        sent += 1;
        if sent % POLL_EVERY == 0 || due.is_some() {
            producer.poll(Duration::ZERO);
            if let Some(spans) = &mut spans {
                spans.print_if_due(producer, share.size_bytes)?;
            }
            if began.elapsed() > share.seconds {
                break;
            }
        }
    }
    producer.flush(FLUSH_LIMIT)
}

/// Prints a producer's results for each interval.
struct Spans {
    every: Duration,
    from: Instant,
    acknowledged: u64,
    latencies: Latencies,
}

impl Spans {
    fn new(every: Duration) -> Self {
        Self {
            every,
            from: Instant::now(),
            acknowledged: 0,
            latencies: Latencies::new(Duration::ZERO),
        }
    }

    fn print_if_due(&mut self, producer: &impl Producer, size_bytes: usize) -> Result<()> {
        let seconds = self.from.elapsed();
        if seconds < self.every {
            return Ok(());
        }
        let acks = producer.acks();
        let records = acks.acknowledged - self.acknowledged;
        let figures = Figures {
            records,
            failed: acks.failed,
            size_bytes: records * size_bytes as u64,
            seconds: seconds.as_secs_f64(),
            ended_unix_s: figures::unix_s(),
            latency: acks.latencies.since(&self.latencies).percentiles(),
            ..Figures::default()
        };
        *self = Self {
            every: self.every,
            from: Instant::now(),
            acknowledged: acks.acknowledged,
            latencies: acks.latencies.clone(),
        };
        figures.print()
    }
}

/// Values are cut from a ring of random and of equal letters in turn, sixteen each: compression takes
/// off a little under half, within a record and across records alike.
fn payloads(size_bytes: usize) -> Vec<u8> {
    const RING: usize = 4 << 20;
    let mut state = 0x4f64_656f_6e00_0001_u64;
    let mut ring = Vec::with_capacity(RING + size_bytes);
    for index in 0..RING + size_bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let letter = b'a' + (state % 26) as u8;
        ring.push(if (index / 16) % 2 == 0 { letter } else { b'z' });
    }
    ring
}
