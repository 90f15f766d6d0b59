//! What a sink knows of a partition's log, and whether it has missed records of it. It does no I/O.

use std::ops::Range;

use odeon_client::TopicPartition;
use serde::{Deserialize, Serialize};

/// The least time for a new sink's first read of a compacted log. Without it, a retention near 0 would report each one.
const MIN_FIRST_READ_MS: i64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Gap {
    Expired(Range<i64>),
    /// The group has lost its offset, and the sink starts later than it first did.
    OffsetLost,
    Recreated,
    MissingSnapshot,
    Tombstones,
    Reordered,
}

impl Gap {
    pub(super) fn describe(&self, partition: &TopicPartition, is_capture: bool) -> String {
        let topic = &partition.topic;
        let cause = match self {
            Self::Expired(Range { start, end }) => format!(
                "offset {start} of {partition} expired or was deleted before the sink read it, so the sink skipped to \
                 offset {end}"
            ),
            Self::OffsetLost => format!(
                "the sink's group has no offset for {partition}, so the sink skipped records that it may not have read"
            ),
            Self::Recreated => format!(
                "topic {topic} was deleted and created again, so the sink lacks any records that it had not read"
            ),
            Self::MissingSnapshot => format!(
                "the first change events of {partition} had expired when the sink started, so it lacks the table's \
                 initial snapshot"
            ),
            Self::Tombstones => format!(
                "compaction removed unread records of {partition} that were older than delete.retention.ms, so the \
                 sink may have missed deletes"
            ),
            Self::Reordered => format!(
                "keys of topic {topic} have moved to added partitions, so older changes may overwrite newer ones \
                 until the sink has caught up"
            ),
        };
        let remedy = match is_capture {
            true if *self == Self::MissingSnapshot => {
                "Have the source send the table again with `odeon connector snapshot`"
            }
            true => {
                "Have the source send the table again with `odeon connector snapshot`, and remove the rows that \
                     only the target has"
            }
            false => "Compare the target with the origin of the records",
        };
        format!("{cause}. {remedy}")
    }
}

/// The stored value of a `Note::Snapshot`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) topic_id: String,
    /// For each partition, an offset at or before the snapshot's first record.
    pub(super) starts: Vec<i64>,
}

/// The stored value of a `Note::Read`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// The id that the topic shares with its mirrored copies.
    pub(super) topic_id: String,
    /// The records before this offset were gone when the sink started, or have been reported.
    start: i64,
    /// The log's end when the sink started.
    first_end: i64,
    started_ms: i64,
    /// Whether the log's first records were gone when the sink started, and that has not been reported.
    pub(super) lacks_start: bool,
    /// The topic's partition count when the sink started, or when moved keys were reported.
    pub(super) partitions: u32,
    has_reported_moves: bool,
}

impl Coverage {
    /// `log` runs from the sink's start to the log's end, if the sink has no offset.
    pub(super) fn new(
        topic_id: String,
        partitions: u32,
        log: Option<Range<i64>>,
        started_ms: i64,
    ) -> Self {
        let Range { start, end } = log.unwrap_or_default();
        Self {
            topic_id,
            start,
            first_end: end,
            started_ms,
            lacks_start: start > 0,
            partitions,
            has_reported_moves: false,
        }
    }

    /// Compares the stored state with the one that a new sink would have.
    pub(super) fn resume(self, new: Self, is_same_topic: bool) -> (Self, Option<Gap>) {
        let gap = match is_same_topic {
            false => Gap::Recreated,
            true if new.start > self.start => Gap::OffsetLost,
            true => return (self, None),
        };
        (Self { lacks_start: false, ..new }, Some(gap))
    }

    /// The consumer has skipped `offsets`, because their start was out of range. `committed` is the group's offset.
    pub(super) fn skip(&mut self, offsets: Range<i64>, committed: i64) -> Option<Gap> {
        // A sink's own offset may point at the marker after its last record, which the group's offset has passed.
        let is_marker = offsets.start + 1 == offsets.end && committed >= offsets.end;
        let is_reported = std::mem::replace(&mut self.start, offsets.end) == offsets.end;
        (!is_marker && !is_reported).then_some(Gap::Expired(offsets))
    }

    /// Whether the sink reads all that a snapshot has in this partition.
    pub(super) fn includes(&self, snapshot: &Snapshot, partition: &TopicPartition) -> bool {
        let start = snapshot.starts.get(partition.partition.unsigned_abs() as usize);
        self.topic_id == snapshot.topic_id && self.start <= start.copied().unwrap_or(0)
    }

    /// Whether the sink may have read the key of a tombstone that compaction removed at `offset`. That cannot happen
    /// in a first read which takes less than the tombstones' retention.
    pub(super) fn needs_tombstone(&self, offset: i64, now_ms: i64, retention_ms: i64) -> bool {
        offset >= self.first_end
            || now_ms.saturating_sub(self.started_ms) > retention_ms.max(MIN_FIRST_READ_MS)
    }

    /// Those of `count` partitions that may have been added, unless that was reported.
    pub(super) fn added(&self, count: u32) -> Range<u32> {
        match self.partitions < count || self.has_reported_moves {
            true => self.partitions..count,
            false => 1..count,
        }
    }

    pub(super) fn reported_moves(&mut self, count: u32) {
        (self.partitions, self.has_reported_moves) = (count, true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_17() -> Coverage {
        let stored = r#"{"topic_id":"a","start":5,"first_end":9,"lacks_start":true,"partitions":2,
            "started_ms":0,"has_reported_moves":false}"#;
        serde_json::from_str(stored).unwrap()
    }

    #[test]
    fn a_restart_is_a_gap_only_in_another_topic_or_without_an_offset_in_a_shortened_log() {
        for (log, is_same_topic, expected) in [
            (None, true, None),
            (Some(5..20), true, None),
            (Some(6..20), true, Some(Gap::OffsetLost)),
            (None, false, Some(Gap::Recreated)),
        ] {
            let new = Coverage::new("a".into(), 2, log, 0);
            let (stored, gap) = format_17().resume(new.clone(), is_same_topic);
            assert_eq!(gap, expected);
            assert_eq!(stored.resume(new, true).1, None);
        }
    }

    #[test]
    fn a_snapshot_counts_only_from_its_start_and_in_its_topic() {
        let mut snapshot: Snapshot =
            serde_json::from_str(r#"{"topic_id":"a","starts":[5,4]}"#).unwrap();
        let partitions = [0, 1, 2].map(|index| TopicPartition::new("t", index));
        assert_eq!(
            partitions.each_ref().map(|one| format_17().includes(&snapshot, one)),
            [true, false, false]
        );
        snapshot.topic_id.push('b');
        assert!(!format_17().includes(&snapshot, &partitions[0]));
    }

    #[test]
    fn a_first_read_needs_tombstones_once_it_outlasts_their_retention() {
        let needs = |(offset, now_ms)| format_17().needs_tombstone(offset, now_ms, 90_000);
        assert_eq!([(8, 90_000), (8, 90_001), (9, 0)].map(needs), [false, true, true]);
    }

    #[test]
    fn skipped_offsets_and_added_partitions_are_reported_once() {
        let mut coverage = format_17();
        assert_eq!(coverage.skip(9..10, 10), None);
        assert_eq!(coverage.skip(10..11, 10), Some(Gap::Expired(10..11)));
        assert_eq!(coverage.skip(8..11, 11), None);
        assert_eq!([2, 4].map(|count| coverage.added(count)), [1..2, 2..4]);
        coverage.reported_moves(4);
        assert!(coverage.added(4).is_empty());
    }
}
