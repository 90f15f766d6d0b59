//! Groups changes into as few statements as give the result of applying them one by one.

use std::collections::HashMap;
use std::sync::Arc;

use super::change::Change;
use super::row::Operation;

/// The most rows of one statement. Statements have a power of two of rows, so that few need to be prepared.
const MAX_ROWS: usize = 256;
/// Within the limits of both protocols.
const MAX_PARAMS: usize = 32_000;
const MAX_STATEMENT_BYTES: usize = 1 << 20;

/// Changes with the same table, operation and columns.
pub(super) type Group<'a> = Vec<&'a Change>;

/// Groups consecutive changes. If the table allows it, a change also moves ahead of those of other keys, and replaces
/// the last change of its own key.
pub(super) fn group<'a>(changes: &[&'a Change]) -> Vec<Group<'a>> {
    let same_table = |a: &&Change, b: &&Change| {
        Arc::ptr_eq(&a.table, &b.table) && a.columns[..a.key_length] == b.columns[..b.key_length]
    };
    changes.chunk_by(same_table).flat_map(group_table).collect()
}

fn group_table<'a>(changes: &[&'a Change]) -> Vec<Group<'a>> {
    let first = changes[0];
    let reorders = first
        .table
        .allows_reordering(&first.columns[..first.key_length]);
    let mut groups: Vec<Group<'a>> = Vec::new();
    // The group and the row of each key's last change, and the last group of each operation and list of columns.
    let mut last_of_key: HashMap<_, (usize, usize)> = HashMap::new();
    let mut last_of_shape: HashMap<_, usize> = HashMap::new();
    for &change in changes {
        let shape = (change.operation, &change.columns[..]);
        let previous = last_of_key.get(change.key()).copied();
        let open = last_of_shape.get(&shape).copied();
        let open = open.filter(|open| reorders || open + 1 == groups.len());
        let target = match (open, previous) {
            (Some(open), Some((group, row))) if open == group => match change.operation {
                Operation::Delete => continue,
                Operation::Upsert if reorders => {
                    groups[group][row] = change;
                    continue;
                }
                // PostgreSQL rejects an upsert that has a key twice.
                Operation::Upsert => groups.len(),
                _ => open,
            },
            (Some(open), _) if previous.is_none_or(|(group, _)| group < open) => open,
            _ => groups.len(),
        };
        if target == groups.len() {
            groups.push(Vec::new());
            last_of_shape.insert(shape, target);
        }
        last_of_key.insert(change.key(), (target, groups[target].len()));
        groups[target].push(change);
    }
    groups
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
