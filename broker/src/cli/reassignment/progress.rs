//! How far reassignments have come: a bar on a terminal, and a line every few seconds anywhere else.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::{HumanBytes, ProgressBar};
use odeon_client::Admin;
use odeon_model::{NodeId, TopicPartition};

use super::Move;
use crate::cli::{Failure, output};

const BAR_INTERVAL: Duration = Duration::from_secs(1);
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The size of each replica, by partition.
pub(in crate::cli) type ReplicaSizes = BTreeMap<TopicPartition, BTreeMap<NodeId, u64>>;

/// Returns the sizes of the replicas of the partitions that are copied, as far as the nodes report them.
pub(in crate::cli) async fn replica_sizes(
    admin: &Admin,
    moves: &[Move],
    limit: Duration,
) -> Result<ReplicaSizes, Failure> {
    let copied = moves.iter().filter(|one| one.adds_replica());
    let partitions: Vec<_> = copied.map(|one| one.partition.clone()).collect();
    let mut sizes = ReplicaSizes::new();
    if partitions.is_empty() {
        return Ok(sizes);
    }
    for (node, dirs) in admin.log_dirs(Some(&partitions), limit).await? {
        for (partition, size) in dirs.into_iter().flatten().flat_map(|dir| dir.replica_sizes) {
            sizes.entry(partition).or_default().insert(node, size);
        }
    }
    Ok(sizes)
}

/// Returns the bytes that a move has copied, and the bytes that it has to copy in all.
pub(in crate::cli) fn copied_bytes(one: &Move, sizes: &ReplicaSizes) -> (u64, u64) {
    let Some(sizes) = sizes.get(&one.partition) else {
        return (0, 0);
    };
    let largest = sizes.values().max().copied().unwrap_or(0);
    let copied = one.added().filter_map(|node| sizes.get(&node)).sum();
    (copied, largest * one.added().count() as u64)
}

pub(super) struct Progress {
    /// The bytes to copy for each partition, as last seen.
    bytes: BTreeMap<TopicPartition, u64>,
    finished: usize,
    finished_bytes: u64,
    reported_at: Duration,
    bar: ProgressBar,
}

impl Progress {
    pub(super) fn new(moves: &[Move], sizes: &ReplicaSizes, now: Duration) -> Self {
        let bytes = |one: &Move| (one.partition.clone(), copied_bytes(one, sizes).1);
        Self {
            bytes: moves.iter().map(bytes).collect(),
            finished: 0,
            finished_bytes: 0,
            reported_at: now,
            bar: output::partitions(moves.len()),
        }
    }

    pub(super) fn finish(&mut self, moves: &[Move]) {
        self.finished += moves.len();
        self.finished_bytes +=
            moves.iter().filter_map(|one| self.bytes.get(&one.partition)).sum::<u64>();
        self.bar.set_position(self.finished as u64);
    }

    /// Whether it is time to [`report`](Self::report).
    pub(super) fn is_due(&self, now: Duration) -> bool {
        let interval = if self.bar.is_hidden() { LINE_INTERVAL } else { BAR_INTERVAL };
        now >= self.reported_at + interval
    }

    pub(super) fn report(&mut self, pending: &[Move], sizes: &ReplicaSizes, now: Duration) {
        self.reported_at = now;
        let mut copied = self.finished_bytes;
        for one in pending {
            let (done, total) = copied_bytes(one, sizes);
            copied += done;
            self.bytes.insert(one.partition.clone(), total);
        }
        let total = HumanBytes(self.bytes.values().sum());
        let text = format!("{} of {total} copied", HumanBytes(copied));
        match self.bar.is_hidden() {
            true => {
                output::note(&format!("{}/{} partitions, {text}", self.finished, self.bytes.len()))
            }
            false => self.bar.set_message(text),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
