//! The record of which reassignments are the Balancer's.
//!
//! The metadata entry that starts a move also records it, so the next controller can tell it from an operator's
//! reassignment, and the brokers throttle it without a change to the operator's throttle settings. A record counts only
//! while it matches the partition's reassignment, because a controller of an older release does not remove it.

use odeon_metadata::MetadataImage;
use odeon_model::goal::Goal;
use odeon_model::{NodeId, PartitionId, TopicId};
use odeon_schema::metadata::ConfigRecord;
use serde::{Deserialize, Serialize};

use crate::table::Table;

/// The suffix of a move whose replicas a request has reordered.
const REORDERED: &str = " reordered";

/// Identifies a partition.
pub type Key = (TopicId, PartitionId);

/// Why the Balancer moves a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// Its broker is lost, or its disk has failed or is completely full.
    Repair,
    /// Its disk is too full.
    Disk,
    /// The partition gains a rack.
    Rack,
    /// Its broker has more than its share.
    Balance,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 4] = [Self::Repair, Self::Disk, Self::Rack, Self::Balance];

    /// The name in the metadata, the status and the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Disk => "disk",
            Self::Rack => "rack",
            Self::Balance => "balance",
        }
    }
}

/// The replacement of one replica of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Why it moves.
    pub reason: Reason,
    /// The broker that gives up its replica once the new one is in sync.
    pub from: NodeId,
    /// The broker that gets a replica.
    pub to: NodeId,
}

impl Move {
    /// Later releases may append further values.
    fn parse(text: &str) -> Option<Self> {
        let mut values = text.split(' ');
        let name = values.next()?;
        Some(Self {
            reason: Reason::ALL.into_iter().find(|one| one.name() == name)?,
            from: values.next()?.parse().ok()?,
            to: values.next()?.parse().ok()?,
        })
    }
}

/// A request of the Balancer to the controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerRequest {
    /// The partition.
    pub key: Key,
    /// The partition epoch that the decision is based on. The replicas do not change in any other.
    pub partition_epoch: i32,
    /// What to do.
    pub step: Step,
}

/// A change of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Starts and records a move.
    Start(Move),
    /// Removes the record of a move, and takes the move back if it is still in progress.
    End,
    /// Makes a replica the preferred leader.
    Prefer(NodeId),
    /// Reassigns the partition for a goal, unless that has been cancelled, changed or overridden.
    Assign(Goal, Vec<NodeId>),
    /// Takes back the reassignment of a goal.
    Revert,
    /// Elects the preferred leader.
    Elect,
}

pub(crate) fn name((topic_id, partition): Key) -> String {
    format!("{topic_id}:{partition}")
}

/// Returns the partitions that have a record, including those whose moves have finished.
pub fn recorded(image: &MetadataImage) -> Vec<Key> {
    keys_in(image, Table::BalancerMoves)
}

/// The partitions that are the keys of a table.
pub(crate) fn keys_in(image: &MetadataImage, table: Table) -> Vec<Key> {
    let parse = |name: &String| {
        let (topic_id, partition) = name.split_once(':')?;
        Some((topic_id.parse().ok()?, partition.parse().ok()?))
    };
    table.rows(image).keys().filter_map(parse).collect()
}

/// Returns a partition's recorded move, which may have finished.
pub fn record_of(image: &MetadataImage, key: Key) -> Option<Move> {
    Move::parse(Table::BalancerMoves.get(image, &name(key))?)
}

/// Returns a partition's reassignment in progress, if it is the Balancer's.
pub fn in_progress(image: &MetadataImage, key: Key) -> Option<Move> {
    let partition = image.partition_by_id(key.0, key.1)?;
    let ([from], [to]) = (&partition.removing_replicas[..], &partition.adding_replicas[..]) else {
        return None;
    };
    record_of(image, key).filter(|one| one.from == *from && one.to == *to)
}

/// The metadata record that stores or removes a move.
pub(crate) fn record(key: Key, value: Option<Move>) -> ConfigRecord {
    let text = value.map(|one| format!("{} {} {}", one.reason.name(), one.from, one.to));
    Table::BalancerMoves.record(name(key), text)
}

/// The metadata record that stores a move whose replicas a request has reordered.
pub(crate) fn reordered_record(key: Key, value: Move) -> ConfigRecord {
    let mut marked = record(key, Some(value));
    marked.value = marked.value.map(|text| text + REORDERED);
    marked
}

pub(crate) fn is_reordered(image: &MetadataImage, key: Key) -> bool {
    let text = Table::BalancerMoves.get(image, &name(key));
    text.is_some_and(|text| text.ends_with(REORDERED))
}
