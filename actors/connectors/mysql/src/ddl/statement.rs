//! Recognizes a statement and the tables that it names.

use super::create::{self, Item};
use super::tokens::{Cursor, Token, tokenize};
use super::{Alteration, Session, keys};
use crate::table::{Table, TableName};

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Statement {
    CreateDatabase {
        name: String,
        charset: Option<String>,
        if_not_exists: bool,
    },
    AlterDatabase {
        name: String,
        charset: Option<String>,
    },
    DropDatabase(String),
    CreateTable {
        name: TableName,
        definition: Definition,
        if_not_exists: bool,
    },
    AlterTable(TableName, Alteration),
    DropTables(Vec<TableName>),
    RenameTables(Vec<(TableName, TableName)>),
    Truncate(TableName),
    /// A change of rows in statement format, with the tables that it may change.
    Write(Vec<TableName>),
    /// Anything that changes neither a table's definition nor its rows.
    Other,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Definition {
    Columns(Table),
    Like(TableName),
    Unreadable,
}

pub(crate) fn parse(sql: &str, session: &Session<'_>) -> Statement {
    let mut tokens = tokenize(sql, session);
    tokens.pop_if(|last| *last == Token::Symbol(';'));
    statement(Cursor::new(&tokens, session)).unwrap_or(Statement::Other)
}

fn statement(mut cursor: Cursor<'_>) -> Option<Statement> {
    let c = &mut cursor;
    if c.eat("SET STATEMENT") {
        while !c.eat("FOR") {
            c.next()?;
        }
    }
    if c.eat("WITH") {
        while !c.is_empty() && !c.is_at(&["UPDATE", "DELETE"]) {
            c.skip();
        }
    }
    if c.eat("CREATE") {
        create(cursor)
    } else if c.eat("ALTER") {
        alter(cursor)
    } else if c.eat("DROP") {
        drop_object(cursor)
    } else if c.eat_any(&["RENAME TABLE", "RENAME TABLES"]) {
        c.eat("IF EXISTS");
        let pair = |mut pair: Cursor<'_>| {
            let from = pair.table_name()?;
            skip_wait(&mut pair);
            Some((from, pair.eat("TO").then(|| pair.table_name())??))
        };
        let pairs = cursor.items().map(pair).collect::<Option<_>>();
        pairs.map(Statement::RenameTables)
    } else if c.eat_any(&["TRUNCATE TABLE", "TRUNCATE"]) {
        c.table_name().map(Statement::Truncate)
    } else if c.eat_any(&["INSERT", "REPLACE"]) {
        while c.eat_any(&["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "IGNORE", "INTO"]) {}
        Some(Statement::Write(vec![c.table_name()?]))
    } else if c.eat("LOAD") {
        while !c.eat("INTO TABLE") {
            c.next()?;
        }
        Some(Statement::Write(vec![c.table_name()?]))
    } else if c.eat_any(&["UPDATE", "DELETE"]) {
        Some(Statement::Write(joined_tables(cursor)))
    } else {
        None
    }
}

/// Skips MariaDB's `WAIT n` or `NOWAIT`.
fn skip_wait(cursor: &mut Cursor<'_>) {
    if !cursor.eat("NOWAIT") && cursor.eat("WAIT") {
        cursor.next();
    }
}

/// The tables between `UPDATE` or `DELETE` and its `SET` or `WHERE`.
fn joined_tables(mut c: Cursor<'_>) -> Vec<TableName> {
    let (mut tables, mut expects_table) = (Vec::new(), true);
    while c.eat_any(&["LOW_PRIORITY", "QUICK", "IGNORE"]) {}
    while !c.is_empty() && !c.is_at(&["SET", "WHERE", "ORDER"]) {
        if c.eat_symbol(',') || c.eat_any(&["FROM", "USING", "JOIN", "STRAIGHT_JOIN"]) {
            expects_table = true;
        } else if std::mem::take(&mut expects_table) {
            tables.extend(c.table_name());
        } else {
            c.skip();
        }
    }
    tables
}

fn create(mut c: Cursor<'_>) -> Option<Statement> {
    let replaces = c.eat("OR REPLACE");
    if c.eat_any(&["DATABASE", "SCHEMA"]) {
        return Some(Statement::CreateDatabase {
            if_not_exists: c.eat("IF NOT EXISTS"),
            name: c.stored_name()?,
            charset: c.charset_option(),
        });
    }
    if c.eat("TABLE") {
        let (if_not_exists, name) = (c.eat("IF NOT EXISTS"), c.table_name()?);
        let mut like = { c }.group().unwrap_or(c);
        let definition = match like.eat("LIKE") {
            true => like.table_name().map(Definition::Like),
            false => create::table(c).map(Definition::Columns),
        };
        return Some(Statement::CreateTable {
            name,
            definition: definition.unwrap_or(Definition::Unreadable),
            if_not_exists,
        });
    }
    let kind = if c.eat("UNIQUE") { Item::UniqueKey } else { Item::Key };
    c.eat_any(&["FULLTEXT", "SPATIAL", "VECTOR"]);
    c.eat("INDEX").then_some(())?;
    c.eat("IF NOT EXISTS");
    let index = c.name();
    let item = keys::parse(index.clone(), c).map_or(Item::Other, kind);
    while !c.eat("ON") {
        c.next()?;
    }
    let alteration = Alteration::of_index(index.filter(|_| replaces), item);
    Some(Statement::AlterTable(c.table_name()?, alteration))
}

fn alter(mut c: Cursor<'_>) -> Option<Statement> {
    if c.eat_any(&["DATABASE", "SCHEMA"]) {
        let name = match c.is_at(&["DEFAULT", "CHARACTER", "CHARSET", "COLLATE"]) {
            true => c.session.database.to_owned(),
            false => c.stored_name()?,
        };
        let charset = c.charset_option();
        return Some(Statement::AlterDatabase { name, charset });
    }
    while c.eat_any(&["ONLINE", "IGNORE"]) {}
    c.eat("TABLE").then_some(())?;
    c.eat("IF EXISTS");
    let name = c.table_name()?;
    skip_wait(&mut c);
    Some(Statement::AlterTable(name, Alteration::parse(c)))
}

fn drop_object(mut c: Cursor<'_>) -> Option<Statement> {
    if c.eat_any(&["DATABASE", "SCHEMA"]) {
        c.eat("IF EXISTS");
        return c.stored_name().map(Statement::DropDatabase);
    }
    if c.eat_any(&["TABLE", "TABLES"]) {
        c.eat("IF EXISTS");
        let names = c.items().filter_map(|mut item| item.table_name());
        return Some(Statement::DropTables(names.collect()));
    }
    c.eat("INDEX").then_some(())?;
    c.eat("IF EXISTS");
    let index = c.name()?;
    let name = c.eat("ON").then(|| c.table_name())??;
    Some(Statement::AlterTable(name, Alteration::of_index(Some(index), Item::Other)))
}
