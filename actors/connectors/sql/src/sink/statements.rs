//! The SQL for changes. Values are always parameters, and names are always quoted.

use super::change::Change;
use crate::dialect::Dialect;

/// Writes a statement for the table and the columns of a change.
pub(super) struct Writer<'a> {
    change: &'a Change,
    dialect: Dialect,
    table: String,
    sql: String,
    params: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(change: &'a Change) -> Self {
        let dialect = change.table.dialect;
        Self {
            change,
            dialect,
            table: change.table.name.quoted(dialect),
            sql: String::new(),
            params: 0,
        }
    }

    /// The quoted columns of the key, and the others.
    fn names(&self) -> (Vec<String>, Vec<String>) {
        let quote = |index: &usize| self.dialect.quote(&self.change.table.columns[*index].name);
        let (key, values) = self.change.columns.split_at(self.change.key_length);
        (
            key.iter().map(quote).collect(),
            values.iter().map(quote).collect(),
        )
    }

    fn param(&mut self) {
        self.params += 1;
        self.dialect.push_placeholder(&mut self.sql, self.params);
    }

    fn list(&mut self, count: usize, separator: &str, mut item: impl FnMut(&mut Self, usize)) {
        for index in 0..count {
            if index > 0 {
                self.sql.push_str(separator);
            }
            item(self, index);
        }
    }

    fn assignments(&mut self, names: &[String], separator: &str) {
        self.list(names.len(), separator, |this, index| {
            this.sql += &names[index];
            this.sql += " = ";
            this.param();
        });
    }

    fn tuple(&mut self, count: usize) {
        self.sql.push('(');
        self.list(count, ",", |this, _| this.param());
        self.sql.push(')');
    }

    /// The parameters are all those of each row.
    pub(super) fn insert(mut self, rows: usize) -> String {
        let (key, values) = self.names();
        let names = [key, values].concat();
        self.sql = format!("INSERT INTO {} ({})", self.table, names.join(", "));
        if self.dialect == Dialect::Postgres {
            self.sql += " OVERRIDING SYSTEM VALUE";
        }
        self.sql += " VALUES ";
        self.list(rows, ",", |this, _| this.tuple(names.len()));
        self.sql
    }

    pub(super) fn upsert(self, rows: usize) -> String {
        let (key, values) = self.names();
        let set = |format: fn(&String) -> String| {
            values.iter().map(format).collect::<Vec<_>>().join(", ")
        };
        let clause = match (self.dialect, values.is_empty()) {
            (Dialect::Postgres, true) => format!("CONFLICT ({}) DO NOTHING", key.join(", ")),
            (Dialect::Postgres, false) => {
                let set = set(|name| format!("{name} = EXCLUDED.{name}"));
                format!("CONFLICT ({}) DO UPDATE SET {set}", key.join(", "))
            }
            (Dialect::MySql, true) => format!("DUPLICATE KEY UPDATE {0} = {0}", key[0]),
            (Dialect::MySql, false) => {
                format!(
                    "DUPLICATE KEY UPDATE {}",
                    set(|name| format!("{name} = VALUES({name})"))
                )
            }
        };
        format!("{} ON {clause}", self.insert(rows))
    }

    /// The parameters are those of the other columns, then those of the key.
    pub(super) fn update(mut self) -> String {
        let (key, values) = self.names();
        self.sql = format!("UPDATE {} SET ", self.table);
        self.assignments(&values, ", ");
        self.sql += " WHERE ";
        self.assignments(&key, " AND ");
        self.sql
    }

    /// The parameters are those of the key.
    pub(super) fn exists(mut self) -> String {
        self.sql = format!("SELECT 'found' FROM {} WHERE ", self.table);
        self.assignments(&self.names().0, " AND ");
        self.sql
    }

    /// Without a key it deletes all rows. MySQL's `TRUNCATE` would commit the transaction.
    pub(super) fn delete(mut self, rows: usize) -> String {
        self.sql = format!("DELETE FROM {}", self.table);
        match &self.names().0[..] {
            [] => {}
            [name] => {
                self.sql += &format!(" WHERE {name} IN ");
                self.tuple(rows);
            }
            key => {
                self.sql += " WHERE ";
                self.list(rows, " OR ", |this, _| this.assignments(key, " AND "));
            }
        }
        self.sql
    }
}
