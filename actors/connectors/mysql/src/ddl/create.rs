//! The list of columns and keys in `CREATE TABLE`, whose items `ALTER TABLE ... ADD` shares.

use super::column::{self, ColumnClause};
use super::tokens::Cursor;
use crate::table::{Index, Table, same_name};

/// MySQL's own limit. It also bounds the searches by name.
pub(super) const MAX_COLUMNS: usize = 4096;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Item {
    Column(ColumnClause),
    PrimaryKey(Vec<String>),
    UniqueKey {
        index: Index,
        is_hash: bool,
    },
    /// Another index or constraint.
    Other,
}

pub(super) fn item(mut cursor: Cursor<'_>) -> Option<Item> {
    let mut name = None;
    if cursor.eat("CONSTRAINT") && !cursor.is_at(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]) {
        cursor.eat("IF NOT EXISTS");
        name = cursor.name();
    }
    if cursor.eat("PRIMARY KEY") {
        return Some(Item::PrimaryKey(key_columns(&mut cursor)?));
    }
    if cursor.eat("UNIQUE") {
        cursor.eat_any(&["KEY", "INDEX"]);
        cursor.eat("IF NOT EXISTS");
        if !cursor.is_at(&["USING"]) {
            name = cursor.name().or(name);
        }
        return Some(unique_key(name, cursor));
    }
    let others = [
        "KEY",
        "INDEX",
        "FULLTEXT",
        "SPATIAL",
        "FOREIGN",
        "CHECK",
        "PERIOD FOR",
        "VECTOR KEY",
        "VECTOR INDEX",
    ];
    if cursor.is_at(&others) {
        return Some(Item::Other);
    }
    column::parse(cursor).map(Item::Column)
}

/// Reads a unique key from before its list of columns.
pub(super) fn unique_key(name: Option<String>, mut cursor: Cursor<'_>) -> Item {
    let Some(columns) = key_columns(&mut cursor) else {
        return Item::Other;
    };
    Item::UniqueKey {
        is_hash: cursor.session.is_mariadb && cursor.is_at(&["USING HASH"]),
        index: Index {
            name: name.unwrap_or_default(),
            columns,
        },
    }
}

/// The columns in the next parentheses, or `None` if one of them is an expression.
fn key_columns(cursor: &mut Cursor<'_>) -> Option<Vec<String>> {
    loop {
        if let Some(group) = cursor.group() {
            return group.items().map(|mut part| part.name()).collect();
        }
        cursor.next()?;
    }
}

/// Reads a table from its opening parenthesis. Its character sets are `None` where the database's default applies.
pub(super) fn table(mut cursor: Cursor<'_>) -> Option<Table> {
    let items = cursor.group()?.items();
    let mut options = cursor;
    while !options.is_empty() {
        // The query adds columns. A server that logs rows writes the complete definition instead.
        if options.eat("SELECT") {
            return None;
        }
        options.skip();
    }
    let mut table = Table {
        charset: cursor.charset_option(),
        ..Table::default()
    };
    for (count, one) in items.enumerate() {
        let one = item(one).filter(|_| count < 2 * MAX_COLUMNS)?;
        table.add_keys(&one);
        if let Item::Column(clause) = one {
            table.columns.push(clause.column);
        }
    }
    table.complete();
    Some(table)
}

impl Table {
    pub(super) fn add_keys(&mut self, item: &Item) {
        match item {
            Item::Column(clause) => {
                let columns = vec![clause.column.name.clone()];
                if clause.is_primary_key {
                    self.primary_key = columns;
                } else if clause.is_unique {
                    self.add_unique_key("", columns);
                }
            }
            Item::PrimaryKey(columns) => self.primary_key.clone_from(columns),
            Item::UniqueKey { index, is_hash } => {
                self.hash_columns += usize::from(*is_hash);
                self.add_unique_key(&index.name, index.columns.clone());
            }
            Item::Other => {}
        }
    }

    fn add_unique_key(&mut self, name: &str, columns: Vec<String>) {
        /// MariaDB's limit, which is twice MySQL's.
        const MAX_KEYS: usize = 128;
        let is_free =
            |name: &String| !(self.unique_keys.iter()).any(|key| same_name(&key.name, name));
        let name = match columns.first() {
            _ if self.unique_keys.len() >= MAX_KEYS => None,
            // The server names an index after its first column.
            Some(first) if name.is_empty() => std::iter::once(first.clone())
                .chain((2..).map(|number| format!("{first}_{number}")))
                .find(is_free),
            _ => Some(name.to_owned()).filter(is_free),
        };
        self.unique_keys
            .extend(name.map(|name| Index { name, columns }));
    }

    /// Applies what the table implies for its columns: its character set, and no NULL in the primary key.
    pub(crate) fn complete(&mut self) {
        for column in &mut self.columns {
            let charset = column.charset.take().or_else(|| self.charset.clone());
            column.set_charset(charset.as_deref());
            if self
                .primary_key
                .iter()
                .any(|name| same_name(name, &column.name))
            {
                column.nullable = false;
            }
        }
    }
}
