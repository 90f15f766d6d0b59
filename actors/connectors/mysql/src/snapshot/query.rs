//! The query that reads a table in key order, and the key from which it resumes.

use bytes::Bytes;
use odeon_connect::{Result, Value};

use crate::captured::CapturedTable;
use crate::cell::Cell;
use crate::columns::Input;
use crate::connection::quote;
use crate::protocol::{hex, text_value};
use crate::reader::{Reader, lossy};
use crate::table::{Column, Kind, Table, TableName};

#[derive(Debug)]
pub(super) struct TableQuery {
    pub(super) name: TableName,
    pub(super) captured: CapturedTable,
    table: Table,
    kinds: Vec<Kind>,
    /// The columns to sort by. Without them, the table cannot be resumed.
    order: Vec<usize>,
}

impl TableQuery {
    pub(super) fn new(name: &TableName, table: Table, captured: CapturedTable) -> Self {
        let kinds = table
            .columns
            .iter()
            .map(|column| column.kind().unwrap_or(Kind::Blob));
        let (kinds, mut order): (Vec<_>, _) = (kinds.collect(), table.key());
        // The server sorts these types by a prefix only.
        if order.iter().any(|at| {
            matches!(
                kinds[*at],
                Kind::Text | Kind::Blob | Kind::Point | Kind::Geometry
            )
        }) {
            order.clear();
        }
        Self {
            name: name.clone(),
            captured,
            table,
            kinds,
            order,
        }
    }

    /// Selects the rows after a [`key`](Self::key), or all rows if `after` is not a key of this table.
    pub(super) fn sql(&self, after: &[String]) -> String {
        let select = |(at, column): (usize, &Column)| match self.kinds[at] {
            _ if !self.captured.events.uses(at) && !self.order.contains(&at) => "NULL".to_owned(),
            Kind::Enum | Kind::Set | Kind::Bit => {
                format!("CAST({} AS UNSIGNED)", quote(&column.name))
            }
            // The column's own text would be rounded.
            Kind::Float | Kind::Double => format!("{} * 1e0", quote(&column.name)),
            _ => quote(&column.name),
        };
        let columns: Vec<_> = self.table.columns.iter().enumerate().map(select).collect();
        let mut sql = format!("SELECT {} FROM {}", columns.join(", "), self.name.quoted());
        if let Some(condition) = self.condition(after) {
            sql += &format!(" WHERE {condition}");
        }
        let order: Vec<_> = self
            .order
            .iter()
            .map(|at| quote(&self.table.columns[*at].name))
            .collect();
        if !order.is_empty() {
            sql += &format!(" ORDER BY {}", order.join(", "));
        }
        sql
    }

    /// `a > 1 OR (a = 1 AND (b > 2))`. The server uses no index for the shorter `(a, b) > (1, 2)`.
    fn condition(&self, after: &[String]) -> Option<String> {
        if after.len() != self.order.len() {
            return None;
        }
        let mut condition = None;
        for (at, part) in self.order.iter().zip(after).rev() {
            let column = &self.table.columns[*at];
            let value = key_literal(column, self.kinds[*at], part.strip_prefix(&label(column))?)?;
            let name = quote(&column.name);
            condition = Some(match condition {
                None => format!("{name} > {value}"),
                Some(rest) => format!("{name} > {value} OR ({name} = {value} AND ({rest}))"),
            });
        }
        condition
    }

    /// A row's key, to be stored. Each part names its column, so that it is not used after the key has changed.
    pub(super) fn key(&self, row: &[u8]) -> Result<Vec<String>> {
        let mut reader = Reader::new(row);
        let values = self.kinds.iter().map(|_| text_value(&mut reader));
        let values: Vec<_> = values.collect::<Result<_>>()?;
        let part = |at: &usize| {
            let value = values[*at].unwrap_or_default();
            label(&self.table.columns[*at])
                + &if is_string(self.kinds[*at]) {
                    hex(value)
                } else {
                    lossy(value)
                }
        };
        Ok(self.order.iter().map(part).collect())
    }

    pub(super) fn values(&self, row: &Bytes) -> Result<Vec<Value>> {
        let (mut reader, mut cells) = (Reader::new(row), Vec::with_capacity(self.kinds.len()));
        for kind in &self.kinds {
            cells.push(
                text_value(&mut reader)?
                    .map_or(Ok(Cell::Null), |text| Cell::from_text(*kind, text))?,
            );
        }
        self.captured.row(
            &cells,
            Input {
                buffer: row,
                is_binlog: false,
            },
        )
    }
}

fn label(column: &Column) -> String {
    format!(
        "{} {}=",
        column.name,
        column.charset.as_ref().unwrap_or(&column.type_name)
    )
}

fn is_string(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Char | Kind::VarChar | Kind::Binary | Kind::VarBinary
    )
}

/// A stored value as SQL. Offsets can be set through the REST API, so only characters that cannot end a literal pass.
fn key_literal(column: &Column, kind: Kind, value: &str) -> Option<String> {
    let is_plain = value
        .bytes()
        .all(|byte| byte.is_ascii_hexdigit() || b"+-.: ".contains(&byte));
    match kind {
        _ if !is_plain => None,
        _ if is_string(kind) => {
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
        Kind::Float | Kind::Double => value
            .parse::<f64>()
            .ok()
            .map(|number| format!("{number:e}")),
        _ => value.parse::<f64>().is_ok().then(|| value.to_owned()),
    }
}
