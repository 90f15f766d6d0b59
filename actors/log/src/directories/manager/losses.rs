//! Logs that lack records which were on disk: damage below their recovery points cut them short.
//!
//! Others may have these records, and should lead then. Which logs it are is kept in a checkpoint until the
//! cluster knows, however often the node starts before.

use std::sync::Arc;

use odeon_model::{TopicPartition, Uuid};

use super::dir::Dir;
use super::{LoadSummary, LogManager};
use crate::error::Result;
use crate::format::checkpoint::LOST_RECORDS;

impl LogManager {
    /// Notes what was found in a directory. To be called before its recovery points are written: they do not
    /// tell afterwards.
    pub(super) fn note_losses(&self, dir: &Dir, summary: &LoadSummary) -> Result<()> {
        let found = summary.recovered.iter();
        let short = found.filter(|(_, report)| report.lost_synced);
        let logs = short.filter_map(|(partition, _)| self.get(partition));
        let here = logs.filter(|log| Arc::ptr_eq(&log.directory(), &dir.state));
        let ends = here.map(|log| (log.partition().clone(), log.view().log_end()));
        dir.state.checkpoints.update(LOST_RECORDS, |table| {
            let mut table = table.clone();
            table.extend(ends);
            table
        })
    }

    /// The logs that lack records which were on disk, with the ids of their topics, until
    /// [`LogManager::losses_told`].
    pub fn losses(&self) -> Vec<(TopicPartition, Uuid)> {
        let mut losses = Vec::new();
        for dir in self.directories().filter(|dir| !dir.is_offline()) {
            for partition in dir.checkpoints.partitions(LOST_RECORDS) {
                let log = self.get(&partition);
                if let Some(log) = log.filter(|log| Arc::ptr_eq(&log.directory(), dir)) {
                    losses.push((partition, log.topic_id()));
                }
            }
        }
        losses
    }

    /// The cluster knows of these. It has to be told anew where they are. Blocks.
    pub fn losses_told(&self, told: &[(TopicPartition, Uuid)]) {
        for dir in self.directories().filter(|dir| !dir.is_offline()) {
            let forgotten = dir.checkpoints.update(LOST_RECORDS, |table| {
                let mut table = table.clone();
                for (partition, _) in told {
                    table.remove(partition);
                }
                table
            });
            if let Err(error) = forgotten {
                tracing::warn!(
                    dir = %dir.path().display(),
                    %error,
                    "failed to update lost-records-checkpoint; the next start will report the lost \
                     records again"
                );
                dir.judge(&error);
            }
        }
        for log in told.iter().filter_map(|(partition, _)| self.get(partition)) {
            self.note_home(&log);
        }
    }
}
