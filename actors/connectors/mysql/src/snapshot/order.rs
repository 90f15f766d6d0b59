//! The order in which a table is read, and the cursor from which reading resumes.
//!
//! Rows are read along a unique index, in its own directions. The server then never sorts, which fails for large rows.

use crate::connection::{hex, quote};
use crate::protocol::{Client, Failure, TextRow};
use crate::reader::lossy;
use crate::table::{Column, Kind, Table, TableName};

// The columns of `SHOW INDEX`.
const NON_UNIQUE: usize = 1;
const KEY_NAME: usize = 2;
const COLUMN_NAME: usize = 4;
const DIRECTION: usize = 5;
const PREFIX: usize = 7;
const INDEX_TYPE: usize = 10;
/// `Visible` in MySQL, and `Ignored` in MariaDB.
const VISIBILITY: usize = 13;
/// A column of `SHOW FULL COLUMNS`.
const COLLATION: usize = 2;

#[derive(Debug, Clone)]
struct Part {
    at: usize,
    column: Column,
    is_descending: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Order {
    pub(super) index: String,
    parts: Vec<Part>,
    /// A checksum of the directions, collations and labels, if there are any. It ends each cursor, so that a cursor
    /// is not used after the order has changed.
    rules: Option<String>,
}

impl Order {
    /// The first index that has each row once and in a total order, if there is one.
    pub(super) async fn find(
        client: &mut Client,
        name: &TableName,
        table: &Table,
        is_mariadb: bool,
    ) -> Result<Option<Self>, Failure> {
        let hidden = if is_mariadb { "YES" } else { "NO" };
        let part = |row: &TextRow| {
            let at = table.position(row.get(COLUMN_NAME))?;
            let column = table.columns[at].clone();
            let is_sorted =
                matches!(row.get(DIRECTION), "A" | "D") && row.get(INDEX_TYPE) != "HASH";
            let is_total =
                row.get(NON_UNIQUE) == "0" && row.get(PREFIX).is_empty() && !column.nullable;
            (is_sorted && is_total && row.get(VISIBILITY) != hidden && is_comparable(&column))
                .then(|| Part { at, column, is_descending: row.get(DIRECTION) == "D" })
        };
        let rows = client.query(&format!("SHOW INDEX FROM {}", name.quoted())).await?;
        let usable = |rows: &[TextRow]| {
            Some((
                rows[0].get(KEY_NAME).to_owned(),
                rows.iter().map(part).collect::<Option<Vec<_>>>()?,
            ))
        };
        let Some((index, parts)) =
            rows.chunk_by(|a, b| a.get(KEY_NAME) == b.get(KEY_NAME)).find_map(usable)
        else {
            return Ok(None);
        };
        let mut rules = None;
        if parts.iter().any(|part| part.is_descending || part.column.charset.is_some()) {
            let columns =
                client.query(&format!("SHOW FULL COLUMNS FROM {}", name.quoted())).await?;
            let mut hasher = crc32fast::Hasher::new();
            for Part { at, column, is_descending } in &parts {
                let collation = columns.get(*at).map_or("", |row| row.get(COLLATION));
                // MariaDB pads such a column in the index, but not in a comparison.
                if column.kind() == Some(Kind::Char) && collation.contains("nopad") {
                    return Ok(None);
                }
                hasher.update(
                    format!("{is_descending} {collation} {};", column.labels.join(",")).as_bytes(),
                );
            }
            rules = Some(format!("order {}", hasher.finalize()));
        }
        Ok(Some(Self { index, parts, rules }))
    }

    /// The order of version 0.1.0's cursors: ascending by the record's key, with or without an index.
    pub(super) fn of_key(table: &Table) -> Self {
        let part = |at: usize| Part { at, column: table.columns[at].clone(), is_descending: false };
        Self {
            index: String::new(),
            parts: table.key().into_iter().map(part).collect(),
            rules: None,
        }
    }

    pub(super) fn uses(&self, column: usize) -> bool {
        self.parts.iter().any(|part| part.at == column)
    }

    /// The list of `ORDER BY`.
    pub(super) fn sql(&self) -> String {
        let term =
            |part: &Part| quote(&part.column.name) + if part.is_descending { " DESC" } else { "" };
        self.parts.iter().map(term).collect::<Vec<_>>().join(", ")
    }

    /// The cursor of a row. Each part names its column.
    pub(super) fn cursor(&self, row: &[Option<&[u8]>]) -> Vec<String> {
        let text = |Part { at, column, .. }: &Part| {
            let value = row[*at].unwrap_or_default();
            label(column) + &if is_string(column) { hex(value) } else { lossy(value) }
        };
        self.parts.iter().map(text).chain(self.rules.clone()).collect()
    }

    /// Selects the rows after a cursor. Returns `None` if it is not a cursor of this order.
    ///
    /// The form is `a > 1 OR (a = 1 AND (b > 2))`, because the server uses no index for `(a, b) > (1, 2)`.
    pub(super) fn after(&self, cursor: &[String]) -> Option<String> {
        let (values, _) = cursor
            .split_at_checked(self.parts.len())
            .filter(|(_, rules)| *rules == self.rules.as_slice())?;
        let mut condition = None;
        for (Part { column, is_descending, .. }, value) in self.parts.iter().zip(values).rev() {
            let (name, value) =
                (quote(&column.name), literal(column, value.strip_prefix(&label(column))?)?);
            let later = if column.kind() == Some(Kind::Enum) {
                // The server uses an index on an `ENUM` only for equality.
                let number: usize = value.parse().ok()?;
                let numbers = (0..=column.labels.len())
                    .filter(|other| *other != number && (*other < number) == *is_descending);
                numbers
                    .fold("FALSE".to_owned(), |sql, number| sql + &format!(" OR {name} = {number}"))
            } else {
                format!("{name} {} {value}", if *is_descending { '<' } else { '>' })
            };
            condition = Some(match condition {
                None => later,
                Some(rest) => format!("{later} OR ({name} = {value} AND ({rest}))"),
            });
        }
        condition
    }
}

/// Whether `>` agrees with the order of an index on the column.
fn is_comparable(column: &Column) -> bool {
    match column.kind() {
        // The 64th member is compared as a sign.
        Some(Kind::Set) => column.labels.len() < 64,
        None
        | Some(
            Kind::Text | Kind::Blob | Kind::Json | Kind::Point | Kind::Geometry | Kind::Vector,
        ) => false,
        _ => true,
    }
}

fn is_string(column: &Column) -> bool {
    matches!(column.kind(), Some(Kind::Char | Kind::VarChar | Kind::Binary | Kind::VarBinary))
}

fn label(column: &Column) -> String {
    format!("{} {}=", column.name, column.charset.as_ref().unwrap_or(&column.type_name))
}

/// A stored value as SQL. Offsets can be set through the REST API, so only characters that cannot end a literal pass.
fn literal(column: &Column, value: &str) -> Option<String> {
    let is_plain = value.bytes().all(|byte| byte.is_ascii_hexdigit() || b"+-.: ".contains(&byte));
    match column.kind()? {
        _ if !is_plain => None,
        _ if is_string(column) => {
            let charset = column.charset.as_deref().unwrap_or("binary");
            (charset.bytes().all(|byte| byte.is_ascii_alphanumeric()))
                .then(|| format!("_{charset} X'{value}'"))
        }
        Kind::Date
        | Kind::Time
        | Kind::DateTime
        | Kind::Timestamp
        | Kind::Uuid
        | Kind::Inet4
        | Kind::Inet6 => Some(format!("'{value}'")),
        // Without an exponent, the server would compare it as a decimal of at most 30 places.
        Kind::Float | Kind::Double => value.parse::<f64>().ok().map(|number| format!("{number:e}")),
        _ => value.parse::<f64>().is_ok().then(|| value.to_owned()),
    }
}
