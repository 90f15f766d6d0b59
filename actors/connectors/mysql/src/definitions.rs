//! The definitions of tables at the connector's position in the binlog, and how statements change them.
//!
//! Each definition is a source partition of its own. It is committed in the same transaction as the position, so the
//! two always agree, and only what has changed is written.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::{Position, Result, SourceBatch, json};
use odeon_connect_cdc::stored;
use serde_json::Value as Json;

use crate::ddl::{Alteration, Definition, RowMovement, Statement};
use crate::position::BinlogPosition;
use crate::table::{Table, TableName};

/// The version of the stored form.
const FORMAT: u64 = 1;

/// A table that exists.
#[derive(Debug, Clone, Default, PartialEq)]
struct Entry {
    /// `None` if the statements do not show the definition.
    table: Option<Table>,
    /// Whether the definition has never been known, so that the table has no events.
    is_new: bool,
    /// Set if the definition was read from the server while the connector was at an earlier position. Statements up to
    /// this position are already part of it.
    read_at: Option<BinlogPosition>,
}

impl Entry {
    fn created(table: Option<Table>) -> Self {
        Self { is_new: table.is_none(), table, read_at: None }
    }

    fn read(offset: &Json) -> Result<Self> {
        let mut table: Option<Table> = stored::json_text(offset, "definition")?;
        let is_new: Option<bool> = stored::field(offset, "new")?;
        if table.as_ref().map_or(is_new.is_none(), |table| table.columns.is_empty()) {
            return Err(stored::unreadable("definition", "it has no columns"));
        }
        table.iter_mut().for_each(Table::complete);
        let read_at = offset.get("file").map(|_| BinlogPosition::read(offset)).transpose()?;
        Ok(Self { table, is_new: is_new == Some(true), read_at })
    }

    fn to_json(&self) -> Json {
        let mut offset = self.read_at.as_ref().map_or_else(|| json!({}), BinlogPosition::to_json);
        offset["format"] = FORMAT.into();
        match &self.table {
            Some(table) => offset["definition"] = json!(table).to_string().into(),
            None => offset["new"] = self.is_new.into(),
        }
        offset
    }
}

#[derive(Debug, Default)]
pub(crate) struct Definitions {
    tables: BTreeMap<TableName, Entry>,
    /// The default character set of each database.
    databases: BTreeMap<String, String>,
    changed_tables: BTreeSet<TableName>,
    changed_databases: BTreeSet<String>,
}

/// What a statement did to one table or database.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Effect {
    Database(String),
    Created(TableName),
    Altered(TableName),
    Renamed(TableName, TableName),
    Dropped(TableName),
}

impl Effect {
    /// The table, under its new name.
    pub(crate) fn table(&self) -> Option<&TableName> {
        match self {
            Self::Database(_) => None,
            Self::Created(name)
            | Self::Altered(name)
            | Self::Renamed(_, name)
            | Self::Dropped(name) => Some(name),
        }
    }

    pub(crate) fn database(&self) -> &str {
        match self {
            Self::Database(name) => name,
            _ => self.table().map_or("", |name| &name.database),
        }
    }
}

/// What applying a statement needs to know besides the statement.
pub(crate) struct Circumstances<'a> {
    pub(crate) tracks: &'a dyn Fn(&str) -> bool,
    /// Whether the statement comes before a position.
    pub(crate) precedes: &'a dyn Fn(&BinlogPosition) -> bool,
    /// `character_set_server` in the statement's session.
    pub(crate) server_charset: Option<&'a str>,
}

impl Definitions {
    /// Reads the definitions of the connector with this `topic.prefix`.
    pub(crate) fn load(positions: &[Position], prefix: &str) -> Result<Self> {
        let mut definitions = Self::default();
        for Position { partition, offset } in positions {
            if let Some(database) = partition["database"].as_str()
                && partition["server"] == prefix
                && !offset.is_null()
            {
                let loaded = definitions.load_one(database, partition["table"].as_str(), offset);
                loaded.map_err(|error| {
                    error.in_context(format_args!("source partition {partition}"))
                })?;
            }
        }
        Ok(definitions)
    }

    fn load_one(&mut self, database: &str, table: Option<&str>, offset: &Json) -> Result<()> {
        if offset["format"] != FORMAT {
            return Err(stored::unreadable("format", format_args!("expected {FORMAT}")));
        }
        if let Some(table) = table {
            self.tables.insert(TableName::new(database, table), Entry::read(offset)?);
        } else {
            let charset = stored::field(offset, "charset")?
                .ok_or_else(|| stored::unreadable("charset", "it is missing"))?;
            self.databases.insert(database.to_owned(), charset);
        }
        Ok(())
    }

    /// Marks the unknown labels in definitions of version 0.1.0, which took the catalog's labels as they were.
    pub(crate) fn mark_unknown_labels(&mut self) {
        for (name, entry) in &mut self.tables {
            if let Some(table) = &mut entry.table {
                table.mark_unknown_labels();
                self.changed_tables.extend(table.has_unknown_labels().then(|| name.clone()));
            }
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        !(self.changed_tables.is_empty() && self.changed_databases.is_empty())
    }

    /// Adds what has changed since the last call to a batch. Kafka Connect allows only scalars in an offset.
    pub(crate) fn store(&mut self, prefix: &str, batch: &mut SourceBatch) {
        for name in std::mem::take(&mut self.changed_tables) {
            let offset = self.tables.get(&name).map_or(Json::Null, Entry::to_json);
            batch.set_position(
                json!({"server": prefix, "database": name.database, "table": name.table}),
                offset,
            );
        }
        for name in std::mem::take(&mut self.changed_databases) {
            let offset = self
                .databases
                .get(&name)
                .map(|charset| json!({"format": FORMAT, "charset": charset}));
            batch.set_position(
                json!({"server": prefix, "database": name}),
                offset.unwrap_or_default(),
            );
        }
    }

    pub(crate) fn table(&self, name: &TableName) -> Option<&Table> {
        self.tables.get(name)?.table.as_ref()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &TableName> {
        self.tables.keys()
    }

    pub(crate) fn contains(&self, name: &TableName) -> bool {
        self.tables.contains_key(name)
    }

    pub(crate) fn has_database(&self, name: &str) -> bool {
        self.databases.contains_key(name)
    }

    /// Whether a table's definition has been unknown since the table was created or moved into a tracked database.
    pub(crate) fn is_new(&self, name: &TableName) -> bool {
        self.tables.get(name).is_some_and(|entry| entry.is_new)
    }

    pub(crate) fn read_at(&self, name: &TableName) -> Option<&BinlogPosition> {
        self.tables.get(name)?.read_at.as_ref()
    }

    /// Sets the definition of a table that exists. `None` means that it is unknown.
    pub(crate) fn set_table(
        &mut self,
        name: &TableName,
        table: Option<Table>,
        read_at: Option<BinlogPosition>,
    ) {
        self.set(name, Some(Entry { table, is_new: false, read_at }));
    }

    fn set(&mut self, name: &TableName, entry: Option<Entry>) {
        if self.tables.get(name) != entry.as_ref() {
            self.changed_tables.insert(name.clone());
            self.tables.remove(name);
            self.tables.extend(entry.map(|entry| (name.clone(), entry)));
        }
    }

    pub(crate) fn set_database(&mut self, name: &str, charset: Option<String>) {
        if self.databases.get(name) != charset.as_ref() {
            self.changed_databases.insert(name.to_owned());
            self.databases.remove(name);
            self.databases.extend(charset.map(|charset| (name.to_owned(), charset)));
        }
    }

    /// Forgets the other databases and their tables.
    pub(crate) fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        let tables = self.tables.extract_if(.., |name, _| !keeps(&name.database));
        self.changed_tables.extend(tables.map(|(name, _)| name));
        let databases = self.databases.extract_if(.., |name, _| !keeps(name));
        self.changed_databases.extend(databases.map(|(name, _)| name));
    }

    /// Applies a statement. A definition that cannot be derived becomes unknown.
    pub(crate) fn apply(&mut self, statement: &Statement, at: &Circumstances<'_>) -> Vec<Effect> {
        match statement {
            Statement::CreateDatabase { name, .. }
            | Statement::AlterDatabase { name, .. }
            | Statement::DropDatabase(name) => {
                self.apply_to_database(name, statement, at);
                vec![Effect::Database(name.clone())]
            }
            Statement::CreateTable { name, definition, if_not_exists } => {
                if !(*if_not_exists && self.tables.contains_key(name)) {
                    let table = match definition {
                        Definition::Columns(table) => Some(self.as_created(table.clone(), name)),
                        Definition::Like(other) => self.current(other, at).table,
                        Definition::Unreadable => None,
                    };
                    self.replace(name, Some(Entry::created(table)), at);
                }
                vec![Effect::Created(name.clone())]
            }
            Statement::AlterTable(name, alteration) => self.alter(name, alteration, at),
            Statement::RenameTables(pairs) => {
                let rename = |(from, to): &(TableName, TableName)| {
                    let mut entry = self.current(from, at);
                    // A table that is swapped in continues the events of the one that it replaces.
                    entry.is_new &= !pairs.iter().any(|(replaced, _)| replaced == to);
                    self.replace(from, None, at);
                    self.replace(to, Some(entry), at);
                    Effect::Renamed(from.clone(), to.clone())
                };
                pairs.iter().map(rename).collect()
            }
            Statement::DropTables(names) => {
                names.iter().for_each(|name| self.replace(name, None, at));
                names.iter().cloned().map(Effect::Dropped).collect()
            }
            Statement::Truncate(_) | Statement::Write(_) | Statement::Other => Vec::new(),
        }
    }

    fn alter(
        &mut self,
        name: &TableName,
        alteration: &Alteration,
        at: &Circumstances<'_>,
    ) -> Vec<Effect> {
        let (mut entry, charset) = (self.current(name, at), self.databases.get(&name.database));
        entry.table =
            entry.table.and_then(|table| alteration.apply(&table, charset.map(String::as_str)));
        let new_name = alteration.new_name.as_ref().unwrap_or(name);
        let mut effects = vec![Effect::Altered(new_name.clone())];
        match &alteration.movement {
            Some(RowMovement::Detached(other)) => {
                self.replace(other, Some(entry.clone()), at);
                effects.push(Effect::Created(other.clone()));
            }
            Some(RowMovement::Attached(other)) => {
                self.replace(other, None, at);
                effects.push(Effect::Dropped(other.clone()));
            }
            _ => {}
        }
        self.replace(name, None, at);
        self.replace(new_name, Some(entry), at);
        effects
    }

    fn apply_to_database(&mut self, name: &str, statement: &Statement, at: &Circumstances<'_>) {
        let charset = match statement {
            _ if !(at.tracks)(name) => return,
            Statement::CreateDatabase { if_not_exists: true, .. }
                if self.databases.contains_key(name) =>
            {
                return;
            }
            Statement::AlterDatabase { charset: None, .. } => return,
            Statement::CreateDatabase { charset, .. }
            | Statement::AlterDatabase { charset, .. } => {
                let named = charset.as_deref().filter(|charset| *charset != "default");
                named.or(at.server_charset).map(str::to_owned)
            }
            _ => {
                let tables = self.tables.keys().filter(|table| table.database == name);
                for table in tables.cloned().collect::<Vec<_>>() {
                    self.replace(&table, None, at);
                }
                None
            }
        };
        self.set_database(name, charset);
    }

    fn as_created(&self, mut table: Table, name: &TableName) -> Table {
        if table.charset.is_none() {
            table.charset = self.databases.get(&name.database).cloned();
            table.complete();
        }
        table.sort_keys();
        table
    }

    /// Whether a table's definition is from a later point than the statement.
    fn is_ahead(&self, name: &TableName, at: &Circumstances<'_>) -> bool {
        self.read_at(name).is_some_and(at.precedes)
    }

    /// What is known about a table at the statement.
    fn current(&self, name: &TableName, at: &Circumstances<'_>) -> Entry {
        match self.tables.get(name).filter(|_| !self.is_ahead(name, at)) {
            Some(entry) => Entry { read_at: None, ..entry.clone() },
            None => Entry { is_new: !(at.tracks)(&name.database), ..Entry::default() },
        }
    }

    /// A definition from a later point is replaced only by one that the statements themselves provide.
    fn replace(&mut self, name: &TableName, entry: Option<Entry>, at: &Circumstances<'_>) {
        let is_known = entry.as_ref().is_some_and(|entry| entry.table.is_some());
        if is_known || !self.is_ahead(name, at) {
            self.set(name, entry.filter(|_| (at.tracks)(&name.database)));
        }
    }
}
