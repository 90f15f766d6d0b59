//! The room that nodes have for more replicas.
//!
//! A broker chooses the directory of a new replica itself, so a copy must fit on each of its disks that is not almost
//! full. The space of a replica that leaves is not reused, so the moves of a plan fit in any order.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{NodeId, TopicPartition, is_disk_almost_full};

use super::Placement;

/// While this much is free, replicas that take up to a tenth of the free space, and no more than this, do not count as
/// filling a disk. Other files may fill most of it, as on a developer's machine.
const AMPLE_BYTES: u64 = 1 << 30;

/// How full a disk is, relative to the limit. The gaps keep a replica from moving back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    /// Ten points below the limit. Evening out fills a disk up to here, and a relief empties it down to here.
    Spare,
    /// Five points below the limit. The relief of another disk fills a disk up to here.
    Relief,
    /// The limit, above which a disk is relieved.
    Full,
    /// Halfway from the limit to 100 %. Replacing a node fills a disk up to here.
    Emergency,
}

/// A file system with one or more log directories.
#[derive(Debug, Clone)]
pub struct Disk {
    total_bytes: u64,
    free_bytes: u64,
    replicas: BTreeMap<TopicPartition, u64>,
    replica_bytes: i128,
}

impl Disk {
    /// Describes a directory by its file system's size and free space, and the sizes of its replicas.
    pub fn new(total_bytes: u64, free_bytes: u64, replicas: BTreeMap<TopicPartition, u64>) -> Self {
        Self {
            total_bytes,
            free_bytes,
            replica_bytes: replicas.values().copied().map(i128::from).sum(),
            replicas,
        }
    }

    /// Whether two directories seem to be on one file system, which Kafka's protocol does not say. Writes between the
    /// two measurements change the free space a little. Mistaking two disks for one only makes a plan move less.
    fn shares_space_with(&self, other: &Self) -> bool {
        self.total_bytes == other.total_bytes
            && self.free_bytes.abs_diff(other.free_bytes) <= self.total_bytes / 200
            && self.replica_bytes + other.replica_bytes <= i128::from(self.total_bytes)
    }

    pub(crate) fn used_percent(&self) -> u64 {
        let used = u128::from(self.total_bytes.saturating_sub(self.free_bytes));
        (used * 100).checked_div(self.total_bytes.into()).unwrap_or(0) as u64
    }

    pub(crate) fn is_almost_full(&self) -> bool {
        is_disk_almost_full(self.free_bytes, self.total_bytes)
    }

    pub(crate) fn size_of(&self, partition: &TopicPartition) -> Option<u64> {
        self.replicas.get(partition).copied()
    }

    /// The bytes that fit below a level. Negative if the disk is fuller than that.
    fn room(&self, level: Level, max_percent: i64) -> i128 {
        let negligible = AMPLE_BYTES.min(self.free_bytes / 10);
        let (percent, negligible) = match level {
            Level::Spare => (max_percent - 10, negligible / 2),
            Level::Relief => (max_percent - 5, negligible / 2),
            Level::Full => (max_percent, negligible),
            Level::Emergency => ((max_percent + 100) / 2, negligible),
        };
        let reserved = i128::from(self.total_bytes) * i128::from(100 - percent) / 100;
        let room = i128::from(self.free_bytes) - reserved;
        if self.free_bytes < AMPLE_BYTES {
            return room;
        }
        room.max(i128::from(negligible) - self.replica_bytes)
    }
}

/// Merges the directories of one node that share a file system, whose space must count once.
fn file_systems(directories: Vec<Disk>) -> Vec<Disk> {
    let mut disks: Vec<Disk> = Vec::new();
    for directory in directories {
        match disks.iter_mut().find(|disk| disk.shares_space_with(&directory)) {
            Some(disk) => {
                disk.free_bytes = disk.free_bytes.min(directory.free_bytes);
                disk.replica_bytes += directory.replica_bytes;
                disk.replicas.extend(directory.replicas);
            }
            None => disks.push(directory),
        }
    }
    disks
}

/// The disks of the nodes, and what is on its way to them. A node without disks has unlimited space.
#[derive(Debug, Clone)]
pub struct Space {
    disks: BTreeMap<NodeId, Vec<Disk>>,
    pub(crate) max_percent: i64,
    /// Bytes that are planned or being copied.
    incoming: BTreeMap<NodeId, i128>,
    /// The number of a node's replicas and their limit, where it has one.
    slots: BTreeMap<NodeId, (u64, u64)>,
    /// Nodes that were relieved, and get nothing from evening out.
    closed: BTreeSet<NodeId>,
}

impl Space {
    /// Describes disks that count as full above `max_percent`.
    pub fn new(disks: BTreeMap<NodeId, Vec<Disk>>, max_percent: i64) -> Self {
        Self {
            disks: disks.into_iter().map(|(node, all)| (node, file_systems(all))).collect(),
            max_percent,
            incoming: BTreeMap::new(),
            slots: BTreeMap::new(),
            closed: BTreeSet::new(),
        }
    }

    /// Gives each partition the size of its largest replica, and sets space aside for its replicas that are smaller.
    pub fn measure(&mut self, partitions: &mut [Placement]) {
        let mut largest: BTreeMap<&TopicPartition, u64> = BTreeMap::new();
        for (name, bytes) in self.disks.values().flatten().flat_map(|disk| &disk.replicas) {
            let known = largest.entry(name).or_default();
            *known = (*known).max(*bytes);
        }
        for partition in partitions {
            let name = partition.name();
            partition.bytes = largest.get(&name).copied().unwrap_or(0);
            for node in &partition.replicas {
                let mut disks = self.disks.get(node).into_iter().flatten();
                let held = disks.find_map(|disk| disk.size_of(&name)).unwrap_or(0);
                *self.incoming.entry(*node).or_default() += i128::from(partition.bytes - held);
            }
        }
    }

    /// Limits a node that has `count` replicas to `max`. Evening out leaves a quarter of that for new topics.
    pub fn limit_replicas(&mut self, node: NodeId, count: u64, max: u64) {
        self.slots.insert(node, (count, max));
    }

    /// Whether a node has room for evening out. If not, a plan leaves it with less than its share.
    pub fn has_spare_room(&self, node: NodeId, bytes: u64) -> bool {
        self.fits(node, bytes, Level::Spare)
    }

    pub(crate) fn close(&mut self, node: NodeId) {
        self.closed.insert(node);
    }

    pub(crate) fn disks(&self, node: NodeId) -> &[Disk] {
        self.disks.get(&node).map_or(&[], Vec::as_slice)
    }

    /// The disks of a node that need a relief. One that has begun continues until the disk is well below the limit,
    /// because lagging replicas grow when they catch up.
    pub(crate) fn full_disks(&self, node: NodeId) -> impl Iterator<Item = &Disk> {
        let level = if self.closed.contains(&node) { Level::Relief } else { Level::Full };
        self.disks(node).iter().filter(move |disk| self.excess(disk, level) > 0)
    }

    /// By how many bytes a disk is above a level.
    pub(crate) fn excess(&self, disk: &Disk, level: Level) -> i128 {
        -disk.room(level, self.max_percent)
    }

    /// Whether the disks that a node may choose stay below a level with `bytes` and all that is on its way.
    pub(crate) fn stays_below(&self, node: NodeId, bytes: u64, level: Level) -> bool {
        let added = self.incoming.get(&node).copied().unwrap_or(0) + i128::from(bytes);
        let disks = self.disks(node);
        let has_no_choice = disks.iter().all(Disk::is_almost_full);
        let mut candidates = disks.iter().filter(|disk| has_no_choice || !disk.is_almost_full());
        candidates.all(|disk| self.excess(disk, level) + added <= 0)
    }

    /// Whether a node can take another replica.
    pub(crate) fn fits(&self, node: NodeId, bytes: u64, level: Level) -> bool {
        let has_slot = |&(count, max): &(u64, u64)| match level {
            Level::Spare => count < max.saturating_mul(3) / 4,
            _ => count < max,
        };
        self.slots.get(&node).is_none_or(has_slot)
            && (level != Level::Spare || !self.closed.contains(&node))
            && self.stays_below(node, bytes, level)
    }

    pub(crate) fn take(&mut self, node: NodeId, bytes: u64) {
        *self.incoming.entry(node).or_default() += i128::from(bytes);
        self.slots.entry(node).and_modify(|(count, _)| *count += 1);
    }
}
