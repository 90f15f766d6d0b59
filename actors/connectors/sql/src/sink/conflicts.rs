//! The upserts of one partition that a second unique index has rejected. It does no I/O.
//!
//! A repeated record can conflict with a row that a later record wrote before a restart. The partition then has a later
//! record of its key too. The upsert is therefore held, and stays uncommitted, until such a record is written.

use std::collections::BTreeMap;

use odeon_connect::{SinkRecord, Value};

use super::config::Settings;
use super::row::{Operation, Row};

/// The most memory that the held records of a task take.
pub(super) const MAX_HELD_BYTES: usize = 32 << 20;
const RECORD_OVERHEAD_BYTES: usize = 1024;

struct Held {
    /// The offset and the error of the key's first conflict.
    first: (i64, String),
    /// The key's last record, after those that have fields which it lacks.
    records: Vec<SinkRecord>,
}

#[derive(Default)]
pub(super) struct Conflicts {
    /// By table and key.
    held: BTreeMap<(String, String), Held>,
    /// The end of the log at the first conflict. The records after it are not repeated ones.
    pub(super) end: i64,
    /// The offset of a conflict that no later record has resolved. It is not held again.
    pub(super) lasting: Option<i64>,
}

fn key(row: &Row<'_>) -> (String, String) {
    // An integer key stays the same when its type is widened.
    let values = Vec::from_iter(row.fields[..row.key_length].iter().map(|field| {
        field.value.as_i64().map_or_else(|| Value::clone(&field.value), Value::Int64)
    }));
    (row.table.clone(), format!("{values:?}"))
}

/// Gives a row the values that it lacks and that an unwritten, earlier record has. Returns whether there were any.
pub(super) fn complete<'a>(
    row: &mut Row<'a>,
    earlier: &'a SinkRecord,
    settings: &'a Settings,
) -> bool {
    let Ok(Some(earlier)) = Row::read(earlier, settings) else {
        return false;
    };
    let (writes, mut is_changed) = (row.operation != Operation::Delete, false);
    for field in earlier.fields.into_iter().filter(|field| writes && !field.is_unavailable) {
        match row.fields.iter().position(|own| own.name == field.name) {
            Some(index) if row.fields[index].is_unavailable => row.fields[index] = field,
            Some(_) => continue,
            None => row.fields.push(field),
        }
        is_changed = true;
    }
    is_changed
}

impl Conflicts {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The number of held keys.
    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    pub(super) fn size_bytes(&self) -> usize {
        let size = |record: &SinkRecord| {
            let original = record.original().value.as_ref().map_or(0, |bytes| bytes.len());
            record.size_bytes() + original + RECORD_OVERHEAD_BYTES
        };
        self.held.values().flat_map(|held| &held.records).map(size).sum()
    }

    /// The offset from which nothing may be committed, and its error.
    pub(super) fn first(&self) -> Option<(i64, String)> {
        self.held.values().map(|held| &held.first).min().cloned()
    }

    /// Forgets the records, and returns the offset from which they must be delivered again.
    pub(super) fn release(&mut self) -> Option<i64> {
        std::mem::take(&mut self.held).into_values().map(|held| held.first.0).min()
    }

    /// The last record of each key, in the partition's order.
    pub(super) fn latest(&self) -> Vec<SinkRecord> {
        let mut records =
            Vec::from_iter(self.held.values().filter_map(|held| held.records.last().cloned()));
        records.sort_by_key(|record| record.original().offset);
        records
    }

    /// The held records that a record replaces, or `None` if writing it changes nothing here.
    pub(super) fn replaced_by(
        &self,
        record: &SinkRecord,
        settings: &Settings,
    ) -> Option<Vec<SinkRecord>> {
        let row = Row::read(record, settings).ok()??;
        match row.operation {
            Operation::Truncate => Some(Vec::new()),
            _ => self.held.get(&key(&row)).map(|held| held.records.clone()),
        }
    }

    /// Returns false for a record that is not an upsert.
    pub(super) fn hold(&mut self, record: &SinkRecord, reason: &str, settings: &Settings) -> bool {
        let row = Row::read(record, settings).ok().flatten();
        let Some(row) =
            row.filter(|row| !matches!(row.operation, Operation::Delete | Operation::Truncate))
        else {
            return false;
        };
        let first = (record.original().offset, reason.to_owned());
        let held = self.held.entry(key(&row)).or_insert(Held { first, records: Vec::new() });
        held.records.retain(|earlier| {
            let row = Row::read(record, settings).ok().flatten();
            row.is_some_and(|mut row| complete(&mut row, earlier, settings))
        });
        held.records.push(record.clone());
        true
    }

    pub(super) fn written(&mut self, record: &SinkRecord, settings: &Settings) {
        if !self.is_empty()
            && let Ok(Some(row)) = Row::read(record, settings)
        {
            match row.operation {
                Operation::Truncate => self.held.retain(|(table, _), _| *table != row.table),
                _ => drop(self.held.remove(&key(&row))),
            }
        }
    }
}
