//! Groups changes into as few statements as give the result of applying them one by one.
//!
//! Every change reaches the database, even one that is overwritten later, because the database may reject it.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::change::Change;
use super::row::Operation;
use crate::dialect::{Dialect, Param};
use crate::table::Batching;

/// The most rows of one statement. Statements have a power of two of rows, so that few need to be prepared.
const MAX_ROWS: usize = 256;
/// Within the limits of both protocols.
const MAX_PARAMS: usize = 32_000;
const MAX_STATEMENT_BYTES: usize = 1 << 20;

/// Changes with the same table, operation and columns.
pub(super) type Group<'a> = Vec<&'a Change>;

/// Groups consecutive changes, which have the same table and key columns. If the table allows it, a change also moves
/// ahead of those of other keys.
pub(super) fn group<'a>(changes: &[&'a Change], batching: Batching) -> Vec<Group<'a>> {
    let table = &changes[0].table;
    let reorders =
        batching == Batching::Independent && table.allows_reordering(changes[0].key_columns());
    let mut groups: Vec<Group<'a>> = Vec::new();
    // The last group of each key, and of each operation and list of columns.
    let mut last_of_key: HashMap<_, usize> = HashMap::new();
    let mut last_of_shape: HashMap<_, usize> = HashMap::new();
    for &change in changes {
        let (shape, key) = ((change.operation, &change.columns[..]), key_hash(change));
        let needed = match change.operation {
            Operation::Delete => Batching::Deletes,
            _ => Batching::Writes,
        };
        // PostgreSQL rejects an upsert that has a key twice.
        let must_follow =
            change.operation == Operation::Upsert && table.dialect == Dialect::Postgres;
        let earliest = last_of_key.get(&key).map_or(0, |last| last + usize::from(must_follow));
        let is_open = |group: &usize| {
            batching >= needed && *group >= earliest && (reorders || group + 1 == groups.len())
        };
        let target = last_of_shape.get(&shape).copied().filter(is_open).unwrap_or(groups.len());
        if target == groups.len() {
            groups.push(Vec::new());
            last_of_shape.insert(shape, target);
        }
        last_of_key.insert(key, target);
        groups[target].push(change);
    }
    groups
}

/// A hash that is the same for keys that a column with simple equality may find equal: the spellings of a UUID, and
/// text whose trailing spaces `varchar(n)` truncates. A collision only keeps two changes in order.
fn key_hash(change: &Change) -> u64 {
    let mut hasher = DefaultHasher::new();
    for param in change.key() {
        match param {
            Param::Text(text) => {
                let bytes = text.bytes().filter(|byte| !b" -{}".contains(byte));
                bytes.for_each(|byte| hasher.write_u8(byte.to_ascii_lowercase()));
            }
            other => other.hash(&mut hasher),
        }
    }
    hasher.finish()
}

/// The number of a group's first changes that go into the next statement.
pub(super) fn statement_rows(group: &[&Change]) -> usize {
    let (mut bytes, mut params) = (0, 0);
    let fits = |change: &&&Change| {
        bytes += change.size_bytes();
        params += change.params.len();
        bytes <= MAX_STATEMENT_BYTES && params <= MAX_PARAMS
    };
    let rows = match group[0].operation {
        Operation::Insert | Operation::Upsert | Operation::Delete => {
            group.iter().take(MAX_ROWS).take_while(fits).count()
        }
        Operation::Patch | Operation::Update | Operation::Truncate => 1,
    };
    1 << rows.max(1).ilog2()
}
