//! Restores a state from its logs, and keeps a copy up to date.

use std::ops::Range;

use super::Stored;
use crate::Error;
use crate::runtime::layout::log_ranges;
use crate::runtime::reader::{self, Feed, Update};
use crate::runtime::state::{Log, TaskState};

/// Reads a state's logs from its positions on. Cancel safe throughout: the state keeps what was applied.
pub(super) struct Follower<'a> {
    stored: &'a Stored,
    feed: Feed,
    positions: Vec<i64>,
    /// The high watermarks at the start, and later the ends that fetches reported.
    ends: Vec<i64>,
    is_restoring: bool,
}

/// Why a state cannot be continued from its logs, if it cannot.
fn find_gap(
    state: &TaskState,
    logs: &[Log],
    ranges: &[Range<i64>],
    tombstones_since: &[i64],
) -> Option<String> {
    let mut all = logs.iter().zip(state.positions()).zip(ranges.iter().zip(tombstones_since));
    all.find_map(|((log, position), (Range { start, end }, tombstones_since))| {
        let (position, partition) = ((*position)?, &log.partition);
        if !(*start..=*end).contains(&position) {
            return Some(format!(
                "its offset {position} is outside of {partition}, which has {start} to {end}"
            ));
        }
        // The last offset of a log is a transaction marker or in the active segment, so it was not compacted away.
        let may_miss_deletions = end - position > 1 && state.complete_at_ms() < *tombstones_since;
        may_miss_deletions
            .then(|| format!("it is behind {partition} by more than delete.retention.ms"))
    })
}

impl<'a> Follower<'a> {
    pub(super) async fn start(stored: &'a Stored) -> Result<Self, Error> {
        let (instance, logs) = (&stored.instance, stored.spec.logs.clone());
        stored.set_readable(false);
        let partitions: Vec<_> = logs.iter().map(|log| log.partition.clone()).collect();
        let ranges = log_ranges(&instance.context.client, &partitions).await?;
        let ends = ranges.iter().map(|range| range.end).collect();
        let kept_since = |log: &Log| {
            instance
                .now_ms()
                .saturating_sub(instance.layout.config(&log.partition.topic).delete_retention_ms)
        };
        let tombstones_since: Vec<i64> = logs.iter().map(kept_since).collect();
        let check = move |state: &mut TaskState, now| {
            if let Some(reason) = find_gap(state, &logs, &ranges, &tombstones_since) {
                state.discard(&reason, now)?;
            }
            let starts: Vec<i64> = ranges.iter().map(|range| range.start).collect();
            Ok((state.start_at(&starts), std::mem::take(&mut state.was_discarded)))
        };
        let (positions, was_discarded) = stored.with(check).await?;
        let wanted = partitions.into_iter().zip(&positions).enumerate();
        let wanted = wanted.map(|(index, (partition, position))| (index, partition, *position));
        let feed = reader::subscribe(&instance.restorer, wanted.collect());
        let follower = Self { stored, feed, positions, ends, is_restoring: true };
        follower.report(0);
        if was_discarded && stored.task.is_some() && instance.config().standbys > 0 {
            // A standby may have the state that this instance would have to restore.
            instance.rebalance.notify_one();
        }
        Ok(follower)
    }

    /// Reads up to the high watermarks that the logs had at the start. A transaction that is open below them is waited
    /// for, because it may be the previous owner's last commit.
    pub(super) async fn catch_up(&mut self) -> Result<(), Error> {
        let targets = self.ends.clone();
        while self.positions.iter().zip(&targets).any(|(position, target)| position < target) {
            self.step().await?;
        }
        self.is_restoring = false;
        self.stored.with(TaskState::finish_restore).await
    }

    /// Waits for batches and applies them.
    pub(super) async fn step(&mut self) -> Result<(), Error> {
        let (instance, is_restoring) = (&self.stored.instance, self.is_restoring);
        let interval = instance.config().checkpoint_interval;
        let updates = instance
            .within(interval, reader::next(&mut self.feed))
            .await
            .transpose()?
            .unwrap_or_default();
        let before: i64 = self.positions.iter().sum();
        for Update { index, fetched, lag } in &updates {
            self.positions[*index] =
                fetched.as_ref().map_or(self.positions[*index], |fetched| fetched.end);
            self.ends[*index] =
                self.ends[*index].max(self.positions[*index].saturating_add_unsigned(*lag));
        }
        let (limit, is_complete) =
            (self.stored.changes_limit(), self.lag() <= instance.config().acceptable_lag);
        let is_complete = is_complete && !is_restoring && !updates.is_empty();
        let apply = move |state: &mut TaskState, now| {
            for (index, mut fetched) in
                updates.into_iter().filter_map(|one| Some((one.index, one.fetched?)))
            {
                while !fetched.batches.is_exhausted() {
                    state.replay(index, &mut fetched.batches, now)?;
                    if is_restoring {
                        state.spill_if_full(limit, now)?;
                    }
                }
            }
            if is_complete {
                state.mark_complete(now);
            }
            if is_restoring { Ok(()) } else { state.checkpoint_if_due(limit, interval, now) }
        };
        self.stored.with(apply).await?;
        self.report(self.positions.iter().sum::<i64>().abs_diff(before));
        Ok(())
    }

    fn lag(&self) -> u64 {
        self.positions
            .iter()
            .zip(&self.ends)
            .map(|(position, end)| u64::try_from(end - position).unwrap_or(0))
            .sum()
    }

    fn report(&self, restored: u64) {
        let instance = &self.stored.instance;
        match self.stored.task {
            Some(task) => instance.report(task, |report| {
                report.status.lag = Some(self.lag());
                report.status.restored += restored;
            }),
            None if self.is_restoring => {
                instance.global_lag.send_modify(|lag| *lag = self.lag().max(1))
            }
            None => {}
        }
    }
}
