//! Inserts, updates, deletes and transactions.

use super::Script;
use crate::generated::table::{Column, IDS, Layout, Table, list};
use crate::generated::types::{self, Dialect, Role};

impl Script {
    /// Fills an empty table. A padded one gets more than three batches of 1 MiB.
    pub(super) fn fill(&mut self, table: &mut Table) {
        let rows = table.column(Role::Pad).map_or(5, |_| 40);
        for _ in 0..3 {
            let sql = self.insert(table, rows);
            self.dml(sql);
        }
    }

    /// A statement that changes a few rows.
    pub(super) fn write(&mut self, table: &mut Table) -> String {
        let (path, ids) = (table.path(), Vec::from_iter(table.ids.iter().copied()));
        if ids.is_empty() || self.random.one_in(4) {
            return self.insert(table, 3);
        }
        self.next_step();
        let chosen = [(); 3].map(|()| self.random.pick(&ids));
        match self.random.below(4) {
            0 => {
                table.ids.retain(|id| !chosen.contains(id));
                format!("DELETE FROM {path} WHERE id IN ({})", list(chosen))
            }
            1 => {
                let (old, new) = (chosen[0], self.new_id(table));
                table.ids.remove(&old);
                let changes = self.assignments(table, &new.to_string(), Role::is_for_keys);
                format!("UPDATE {path} SET {changes} WHERE id = {old}")
            }
            _ => {
                table.versions.extend(chosen.map(|id| (self.step, id)));
                let changes = self
                    .assignments(table, "id", |role| role == Role::Value && self.random.one_in(2));
                format!("UPDATE {path} SET {changes} WHERE id IN ({})", list(chosen))
            }
        }
    }

    /// Three writes, of which the second is rolled back.
    pub(super) fn transaction(&mut self, table: &mut Table) {
        let (first, undone, last) =
            (self.write(table), self.write(&mut table.clone()), self.write(table));
        self.dml(format!("BEGIN; {first}; SAVEPOINT s; {undone}; ROLLBACK TO s; {last}; COMMIT"));
    }

    /// Adds the first phase of a two-phase commit, and returns the statement for the second.
    pub(crate) fn prepare(&mut self) -> Option<String> {
        let index = self.tables.iter().position(|table| table.layout != Layout::MyIsam)?;
        let (mut table, name) = (self.tables[index].clone(), format!("'{}'", self.namespace));
        let write = self.write(&mut table);
        self.tables[index] = table;
        let (prepare, commit) = match self.dialect {
            Dialect::Postgres => {
                (format!("BEGIN; {write}; PREPARE TRANSACTION {name}"), "COMMIT PREPARED")
            }
            Dialect::MySql => {
                (format!("XA START {name}; {write}; XA END {name}; XA PREPARE {name}"), "XA COMMIT")
            }
        };
        self.dml(prepare);
        Some(format!("{commit} {name}"))
    }

    fn insert(&mut self, table: &mut Table, rows: usize) -> String {
        self.next_step();
        let ids = list((0..rows).map(|_| self.new_id(table)));
        let values = list(table.writable().map(|column| self.value(column, "n")));
        let target = match table.layout == Layout::Inherited && self.random.one_in(2) {
            true => format!("{}.{}", table.namespace, table.parts[0]),
            false => table.path(),
        };
        let names = table.writable_names();
        format!(
            "INSERT INTO {target} ({names}) SELECT {values} FROM test.numbers WHERE n IN ({ids})"
        )
    }

    /// Takes an id that no row has. A deleted row may have had it.
    fn new_id(&self, table: &mut Table) -> usize {
        loop {
            let id = self.random.below(IDS);
            if table.ids.insert(id) {
                table.removed_silently.remove(&id);
                table.versions.push((self.step, id));
                return id;
            }
        }
    }

    fn assignments(&self, table: &Table, id: &str, is_changed: impl Fn(Role) -> bool) -> String {
        let changed = table
            .writable()
            .filter(|column| column.kind.role == Role::Step || is_changed(column.kind.role));
        list(changed.map(|column| format!("{} = {}", column.name, self.value(column, id))))
    }

    pub(super) fn value(&self, column: &Column, id: &str) -> String {
        if column.kind.role == Role::Value && self.random.one_in(6) {
            return "NULL".to_owned();
        }
        let is_wide = column.is_retyped && !column.kind.wide_values.is_empty();
        let values = if is_wide { &column.kind.wide_values } else { &column.kind.values };
        let value = self.random.pick(values).replace('#', id);
        let value = value.replace("{step}", &self.step.to_string());
        value.replace("{text}", &types::text(&self.random, self.dialect))
    }
}
