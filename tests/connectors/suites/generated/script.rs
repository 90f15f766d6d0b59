//! The statements of a seed. They depend only on the seed and on the calls made here, never on timing.

mod alter;
mod create;
mod writes;

use super::table::{Layout, Table};
use super::types::{self, ColumnType, Dialect, Role};
use crate::harness::Random;

/// Sent as one query, which can be repeated after a lock timeout.
pub(super) struct Statement {
    pub(super) sql: String,
    pub(super) is_ddl: bool,
}

pub(super) struct Script {
    pub(super) dialect: Dialect,
    pub(super) random: Random,
    /// The namespace that is captured from the start. Another, with the suffix `_late`, is added later.
    pub(super) namespace: String,
    pub(super) statements: Vec<Statement>,
    /// The tables as they are after all statements.
    pub(super) tables: Vec<Table>,
    /// PostgreSQL's `publish_via_partition_root`.
    pub(super) publishes_via_root: bool,
    /// The last step at which the connector had no lag.
    pub(super) caught_up_at: usize,
    /// Whether the SQL sink copies the tables. They then keep their names and keys, and have no children.
    pub(super) is_copied: bool,
    /// The names of the captured tables without a key that migrations have left behind, which have no copy.
    pub(super) keyless: Vec<String>,
    /// The table of each rebuild.
    pub(super) rebuilt: Vec<String>,
    types: Vec<ColumnType>,
    /// The default character set of both namespaces.
    charset: &'static str,
    /// Counts writes and names.
    pub(super) step: usize,
}

impl Script {
    /// Begins with the statements that run before the connector exists.
    pub(super) fn new(dialect: Dialect, seed: u64, is_copied: bool) -> Self {
        let (random, namespace) = (Random::new(seed), format!("s{seed}"));
        let mut script = Self {
            dialect,
            charset: types::charset(&random),
            publishes_via_root: random.one_in(2),
            caught_up_at: usize::MAX,
            random,
            namespace: namespace.clone(),
            statements: Vec::new(),
            keyless: Vec::new(),
            rebuilt: Vec::new(),
            tables: Vec::new(),
            is_copied,
            types: dialect.types(is_copied),
            step: 0,
        };
        let late = format!("{namespace}_late");
        for name in [&namespace, &late] {
            script.ddl(match dialect {
                Dialect::Postgres => format!("CREATE SCHEMA {name}"),
                Dialect::MySql => format!("CREATE DATABASE {name} CHARSET {}", script.charset),
            });
        }
        script.ddl(format!("CREATE TABLE {namespace}.zz_marks (id int PRIMARY KEY)"));
        script.dml(format!("INSERT INTO {namespace}.zz_marks VALUES (0)"));
        script.ddl(format!(
            "CREATE TABLE {namespace}.signals (id varchar(42) PRIMARY KEY, type varchar(32), data varchar(2048))"
        ));
        for (name, is_padded) in
            [(&namespace, true), (&namespace, false), (&namespace, false), (&late, false)]
        {
            if !is_copied || (!is_padded && *name == namespace) {
                script.add_table(name, is_padded);
            }
        }
        script.extend(if is_copied { 0 } else { 6 });
        script.caught_up_at = script.step;
        for table in &mut script.tables {
            table.snapshot_at = script.step;
            table.removed_silently.clear();
        }
        script
    }

    /// Adds random writes and DDL. For the SQL sink, each change is a migration with the writes that follow it.
    pub(super) fn extend(&mut self, count: usize) {
        for _ in 0..count {
            let index = self.random.below(self.tables.len());
            let mut table = self.tables[index].clone();
            match self.random.below(60) {
                _ if self.is_copied => {
                    self.migrate(&mut table);
                    self.transaction(&mut table);
                }
                0 => self.add_table(&table.namespace, false),
                1 if self.tables.len() > 4 && table.column(Role::Pad).is_none() => {
                    self.ddl(format!("DROP TABLE {} CASCADE", table.path()));
                    self.tables.remove(index);
                    continue;
                }
                1..22 => self.alter(&mut table),
                22..30 if table.layout != Layout::MyIsam => self.transaction(&mut table),
                _ => {
                    let sql = self.write(&mut table);
                    self.dml(sql);
                }
            }
            self.tables[index] = table;
        }
    }

    /// Adds a transaction for each table.
    pub(super) fn write_to_all(&mut self) {
        let mut tables = std::mem::take(&mut self.tables);
        tables.iter_mut().for_each(|table| self.transaction(table));
        self.tables = tables;
    }

    /// Repeats an application's first statements, which do nothing, with definitions that are out of date.
    pub(super) fn repeat_setup(&mut self) {
        self.ddl(format!("CREATE SCHEMA IF NOT EXISTS {}_late", self.namespace));
        for table in self.tables.clone() {
            let columns = table
                .columns
                .iter()
                .map(|column| format!("old{}", column.definition(column.charset)));
            let columns = super::table::list(columns).replace("(id ", "(oldid ");
            self.ddl(format!("CREATE TABLE IF NOT EXISTS {} ({columns})", table.path()));
        }
    }

    /// Changes every row of the tables with a key without an event, so that only a new snapshot makes their copies
    /// right. Returns their names.
    pub(super) fn require_snapshots(&mut self) -> Vec<String> {
        let (mut tables, mut names) = (std::mem::take(&mut self.tables), Vec::new());
        for table in tables.iter_mut().filter(|table| !table.key.is_empty()) {
            self.add_column(table);
            table.snapshot_at = self.step;
            names.push(table.path());
            names.extend(table.listed_child().map(|child| format!("{}.{child}", table.namespace)));
        }
        self.tables = tables;
        names
    }

    pub(super) fn dml(&mut self, sql: String) {
        self.statements.push(Statement { sql, is_ddl: false });
    }

    fn ddl(&mut self, sql: String) {
        self.statements.push(Statement { sql, is_ddl: true });
    }

    fn next_step(&mut self) -> usize {
        self.step += 1;
        self.step
    }
}
