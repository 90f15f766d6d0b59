//! The calls with which a connector keeps one topic's problem from stopping its other topics.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use odeon_client::TopicPartition;
use odeon_kernel::locks;

use super::TaskContext;
use crate::api::obstacle::Obstacles;
use crate::api::{ConnectError, Obstacle, Result, SinkRequest, SourceBatch, Unwritable};

/// What a sink and its worker share.
#[derive(Debug, Default)]
pub(crate) struct SinkState {
    /// The calls of `set_aside` that the worker has not applied.
    pub(crate) set_aside: Vec<(TopicPartition, i64, ConnectError)>,
    /// The monotonic time at which the sink is flushed even without records.
    pub(crate) flush_due: Option<Duration>,
    pub(crate) gaps: Vec<String>,
}

#[doc(hidden)]
impl TaskContext {
    pub(crate) fn sink_state(&self) -> MutexGuard<'_, SinkState> {
        locks::lock(&self.sink_state)
    }

    pub(crate) fn obstacles(&self) -> MutexGuard<'_, Obstacles> {
        locks::lock(&self.obstacles)
    }

    /// False if the configuration has an explicit `errors.tolerance=none`.
    pub fn may_set_aside(&self) -> bool {
        let tolerance = self.properties.get("errors.tolerance");
        tolerance.is_none_or(|value| !value.trim().eq_ignore_ascii_case("none"))
    }

    /// Declares, in `put` or `flush`, that the sink has neither written nor kept a partition's records from `offset`
    /// on. The worker reports `error`, and delivers them again after a backoff. If all topics are set aside, the task
    /// fails with `error`.
    ///
    /// # Errors
    /// `error`, if the task must fail instead, or if this is not the context of a running sink.
    pub fn set_aside(
        &self,
        partition: &TopicPartition,
        offset: i64,
        error: ConnectError,
    ) -> Result<()> {
        if self.sink_requests.is_none() || !self.may_set_aside() {
            return Err(error);
        }
        self.sink_state().set_aside.push((partition.clone(), offset, error));
        Ok(())
    }

    /// Requests one call of the sink's `flush` within about `delay`, even if no records arrive.
    pub fn flush_within(&self, delay: Duration) {
        let due = self.clock.monotonic().saturating_add(delay);
        let mut state = self.sink_state();
        state.flush_due = Some(state.flush_due.map_or(due, |earlier| earlier.min(due)));
    }

    /// The topics of which the sink may have missed records, until that is acknowledged.
    pub fn gaps(&self) -> Vec<String> {
        self.sink_state().gaps.clone()
    }

    /// The number of partitions that one of the sink's topics has now.
    ///
    /// # Errors
    /// The cluster does not respond, or this is not the context of a running sink.
    pub async fn partition_count(&self, topic: &str) -> Result<usize> {
        self.request(|reply| SinkRequest::CountPartitions(topic.into(), reply)).await
    }

    /// Stores a problem of a topic, unless it has one. The status shows it until it is acknowledged.
    ///
    /// # Errors
    /// The cluster does not respond, or this is not the context of a running sink.
    pub async fn report(&self, topic: &str, text: &str) -> Result<()> {
        self.request(|reply| SinkRequest::Report(topic.into(), text.into(), reply)).await
    }

    /// Ends a topic's gap and its stored problem.
    ///
    /// # Errors
    /// The cluster does not respond, or this is not the context of a running sink.
    pub async fn acknowledge(&self, topic: &str) -> Result<()> {
        self.request(|reply| SinkRequest::Acknowledge(topic.into(), reply)).await?;
        self.sink_state().gaps.retain(|other| other != topic);
        Ok(())
    }

    /// Lets a source continue without the records that their topics cannot take. The worker calls `handler` between
    /// two polls, and commits the positions that it sets with the polled batch. If it returns false, the records are
    /// bad records. It is also called when `errors.tolerance=all` skips other records. It must not block.
    pub fn on_unwritable(
        &self,
        handler: impl Fn(&[Unwritable], &mut SourceBatch) -> bool + Send + Sync + 'static,
    ) {
        self.obstacles().handler = Some(Arc::new(handler));
    }

    /// Declares that a source is about to send all rows of a topic's table again, or that it has read the last of them.
    /// Sinks then need none of the topic's earlier records.
    pub fn note_snapshot(&self, topic: &str, is_complete: bool) {
        self.obstacles().snapshots.push((topic.to_owned(), is_complete));
    }

    /// Whether a source has no positions because an operator has reset them.
    pub fn follows_reset(&self) -> bool {
        self.positions().is_empty() && self.obstacles().was_reset
    }

    /// Whether the record could be written now. Call it at every poll: the worker rereads the settings of the queried
    /// topics every five seconds.
    pub fn has_ended(&self, obstacle: &Obstacle) -> bool {
        self.obstacles().has_ended(obstacle)
    }
}
