//! What a script knows of a table: enough to write valid statements. Expected values come from the server.
//!
//! Names keep an identity through renames: the table `t3` is named `LETTER_t3_STEP`, and the column `c5` is named `c5`
//! or `c5_STEP`.

use std::collections::BTreeSet;

use super::types::{ColumnType, Role};

/// Ids are below this number.
pub(super) const IDS: usize = 300;
pub(super) const IDS_PER_PARTITION: usize = 100;

/// The identity in a table's name. The temporary names of a swap have none.
pub(super) fn table_identity(name: &str) -> Option<&str> {
    match Vec::from_iter(name.split('_'))[..] {
        [_, identity, _] => Some(identity),
        _ => None,
    }
}

pub(super) fn column_identity(name: &str) -> &str {
    name.split('_').next().unwrap()
}

#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: ColumnType,
    pub(super) charset: &'static str,
    /// The steps at which the column was added, and at which it got its name.
    pub(super) added_at: usize,
    pub(super) named_at: usize,
    pub(super) is_retyped: bool,
}

impl Column {
    pub(super) fn definition(&self, table_charset: &str) -> String {
        let charset = match self.charset == table_charset {
            true => String::new(),
            false => format!(" CHARSET {}", self.charset),
        };
        let kind =
            self.kind.definitions[usize::from(self.is_retyped)].replace(" {charset}", &charset);
        let required = if self.kind.role.is_for_keys() { " NOT NULL" } else { "" };
        format!("{} {kind}{required}", self.name)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Layout {
    #[default]
    Plain,
    /// Partitioned by ranges of ids.
    Ranges,
    /// MySQL's `PARTITION BY KEY`.
    Hashed,
    MyIsam,
    /// PostgreSQL: a child by `INHERITS` has some of the rows.
    Inherited,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    /// The schema in PostgreSQL, and the database in MySQL.
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) charset: &'static str,
    pub(super) columns: Vec<Column>,
    pub(super) layout: Layout,
    /// The partitions, or the child.
    pub(super) parts: Vec<String>,
    /// The step at which the newest of them was created.
    pub(super) parts_created_at: usize,
    pub(super) has_full_identity: bool,
    pub(super) key: &'static [Role],
    pub(super) key_created_at: usize,
    /// The clause of `ALTER TABLE` that drops the key.
    pub(super) drop_key: Option<String>,
    /// Each earlier key, with the step from which no event may have it.
    pub(super) former_keys: Vec<(&'static [Role], usize)>,
    pub(super) ids: BTreeSet<usize>,
    /// The step and the id of each row version that was committed.
    pub(super) versions: Vec<(usize, usize)>,
    /// The rows that were removed with their partition, for which the log has no event.
    pub(super) removed_silently: BTreeSet<usize>,
    /// The step at which a snapshot of the table was last requested.
    pub(super) snapshot_at: usize,
}

impl Table {
    pub(super) fn path(&self) -> String {
        format!("{}.{}", self.namespace, self.name)
    }

    pub(super) fn column(&self, role: Role) -> Option<&Column> {
        self.columns.iter().find(|column| column.kind.role == role)
    }

    /// The child by `INHERITS`, if the connector's list names it. Otherwise its events have the parent's name.
    pub(super) fn listed_child(&self) -> Option<&String> {
        self.parts.first().filter(|name| table_identity(name).is_some())
    }

    pub(super) fn writable(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| !column.kind.values.is_empty())
    }

    pub(super) fn writable_names(&self) -> String {
        list(self.writable().map(|column| &column.name))
    }
}

pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}
