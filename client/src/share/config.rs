//! The settings of a share consumer or a worker pool. They are validated when the consumer starts.

use std::time::Duration;

use odeon_kernel::supervisor::Backoff;

use crate::ClientError;

/// The most records in one fetch, which is also the most that Kafka locks in a partition.
pub(crate) const MAX_RECORDS: usize = 10_000;

/// Configuration of a share group's member. The start offset, isolation level, lock duration, delivery limit and dead
/// letter topic are settings of the group, which the cluster stores.
#[derive(Debug, Clone)]
#[must_use]
pub struct QueueConfig {
    pub(crate) group_id: String,
    pub(crate) topics: Vec<String>,
    pub(crate) max_records: usize,
    pub(crate) max_processing_time: Duration,
    pub(crate) backoff: Backoff,
    pub(crate) prefetch: bool,
}

impl QueueConfig {
    /// Returns the default configuration for a share group and its topics.
    pub fn new(
        group_id: impl Into<String>,
        topics: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self {
            group_id: group_id.into(),
            topics: topics.into_iter().map(Into::into).collect(),
            max_records: 500,
            max_processing_time: Duration::from_secs(300),
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(30)),
            prefetch: true,
        }
    }

    /// Sets the most records of one poll or fetch, from 1 to 10,000 (`max.poll.records`). Default: 500.
    pub fn max_records(mut self, max_records: usize) -> Self {
        self.max_records = max_records;
        self
    }

    /// Sets how long a record's lock is renewed. In a pool, it limits one attempt. A member that requests no records
    /// for this long, and at least 10 s, leaves the group until it does (`max.poll.interval.ms`). Default: 5 min.
    pub fn max_processing_time(mut self, time: Duration) -> Self {
        self.max_processing_time = time;
        self
    }

    /// Sets how long a pool's failed job waits for its retry, without a worker. The wait doubles with each attempt, up
    /// to `max`. Default: 100 ms and 30 s.
    pub fn backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.backoff = Backoff::new(initial, max);
        self
    }

    /// Sets whether a pool with short jobs keeps 100 ms of work ready, up to five records for each worker and
    /// `max_records` in all. Records that get no worker within a second go back to the group. Default: `true`.
    pub fn prefetch(mut self, prefetch: bool) -> Self {
        self.prefetch = prefetch;
        self
    }

    pub(crate) fn check(&self) -> Result<(), ClientError> {
        let problem = if self.group_id.is_empty() || self.topics.is_empty() {
            "a group id and at least one topic"
        } else if !(1..=MAX_RECORDS).contains(&self.max_records) {
            "max_records from 1 to 10000"
        } else if self.max_processing_time.is_zero() {
            "a max_processing_time above zero"
        } else if self.backoff.initial > self.backoff.max {
            "an initial backoff that does not exceed the maximum"
        } else {
            return Ok(());
        };
        Err(ClientError::InvalidConfig(format!("a queue requires {problem}")))
    }
}
