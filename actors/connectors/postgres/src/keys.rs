//! The columns and the key of a table at the time of a change. This module does no I/O.
//!
//! A relation message has the columns of that time, but marks the primary key only under the default replica identity.
//! Otherwise the key comes from the catalog, which may be later, or from the inventory, which is earlier. A key is
//! used only if all its columns are found, because different rows would share a part of it.

use crate::catalog::{ColumnInfo, key_cells};
use crate::inventory::Entry;
use crate::pgoutput::Relation;

/// The columns of a relation message, with `NOT NULL` and defaults from the catalog. `is_key_later` says that the
/// catalog's key was created after the change.
pub(crate) fn relation_columns(
    relation: &Relation,
    catalog: &[ColumnInfo],
    stored: Option<&Entry>,
    is_key_later: bool,
) -> Vec<ColumnInfo> {
    let current =
        key_cells(catalog).into_iter().map(|index| find_current(relation, catalog, index));
    let current: Option<Vec<_>> = current.collect();
    let earlier = stored.and_then(|stored| {
        stored.key.iter().map(|name| find_earlier(relation, stored, name)).collect()
    });
    let candidates = match is_key_later || catalog.is_empty() {
        true => [earlier, current.filter(|key| !key.is_empty())],
        false => [current, earlier],
    };
    let mut candidates = candidates.into_iter().flatten();
    let is_identity =
        |cell: &usize| relation.identity != b'f' && relation.columns[*cell].is_identity;
    let identity: Vec<_> = (0..relation.columns.len()).filter(is_identity).collect();
    let key = match relation.identity {
        _ if identity.is_empty() => candidates.next(),
        // The candidates only give the order of the columns.
        b'd' => candidates.find(|key| key.len() == identity.len() && key.iter().all(is_identity)),
        _ => candidates.find(|key| !key.is_empty()),
    };
    let key = key.unwrap_or(identity);
    let columns = relation.columns.iter().enumerate().map(|(cell, column)| {
        let known = catalog.iter().find(|known| known.name == column.name);
        let same = known.filter(|known| known.type_oid == column.type_oid);
        let key_place = key.iter().position(|other| *other == cell).map(|place| place as i32);
        ColumnInfo {
            name: column.name.clone(),
            type_oid: column.type_oid,
            modifier: column.modifier,
            is_required: known.map_or(key_place.is_some(), |known| known.is_required)
                || (key_place.is_some() && is_identity(&cell)),
            is_hidden: key_place.is_none() && known.is_some_and(|known| known.is_hidden),
            is_generated: known.is_some_and(|known| known.is_generated),
            default: same.and_then(|known| known.default.clone()),
            key_place,
            ..ColumnInfo::default()
        }
    });
    columns.collect()
}

/// Whether `columns` have a key that the log does not mark, and that the catalog no longer has. The table may then
/// have had a third key at the change.
pub(crate) fn is_replaced(
    relation: &Relation,
    catalog: &[ColumnInfo],
    columns: &[ColumnInfo],
) -> bool {
    let (used, current) = (key_cells(columns), key_cells(catalog));
    // A column that was renamed may not be found.
    let is_kept = |index: &usize| {
        find_current(relation, catalog, *index).is_none_or(|cell| used.contains(&cell))
    };
    let is_marked = |cell: &usize| relation.columns[*cell].is_identity;
    // Whatever the key was, the columns of a replica identity are unique.
    let is_unique = relation.identity != b'f'
        && used.iter().filter(|cell| is_marked(cell)).count()
            == (0..columns.len()).filter(is_marked).count().max(1);
    relation.identity != b'd'
        && !used.is_empty()
        && !is_unique
        && (used.len() != current.len() || !current.iter().all(is_kept))
}

fn cell_named(relation: &Relation, name: &str) -> Option<usize> {
    relation.columns.iter().position(|column| column.name == name)
}

/// The cell of a column of the catalog. Columns keep their order, so a renamed one follows the columns that are
/// before it now, and some of those that have been dropped.
fn find_current(relation: &Relation, catalog: &[ColumnInfo], index: usize) -> Option<usize> {
    let column = &catalog[index];
    let named = cell_named(relation, &column.name);
    let is_sent =
        |other: &&ColumnInfo| !other.is_generated || cell_named(relation, &other.name).is_some();
    let first = catalog[..index].iter().filter(is_sent).count();
    // A generated column that is not found may have been sent under another name, so it counts as dropped.
    let dropped = column.number.saturating_sub(first + 1);
    let mut cells = first..(first + dropped + 1).min(relation.columns.len());
    // Only the full identity rules out a column list in the publication.
    if column.is_generated
        || relation.identity != b'f'
        || named.is_some_and(|cell| cells.contains(&cell))
    {
        return named;
    }
    if dropped == 0 {
        let has_type =
            |cell: &usize| named.is_none() || relation.columns[*cell].type_oid == column.type_oid;
        return cells.find(has_type).or(named);
    }
    // A dropped column could be taken for this one, unless a later column proves that this one existed.
    let later = catalog[index + 1..].iter().find_map(|later| cell_named(relation, &later.name));
    let mut renamed = cells.filter(|cell| {
        Some(*cell) < later
            && catalog.iter().all(|other| other.name != relation.columns[*cell].name)
    });
    renamed.next().filter(|_| renamed.next().is_none()).or(named)
}

/// The cell of a stored column: by its name, or by its position if no column has moved.
fn find_earlier(relation: &Relation, stored: &Entry, name: &str) -> Option<usize> {
    let is_aligned = relation.columns.len() >= stored.columns.len()
        && (0..)
            .zip(&stored.columns)
            .all(|(index, name)| cell_named(relation, name).is_none_or(|cell| cell == index));
    cell_named(relation, name)
        .or_else(|| stored.columns.iter().position(|other| other == name).filter(|_| is_aligned))
}

#[cfg(test)]
mod tests {
    use odeon_connect::json;

    use super::*;
    use crate::pgoutput::RelationColumn;

    /// The key under the full identity. Columns are letters; capitals are the key, `g` is generated, `-` dropped.
    fn key(stored: &str, message: &str, catalog: &str, is_key_later: bool) -> String {
        let name = |letter: char| letter.to_lowercase().to_string();
        let sent = |letter| RelationColumn {
            name: name(letter),
            is_identity: true,
            type_oid: 23,
            modifier: -1,
        };
        let columns = message.chars().map(sent).collect();
        let relation =
            Relation { oid: 1, schema: "s".into(), name: "t".into(), identity: b'f', columns };
        let catalog = (1..).zip(catalog.chars()).filter(|(_, letter)| *letter != '-');
        let catalog: Vec<_> = catalog
            .map(|(number, letter)| ColumnInfo {
                name: name(letter),
                number,
                type_oid: 23,
                is_generated: letter == 'g',
                key_place: letter.is_uppercase().then_some(0),
                ..ColumnInfo::default()
            })
            .collect();
        let entry = serde_json::from_value(json!({
            "schema": "s", "name": "t", "root": 1, "state": "complete", "is_partitioned": false,
            "columns": Vec::from_iter(stored.chars().map(name)),
            "key": Vec::from_iter(stored.chars().filter(char::is_ascii_uppercase).map(name)),
        }))
        .unwrap();
        let columns = relation_columns(
            &relation,
            &catalog,
            (!stored.is_empty()).then_some(&entry),
            is_key_later,
        );
        key_cells(&columns).into_iter().map(|cell| &*columns[cell].name).collect()
    }

    #[test]
    fn a_change_has_the_whole_key_of_its_own_time() {
        assert_eq!(key("", "abv", "ACv", false), "ab", "renamed");
        assert_eq!(key("", "afbk", "agbK", false), "k", "a generated column renamed");
        assert_eq!(key("", "ab", "Ba", false), "a", "names exchanged");
        assert_eq!(key("", "abv", "A-Cv", false), "ab", "renamed after a drop");
        assert_eq!(key("AxBv", "axbv", "A-Cv", false), "ab", "renamed and dropped");
        assert_eq!(key("ABv", "abv", "Abv", true), "ab", "replaced later");
        assert_eq!(key("ABv", "abv", "Abv", false), "a", "replaced before");
        assert_eq!(key("ABv", "acv", "", false), "ac", "renamed, and the table dropped");
        assert_eq!(key("", "av", "AvN", true), "", "never a part");
    }
}
