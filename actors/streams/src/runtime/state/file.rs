//! A task's redb file: a table `store/NAME` for each store, and a table `meta` with the checkpoint as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use odeon_kernel::OpenMode;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use serde::{Deserialize, Serialize};

use super::backend::Backend;
use super::expiry::Spans;
use super::runs::{Merge, Runs};
use super::{Committed, Log};
use crate::StoreId;
use crate::runtime::directory::StateDirectory;

const FORMAT: u32 = 1;
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const CHECKPOINT: &str = "checkpoint";

type Raw = &'static [u8];

/// A store's rows as of the last checkpoint.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// With the last key. `None` if there are no rows.
    rows: Option<(ReadOnlyTable<Raw, Raw>, Vec<u8>)>,
}

impl Table {
    /// Empty if there are no rows.
    pub(super) fn last_key(&self) -> &[u8] {
        self.rows.as_ref().map_or(&[], |(_, last)| last.as_slice())
    }

    /// Returns the rows unless all of them are before `key`. Windows and joins mostly read recent times, which are.
    pub(super) fn reaching(&self, key: &[u8]) -> Option<&ReadOnlyTable<Raw, Raw>> {
        let (rows, last) = self.rows.as_ref()?;
        (key <= &last[..]).then_some(rows)
    }
}

/// The name and the rows of each store.
pub(super) type Snapshot = BTreeMap<StoreId, (String, Table)>;

/// What the rows in a file correspond to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    format: u32,
    pub(super) complete_at_ms: i64,
    pub(super) positions: Vec<Position>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) spans: BTreeMap<String, Spans>,
}

impl Checkpoint {
    pub(super) fn new(
        positions: Vec<Position>,
        complete_at_ms: i64,
        spans: BTreeMap<String, Spans>,
    ) -> Self {
        Self { format: FORMAT, complete_at_ms, positions, spans }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) store: String,
    topic_id: String,
    partition: i32,
    pub(super) next_offset: i64,
}

impl Position {
    pub(super) fn new(log: &Log, next_offset: i64) -> Self {
        Self {
            store: log.store_name.clone(),
            topic_id: log.topic_id.clone(),
            partition: log.partition.partition,
            next_offset,
        }
    }

    pub(super) fn is_of(&self, log: &Log) -> bool {
        *self == Self::new(log, self.next_offset)
    }
}

/// Why a file cannot be read or written.
#[derive(Debug)]
pub(super) enum FileError {
    /// The disk failed or is full. The file may be usable later.
    Io(String),
    /// The contents are not what this version writes.
    Corrupt(String),
}

impl FileError {
    pub(super) fn is_corruption(&self) -> bool {
        matches!(self, Self::Corrupt(_))
    }
}

impl std::fmt::Display for FileError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Io(reason) | Self::Corrupt(reason)) = self;
        f.write_str(reason)
    }
}

impl<E: Into<redb::Error>> From<E> for FileError {
    fn from(error: E) -> Self {
        match error.into() {
            redb::Error::Io(error)
                if !matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
            {
                Self::Io(error.to_string())
            }
            error @ (redb::Error::PreviousIo | redb::Error::ValueTooLarge(_)) => {
                Self::Io(error.to_string())
            }
            error => Self::Corrupt(error.to_string()),
        }
    }
}

/// Runs calls into redb, which may panic on a corrupt page. The engine would blame such a panic on a record.
pub(super) fn guarded<T>(work: impl FnOnce() -> Result<T, FileError>) -> Result<T, FileError> {
    let panicked = |_| Err(FileError::Corrupt("the file has a corrupt page".to_owned()));
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(panicked)
}

#[derive(Debug)]
pub(super) struct StateFile {
    database: Database,
}

impl StateFile {
    pub(super) fn open(
        directory: &StateDirectory,
        path: &Path,
        cache_bytes: usize,
    ) -> Result<Self, FileError> {
        let disk = directory.disk();
        let is_new = !disk.exists(path);
        let file = disk.open(path, OpenMode::Create)?;
        if is_new {
            disk.sync_dir(&directory.path())?;
        }
        guarded(|| {
            let database = Database::builder()
                .set_cache_size(cache_bytes)
                // Also to read only the checkpoint: without it, a corrupt page can make redb abort the process.
                .set_check_integrity_on_open(!is_new)
                .create_with_backend(Backend::new(file))?;
            Ok(Self { database })
        })
    }

    /// Returns `None` for a new file.
    pub(super) fn checkpoint(&self) -> Result<Option<Checkpoint>, FileError> {
        guarded(|| {
            let table = match self.database.begin_read()?.open_table(META) {
                Err(TableError::TableDoesNotExist(_)) => return Ok(None),
                table => table?,
            };
            let checkpoint =
                table.get(CHECKPOINT)?.and_then(|json| serde_json::from_slice(json.value()).ok());
            match checkpoint {
                Some(checkpoint @ Checkpoint { format: FORMAT, .. }) => Ok(Some(checkpoint)),
                _ => Err(FileError::Corrupt("the checkpoint has an unknown format".to_owned())),
            }
        })
    }

    pub(super) fn snapshot(&self, logs: &[Log]) -> Result<Snapshot, FileError> {
        guarded(|| {
            let transaction = self.database.begin_read()?;
            let mut snapshot = Snapshot::new();
            for (store, name) in stores(logs) {
                let table = match transaction
                    .open_table(TableDefinition::<Raw, Raw>::new(&table_name(name)))
                {
                    Err(TableError::TableDoesNotExist(_)) => Table::default(),
                    rows => {
                        let rows = rows?;
                        let last = rows.last()?.map(|(key, _)| key.value().to_vec());
                        Table { rows: last.map(|last| (rows, last)) }
                    }
                };
                snapshot.insert(store, (name.to_owned(), table));
            }
            Ok(snapshot)
        })
    }

    /// Writes the sorted runs, the changes in memory and the checkpoint in one durable transaction.
    pub(super) fn write(
        &self,
        logs: &[Log],
        runs: &Runs,
        view: &Committed,
        checkpoint: &Checkpoint,
    ) -> Result<(), FileError> {
        guarded(|| {
            let mut transaction = self.database.begin_write()?;
            // Saves the allocator's state, so that the file needs no repair after a crash.
            transaction.set_quick_repair(true);
            for (store, name) in stores(logs) {
                let mut table =
                    transaction.open_table(TableDefinition::<Raw, Raw>::new(&table_name(name)))?;
                write_rows(&mut table, runs.merge(store, view.changes().get(&store))?)?;
                if let Some(time) = view.expired_before(store) {
                    table.retain_in(..&time.to_be_bytes()[..], |_, _| false)?;
                }
            }
            let json = serde_json::to_vec(checkpoint).map_err(io::Error::other)?;
            transaction.open_table(META)?.insert(CHECKPOINT, &json[..])?;
            Ok(transaction.commit()?)
        })
    }
}

fn stores(logs: &[Log]) -> BTreeSet<(StoreId, &str)> {
    logs.iter().map(|log| (log.store, &*log.store_name)).collect()
}

fn table_name(store: &str) -> String {
    format!("store/{store}")
}

fn write_rows(table: &mut redb::Table<'_, Raw, Raw>, mut rows: Merge<'_>) -> Result<(), FileError> {
    let last = table.last()?.map(|(key, _)| key.value().to_vec());
    while let Some((key, value)) =
        rows.current().filter(|(key, _)| last.as_deref().is_some_and(|last| *key <= last))
    {
        match value {
            Some(value) => table.insert(key, value)?,
            None => table.remove(key)?,
        };
        rows.advance()?;
    }
    // The rest sorts after all existing rows. A cursor appends it faster, and fills the pages.
    let mut cursor = table.upper_bound_mut(Bound::<&[u8]>::Unbounded)?;
    while let Some((key, value)) = rows.current() {
        if let Some(value) = value {
            cursor.insert_before(key, value)?;
        }
        rows.advance()?;
    }
    Ok(cursor.close()?)
}
