//! The foreign keys whose actions change rows, in the output of `SHOW CREATE TABLE`.

use super::Session;
use super::tokens::{Cursor, tokenize};
use crate::table::TableName;

/// A foreign key with the action `CASCADE` or `SET NULL`.
#[derive(Debug)]
pub(crate) struct Cascade {
    pub(crate) columns: Vec<String>,
    pub(crate) parent: TableName,
    pub(crate) referenced: Vec<String>,
    /// Whether a delete of the parent deletes the row, and whether it changes the row in any way.
    pub(crate) deletes: bool,
    pub(crate) follows_deletes: bool,
    pub(crate) follows_updates: bool,
}

pub(crate) fn cascades(sql: &str, session: &Session<'_>) -> Vec<Cascade> {
    let tokens = tokenize(sql, session);
    let mut cursor = Cursor::new(&tokens, session);
    cursor.eat("CREATE TABLE");
    cursor.table_name();
    cursor.group().into_iter().flat_map(Cursor::items).filter_map(cascade).collect()
}

fn cascade(mut cursor: Cursor<'_>) -> Option<Cascade> {
    let names = |group: Cursor<'_>| Vec::from_iter(group.items().filter_map(|mut one| one.name()));
    while !cursor.eat("FOREIGN KEY") {
        cursor.next()?;
    }
    let columns = names(cursor.group()?);
    cursor.eat("REFERENCES");
    let (parent, referenced) = (cursor.table_name()?, names(cursor.group()?));
    let (mut deletes, mut follows_deletes, mut follows_updates) = (false, false, false);
    while !cursor.is_empty() {
        deletes |= cursor.is_at(&["DELETE CASCADE"]);
        follows_deletes |= cursor.is_at(&["DELETE CASCADE", "DELETE SET"]);
        follows_updates |= cursor.is_at(&["UPDATE CASCADE", "UPDATE SET"]);
        cursor.skip();
    }
    let key = Cascade { columns, parent, referenced, deletes, follows_deletes, follows_updates };
    (follows_deletes || follows_updates).then_some(key)
}
