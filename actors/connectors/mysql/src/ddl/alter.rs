//! The clauses of `ALTER TABLE`, and their effect on a table.

use super::Session;
use super::column::{self, ColumnClause, Place};
use super::create::{self, Item, MAX_COLUMNS};
use super::tokens::Cursor;
use crate::table::{Column, Kind, Literal, Table, TableName, same_name};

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

impl Clause {
    /// The existing column that the clause changes.
    fn old_column(&self) -> Option<&str> {
        match self {
            Self::Replace(name, _)
            | Self::RenameColumn(name, _)
            | Self::DropColumn(name)
            | Self::SetDefault(name, _) => Some(name),
            _ => None,
        }
    }
}

/// How rows enter or leave a table without row events.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RowMovement {
    /// `DROP PARTITION`, `TRUNCATE PARTITION` or `DISCARD TABLESPACE`.
    Removed,
    /// `TRUNCATE PARTITION ALL`.
    Truncated,
    /// `IMPORT TABLESPACE`.
    Imported,
    /// `EXCHANGE PARTITION` with this table.
    Exchanged(TableName),
    /// MariaDB's `CONVERT PARTITION` creates this table.
    Detached(TableName),
    /// MariaDB's `CONVERT TABLE` drops this table.
    Attached(TableName),
}

impl RowMovement {
    fn parse(mut c: Cursor<'_>) -> Option<Self> {
        let table = |mut c: Cursor<'_>| {
            while !c.eat("TABLE") {
                c.next()?;
            }
            c.table_name()
        };
        if c.eat("TRUNCATE PARTITION ALL") {
            Some(Self::Truncated)
        } else if c.eat_any(&["DROP PARTITION", "TRUNCATE PARTITION", "DISCARD"]) {
            Some(Self::Removed)
        } else if c.eat("EXCHANGE PARTITION") {
            table(c).map(Self::Exchanged)
        } else if c.eat("CONVERT PARTITION") {
            table(c).map(Self::Detached)
        } else if c.eat("CONVERT TABLE") {
            c.table_name().map(Self::Attached)
        } else {
            c.eat("IMPORT").then_some(Self::Imported)
        }
    }
}

/// What one `ALTER TABLE`, `CREATE INDEX` or `DROP INDEX` does.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Alteration {
    /// Each clause, and whether it has `IF EXISTS` or `IF NOT EXISTS`.
    clauses: Vec<(Clause, bool)>,
    /// Whether a clause could not be read, so that the result is unknown.
    is_incomplete: bool,
    /// Whether the statement would have failed at a NULL in a column that becomes `NOT NULL`.
    is_strict: bool,
    pub(crate) new_name: Option<TableName>,
    pub(crate) movement: Option<RowMovement>,
}

impl Alteration {
    pub(super) fn parse(cursor: Cursor<'_>) -> Self {
        let mut alteration =
            Self { is_strict: cursor.session.has(Session::STRICT), ..Self::default() };
        // No comma separates `PARTITION BY` from the last clause, and the commas after these words separate names.
        for clause in cursor.before(&["PARTITION BY", "ORDER BY"]).items() {
            alteration.movement = RowMovement::parse(clause);
            let mut second = clause;
            if second.next().is_some() && second.eat("PARTITION") || alteration.movement.is_some() {
                break;
            }
            alteration.is_incomplete |= alteration.clause(clause).is_none();
        }
        alteration
    }

    /// `CREATE INDEX`, `DROP INDEX`, or both.
    pub(super) fn of_index(dropped: Option<String>, added: Item) -> Self {
        let clauses = dropped.map(Clause::DropIndex).into_iter().chain([Clause::Add(added)]);
        Self { clauses: clauses.map(|clause| (clause, false)).collect(), ..Self::default() }
    }

    /// Whether the events of a row may differ before and after the statement.
    pub(crate) fn changes_events(&self) -> bool {
        let is_neutral = |clause: &Clause| {
            matches!(
                clause,
                Clause::Add(Item::Key(_) | Item::Other)
                    | Clause::RenameIndex(..)
                    | Clause::DefaultCharset(_)
            )
        };
        self.is_incomplete || !self.clauses.iter().all(|(clause, _)| is_neutral(clause))
    }

    /// Whether the rows of `old` may get a new value in a column that `is_included`.
    pub(crate) fn changes_values(&self, old: &Table, is_included: impl Fn(&str) -> bool) -> bool {
        let changes = |(clause, is_optional): &(Clause, bool)| match clause {
            Clause::Add(Item::Column(new)) if is_included(&new.column.name) => {
                match old.column(&new.column.name) {
                    Some(_) => !is_optional,
                    None => {
                        new.has_default
                            || new.is_generated
                            || new.is_primary_key
                            || !new.column.nullable
                    }
                }
            }
            Clause::Replace(from, new) if is_included(&new.column.name) => {
                new.is_generated
                    || !old
                        .column(from)
                        .is_some_and(|old| keeps_values(old, &new.column, self.is_strict))
            }
            Clause::RenameColumn(_, to) => is_included(to),
            Clause::ConvertCharset(name) => name != "utf8mb4",
            _ => false,
        };
        self.is_incomplete || self.clauses.iter().any(changes)
    }

    /// The table before the change, or `None` if the change has overwritten something that events depend on.
    ///
    /// With `checks_types`, a redefined column keeps its new type, which the caller checks against the binlog.
    pub(crate) fn undo(&self, new: &Table, checks_types: bool) -> Option<Table> {
        let mut inverse = Self { is_incomplete: self.is_incomplete, ..Self::default() };
        let has_primary_key = !new.primary_key.is_empty();
        for (clause, is_optional) in &self.clauses {
            let clause = match clause {
                _ if *is_optional => return None,
                Clause::Add(Item::Column(added)) => Clause::DropColumn(added.column.name.clone()),
                Clause::RenameColumn(from, to) => Clause::RenameColumn(to.clone(), from.clone()),
                Clause::RenameIndex(from, to) => Clause::RenameIndex(to.clone(), from.clone()),
                Clause::SetDefault(name, _) => Clause::SetDefault(name.clone(), None),
                Clause::Replace(from, to)
                    if checks_types
                        && has_primary_key
                        && !to.is_primary_key
                        && to.place.is_none()
                        && to.column.labels.is_empty() =>
                {
                    Clause::RenameColumn(to.column.name.clone(), from.clone())
                }
                Clause::Add(Item::Key(_) | Item::Other) => continue,
                Clause::Add(Item::UniqueKey(_)) if has_primary_key => continue,
                Clause::DropIndex(name) if has_primary_key && !same_name(name, "PRIMARY") => {
                    continue;
                }
                Clause::DefaultCharset(_) if checks_types => continue,
                _ => return None,
            };
            inverse.clauses.push((clause, false));
        }
        inverse.apply(new, None)
    }

    fn clause(&mut self, mut cursor: Cursor<'_>) -> Option<()> {
        let c = &mut cursor;
        let column_prefix = |c: &mut Cursor<'_>| {
            c.eat("COLUMN");
            c.eat_any(&["IF NOT EXISTS", "IF EXISTS"])
        };
        let mut is_optional = false;
        let clause = if c.eat_any(&[
            "DROP FOREIGN",
            "DROP CHECK",
            "DROP PERIOD FOR",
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
                    self.clauses.push((Clause::Add(create::item(item)?), is_optional));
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
        let (mut placed, mut keys, mut converted) = (Vec::new(), Vec::new(), None);
        if !self.clauses.is_empty() {
            table.forget_hash_options();
        }
        for (clause, is_optional) in &self.clauses {
            let at = match clause.old_column().map(|name| old.position(name)) {
                Some(None) if *is_optional => continue,
                at => at.unwrap_or(Some(0))?,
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
                Clause::DropIndex(name) => table.drop_key(name),
                Clause::RenameIndex(..) => {}
                Clause::DefaultCharset(name) | Clause::ConvertCharset(name) => {
                    let name =
                        Some(&**name).filter(|name| *name != "default").or(database_charset)?;
                    if matches!(clause, Clause::ConvertCharset(_)) {
                        converted = Some(name);
                    }
                    table.charset = Some(name.to_owned());
                }
            }
        }
        // A column that is dropped and added again stays in its keys.
        self.rename_keys(&mut table, |name| {
            let added =
                placed.iter().find(|(new, is_new)| *is_new && same_name(&new.column.name, name));
            let column = slots[old.position(name)?].as_ref().or(added.map(|(new, _)| &new.column));
            Some(column?.name.clone())
        });
        table.columns = slots.into_iter().flatten().collect();
        for (clause, is_new) in placed {
            place(&mut table, clause, is_new)?;
        }
        keys.iter().for_each(|item| table.add_keys(item));
        table.convert(converted)?;
        table.sort_keys();
        Some(table)
    }

    /// Renames the keys and their columns. `renamed` returns `None` for a dropped column.
    fn rename_keys(&self, table: &mut Table, renamed: impl Fn(&String) -> Option<String>) {
        table.primary_key = table.primary_key.iter().filter_map(&renamed).collect();
        for keys in [&mut table.unique_keys, &mut table.other_keys] {
            keys.retain_mut(|key| {
                let new_name = self.clauses.iter().find_map(|(clause, _)| match clause {
                    Clause::RenameIndex(from, to) if same_name(from, &key.name) => Some(to),
                    _ => None,
                });
                key.name = new_name.unwrap_or(&key.name).clone();
                (key.columns, key.prefixes) =
                    key.parts().filter_map(|(name, prefix)| Some((renamed(name)?, prefix))).unzip();
                !key.columns.is_empty()
            });
        }
    }
}

/// Whether a redefined column has its old name and values. Outside strict mode, the server changes what does not fit.
fn keeps_values(old: &Column, new: &Column, is_strict: bool) -> bool {
    let fits = match (old.kind(), new.kind()) {
        (Some(Kind::Integer(from)), Some(Kind::Integer(to))) => from <= to,
        (Some(Kind::VarChar), Some(Kind::VarChar)) => old.length <= new.length,
        _ => (&old.type_name, old.length, old.scale) == (&new.type_name, new.length, new.scale),
    };
    fits && (&old.name, old.unsigned) == (&new.name, new.unsigned)
        && (is_strict || new.nullable || !old.nullable)
        && (old.auto_increment || !new.auto_increment)
        && new.labels.starts_with(&old.labels)
        && (new.charset == old.charset || matches!(new.charset.as_deref(), None | Some("utf8mb4")))
}

/// Adds or moves a column.
fn place(table: &mut Table, clause: &ColumnClause, is_new: bool) -> Option<()> {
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
    Some(())
}
