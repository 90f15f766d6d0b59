//! Schedules the Cleaner's checks and chooses the logs to compact. Pure.
//!
//! A log has at most one compaction running, and new records do not shorten the backoff after a failure.

use std::collections::{BTreeMap, BTreeSet};

use odeon_log::Dirt;
use odeon_model::TopicPartition;

/// The Cleaner's schedule. Idle logs have no entry.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// The time of each log's next check, in milliseconds since the Unix epoch.
    next_checks: BTreeMap<TopicPartition, i64>,
    running: BTreeSet<TopicPartition>,
    /// The logs that are in the backoff after a failure.
    uncleanable: BTreeSet<TopicPartition>,
}

impl Agenda {
    /// Schedules a check of a log that may have more to compact.
    pub(super) fn note(&mut self, partition: TopicPartition, now_ms: i64) {
        if !self.uncleanable.contains(&partition) {
            self.next_checks.insert(partition, now_ms);
        }
    }

    /// The logs to check now.
    pub(super) fn due(&self, now_ms: i64) -> Vec<TopicPartition> {
        let due = self.next_checks.iter().filter(|(_, at_ms)| **at_ms <= now_ms);
        let idle = due.filter(|(partition, _)| !self.running.contains(*partition));
        idle.map(|(partition, _)| partition.clone()).collect()
    }

    /// Applies the results of a check, where `None` is a log that can no longer be compacted. Returns the logs to
    /// compact, highest dirty ratio first, so that at most `max_running` compactions run.
    pub(super) fn choose(
        &mut self,
        seen: Vec<(TopicPartition, Option<Dirt>)>,
        max_running: usize,
    ) -> Vec<(TopicPartition, Dirt)> {
        let mut due = Vec::new();
        for (partition, dirt) in seen {
            self.uncleanable.remove(&partition);
            match dirt {
                Some(dirt) if dirt.is_due => due.push((partition, dirt)),
                Some(Dirt { look_again_ms: Some(at_ms), .. }) => {
                    self.next_checks.insert(partition, at_ms);
                }
                _ => drop(self.next_checks.remove(&partition)),
            }
        }
        let ratio = |dirt: &Dirt| dirt.dirty_bytes as f64 / dirt.total_bytes.max(1) as f64;
        due.sort_by(|(_, a), (_, b)| ratio(b).total_cmp(&ratio(a)));
        due.truncate(max_running.saturating_sub(self.running.len()));
        let chosen = due.iter().map(|(partition, _)| partition.clone());
        self.running.extend(chosen);
        due
    }

    /// Records the end of a compaction. A failed one is retried at `retry_ms`, even if the log grows earlier.
    pub(super) fn ended(&mut self, partition: TopicPartition, retry_ms: Option<i64>, now_ms: i64) {
        self.running.remove(&partition);
        match retry_ms {
            Some(_) => self.uncleanable.insert(partition.clone()),
            None => self.uncleanable.remove(&partition),
        };
        self.next_checks.insert(partition, retry_ms.unwrap_or(now_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(index: i32) -> TopicPartition {
        TopicPartition::new("t", index)
    }

    fn dirt(dirty_bytes: u64, look_again_ms: Option<i64>) -> Option<Dirt> {
        Some(Dirt {
            offsets: 0..10,
            dirty_bytes,
            total_bytes: 100,
            is_due: dirty_bytes > 50,
            look_again_ms,
        })
    }

    fn chosen(agenda: &mut Agenda, seen: Vec<(TopicPartition, Option<Dirt>)>) -> Vec<i32> {
        let chosen = agenda.choose(seen, 2);
        chosen.iter().map(|(name, _)| name.partition).collect()
    }

    #[test]
    fn the_dirtiest_logs_are_cleaned_first_and_a_quiet_one_is_forgotten() {
        let mut agenda = Agenda::default();
        (0..5).for_each(|index| agenda.note(name(index), 10));
        assert_eq!(agenda.due(9), []);
        assert_eq!(agenda.due(10).len(), 5);
        let seen = vec![
            (name(0), dirt(60, None)),
            (name(1), dirt(90, None)),
            (name(2), dirt(70, None)),
            (name(3), dirt(10, Some(500))),
            (name(4), dirt(10, None)),
        ];
        assert_eq!(chosen(&mut agenda, seen), [1, 2]);
        assert_eq!(agenda.due(11), [name(0)], "two may run, and the rest waits");
        assert_eq!(chosen(&mut agenda, vec![(name(0), dirt(60, None))]), [0i32; 0]);
        agenda.ended(name(1), None, 20);
        assert_eq!(agenda.due(20), [name(0), name(1)], "there may be more in it");
        assert_eq!(agenda.due(500), [name(0), name(1), name(3)]);
    }

    #[test]
    fn a_log_that_cannot_be_cleaned_blocks_no_other() {
        let mut agenda = Agenda::default();
        agenda.note(name(0), 0);
        agenda.note(name(1), 0);
        let seen = vec![(name(0), dirt(90, None)), (name(1), dirt(60, None))];
        assert_eq!(chosen(&mut agenda, seen), [0, 1]);
        agenda.ended(name(0), Some(900), 5);
        agenda.ended(name(1), None, 5);
        agenda.note(name(0), 6);
        assert_eq!(agenda.due(6), [name(1)], "new records do not end the backoff");
        assert_eq!(agenda.due(900), [name(0), name(1)]);
        agenda.choose(vec![(name(0), None)], 2);
        agenda.note(name(0), 901);
        assert_eq!(agenda.due(901).len(), 2, "a recreated log has no backoff");
    }

    #[test]
    fn a_successful_check_ends_the_backoff() {
        let mut agenda = Agenda::default();
        agenda.ended(name(0), Some(900), 5);
        agenda.choose(vec![(name(0), dirt(10, Some(5_000)))], 2);
        agenda.note(name(0), 901);
        assert_eq!(agenda.due(901), [name(0)]);
    }
}
