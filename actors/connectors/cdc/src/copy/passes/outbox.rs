//! The messages of the batch that is being filled. Consecutive changes or entries of a table share a record.
//!
//! The sink has a transaction for each record, and a busy table alternates between changes and entries. One therefore
//! joins the last record of its kind also across a record of the other kind, unless that has its key.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use odeon_connect::{Record, Result, SourceBatch, Value};

use crate::copy::wire::{Body, Entry, Message, RowChange, Shape, Values};
use crate::{Events, Table, TableId};

/// A message ends with the row that reaches this size.
const MESSAGE_BYTES: usize = 512 << 10;
/// An estimate of what a change or an entry adds to its values.
const OVERHEAD_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    bodies: BTreeMap<TableId, Vec<Draft>>,
    /// The size of what was added since [`Self::account`].
    added_bytes: usize,
}

#[derive(Debug)]
struct Draft {
    body: Body,
    bytes: usize,
    /// The keys of the first `indexed` changes or entries.
    keys: HashSet<Key>,
    indexed: usize,
}

/// `None` stands for all rows.
type Key = Option<Vec<String>>;

fn change_key(key: &[usize], change: &RowChange) -> Key {
    match change {
        RowChange::Write { row, .. } => Some(key.iter().map(|at| row[*at].to_string()).collect()),
        RowChange::Delete { key } => Some(key.iter().map(Value::to_string).collect()),
        RowChange::Truncate => None,
    }
}

fn entry_key(key: &[usize], entry: &Entry) -> Key {
    Some(match &entry.values {
        Values::Row(row) => key.iter().map(|at| row[*at].to_string()).collect(),
        Values::Key(key) => key.iter().map(Value::to_string).collect(),
    })
}

impl Draft {
    /// Whether a later entry, or else a later change, has the same effect before this message.
    fn commutes(&mut self, is_entry: bool, key: &Key) -> bool {
        self.indexed = match &self.body {
            Body::Changes { shape, changes } if is_entry => {
                self.keys
                    .extend(changes[self.indexed..].iter().map(|one| change_key(&shape.key, one)));
                changes.len()
            }
            Body::Chunk { shape, entries, .. } if !is_entry => {
                self.keys
                    .extend(entries[self.indexed..].iter().map(|one| entry_key(&shape.key, one)));
                entries.len()
            }
            _ => return false,
        };
        key.is_some() && !self.keys.contains(key) && !self.keys.contains(&None)
    }

    fn accepts(&self, is_entry: bool, table: &Table) -> bool {
        match (&self.body, is_entry) {
            (Body::Changes { shape, .. }, false) | (Body::Chunk { shape, .. }, true) => {
                self.bytes < MESSAGE_BYTES && Arc::ptr_eq(&shape.schema, &table.value)
            }
            _ => false,
        }
    }
}

pub(super) fn size(values: &[Value]) -> usize {
    values.iter().map(Value::size_bytes).sum::<usize>() + OVERHEAD_BYTES
}

pub(super) fn shape(table: &Table) -> Shape {
    Shape { schema: Arc::clone(&table.value), key: table.key_columns().to_vec() }
}

impl Outbox {
    pub(super) fn is_empty(&self) -> bool {
        self.bodies.is_empty()
    }

    pub(super) fn push(&mut self, id: &TableId, body: Body) {
        self.start(id, body, 0);
        self.added_bytes += OVERHEAD_BYTES;
    }

    fn start(&mut self, id: &TableId, body: Body, bytes: usize) {
        let draft = Draft { body, bytes, keys: HashSet::new(), indexed: 0 };
        self.bodies.entry(id.clone()).or_default().push(draft);
    }

    /// Counts `bytes`, and returns the body that an entry or a change can join.
    fn open(
        &mut self,
        id: &TableId,
        table: &Table,
        is_entry: bool,
        bytes: usize,
        key: impl FnOnce() -> Key,
    ) -> Option<&mut Body> {
        self.added_bytes += bytes;
        let (last, earlier) = self.bodies.get_mut(id)?.split_last_mut()?;
        let draft = match last.accepts(is_entry, table) {
            true => last,
            false => earlier.last_mut().filter(|draft| {
                draft.accepts(is_entry, table) && last.commutes(is_entry, &key())
            })?,
        };
        draft.bytes += bytes;
        Some(&mut draft.body)
    }

    pub(super) fn change(&mut self, id: &TableId, table: &Table, change: RowChange) {
        let bytes = match &change {
            RowChange::Write { row: values, .. } | RowChange::Delete { key: values } => {
                size(values)
            }
            RowChange::Truncate => OVERHEAD_BYTES,
        };
        match self.open(id, table, false, bytes, || change_key(table.key_columns(), &change)) {
            Some(Body::Changes { changes, .. }) => changes.push(change),
            _ => {
                self.start(id, Body::Changes { shape: shape(table), changes: vec![change] }, bytes)
            }
        }
    }

    pub(super) fn entry(&mut self, id: &TableId, table: &Table, pass: u64, entry: Entry) {
        let (Values::Key(values) | Values::Row(values)) = &entry.values;
        let bytes = size(values) + table.value.fields().len();
        match self.open(id, table, true, bytes, || entry_key(table.key_columns(), &entry)) {
            // A `Begin` separates the chunks of two passes.
            Some(Body::Chunk { entries, .. }) => entries.push(entry),
            _ => self.start(
                id,
                Body::Chunk { pass, shape: shape(table), entries: vec![entry] },
                bytes,
            ),
        }
    }

    /// Makes the batch count the messages, so that it is handed over in time.
    pub(super) fn account(&mut self, events: &mut Events) {
        events.add_bytes(std::mem::take(&mut self.added_bytes));
        events.has_messages = !self.is_empty();
    }

    pub(super) fn write(
        self,
        origin: &str,
        topic: impl Fn(&TableId) -> String,
        mut new_key: impl FnMut() -> u64,
        batch: &mut SourceBatch,
    ) -> Result<()> {
        for (table, bodies) in self.bodies {
            let topic: Arc<str> = topic(&table).into();
            for Draft { body, .. } in bodies {
                let bytes =
                    Message { table: table.clone(), origin: origin.to_owned(), body }.encode()?;
                let key = Value::from(new_key().to_be_bytes().to_vec());
                batch.push(
                    Record::to(Arc::clone(&topic)).partition(0).key(key).value(Value::from(bytes)),
                );
            }
        }
        Ok(())
    }
}
