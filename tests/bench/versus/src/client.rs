//! The interface that the loads need from a Kafka client.

use std::time::{Duration, Instant};

use clap::ValueEnum;

use crate::figures::Latencies;
use crate::{Result, Target};

pub(crate) mod odeon;
pub(crate) mod rdkafka;

/// The client library that generates the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Make {
    Rdkafka,
    Odeon,
}

/// Settings, as librdkafka names them.
pub(crate) type Settings<'a> = [(&'a str, &'a str)];

/// A producer polls for acknowledgements after this many records.
pub(crate) const POLL_EVERY: u64 = 1024;

/// A producer for one topic.
pub(crate) trait Producer: Send + Sized {
    /// Connects. The target's own settings win over `defaults`.
    fn new(target: &Target, defaults: &Settings<'_>) -> Result<Self>;

    /// Starts a load with a warm-up of `warm`, and returns its start time.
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

    /// Collects acknowledgements, and waits up to `timeout` if there are none.
    fn poll(&mut self, timeout: Duration);

    /// Waits until every queued record is acknowledged or has failed.
    fn flush(&mut self, timeout: Duration) -> Result<()>;

    /// The results so far.
    fn acks(&self) -> &Acks;
}

/// A producer's results.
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

    /// The number of partitions that will report [`Event::EndOfPartition`].
    fn partitions(&self) -> i32;

    /// Passes on as many events as possible, waiting up to `timeout` for more.
    fn poll(&mut self, timeout: Duration, each: impl FnMut(Event<'_>));

    /// Passes on the next events as soon as there are any.
    fn next(&mut self, timeout: Duration, each: impl FnMut(Event<'_>));
}

/// Where a consumer begins.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Start {
    Beginning,
    End,
}

/// An event that a consumer received.
#[derive(Debug)]
pub(crate) enum Event<'a> {
    Record(&'a [u8]),
    EndOfPartition,
    Error(String),
}
