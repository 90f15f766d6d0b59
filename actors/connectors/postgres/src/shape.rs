//! Detects the changes of columns that give existing rows other values without events. This module does no I/O.

use serde::{Deserialize, Serialize};

use crate::catalog::TableInfo;

/// [`TableInfo::attributes`] of table `c`. `varchar` counts as `text`, and all integers count as `bigint`.
pub(crate) const ATTRIBUTES: &str = "ARRAY(SELECT json_build_object('number', attnum, 'name', attname,
        'name_hash', hashtext(attname),
        'type_oid', CASE atttypid WHEN 1043 THEN 25 WHEN 21 THEN 20 WHEN 23 THEN 20 ELSE atttypid::int8 END,
        'xid', a.xmin::text::int8, 'is_filled', atthasmissing,
        'labels', ARRAY(SELECT json_build_array(e.oid::int8, hashtext(concat(e.oid, enumlabel))) FROM pg_enum e
            WHERE enumtypid IN (t.oid, t.typelem, t.typbasetype)))
    FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum)";

/// A column in the catalog.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Attribute {
    number: u16,
    pub(crate) name: String,
    name_hash: i32,
    type_oid: u32,
    /// The transaction that last altered it.
    xid: u32,
    /// Whether the rows that are older than the column have its default. A rewrite of the table clears this.
    pub(crate) is_filled: bool,
    /// The OID and a hash of each label of its enum.
    labels: Vec<(u32, i32)>,
}

impl Attribute {
    /// A hash of the type and of its labels up to an OID, so that a new label does not change it.
    fn type_hash(&self, last_label: u32) -> u32 {
        let labels = self.labels.iter().filter(|(oid, _)| *oid <= last_label);
        labels.fold(self.type_oid, |sum, (_, hash)| sum.wrapping_add_signed(*hash))
    }
}

/// The columns that a table's events have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    file: u32,
    /// The highest number of any column.
    width: u16,
    /// A hash of the names and types of the key's columns.
    pub(crate) key: u32,
    /// The number, the name's hash, the type's hash, the last label and the transaction. Tuples keep a page small.
    columns: Vec<(u16, i32, u32, u32, u32)>,
}

impl Shape {
    /// `None` for a table without rows of its own, or without columns.
    pub(crate) fn of(table: &TableInfo) -> Option<Self> {
        let columns = table.attributes.iter().map(|column| {
            let last = column.labels.iter().map(|(oid, _)| *oid).max().unwrap_or(0);
            (column.number, column.name_hash, column.type_hash(last), last, column.xid)
        });
        let key = table.attributes.iter().filter(|column| table.key.contains(&column.name));
        let key =
            key.fold(0, |all, column| all ^ column.type_oid.wrapping_add_signed(column.name_hash));
        let shape = Self { file: table.file, width: table.width, key, columns: columns.collect() };
        (!table.is_partitioned && table.width > 0).then_some(shape)
    }

    /// Whether a row that was written in this shape may lack a value that it has in `table`.
    pub(crate) fn is_outdated(&self, table: &TableInfo) -> bool {
        let is_rewritten = self.file != table.file;
        table.attributes.iter().any(|now| {
            match self.columns.iter().find(|(_, name, ..)| *name == now.name_hash) {
                // `USING` can change the values and keep the type.
                Some(&(number, _, type_hash, last_label, xid)) => {
                    number != now.number
                        || type_hash != now.type_hash(last_label)
                        || is_rewritten && xid != now.xid
                }
                None => now.number <= self.width || now.is_filled || is_rewritten,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use odeon_connect::json;

    use super::*;

    fn column(number: u16) -> Attribute {
        Attribute { number, name_hash: number.into(), labels: vec![(5, 9)], ..Attribute::default() }
    }

    #[test]
    fn a_shape_of_format_17_is_outdated_only_by_changes_of_values() {
        let table = || TableInfo { width: 2, attributes: vec![column(1)], ..TableInfo::default() };
        let stored = json!({"file": 0, "width": 2, "key": 0, "columns": [[1, 1, 9, 5, 0]]});
        assert_eq!(json!(Shape::of(&table())), stored);
        let shape: Shape = serde_json::from_value(stored).unwrap();
        let outdates = |change: fn(&mut TableInfo)| {
            let mut table = table();
            change(&mut table);
            shape.is_outdated(&table)
        };
        assert!(!outdates(|table| table.file = 1));
        assert!(!outdates(|table| table.attributes[0].xid = 1));
        assert!(!outdates(|table| table.attributes[0].labels.push((6, 1))));
        assert!(!outdates(|table| table.attributes.push(column(3))));
        assert!(outdates(|table| table.attributes.push(column(2))));
        assert!(outdates(|table| table
            .attributes
            .push(Attribute { is_filled: true, ..column(3) })));
        assert!(outdates(|table| table.attributes[0].name_hash = 7));
        assert!(outdates(|table| table.attributes[0].labels[0].1 = 7));
        assert!(outdates(|table| (table.file, table.attributes[0].xid) = (1, 1)));
    }
}
