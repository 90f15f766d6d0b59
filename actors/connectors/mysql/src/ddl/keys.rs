//! The keys of a table, named and ordered as the server does it.
//!
//! The order matters because the first unique key without NULL is the record's key if there is no primary key.

use super::create::Item;
use super::tokens::Cursor;
use crate::table::{Column, Index, Kind, Table, same_name};

/// MariaDB's limit, which is twice MySQL's.
const MAX_KEYS: usize = 128;
/// The longest key of InnoDB. MariaDB makes a longer unique key a hash key.
const MAX_KEY_BYTES: u64 = 3072;

/// Reads a key from before its list of columns. Returns `None` if one of its parts is an expression.
pub(super) fn parse(name: Option<String>, mut cursor: Cursor<'_>) -> Option<Index> {
    let mut index = Index { name: name.unwrap_or_default(), ..Index::default() };
    while !cursor.is_empty() {
        if cursor.eat_any(&["USING HASH", "TYPE HASH"]) {
            index.is_hash = cursor.session.is_mariadb;
        } else if let Some(group) = cursor.group() {
            for mut part in group.items() {
                index.columns.push(part.name()?);
                index
                    .prefixes
                    .push(part.group().and_then(|mut length| length.name()?.parse().ok()));
            }
        } else {
            cursor.next();
        }
    }
    Some(index).filter(|index| !index.columns.is_empty())
}

impl Index {
    /// Each column's name, and the length of its prefix if the key has only that.
    pub(super) fn parts(&self) -> impl Iterator<Item = (&String, Option<u32>)> {
        self.columns.iter().zip(self.prefixes.iter().copied().chain(std::iter::repeat(None)))
    }
}

impl Table {
    pub(super) fn add_keys(&mut self, item: &Item) {
        match item {
            Item::Column(clause) => {
                let columns = vec![clause.column.name.clone()];
                if clause.is_primary_key {
                    self.primary_key.clone_from(&columns);
                }
                if clause.is_unique {
                    self.unique_keys.extend(self.named(Index { columns, ..Index::default() }));
                }
            }
            // A second primary key is accepted only with `IF NOT EXISTS`.
            Item::PrimaryKey(columns) if self.primary_key.is_empty() => {
                self.primary_key.clone_from(columns)
            }
            Item::UniqueKey(index) => self.unique_keys.extend(self.named(index.clone())),
            Item::Key(index) => self.other_keys.extend(self.named(index.clone())),
            Item::PrimaryKey(_) | Item::Other => {}
        }
    }

    pub(super) fn drop_key(&mut self, name: &str) {
        if same_name(name, "PRIMARY") {
            self.primary_key.clear();
        }
        self.unique_keys.retain(|key| !same_name(&key.name, name));
        self.other_keys.retain(|key| !same_name(&key.name, name));
    }

    /// When MariaDB alters a table, it keeps a hash key only if the key is too long for another kind.
    pub(super) fn forget_hash_options(&mut self) {
        let hash_keys =
            self.unique_keys.iter_mut().map(|key| usize::from(std::mem::take(&mut key.is_hash)));
        self.hash_columns = self.hash_columns.max(hash_keys.sum());
    }

    /// Names an unnamed key after its first column. Returns `None` if the key's own name is taken.
    fn named(&self, index: Index) -> Option<Index> {
        let keys = || self.unique_keys.iter().chain(&self.other_keys);
        let is_free = |name: &String| {
            !same_name(name, "PRIMARY") && !keys().any(|key| same_name(&key.name, name))
        };
        let name = match index.columns.first() {
            _ if keys().count() >= MAX_KEYS => None,
            Some(first) if index.name.is_empty() => std::iter::once(first.clone())
                .chain((2..).map(|number| format!("{first}_{number}")))
                .find(is_free),
            _ => Some(index.name.clone()).filter(is_free),
        }?;
        Some(Index { name, ..index })
    }

    /// The server does this after every statement, so the order depends on the table's history.
    pub(crate) fn sort_keys(&mut self) {
        let mut keys = std::mem::take(&mut self.unique_keys);
        for key in &mut keys {
            let shorter = |(column, prefix): (&Column, Option<u32>)| match column.kind()? {
                Kind::Text | Kind::Blob => prefix,
                Kind::Char | Kind::VarChar | Kind::Binary | Kind::VarBinary
                    if prefix < column.length =>
                {
                    prefix
                }
                _ => None,
            };
            key.prefixes = self.key_parts(key).map(shorter).collect();
        }
        keys.sort_by_cached_key(|key| {
            let allows_null = self.key_parts(key).any(|(column, _)| column.nullable);
            let is_hash = key.is_hash || self.key_bytes(key) > MAX_KEY_BYTES;
            (is_hash, allows_null, key.prefixes.iter().any(Option::is_some))
        });
        self.unique_keys = keys;
    }

    /// The most hidden columns that can follow the others in MariaDB's binlog. It has one for each hash key.
    pub(crate) fn max_hash_columns(&self) -> usize {
        /// Definitions do not have the engine, so the lowest limit applies.
        const MYISAM_KEY_BYTES: u64 = 1000;
        let keys = self
            .unique_keys
            .iter()
            .filter(|key| key.is_hash || self.key_bytes(key) >= MYISAM_KEY_BYTES);
        keys.count().max(self.hash_columns)
    }

    fn key_parts<'a>(&'a self, key: &'a Index) -> impl Iterator<Item = (&'a Column, Option<u32>)> {
        key.parts().filter_map(|(name, prefix)| Some((self.column(name)?, prefix)))
    }

    /// The size of a key, where types other than strings and integers count as one byte.
    fn key_bytes(&self, key: &Index) -> u64 {
        let bytes = |(column, prefix): (&Column, Option<u32>)| match column.kind() {
            Some(Kind::Text | Kind::Blob | Kind::Geometry) => {
                column.bytes(prefix.unwrap_or(u32::MAX))
            }
            Some(Kind::Char | Kind::VarChar | Kind::Binary | Kind::VarBinary) => {
                column.bytes(prefix.or(column.length).unwrap_or(1))
            }
            Some(Kind::Integer(width)) => width.into(),
            _ => 1,
        };
        self.key_parts(key).map(bytes).sum()
    }
}
