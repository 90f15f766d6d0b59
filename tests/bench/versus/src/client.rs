//! What the loads need of a client, whoever made it.

use std::time::{Duration, Instant};

use clap::ValueEnum;

use crate::figures::Latencies;
use crate::{Result, Target};

pub(crate) mod odeon;
pub(crate) mod rdkafka;

/// Whose client puts the load on the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Make {
    Rdkafka,
    Odeon,
}

/// Settings, as librdkafka names them.
pub(crate) type Settings<'a> = [(&'a str, &'a str)];

/// Every so many records a producer hears its acknowledgements.
pub(crate) const POLL_EVERY: u64 = 1024;

/// A producer for one topic.
pub(crate) trait Producer: Send + Sized {
    /// Connects. The target's own settings win over `defaults`.
    fn new(target: &Target, defaults: &Settings<'_>) -> Result<Self>;

    /// Begins a load that is warm after so long; says when it began.
    fn begin(&mut self, warm: Duration) -> Instant;

    /// How many partitions the topic has; `Err` while it does not exist.
    fn partitions(&self, timeout: Duration) -> Result<i32>;

    /// Queues a record, whose payload is copied; false if the queue is full. `stamp` has its latency
    /// recorded.
    fn produce(
        &mut self,
        partition: Option<i32>,
        payload: &[u8],
        stamp: Option<Instant>,
    ) -> Result<bool>;

    /// Hears what was acknowledged, and waits for something if nothing was.
    fn poll(&mut self, timeout: Duration);

    /// Waits until all that was queued is answered.
    fn flush(&mut self, timeout: Duration) -> Result<()>;

    /// What came back so far.
    fn acks(&self) -> &Acks;
}

/// What came back to a producer.
#[derive(Debug)]
pub(crate) struct Acks {
    pub(crate) acknowledged: u64,
    pub(crate) failed: u64,
    pub(crate) error: Option<String>,
    pub(crate) latencies: Latencies,
}

impl Acks {
    fn new() -> Self {
        Self { acknowledged: 0, failed: 0, error: None, latencies: Latencies::new(Duration::ZERO) }
    }
}

/// A reader of all partitions of one topic.
pub(crate) trait Consumer: Sized {
    fn new(target: &Target, defaults: &Settings<'_>, start: Start) -> Result<Self>;

    /// How many partitions will tell their end.
    fn partitions(&self) -> i32;

    /// Hands over as much as there is, waiting for more until the time is over.
    fn poll(&mut self, timeout: Duration, each: impl FnMut(Event<'_>));

    /// Hands over the next ones as soon as there are any.
    fn next(&mut self, timeout: Duration, each: impl FnMut(Event<'_>));
}

/// Where a consumer begins.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Start {
    Beginning,
    End,
}

/// Something a consumer was handed.
#[derive(Debug)]
pub(crate) enum Event<'a> {
    Record(&'a [u8]),
    EndOfPartition,
    Error(String),
}
