//! How the metadata stores operators' goals and the rates of moves.

use odeon_metadata::MetadataImage;
use odeon_model::goal::{Goal, Goals, PendingGoal};
use odeon_schema::metadata::ConfigRecord;
use twox_hash::XxHash3_64;

use crate::balancer_moves::{self, Key};
use crate::table::Table;

pub(crate) const CANCELLED: &str = "cancelled";

/// The rate and the owner of a reassignment in progress. They are removed in the metadata entry that ends it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Terms {
    /// The limit on the copying, in bytes per second.
    pub rate: Option<u64>,
    /// The [`id`] of the goal that started it.
    pub goal: Option<u64>,
}

impl Terms {
    /// Reads the terms of a partition's reassignment.
    pub fn of(image: &MetadataImage, key: Key) -> Self {
        let Some(text) = Table::MoveTerms.get(image, &balancer_moves::name(key)) else {
            return Self::default();
        };
        let mut numbers = text.split(' ').map(|value| value.parse::<u64>().ok());
        Self { rate: numbers.next().flatten(), goal: numbers.next().flatten() }
    }

    /// The metadata record that stores these terms.
    pub fn record(self, key: Key) -> ConfigRecord {
        let text = format!("{} {}", number(self.rate), number(self.goal));
        Table::MoveTerms
            .record(balancer_moves::name(key), (self != Self::default()).then_some(text))
    }
}

fn number(value: Option<u64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Stands for a goal's name, which can be long, in the records of its partitions.
pub fn id(goal: &Goal) -> u64 {
    XxHash3_64::oneshot(goal.name().as_bytes())
}

/// Reads all goals.
pub fn list(image: &MetadataImage) -> Goals {
    let read = |key: &str| Table::LastThrottle.get(image, key)?.parse::<u64>().ok();
    let mut goals = Goals { last_throttle: read("sequence").zip(read("rate")), ..Goals::default() };
    for (name, value) in Table::Goals.rows(image) {
        match value == CANCELLED {
            true => goals.cancelled.push(name),
            false => goals.pending.extend(parse(&name, &value)),
        }
    }
    goals
}

/// Reads the pending goal that has the name of `goal`.
pub(crate) fn find(image: &MetadataImage, goal: &Goal) -> Option<PendingGoal> {
    let name = goal.name();
    let value = Table::Goals.get(image, &name)?;
    parse(&name, value).filter(|_| value != CANCELLED)
}

fn parse(name: &str, value: &str) -> Option<PendingGoal> {
    let (kind, subject) = name.split_once(':').unwrap_or((name, ""));
    let mut values = value.split(' ');
    let rate = values.next()?.parse().ok();
    let goal = match kind {
        "drain" => Goal::Drain(subject.parse().ok()?),
        "decommission" => Goal::Decommission(subject.parse().ok()?),
        "replicas" => Goal::ReplicationFactor {
            topic: subject.to_owned(),
            factor: values.next()?.parse().ok()?,
        },
        "rebalance" => Goal::Rebalance {
            topics: subject.split_terminator(',').map(str::to_owned).collect(),
            exclude: values.map(|id| id.parse().ok()).collect::<Option<_>>()?,
        },
        _ => return None,
    };
    Some(PendingGoal { goal, rate })
}

/// The metadata record that stores a goal.
pub fn record(goal: &Goal, rate: Option<u64>) -> ConfigRecord {
    let mut values = vec![number(rate)];
    match goal {
        Goal::Drain(_) | Goal::Decommission(_) => {}
        Goal::ReplicationFactor { factor, .. } => values.push(factor.to_string()),
        Goal::Rebalance { exclude, .. } => values.extend(exclude.iter().map(ToString::to_string)),
    }
    Table::Goals.record(goal.name(), Some(values.join(" ")))
}

/// The partitions that an operator has reassigned since a goal was set.
pub fn overridden(image: &MetadataImage, goal: &Goal) -> Vec<Key> {
    balancer_moves::keys_in(image, Table::GoalOverrides(id(goal)))
}

/// The partitions whose reassignments have [`Terms`].
pub fn moves(image: &MetadataImage) -> Vec<Key> {
    balancer_moves::keys_in(image, Table::MoveTerms)
}

/// The partitions whose reassignments a goal has started.
pub fn moves_of(image: &MetadataImage, goal: &Goal) -> Vec<Key> {
    let owner = Some(id(goal));
    moves(image).into_iter().filter(|key| Terms::of(image, *key).goal == owner).collect()
}
