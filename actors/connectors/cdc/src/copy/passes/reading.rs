//! The rows and digests of one query, while they wait for their place among the table's changes.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_connect::Value;
use serde_json::Value as Json;

use super::outbox::size;
use crate::Table;
use crate::copy::digest::{self, Column, Digest, Digester};
use crate::settings::Flavor;

/// The largest row of a copy. A batch may have such a row twice: as an entry, and as a change.
pub(super) const MAX_ROW_BYTES: usize = 24 << 20;
/// A chunk ends with the row that reaches this size.
const MAX_CHUNK_BYTES: usize = 4 << 20;

/// What the digests of a table cover, and how its rows get them.
#[derive(Debug)]
pub struct Coverage {
    digester: Digester,
    pub(super) columns: Vec<Column>,
}

impl Coverage {
    /// `catalog` is the result of [`digest::catalog_query`]. A column that the log lacks is reported as unchecked.
    pub fn new(source: Flavor, target: Flavor, table: &Table, catalog: Vec<Vec<String>>) -> Self {
        let (fields, described) = (table.value.fields(), digest::described(source, catalog));
        let key = Vec::from_iter(table.key_columns().iter().map(|at| fields[*at].name.to_string()));
        let mut columns = digest::columns(source, target, &described, &key);
        for column in &mut columns {
            if fields.iter().all(|field| *field.name != *column.name) {
                column.rule = None;
            }
        }
        Self { digester: Digester::new(source, &columns, &described), columns }
    }
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) values: Vec<Value>,
    pub(super) digest: Digest,
    /// Whether a change has been written that may be newer.
    pub(super) is_overtaken: bool,
}

/// Consecutive rows of a table, from one query.
#[derive(Debug)]
pub struct Reading {
    /// The table as the query sees it.
    pub table: Arc<Table>,
    /// The table's number of rows according to the server's statistics.
    pub estimated_rows: Option<u64>,
    /// Why the query may not see every row.
    pub hidden: Option<String>,
    /// Why a row was left out.
    pub skipped: Option<String>,
    pub(super) coverage: Coverage,
    /// `None` for a row that has been written.
    pub(super) rows: Vec<Option<Row>>,
    /// Built at the table's first change.
    by_key: Option<HashMap<Vec<String>, usize>>,
    pub(super) bytes: usize,
}

impl Reading {
    /// A chunk without rows.
    pub fn new(table: Arc<Table>, coverage: Coverage) -> Self {
        let (estimated_rows, hidden, skipped) = (None, None, None);
        Self {
            table,
            estimated_rows,
            hidden,
            skipped,
            coverage,
            rows: Vec::new(),
            by_key: None,
            bytes: 0,
        }
    }

    /// Computes the digest of a row from its first cells.
    pub fn digester(&self) -> &Digester {
        &self.coverage.digester
    }

    /// Puts the digester's expressions before the columns of a `SELECT`. Their aliases keep them out of `ORDER BY`.
    pub fn with_digests(&self, select: &str) -> String {
        let items = self.digester().expressions().iter().enumerate();
        let items = Vec::from_iter(items.map(|(at, item)| format!("{item} AS _odeon_{at}, ")));
        select.replacen("SELECT ", &format!("SELECT {}", items.concat()), 1)
    }

    /// Adds a row that the server sent in `bytes` bytes.
    pub fn push(&mut self, values: Vec<Value>, digest: Digest, bytes: usize) {
        if let Some(reason) = defect(&self.table, &values) {
            self.skipped = Some(reason);
            return;
        }
        self.bytes += bytes + size_of::<Row>() + size_of_val(&values[..]);
        self.rows.push(Some(Row { values, digest, is_overtaken: false }));
    }

    /// Whether the chunk has reached 4 MiB. The query's other rows are then left to the next chunk.
    pub fn is_full(&self) -> bool {
        self.bytes >= MAX_CHUNK_BYTES
    }

    /// The number of such rows that nearly fill a chunk.
    pub(super) fn capacity(&self) -> usize {
        self.rows.len() * (MAX_CHUNK_BYTES / 8 * 7) / self.bytes.max(1)
    }

    /// Removes the row with the key of `image`. With `must_match`, a row with other values stays, and is overtaken.
    pub(super) fn take(&mut self, table: &Table, image: &[Value], must_match: bool) -> Option<Row> {
        let by_key = self.by_key.get_or_insert_with(|| {
            let rows = self.rows.iter().enumerate();
            rows.filter_map(|(at, row)| Some((identity(&self.table, &row.as_ref()?.values), at)))
                .collect()
        });
        self.rows[*by_key.get(&identity(table, image))?].take_if(|row| {
            row.is_overtaken = must_match && !is_same(table, &row.values, image);
            !row.is_overtaken
        })
    }
}

pub(super) fn key(table: &Table, row: &[Value]) -> Vec<Value> {
    table.key_columns().iter().map(|at| row[*at].clone()).collect()
}

/// A form of the key in which a NaN equals itself.
pub(super) fn identity(table: &Table, row: &[Value]) -> Vec<String> {
    table.key_columns().iter().map(|at| row[*at].to_string()).collect()
}

/// Why a row cannot be copied.
pub(super) fn defect(table: &Table, row: &[Value]) -> Option<String> {
    if table.key_columns().iter().any(|at| row[*at].is_null()) {
        return Some(
            "the key of a row is null or cannot be converted; give the row another key".to_owned(),
        );
    }
    (size(row) > MAX_ROW_BYTES).then(|| super::LARGE_ROW.to_owned())
}

/// Whether a query's row is an image from the log. The two print JSON with different spaces.
fn is_same(table: &Table, row: &[Value], image: &[Value]) -> bool {
    let json = |value: &Value| serde_json::from_str::<Json>(value.as_str()?).ok();
    row.len() == image.len()
        && row.iter().zip(image).zip(table.value.fields()).all(|((a, b), field)| {
            a == b
                || field.schema.name.as_deref() == Some("io.debezium.data.Json")
                    && json(a).is_some_and(|a| Some(a) == json(b))
        })
}
