//! Measures how much a client buffers when its broker stops.

use std::time::{Duration, Instant};

use clap::Args;

use crate::client::{Make, POLL_EVERY, Producer, odeon, rdkafka};
use crate::figures::{self, Figures};
use crate::{Result, Target};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// Of a record's value
    #[arg(long, default_value_t = 100)]
    size_bytes: usize,
    #[arg(long, default_value_t = 6.0)]
    seconds: f64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    match arguments.target.client {
        Make::Rdkafka => measure::<rdkafka::Producer>(arguments),
        Make::Odeon => measure::<odeon::Producer>(arguments),
    }
}

/// Produces until the time limit, and prints how much was queued without a result.
fn measure<P: Producer>(arguments: &Arguments) -> Result<()> {
    let limit = Duration::from_secs_f64(arguments.seconds);
    let payload = vec![b'o'; arguments.size_bytes];
    let mut producer = P::new(&arguments.target, &[])?;
    producer.partitions(Duration::from_secs(10))?;
    let (began, cpu) = (Instant::now(), figures::cpu());
    let mut taken = 0;
    while began.elapsed() < limit {
        if !producer.produce(None, &payload, None)? {
            producer.poll(Duration::from_millis(10));
            continue;
        }
        taken += 1;
        if taken % POLL_EVERY == 0 {
            producer.poll(Duration::ZERO);
        }
    }
    let acks = producer.acks();
    let records = taken - acks.acknowledged - acks.failed;
    let figures = Figures {
        records,
        size_bytes: records * arguments.size_bytes as u64,
        seconds: began.elapsed().as_secs_f64(),
        client_cpu_s: (figures::cpu() - cpu).as_secs_f64(),
        ended_unix_s: figures::unix_s(),
        ..Figures::default()
    };
    figures.print()
}
