//! The model: the requests that clients sent, and those that the node acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Topic and partition.
pub type PartitionKey = (String, i32);

/// A topic's state, according to the responses so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicState {
    /// The creation was requested.
    Creating,
    /// The topic exists.
    Exists,
    /// The deletion was requested.
    Deleting,
    /// The topic does not exist, and must not reappear.
    Gone,
}

/// A topic.
#[derive(Debug)]
pub struct Topic {
    pub state: TopicState,
    pub id: Option<String>,
    pub partitions: i32,
    /// The leader epochs of the partitions, as they were seen.
    pub epochs: Vec<i32>,
    /// Whether retention may delete old segments.
    pub retained: bool,
}

/// A partition.
#[derive(Debug, Default)]
pub struct Partition {
    /// The number of every record that was sent, or may have been.
    pub sent: BTreeSet<u64>,
    /// The records that were acknowledged or read, by offset. They must never change.
    pub witnessed: BTreeMap<i64, u64>,
    /// The highest offset that was given to DeleteRecords.
    pub start_requested: i64,
    /// The log start offsets that this incarnation reported, and when.
    pub starts_reported: Vec<(i64, Duration)>,
    /// The start that a checkpoint has made durable.
    pub start_durable: i64,
}

/// A committed offset.
#[derive(Debug, Default)]
pub struct Commit {
    pub acknowledged: Option<i64>,
    /// Later commits whose outcome is unknown.
    pub unacknowledged: Vec<i64>,
}

/// A batch whose outcome is unknown.
#[derive(Debug, Clone)]
pub struct Batch {
    pub sequence: i32,
    pub values: Vec<u64>,
}

/// An idempotent producer; it outlives the node.
#[derive(Debug, Default)]
pub struct Producer {
    pub id: Option<(i64, i16)>,
    pub next_sequence: BTreeMap<PartitionKey, i32>,
    pub pending: BTreeMap<PartitionKey, VecDeque<Batch>>,
}

/// The whole model.
#[derive(Debug, Default)]
pub struct Known {
    /// The term of the metadata quorum, and how far it had committed.
    pub quorum: (i32, i64),
    pub topics: BTreeMap<String, Topic>,
    pub partitions: BTreeMap<PartitionKey, Partition>,
    pub commits: BTreeMap<(&'static str, i32), Commit>,
    pub producer_ids: BTreeSet<i64>,
    pub producers: BTreeMap<&'static str, Producer>,
    pub next_value: u64,
    pub next_topic: u64,
    pub counts: Counts,
}

/// Counters that show that a run tested something.
#[derive(Debug, Default, Clone, Copy)]
pub struct Counts {
    pub runs: u64,
    pub incarnations: u64,
    pub power_cuts: u64,
    pub operations: u64,
    pub acknowledged: u64,
    pub resent: u64,
    pub read: u64,
    pub checked: u64,
    pub commits: u64,
    pub topics: u64,
    pub deletions: u64,
    pub starts_moved: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.runs += other.runs;
        self.incarnations += other.incarnations;
        self.power_cuts += other.power_cuts;
        self.operations += other.operations;
        self.acknowledged += other.acknowledged;
        self.resent += other.resent;
        self.read += other.read;
        self.checked += other.checked;
        self.commits += other.commits;
        self.topics += other.topics;
        self.deletions += other.deletions;
        self.starts_moved += other.starts_moved;
    }
}

impl Known {
    /// The topics that are known to exist, with their partition counts.
    pub fn existing(&self) -> Vec<(String, i32)> {
        let topics = self.topics.iter();
        topics
            .filter(|(_, topic)| topic.state == TopicState::Exists)
            .map(|(name, topic)| (name.clone(), topic.partitions))
            .collect()
    }

    /// Notes that a record was acknowledged or read at an offset.
    ///
    /// # Errors
    /// If the offset had another record, or if no client sent this one.
    pub fn witness(&mut self, place: &PartitionKey, offset: i64, value: u64) -> Result<(), String> {
        let partition = self.partitions.entry(place.clone()).or_default();
        if !partition.sent.contains(&value) {
            return Err(format!("{place:?}: nobody sent record {value} at {offset}"));
        }
        match partition.witnessed.insert(offset, value) {
            Some(before) if before != value => {
                Err(format!("{place:?}: {value} is at {offset}, where {before} was"))
            }
            _ => Ok(()),
        }
    }

    /// At the end of an incarnation, marks the log starts as durable that a checkpoint must have covered.
    pub fn mark_starts_durable(&mut self, now: Duration, interval: Duration) {
        for partition in self.partitions.values_mut() {
            for (start, at) in partition.starts_reported.drain(..) {
                if now.saturating_sub(at) > interval {
                    partition.start_durable = partition.start_durable.max(start);
                }
            }
        }
    }

    /// Compares a whole partition, read after a restart, with the model.
    ///
    /// # Errors
    /// The violated guarantee.
    pub fn check(&mut self, place: &PartitionKey, found: &Found) -> Result<(), String> {
        let retained = self.topics.get(&place.0).is_some_and(|t| t.retained);
        let partition = self.partitions.entry(place.clone()).or_default();
        let (start, end) = (found.start, found.end);
        if start < partition.start_durable {
            let durable = partition.start_durable;
            return Err(format!("{place:?}: starts at {start}, and {durable} was durable"));
        }
        if !retained && start > partition.start_requested {
            let requested = partition.start_requested;
            return Err(format!("{place:?}: starts at {start}, not at {requested}"));
        }
        let dense = (start..end).eq(found.records.iter().map(|(offset, _)| *offset));
        if !dense {
            let offsets: Vec<i64> = found.records.iter().map(|(offset, _)| *offset).collect();
            return Err(format!("{place:?}: {start}..{end}, but the offsets are {offsets:?}"));
        }
        let mut seen = BTreeSet::new();
        for (offset, value) in &found.records {
            if !partition.sent.contains(value) {
                return Err(format!("{place:?}: nobody sent record {value} at {offset}"));
            }
            if !seen.insert(*value) {
                return Err(format!("{place:?}: record {value} is there twice"));
            }
        }
        let records: BTreeMap<i64, u64> = found.records.iter().copied().collect();
        for (offset, value) in partition.witnessed.range(start..) {
            if records.get(offset) != Some(value) {
                let existing = records.get(offset);
                return Err(format!(
                    "{place:?}: record {value} was at {offset}, now {existing:?} is ({start}..{end})"
                ));
            }
        }
        self.counts.checked += records.len() as u64;
        partition.witnessed = records;
        Ok(())
    }
}

/// A partition's contents.
#[derive(Debug)]
pub struct Found {
    pub start: i64,
    pub end: i64,
    pub records: Vec<(i64, u64)>,
}
