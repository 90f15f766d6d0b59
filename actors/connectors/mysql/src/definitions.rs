//! The definitions of tables at the connector's position in the binlog, and how statements change them.
//!
//! Each definition is a source partition of its own. It is committed in the same transaction as the position, so the
//! two always agree, and only what has changed is written.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::{Position, SourceBatch, json};
use serde_json::Value as Json;

use crate::ddl::{Definition, Statement};
use crate::position::BinlogPosition;
use crate::table::{Table, TableName};

/// The version of the stored form.
const FORMAT: u64 = 1;

#[derive(Debug, Clone, PartialEq)]
struct Entry {
    table: Table,
    /// Set if the definition was read from the server while the connector was at an earlier position. Statements up to
    /// this position are already part of it.
    read_at: Option<BinlogPosition>,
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
    /// Reads the definitions of the connector with this `topic.prefix`. One that cannot be read is left out, and is
    /// later read from the server.
    pub(crate) fn load(positions: &[Position], prefix: &str) -> Self {
        let mut definitions = Self::default();
        for Position { partition, offset } in positions {
            let Some(database) = partition["database"]
                .as_str()
                .filter(|_| partition["server"] == prefix)
            else {
                continue;
            };
            let text = |key: &str| offset[key].as_str().filter(|_| offset["format"] == FORMAT);
            if let Some(table) = partition["table"].as_str() {
                let read_at = BinlogPosition::read(offset).ok();
                let parsed = text("definition").and_then(|text| serde_json::from_str(text).ok());
                let entry = parsed.map(|table| Entry { table, read_at });
                definitions
                    .tables
                    .extend(entry.map(|entry| (TableName::new(database, table), entry)));
            } else if let Some(charset) = text("charset") {
                definitions
                    .databases
                    .insert(database.to_owned(), charset.to_owned());
            }
        }
        definitions
    }

    pub(crate) fn has_changes(&self) -> bool {
        !(self.changed_tables.is_empty() && self.changed_databases.is_empty())
    }

    /// Adds what has changed since the last call to a batch. Kafka Connect allows only scalars in an offset.
    pub(crate) fn store(&mut self, prefix: &str, batch: &mut SourceBatch) {
        for name in std::mem::take(&mut self.changed_tables) {
            let offset = self.tables.get(&name).map_or(Json::Null, |entry| {
                let mut offset = entry
                    .read_at
                    .as_ref()
                    .map_or_else(|| json!({}), BinlogPosition::to_json);
                offset["format"] = FORMAT.into();
                offset["definition"] = json!(entry.table).to_string().into();
                offset
            });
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
        self.tables.get(name).map(|entry| &entry.table)
    }

    pub(crate) fn read_at(&self, name: &TableName) -> Option<&BinlogPosition> {
        self.tables.get(name)?.read_at.as_ref()
    }

    pub(crate) fn set_table(
        &mut self,
        name: &TableName,
        table: Option<Table>,
        read_at: Option<BinlogPosition>,
    ) {
        let entry = table.map(|table| Entry { table, read_at });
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
            self.databases
                .extend(charset.map(|charset| (name.to_owned(), charset)));
        }
    }

    /// Forgets the other databases and their tables.
    pub(crate) fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        let tables = self.tables.extract_if(.., |name, _| !keeps(&name.database));
        self.changed_tables.extend(tables.map(|(name, _)| name));
        let databases = self.databases.extract_if(.., |name, _| !keeps(name));
        self.changed_databases
            .extend(databases.map(|(name, _)| name));
    }

    /// Applies a statement. A table whose new definition cannot be derived is forgotten.
    pub(crate) fn apply(&mut self, statement: &Statement, at: &Circumstances<'_>) -> Vec<Effect> {
        match statement {
            Statement::CreateDatabase { name, .. }
            | Statement::AlterDatabase { name, .. }
            | Statement::DropDatabase(name) => {
                self.apply_to_database(name, statement, at);
                vec![Effect::Database(name.clone())]
            }
            Statement::CreateTable {
                name,
                definition,
                if_not_exists,
            } => {
                if !(*if_not_exists && self.tables.contains_key(name)) {
                    let table = match definition {
                        Definition::Columns(table) => Some(self.with_charset(table.clone(), name)),
                        Definition::Like(other) => self.current(other, at).cloned(),
                        Definition::Unreadable => None,
                    };
                    self.replace(name, table, at);
                }
                vec![Effect::Created(name.clone())]
            }
            Statement::AlterTable(name, alteration) => {
                let charset = self.databases.get(&name.database).map(String::as_str);
                let table = self
                    .current(name, at)
                    .and_then(|table| alteration.apply(table, charset));
                let new_name = alteration.new_name.as_ref().unwrap_or(name);
                self.replace(name, None, at);
                self.replace(new_name, table, at);
                vec![Effect::Altered(new_name.clone())]
            }
            Statement::RenameTables(pairs) => {
                let rename = |(from, to): &(TableName, TableName)| {
                    let table = self.current(from, at).cloned();
                    self.replace(from, None, at);
                    self.replace(to, table, at);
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

    fn apply_to_database(&mut self, name: &str, statement: &Statement, at: &Circumstances<'_>) {
        let charset = match statement {
            _ if !(at.tracks)(name) => return,
            Statement::CreateDatabase {
                if_not_exists: true,
                ..
            } if self.databases.contains_key(name) => return,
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

    fn with_charset(&self, mut table: Table, name: &TableName) -> Table {
        if table.charset.is_none() {
            table.charset = self.databases.get(&name.database).cloned();
            table.complete();
        }
        table
    }

    /// Whether a table's definition is from a later point than the statement.
    fn is_ahead(&self, name: &TableName, at: &Circumstances<'_>) -> bool {
        self.read_at(name).is_some_and(at.precedes)
    }

    fn current(&self, name: &TableName, at: &Circumstances<'_>) -> Option<&Table> {
        self.table(name).filter(|_| !self.is_ahead(name, at))
    }

    /// A definition from a later point gives way only to one that the statements themselves provide.
    fn replace(&mut self, name: &TableName, table: Option<Table>, at: &Circumstances<'_>) {
        if (at.tracks)(&name.database) && (table.is_some() || !self.is_ahead(name, at)) {
            self.set_table(name, table, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_of_format_1_are_read() {
        let definition = r#"{"columns":[{"name":"id","type":"int","unsigned":true},
            {"name":"size","type":"enum","labels":["s","m"],"nullable":true}],"primary_key":["id"]}"#;
        let positions = [
            Position {
                partition: json!({"server": "p", "database": "shop", "table": "items"}),
                offset: json!({"format": 1, "definition": definition}),
            },
            Position {
                partition: json!({"server": "p", "database": "shop"}),
                offset: json!({"format": 1, "charset": "latin1"}),
            },
        ];
        let loaded = Definitions::load(&positions, "p");
        assert_eq!(loaded.databases["shop"], "latin1");
        let table = &loaded.tables[&TableName::new("shop", "items")].table;
        let (id, size) = (&table.columns[0], &table.columns[1]);
        assert_eq!(
            (&*id.type_name, id.unsigned, table.key()),
            ("int", true, vec![0])
        );
        assert_eq!(
            (&*size.name, size.labels.len(), size.nullable),
            ("size", 2, true)
        );
    }
}
