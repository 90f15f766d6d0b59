//! A group's lag and the changes of its offsets, for both the console and the command line. Not a stable API.
//!
//! A figure is never too low: a total is unknown if the figure of one of its partitions is.

mod ages;
mod reset;

use std::collections::BTreeMap;

use odeon_client::{Admin, ClientError, DescribedGroup, GroupStatus, TopicPartition};
use odeon_model::Offset;

pub use ages::RecordTimes;
pub use reset::{applied_part, check_time, review_reset};

/// A group of any kind, with its offsets.
#[derive(Debug)]
pub struct Group {
    /// The state and the members.
    pub described: DescribedGroup,
    /// The partitions that are committed or assigned, with their committed offsets.
    pub offsets: BTreeMap<TopicPartition, Option<Offset>>,
    /// A share group finishes records in any order, so only its coordinator knows the lag.
    pub share_lags: Option<BTreeMap<TopicPartition, u64>>,
}

/// What is known about the partitions of some groups.
#[derive(Debug, Default)]
pub struct Logs {
    /// The log start offsets.
    pub starts: BTreeMap<TopicPartition, Offset>,
    /// The high watermarks.
    pub ends: BTreeMap<TopicPartition, Offset>,
    /// The age of the first record at or after an offset, in milliseconds, or 0 if there is none.
    ages: BTreeMap<(TopicPartition, Offset), u64>,
}

/// How far a group is behind in some partitions. `None` means unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// The number of offsets that the group has not finished.
    pub records: Option<u64>,
    /// How many of them lie before the log start offset.
    pub deleted: Option<u64>,
    /// The age of the next record that the group can read, in milliseconds, or 0 if there is none.
    pub age_ms: Option<u64>,
}

impl Group {
    /// Adds the members' assignments to the committed partitions, if their topic `is_visible`.
    pub fn new(status: GroupStatus, is_visible: impl Fn(&str) -> bool) -> Self {
        let assigned = status.group.members.iter().flat_map(|one| &one.assignment);
        let visible = assigned.filter(|one| is_visible(&one.topic));
        let mut offsets: BTreeMap<_, _> = visible.map(|one| (one.clone(), None)).collect();
        offsets.extend(status.offsets);
        Self { described: status.group, offsets, share_lags: status.share_lags }
    }

    /// Without a committed offset, a consumer may be anywhere in a partition, so only an empty one has a known lag.
    fn unfinished(&self, partition: &TopicPartition, logs: &Logs) -> Option<u64> {
        let end = logs.ends.get(partition)?;
        match self.offsets.get(partition)? {
            Some(committed) => match &self.share_lags {
                Some(lags) => lags.get(partition).copied(),
                None => Some(distance(*committed, *end)),
            },
            None => (logs.starts.get(partition)? == end).then_some(0),
        }
    }

    /// Where a lagging group continues to read.
    fn next_offset(&self, partition: &TopicPartition, logs: &Logs) -> Option<Offset> {
        self.unfinished(partition, logs).filter(|count| *count > 0)?;
        Some((*self.offsets.get(partition)?)?.max(*logs.starts.get(partition)?))
    }

    /// The lag in one partition.
    pub fn lag(&self, partition: &TopicPartition, logs: &Logs) -> Lag {
        let records = self.unfinished(partition, logs);
        let bounds = logs.starts.get(partition).zip(logs.ends.get(partition));
        let stored = bounds.map(|(start, end)| distance(*start, *end));
        let deleted = records.zip(stored).map(|(records, stored)| records.saturating_sub(stored));
        let age_ms = match self.next_offset(partition, logs) {
            _ if records == Some(0) || stored == Some(0) => Some(0),
            next => next.and_then(|next| logs.ages.get(&(partition.clone(), next)).copied()),
        };
        Lag { records, deleted, age_ms }
    }

    /// The sums and the greatest age over those of `partitions` that the group has. Unknown if there are none.
    pub fn total<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        logs: &Logs,
    ) -> Lag {
        let add = |a: Option<u64>, b: Option<u64>| a?.checked_add(b?);
        let own = partitions.into_iter().filter(|one| self.offsets.contains_key(*one));
        let total = own.map(|one| self.lag(one, logs)).reduce(|a, b| Lag {
            records: add(a.records, b.records),
            deleted: add(a.deleted, b.deleted),
            age_ms: a.age_ms.zip(b.age_ms).map(|(a, b)| a.max(b)),
        });
        total.unwrap_or_default()
    }

    /// The offsets whose records decide the group's ages.
    pub fn next_offsets(&self, logs: &Logs) -> Vec<(TopicPartition, Offset)> {
        let next = |one: &TopicPartition| Some((one.clone(), self.next_offset(one, logs)?));
        self.offsets.keys().filter_map(next).collect()
    }

    /// The group's partitions of a topic.
    pub fn partitions_of(&self, topic: &str) -> Vec<TopicPartition> {
        self.offsets.keys().filter(|one| *one.topic == *topic).cloned().collect()
    }

    /// Deletes the group's offsets in a topic.
    ///
    /// # Errors
    /// A member reads the topic, or the coordinator rejects the request or does not respond.
    pub async fn delete_offsets(&self, admin: &Admin, topic: &str) -> Result<(), ClientError> {
        let id = &self.described.group_id;
        match self.share_lags {
            Some(_) => Box::pin(admin.delete_share_group_offsets(id, topic)).await,
            None => Box::pin(admin.delete_group_offsets(id, &self.partitions_of(topic))).await,
        }
    }
}

fn distance(from: Offset, to: Offset) -> u64 {
    to.saturating_sub(from).max(0).unsigned_abs()
}
