//! The state of a snapshot: each row's `source.snapshot`, and where to resume after a restart.

use odeon_connect::Result;
use serde_json::Value as Json;

use crate::stored;

/// The value of `source.snapshot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotMark {
    /// A row in the middle of its table.
    True,
    /// The snapshot's first row.
    First,
    /// A table's first row.
    FirstInTable,
    /// A table's last row.
    LastInTable,
    /// The snapshot's last row.
    Last,
    /// A change from the log.
    False,
    /// A row of an incremental snapshot.
    Incremental,
}

impl SnapshotMark {
    /// In the order of the schema's `allowed` parameter.
    pub(crate) const ALL: [Self; 7] = [
        Self::True,
        Self::First,
        Self::FirstInTable,
        Self::LastInTable,
        Self::Last,
        Self::False,
        Self::Incremental,
    ];

    /// The text in events.
    pub fn name(self) -> &'static str {
        match self {
            Self::True => "true",
            Self::First => "first",
            Self::FirstInTable => "first_in_data_collection",
            Self::LastInTable => "last_in_data_collection",
            Self::Last => "last",
            Self::False => "false",
            Self::Incremental => "incremental",
        }
    }
}

/// Holds back one row, because a row's mark depends on what follows it.
///
/// A stored position must describe the last row that came out, not the one that is held.
#[derive(Debug)]
pub struct SnapshotMarker<Row> {
    /// The row, with the mark that it gets unless it is the last of its table.
    held: Option<(Row, SnapshotMark)>,
    is_resumed: bool,
}

impl<Row> SnapshotMarker<Row> {
    /// Starts a snapshot. No row of a resumed one is marked as the first.
    pub fn new(is_resumed: bool) -> Self {
        Self { held: None, is_resumed }
    }

    /// Takes the next row, and returns the one before it. `starts_table` is false for the rest of a resumed table.
    pub fn push(&mut self, row: Row, starts_table: bool) -> Option<(Row, SnapshotMark)> {
        let mark = match (self.held.is_none() && !self.is_resumed, starts_table) {
            (true, _) => SnapshotMark::First,
            (false, true) => SnapshotMark::FirstInTable,
            (false, false) => SnapshotMark::True,
        };
        let (previous, mark) = self.held.replace((row, mark))?;
        Some(match starts_table && mark != SnapshotMark::First {
            true => (previous, SnapshotMark::LastInTable),
            false => (previous, mark),
        })
    }

    /// Returns the last row, after all tables have been read.
    pub fn finish(&mut self) -> Option<(Row, SnapshotMark)> {
        self.held.take().map(|(row, _)| (row, SnapshotMark::Last))
    }
}

/// How far an unfinished snapshot has come. Tables are read in the order of their names, and rows in key order.
///
/// It is stored in the offset beside the log position where streaming starts. Kafka Connect allows only scalars in
/// an offset, so the key is JSON text. The default is a snapshot that has written no row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotPosition {
    /// `NAMESPACE.TABLE` of the last row written. The tables whose names sort before it are complete.
    pub table: String,
    /// That row's primary key, in a form that the source chooses. If it is empty, the table is read again.
    pub key: Vec<String>,
    /// Whether that row was the last of its table.
    pub is_table_complete: bool,
    /// The rows written so far, of all tables.
    pub rows: u64,
}

impl SnapshotPosition {
    /// Reads an offset. `None` means that no snapshot is in progress. An unfinished snapshot of Debezium's gives the
    /// default, because Debezium does not store how far it came.
    ///
    /// # Errors
    /// A field cannot be read.
    pub fn parse(offset: &Json) -> Result<Option<Self>> {
        // Debezium has written booleans, their text, and the kind of the snapshot.
        let is_true = |key: &str| match offset[key].to_string().to_lowercase().trim_matches('"') {
            "true" | "initial" => Ok(true),
            "null" | "false" | "incremental" | "blocking" => Ok(false),
            _ => Err(stored::unreadable(key, "expected true or false")),
        };
        if !is_true("snapshot")?
            || is_true("snapshot_completed")?
            || is_true("last_snapshot_record")?
        {
            return Ok(None);
        }
        Ok(Some(Self {
            table: stored::field(offset, "snapshot_table")?.unwrap_or_default(),
            key: stored::json_text(offset, "snapshot_key")?.unwrap_or_default(),
            is_table_complete: is_true("snapshot_table_complete")?,
            rows: stored::field(offset, "snapshot_rows")?.unwrap_or(0),
        }))
    }

    /// Adds the position to an offset, which must be a JSON object.
    pub fn write(&self, offset: &mut Json) {
        offset["snapshot"] = "INITIAL".into();
        offset["snapshot_completed"] = false.into();
        offset["snapshot_table"] = self.table.as_str().into();
        offset["snapshot_key"] = Json::from(self.key.clone()).to_string().into();
        offset["snapshot_table_complete"] = self.is_table_complete.into();
        offset["snapshot_rows"] = self.rows.into();
    }

    /// What remains of a table: `None` if nothing, else the key to read after, which is empty for the whole table.
    pub fn remaining(&self, table: &str) -> Option<&[String]> {
        match table.cmp(&self.table) {
            std::cmp::Ordering::Less => None,
            std::cmp::Ordering::Equal => (!self.is_table_complete).then_some(&self.key),
            std::cmp::Ordering::Greater => Some(&[]),
        }
    }

    /// The progress text for the task's status. `estimate` is the number of rows in all tables, if it is known.
    pub fn progress(&self, table_number: usize, tables: usize, estimate: Option<u64>) -> String {
        let Self { table, rows, .. } = self;
        let of = estimate.filter(|estimate| estimate >= rows);
        let of = of.map_or_else(String::new, |estimate| format!(" of about {estimate}"));
        format!("snapshot of {table} (table {table_number} of {tables}): {rows}{of} rows in all")
    }
}
