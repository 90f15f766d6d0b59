//! The labels of `ENUM` and `SET` columns that the server's catalog cannot show.
//!
//! The catalog prints `?` for a character beyond U+FFFF. A label with a question mark is therefore unknown until a
//! query has returned it as a value, and no event is written with an unknown label.

use crate::connection::quote;
use crate::protocol::{Client, Failure, LONG_TIMEOUT, TextRow};
use crate::server::Server;
use crate::table::{Column, Kind, Literal, Table, TableName};

/// A label as the catalog prints it.
fn printed(label: &str) -> String {
    label.replace(|character| character > '\u{ffff}', "?")
}

impl Table {
    /// Marks the labels that may be wrong, in a definition that the server has printed.
    pub(crate) fn mark_unknown_labels(&mut self) {
        for column in self.columns.iter_mut().filter(|column| column.bytes(1) == 4) {
            column.unknown_labels =
                (0..column.labels.len()).filter(|at| column.labels[*at].contains('?')).collect();
        }
    }

    pub(crate) fn has_unknown_labels(&self) -> bool {
        self.columns.iter().any(|column| !column.unknown_labels.is_empty())
    }

    /// Takes what the catalog cannot show from another definition of the same table: labels, defaults and `BOOLEAN`.
    pub(crate) fn learn_from(&mut self, other: &Self) {
        for column in &mut self.columns {
            let Some(other) = other.column(&column.name) else {
                continue;
            };
            for at in (0..other.labels.len()).filter(|at| !other.unknown_labels.contains(at)) {
                column.learn_label(at, &other.labels[at]);
            }
            if let Some(Literal::Text(default)) = &other.default {
                column.learn_default(default);
            }
            if (column.kind(), other.kind()) == (Some(Kind::Integer(1)), Some(Kind::Boolean)) {
                column.type_name.clone_from(&other.type_name);
            }
        }
    }
}

impl Column {
    fn learn_label(&mut self, at: usize, label: &str) {
        if self.unknown_labels.contains(&at) && self.labels.get(at) == Some(&printed(label)) {
            self.unknown_labels.remove(&at);
            label.clone_into(&mut self.labels[at]);
        }
    }

    fn learn_default(&mut self, default: &str) {
        if self.default == Some(Literal::Text(printed(default))) {
            self.default = Some(Literal::Text(default.to_owned()));
        }
    }

    /// Takes a value's number and its text.
    fn learn_value(&mut self, number: u64, text: &str) {
        if self.kind() == Some(Kind::Enum) {
            return self.learn_label((number as usize).wrapping_sub(1), text);
        }
        let members = (0..self.labels.len().min(64))
            .filter(|at| number >> at & 1 == 1 && !self.labels[*at].is_empty());
        for (at, label) in
            members.zip(text.split(',').filter(|label| !label.is_empty())).collect::<Vec<_>>()
        {
            self.learn_label(at, label);
        }
    }
}

/// Completes the current definition of a table, as far as the server allows.
pub(crate) async fn resolve(
    client: &mut Client,
    server: &Server,
    name: &TableName,
    table: &mut Table,
) -> Result<(), Failure> {
    for column in &mut table.columns {
        if !column.unknown_labels.is_empty() {
            for row in values(client, server, name, column).await? {
                column.learn_value(row.get(0).parse().unwrap_or(0), row.get(1));
            }
        }
        // MySQL prints such a default in hexadecimal.
        if server.is_mariadb
            && matches!(&column.default, Some(Literal::Text(text)) if text.contains('?'))
        {
            let sql = format!(
                "SELECT CONVERT(DEFAULT(t.{}) USING utf8mb4) FROM {}",
                quote(&column.name),
                null_row(name)
            );
            column.learn_default(client.query_row(&sql).await?.get(0));
        }
    }
    Ok(())
}

/// One row `t` with the table's column types, even if the table is empty.
fn null_row(name: &TableName) -> String {
    format!("(SELECT 1) one LEFT JOIN {} t ON FALSE", name.quoted())
}

/// The numbers and texts of values with unknown labels.
async fn values(
    client: &mut Client,
    server: &Server,
    name: &TableName,
    column: &Column,
) -> Result<Vec<TextRow>, Failure> {
    let (is_set, value) = (column.kind() == Some(Kind::Set), quote(&column.name));
    let select =
        format!("SELECT DISTINCT CAST({value} AS UNSIGNED), CONVERT({value} USING utf8mb4)");
    let number = |at: &usize| {
        if is_set { 1 << (at % 64) } else { *at as u64 + 1 }
    };
    let selects: Vec<_> =
        column.unknown_labels.iter().map(|at| format!("SELECT {} n", number(at))).collect();
    let (numbers, table) = (selects.join(" UNION ALL "), name.quoted());
    if server.is_mariadb {
        // The first part of a recursive query sets the type, so the numbers become labels.
        let sql = format!(
            "WITH RECURSIVE r (`odeon step`, {value}) AS (SELECT 0, t.{value} FROM {} UNION ALL \
             SELECT 1, numbers.n FROM r, ({numbers}) numbers WHERE `odeon step` = 0) {select} FROM r",
            null_row(name)
        );
        return client.query(&sql).await;
    }
    // Under these conditions, a temporary table leaves nothing in the binlog.
    if server.version() >= (8, 0) && server.variable("binlog_format") == "ROW" {
        let copy = TableName::new(&name.database, "odeon labels").quoted();
        match client
            .query(&format!("CREATE TEMPORARY TABLE {copy} SELECT {value} FROM {table} LIMIT 0"))
            .await
        {
            Err(failure) if failure.code.is_some() => {}
            created => {
                created?;
                client.query(&format!("INSERT INTO {copy} ({value}) {numbers}")).await?;
                let values = client.query(&format!("{select} FROM {copy}")).await?;
                client.query(&format!("DROP TEMPORARY TABLE {copy}")).await?;
                return Ok(values);
            }
        }
    }
    let timeout = client.set_timeout(LONG_TIMEOUT);
    let values = client.query(&format!("{select} FROM {table} LIMIT 65536")).await;
    client.set_timeout(timeout);
    values
}
