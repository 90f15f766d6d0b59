//! The SQL for changes. Values are always parameters, and names are always quoted.

use super::change::{Change, OTHER_IDENTITY};
use crate::database::Statement;
use crate::dialect::{Dialect, Param};
use crate::table::Class;

/// Writes a statement for changes that have the same table and columns.
pub(super) struct Writer<'a> {
    change: &'a Change,
    dialect: Dialect,
    table: String,
    sql: String,
    rows: usize,
    params: Vec<&'a Param>,
    placeholders: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(rows: &[&'a Change]) -> Self {
        let change = rows[0];
        let dialect = change.table.dialect;
        Self {
            change,
            dialect,
            table: change.table.name.quoted(dialect),
            sql: String::new(),
            rows: rows.len(),
            params: rows.iter().flat_map(|row| &row.params).collect(),
            placeholders: 0,
        }
    }

    /// The quoted columns of the key, and the others.
    fn names(&self) -> (Vec<String>, Vec<String>) {
        let quote = |index: &usize| self.dialect.quote(&self.change.table.columns[*index].name);
        let (key, values) = self.change.columns.split_at(self.change.key_length);
        (key.iter().map(quote).collect(), values.iter().map(quote).collect())
    }

    fn param(&mut self) {
        self.placeholders += 1;
        match self.params[self.placeholders - 1] {
            Param::Utc(_) => self.sql += "CONVERT_TZ(?, '+00:00', @@time_zone)",
            _ => self.dialect.push_placeholder(&mut self.sql, self.placeholders),
        }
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

    pub(super) fn insert(mut self) -> Statement<'a> {
        let (key, values) = self.names();
        let names = [key, values].concat();
        self.sql = format!("INSERT INTO {} ({})", self.table, names.join(", "));
        if self.dialect == Dialect::Postgres {
            self.sql += " OVERRIDING SYSTEM VALUE";
        }
        self.sql += " VALUES ";
        self.list(self.rows, ",", |this, _| this.tuple(names.len()));
        (self.sql, self.params)
    }

    /// Removes the columns that no update can assign from `values`, of which they are the last, and returns a condition
    /// that fails unless they have their values already. `value` takes a column's position and name.
    fn identity_check(
        &self,
        values: &mut Vec<String>,
        value: fn(usize, &str) -> String,
    ) -> Option<String> {
        let Change { table, columns, key_length, .. } = self.change;
        let start = (*key_length..columns.len())
            .find(|position| table.columns[columns[*position]].is_insert_only)?;
        let check = |(position, name): (usize, String)| {
            let (table, value) = (&self.table, value(position, &name));
            format!(
                "(CASE WHEN {table}.{name} = {value} THEN 't' ELSE '{OTHER_IDENTITY}{position}' END)::boolean"
            )
        };
        let checks: Vec<_> = (start..).zip(values.drain(start - key_length..)).map(check).collect();
        Some(checks.join(" AND "))
    }

    pub(super) fn upsert(self) -> Statement<'a> {
        let (key, mut values) = self.names();
        let check = self.identity_check(&mut values, |_, name| format!("EXCLUDED.{name}"));
        let set = |format: fn(&String) -> String| {
            values.iter().map(format).collect::<Vec<_>>().join(", ")
        };
        let clause = match (self.dialect, values.is_empty()) {
            (Dialect::Postgres, true) => {
                // The check is true or fails, so nothing is assigned.
                let update = check
                    .map(|check| format!("UPDATE SET {} = DEFAULT WHERE NOT ({check})", key[0]));
                format!(
                    "CONFLICT ({}) DO {}",
                    key.join(", "),
                    update.as_deref().unwrap_or("NOTHING")
                )
            }
            (Dialect::Postgres, false) => {
                let set = set(|name| format!("{name} = EXCLUDED.{name}"));
                let check = check.map(|check| format!(" WHERE {check}")).unwrap_or_default();
                format!("CONFLICT ({}) DO UPDATE SET {set}{check}", key.join(", "))
            }
            (Dialect::MySql, is_empty) => {
                let set = match is_empty {
                    true => format!("{0} = {0}", key[0]),
                    false => set(|name| format!("{name} = VALUES({name})")),
                };
                format!("DUPLICATE KEY UPDATE {}{set}", self.key_check(&key))
            }
        };
        let (insert, params) = self.insert();
        (format!("{insert} ON {clause}"), params)
    }

    /// MySQL updates whichever row conflicts, even one with another key. Where that is possible, these assignments
    /// change nothing but fail for such a row. An expression cannot use `SIGNAL`, so they overflow the largest integer.
    fn key_check(&self, key: &[String]) -> String {
        let (table, mut sql) = (&self.change.table, String::new());
        for (name, index) in key.iter().zip(self.change.key_columns()) {
            let column = &table.columns[*index];
            // `IF` would turn bits into digits.
            let is_checked = table.unique_keys.len() > 1 || table.has_prefix_key;
            let same = match column.is_padded_key {
                true => format!("HEX({name}) <=> HEX(VALUES({name}))"),
                false if is_checked && column.class != Class::Bits => {
                    format!("{name} <=> VALUES({name})")
                }
                false => continue,
            };
            sql += &format!("{name} = IF(~0 + (NOT ({same})), {name}, NULL), ");
        }
        sql
    }

    pub(super) fn update(mut self) -> Statement<'a> {
        let (key, mut values) = self.names();
        let mut check =
            self.identity_check(&mut values, |position, _| format!("${}", position + 1));
        self.sql = match check.take_if(|_| values.is_empty()) {
            Some(check) => format!("SELECT {check} FROM {}", self.table),
            None => format!("UPDATE {} SET ", self.table),
        };
        self.placeholders = key.len();
        self.assignments(&values, ", ");
        self.sql += " WHERE ";
        self.placeholders = 0;
        self.assignments(&key, " AND ");
        self.sql.extend(check.map(|check| format!(" RETURNING {check}")));
        // PostgreSQL's parameters keep the order of the columns, so that the number in an error identifies one.
        if self.dialect == Dialect::MySql {
            self.params.rotate_left(key.len());
        }
        (self.sql, self.params)
    }

    pub(super) fn exists(mut self) -> Statement<'a> {
        self.params.truncate(self.change.key_length);
        self.sql = format!("SELECT 'found' FROM {} WHERE ", self.table);
        self.assignments(&self.names().0, " AND ");
        (self.sql, self.params)
    }

    /// Without a key it deletes all rows. MySQL's `TRUNCATE` would commit the transaction.
    pub(super) fn delete(mut self) -> Statement<'a> {
        self.sql = format!("DELETE FROM {}", self.table);
        match &self.names().0[..] {
            [] => {}
            [name] => {
                self.sql += &format!(" WHERE {name} IN ");
                self.tuple(self.rows);
            }
            key => {
                self.sql += " WHERE ";
                self.list(self.rows, " OR ", |this, _| this.assignments(key, " AND "));
            }
        }
        (self.sql, self.params)
    }
}
