//! The list of columns and keys in `CREATE TABLE`, whose items `ALTER TABLE ... ADD` shares.

use super::column::{self, ColumnClause};
use super::keys;
use super::tokens::Cursor;
use crate::charset::same_encoding;
use crate::table::{Index, Kind, Table, same_name};

/// MySQL's own limit. It also bounds the searches by name.
pub(super) const MAX_COLUMNS: usize = 4096;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Item {
    Column(ColumnClause),
    PrimaryKey(Vec<String>),
    UniqueKey(Index),
    Key(Index),
    /// A constraint, or an index on an expression.
    Other,
}

pub(super) fn item(mut cursor: Cursor<'_>) -> Option<Item> {
    let mut name = None;
    if cursor.eat("CONSTRAINT") && !cursor.is_at(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]) {
        cursor.eat("IF NOT EXISTS");
        name = cursor.name();
    }
    if cursor.eat("PRIMARY KEY") {
        return Some(Item::PrimaryKey(keys::parse(None, cursor)?.columns));
    }
    if cursor.is_at(&["FOREIGN", "CHECK", "PERIOD FOR", "VECTOR KEY", "VECTOR INDEX"]) {
        return Some(Item::Other);
    }
    if !cursor.is_at(&["UNIQUE", "KEY", "INDEX", "FULLTEXT", "SPATIAL"]) {
        return column::parse(cursor).map(Item::Column);
    }
    let kind = if cursor.eat("UNIQUE") { Item::UniqueKey } else { Item::Key };
    while cursor.eat_any(&["FULLTEXT", "SPATIAL", "KEY", "INDEX", "IF NOT EXISTS"]) {}
    if !cursor.is_at(&["USING"]) {
        name = cursor.name().or(name);
    }
    Some(keys::parse(name, cursor).map_or(Item::Other, kind))
}

/// Reads a table from its opening parenthesis. Its character sets are `None` where the database's default applies.
pub(super) fn table(mut cursor: Cursor<'_>) -> Option<Table> {
    let items = cursor.group()?.items();
    let (mut options, mut is_memory) = (cursor, false);
    while !options.is_empty() {
        // The query adds columns. A server that logs rows writes the complete definition instead.
        if options.eat("SELECT") {
            return None;
        }
        is_memory |= options.is_at(&["MEMORY", "HEAP"]);
        options.skip();
    }
    let mut table = Table {
        charset: cursor.charset_option().filter(|name| name != "default"),
        ..Table::default()
    };
    for (count, one) in items.enumerate() {
        let one = item(one).filter(|_| count < 2 * MAX_COLUMNS)?;
        table.add_keys(&one);
        if let Item::Column(clause) = one {
            table.columns.push(clause.column);
        }
    }
    // That engine has hash indexes of its own.
    table.unique_keys.iter_mut().for_each(|key| key.is_hash &= !is_memory);
    table.complete();
    Some(table)
}

impl Table {
    /// Completes an altered table, after converting it to `charset` if there is one. Returns `None` if the labels are
    /// then unknown: the server keeps their bytes instead of their characters.
    pub(super) fn convert(&mut self, charset: Option<&str>) -> Option<()> {
        let is_wide = |name: &str| matches!(name, "ucs2" | "utf16" | "utf16le" | "utf32");
        for column in self.columns.iter_mut().filter(|_| charset.is_some()) {
            if let Some((old, new)) = column.charset.as_deref().zip(charset)
                && !same_encoding(old, new)
                && column
                    .labels
                    .iter()
                    .any(|label| !label.is_ascii() || is_wide(old) || is_wide(new))
            {
                return None;
            }
            column.set_charset(charset);
        }
        self.complete();
        Some(())
    }

    /// Applies what the server derives: character sets, the types of long strings, and no NULL in the primary key.
    pub(crate) fn complete(&mut self) {
        const MAX_VARCHAR_BYTES: u64 = 65_533;
        for column in &mut self.columns {
            let charset = column.charset.take().or_else(|| self.charset.clone());
            column.set_charset(charset.as_deref());
            let bytes = column.bytes(column.length.unwrap_or(0));
            if let Some(kind @ (Kind::VarChar | Kind::VarBinary)) = column.kind()
                && bytes > MAX_VARCHAR_BYTES
            {
                let size = match bytes {
                    ..0x1_0000 => "",
                    0x1_0000..0x100_0000 => "MEDIUM",
                    _ => "LONG",
                };
                column.type_name =
                    [size, if kind == Kind::VarChar { "TEXT" } else { "BLOB" }].concat();
                column.length = None;
            }
            if self.primary_key.iter().any(|name| same_name(name, &column.name)) {
                column.nullable = false;
            }
        }
    }
}
