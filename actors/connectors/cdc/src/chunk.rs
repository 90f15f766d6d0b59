//! The rows of one query of an incremental snapshot, indexed by key while they wait for the stream.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_connect::Value;

use crate::{Change, Table};

/// A chunk ends with the row that reaches this size.
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// An estimate of what a row's event and its index entry add.
const ROW_OVERHEAD_BYTES: usize = 256;

/// Consecutive rows of a table, from one query.
#[derive(Debug)]
pub struct Chunk {
    /// The table as the query sees it.
    pub table: Arc<Table>,
    /// `None` for a row that a change has superseded.
    pub(crate) rows: Vec<Option<Vec<Value>>>,
    by_key: HashMap<Vec<String>, Vec<usize>>,
    bytes: usize,
}

impl Chunk {
    /// An empty chunk of a table, as the query sees it.
    pub fn new(table: Arc<Table>) -> Self {
        Self { table, rows: Vec::new(), by_key: HashMap::new(), bytes: 0 }
    }

    /// Adds a row that the server sent in `bytes` bytes.
    pub fn push(&mut self, row: Vec<Value>, bytes: usize) {
        self.bytes += bytes + ROW_OVERHEAD_BYTES + size_of_val(&row[..]);
        self.by_key.entry(self.table.identity(&row)).or_default().push(self.rows.len());
        self.rows.push(Some(row));
    }

    /// Whether the chunk has reached 4 MiB. The query's other rows are then left to the next chunk.
    pub fn is_full(&self) -> bool {
        self.bytes >= MAX_CHUNK_BYTES
    }

    /// Removes the rows that a change affects. Of equal rows without a key, a change affects one.
    pub(crate) fn remove(&mut self, table: &Table, change: &Change) -> Vec<Vec<Value>> {
        let changed = match change {
            Change::Read(row) | Change::Create(row) | Change::Delete(row) => [Some(row), None],
            Change::Update { before, after } => [before.as_ref(), Some(after)],
            Change::Truncate => return self.rows.iter_mut().filter_map(Option::take).collect(),
        };
        let take = |row: &Vec<Value>| {
            let index = self.by_key.get_mut(&table.identity(row))?.pop()?;
            self.rows[index].take()
        };
        changed.into_iter().flatten().filter_map(take).collect()
    }
}
