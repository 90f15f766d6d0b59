//! Keeps the idle time of producers across restarts and truncations, which rebuild the producer state without it.

use std::collections::BTreeMap;

use odeon_kernel::locks::lock;
use odeon_model::TopicPartition;

use super::LogManager;
use super::dir::Dir;
use crate::error::Result;
use crate::format::append_times::{APPEND_TIMES, AppendTimes, Mark};
use crate::format::checkpoint;
use crate::partition::log::Log;

/// The append times of the logs that have had producers.
pub(super) type Table = BTreeMap<TopicPartition, AppendTimes>;

impl LogManager {
    /// Durably notes how far the logs have grown by now, and gives each producer the time of its last batch. Call it
    /// before producers are expired. Blocks.
    pub fn age_producers(&self, now_ms: i64) {
        let mut stored = lock(&self.append_times);
        let online = || self.dirs.iter().filter(|dir| !dir.state.is_offline());
        let old = stored
            .get_or_insert_with(|| online().flat_map(|dir| self.read_append_times(dir)).collect());
        let mut all = Table::new();
        for dir in online() {
            let age = |log: &Log| {
                Some((log.partition().clone(), aged(log, old.get(log.partition()), now_ms)?))
            };
            let mut new: Table = self.logs_in(dir).iter().filter_map(age).collect();
            if new.iter().any(|(partition, times)| old.get(partition) != Some(times))
                && let Err(error) = self.write_append_times(dir, &new)
            {
                // With the old file, producers expire later after a restart.
                dir.state.check_io(&error);
            }
            all.append(&mut new);
        }
        *old = all;
    }

    /// Without a readable file, idle time counts from now.
    fn read_append_times(&self, dir: &Dir) -> Table {
        let path = dir.state.path().join(APPEND_TIMES);
        checkpoint::read_lines(&self.disk, &path, AppendTimes::parse).unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring an unreadable file of append times; idle producers expire later");
            Table::new()
        })
    }

    fn write_append_times(&self, dir: &Dir, table: &Table) -> Result<()> {
        let lines = table.iter().map(|(partition, times)| times.render(partition));
        checkpoint::write_lines(&self.disk, &dir.state.path().join(APPEND_TIMES), lines)
    }
}

/// Applies a log's append times to its producers. Returns the times to keep, unless it has never had a producer.
fn aged(log: &Log, known: Option<&AppendTimes>, now_ms: i64) -> Option<AppendTimes> {
    let topic_id = log.topic_id();
    let known = known.filter(|known| known.topic_id == topic_id);
    // This lock excludes truncations. A log that is busy is aged by the next call.
    let Ok(mut core) = log.shared.core.try_lock() else {
        return known.cloned();
    };
    let (start, end) = (log.view().log_start(), log.view().log_end());
    let reader = log.reader();
    let epoch_before = |offset: i64| reader.epoch_at(offset - 1).unwrap_or(-1);
    let mut marks = known.map_or_else(Vec::new, |known| known.marks.clone());
    marks.retain(|mark| {
        mark.end <= start || (mark.end <= end && epoch_before(mark.end) == mark.epoch)
    });
    let mut times = AppendTimes { topic_id, marks };
    if !core.producers.is_empty() {
        let mark = Mark { end, epoch: epoch_before(end), time_ms: now_ms };
        times.add(mark, log.config().producer_id_expiration_ms);
        core.producers.backdate(|offset| times.time_of(offset), now_ms);
    }
    (!times.marks.is_empty()).then_some(times)
}
