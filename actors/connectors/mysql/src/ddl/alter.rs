//! The clauses of `ALTER TABLE`, and their effect on a table.

use super::column::{self, ColumnClause, Place};
use super::create::{self, Item, MAX_COLUMNS};
use super::tokens::Cursor;
use crate::table::{Column, Literal, Table, TableName, same_name};

#[derive(Debug, Clone, PartialEq)]
enum Clause {
    Add(Item),
    /// `CHANGE` or `MODIFY`, with the column's old name.
    Replace(String, ColumnClause),
    RenameColumn(String, String),
    DropColumn(String),
    SetDefault(String, Option<Literal>),
    DropIndex(String),
    RenameIndex(String, String),
    DefaultCharset(String),
    ConvertCharset(String),
}

/// What one `ALTER TABLE`, `CREATE INDEX` or `DROP INDEX` does.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Alteration {
    /// Each clause, and whether it has `IF EXISTS` or `IF NOT EXISTS`.
    clauses: Vec<(Clause, bool)>,
    /// Whether a clause could not be read, so that the result is unknown.
    is_incomplete: bool,
    pub(crate) new_name: Option<TableName>,
    /// Whether rows enter or leave the table without row events, as with `DROP PARTITION`.
    pub(crate) moves_rows: bool,
}

impl Alteration {
    pub(super) fn parse(cursor: Cursor<'_>) -> Self {
        let mut alteration = Self::default();
        for clause in cursor.items() {
            alteration.is_incomplete |= alteration.clause(clause).is_none();
        }
        alteration
    }

    pub(super) fn add(item: Item) -> Self {
        Self::of(Clause::Add(item))
    }

    pub(super) fn drop_index(name: String) -> Self {
        Self::of(Clause::DropIndex(name))
    }

    fn of(clause: Clause) -> Self {
        Self {
            clauses: vec![(clause, false)],
            ..Self::default()
        }
    }

    fn clause(&mut self, mut cursor: Cursor<'_>) -> Option<()> {
        let c = &mut cursor;
        let column_prefix = |c: &mut Cursor<'_>| {
            c.eat("COLUMN");
            c.eat_any(&["IF NOT EXISTS", "IF EXISTS"])
        };
        let moving = [
            "DROP PARTITION",
            "TRUNCATE PARTITION",
            "EXCHANGE PARTITION",
            "IMPORT",
            "DISCARD",
        ];
        let mut is_optional = false;
        let clause = if c.eat_any(&moving) {
            self.moves_rows = true;
            return Some(());
        } else if c.eat_any(&[
            "ADD PARTITION",
            "DROP FOREIGN",
            "DROP CHECK",
            "DROP PERIOD FOR",
        ]) || c.eat_any(&[
            "ALTER INDEX",
            "ALTER KEY",
            "ALTER CHECK",
            "ALTER CONSTRAINT",
        ]) {
            return Some(());
        } else if c.eat_any(&["ADD SYSTEM VERSIONING", "DROP SYSTEM VERSIONING"]) {
            return None;
        } else if c.eat("ADD") {
            is_optional = column_prefix(c);
            if let Some(group) = c.group() {
                for item in group.items() {
                    self.clauses
                        .push((Clause::Add(create::item(item)?), is_optional));
                }
                return Some(());
            }
            Clause::Add(create::item(cursor)?)
        } else if c.eat("CHANGE") {
            is_optional = column_prefix(c);
            Clause::Replace(c.name()?, column::parse(cursor)?)
        } else if c.eat("MODIFY") {
            is_optional = column_prefix(c);
            let clause = column::parse(cursor)?;
            Clause::Replace(clause.column.name.clone(), clause)
        } else if c.eat("DROP PRIMARY KEY") {
            Clause::DropIndex("PRIMARY".to_owned())
        } else if c.eat_any(&["DROP INDEX", "DROP KEY", "DROP CONSTRAINT"]) {
            c.eat("IF EXISTS");
            Clause::DropIndex(c.name()?)
        } else if c.eat("DROP") {
            is_optional = column_prefix(c);
            Clause::DropColumn(c.name()?)
        } else if c.eat("ALTER") {
            is_optional = column_prefix(c);
            let name = c.name()?;
            if !c.eat_any(&["SET DEFAULT", "DROP DEFAULT"]) {
                return Some(());
            }
            Clause::SetDefault(name, column::literal(c))
        } else if c.eat("RENAME COLUMN") {
            is_optional = c.eat("IF EXISTS");
            Clause::RenameColumn(c.name()?, c.eat("TO").then(|| c.name())??)
        } else if c.eat_any(&["RENAME INDEX", "RENAME KEY"]) {
            c.eat("IF EXISTS");
            Clause::RenameIndex(c.name()?, c.eat("TO").then(|| c.name())??)
        } else if c.eat("RENAME") {
            let _ = c.eat_any(&["TO", "AS"]) || c.eat_symbol('=');
            self.new_name = Some(c.table_name()?);
            return Some(());
        } else if c.eat("CONVERT TO") {
            Clause::ConvertCharset(cursor.charset_option()?)
        } else if let Some(charset) = cursor.charset_option() {
            Clause::DefaultCharset(charset)
        } else {
            return Some(());
        };
        self.clauses.push((clause, is_optional));
        Some(())
    }

    /// The table after the change, or `None` if the change does not fit it.
    ///
    /// As in the server, clauses name the columns that the table had before, while `AFTER` names the new ones.
    pub(crate) fn apply(&self, old: &Table, database_charset: Option<&str>) -> Option<Table> {
        if self.is_incomplete || self.clauses.len() > 2 * MAX_COLUMNS {
            return None;
        }
        let mut table = old.clone();
        // What has become of each old column.
        let mut slots: Vec<Option<Column>> = table.columns.drain(..).map(Some).collect();
        let (mut placed, mut keys, mut converted) = (Vec::new(), Vec::new(), false);
        for (clause, is_optional) in &self.clauses {
            let at = match clause {
                Clause::Replace(name, _)
                | Clause::RenameColumn(name, _)
                | Clause::DropColumn(name)
                | Clause::SetDefault(name, _) => match old.position(name) {
                    Some(at) => at,
                    None if *is_optional => continue,
                    None => return None,
                },
                _ => 0,
            };
            match clause {
                Clause::Add(item @ Item::Column(new)) => {
                    if !(*is_optional && old.position(&new.column.name).is_some()) {
                        placed.push((new, true));
                        keys.push(item.clone());
                    }
                }
                Clause::Add(item) => keys.push(item.clone()),
                Clause::Replace(_, new) => {
                    slots[at] = Some(new.column.clone());
                    placed.extend(new.place.is_some().then_some((new, false)));
                    keys.push(Item::Column(new.clone()));
                }
                Clause::RenameColumn(_, name) => slots[at].as_mut()?.name.clone_from(name),
                Clause::DropColumn(_) => slots[at] = None,
                Clause::SetDefault(_, default) => slots[at].as_mut()?.default.clone_from(default),
                Clause::DropIndex(name) if same_name(name, "PRIMARY") => table.primary_key.clear(),
                Clause::DropIndex(name) => {
                    table.unique_keys.retain(|key| !same_name(&key.name, name))
                }
                Clause::RenameIndex(from, to) => {
                    let mut keys = table.unique_keys.iter_mut();
                    if let Some(key) = keys.find(|key| same_name(&key.name, from)) {
                        key.name.clone_from(to);
                    }
                }
                Clause::DefaultCharset(name) | Clause::ConvertCharset(name) => {
                    converted |= matches!(clause, Clause::ConvertCharset(_));
                    let name = if name == "default" {
                        database_charset?
                    } else {
                        name
                    };
                    table.charset = Some(name.to_owned());
                }
            }
        }
        let unique = table.unique_keys.iter_mut().map(|key| &mut key.columns);
        for names in unique.chain([&mut table.primary_key]) {
            let renamed = |name: &String| Some(slots[old.position(name)?].as_ref()?.name.clone());
            *names = names.iter().filter_map(renamed).collect();
        }
        table.unique_keys.retain(|key| !key.columns.is_empty());
        table.columns = slots.into_iter().flatten().collect();
        for (clause, is_new) in placed {
            match table.position(&clause.column.name) {
                Some(_) if is_new => return None,
                Some(at) => drop(table.columns.remove(at)),
                None => {}
            }
            let at = match &clause.place {
                None => table.columns.len(),
                Some(Place::First) => 0,
                Some(Place::After(name)) => table.position(name)? + 1,
            };
            table.columns.insert(at, clause.column.clone());
        }
        keys.iter().for_each(|item| table.add_keys(item));
        if converted {
            table
                .columns
                .iter_mut()
                .for_each(|column| column.charset = None);
        }
        table.complete();
        Some(table)
    }
}
