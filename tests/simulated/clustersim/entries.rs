//! Records as clients write and read them here: `key=value`, or `key=` for a tombstone.

use std::collections::BTreeMap;

use bytes::Bytes;
use odeon_records::{BatchBuilder, Limits, records, split_batches};

/// A log's records, by offset.
pub type Entries = BTreeMap<i64, String>;

/// A batch of an idempotent producer: its id, its epoch and the first sequence.
pub fn batch(
    (id, epoch, sequence): (i64, i16, i32),
    entries: &[String],
    value_bytes: usize,
    timestamp_ms: i64,
) -> Bytes {
    let mut builder = BatchBuilder::new().producer(id, epoch, sequence);
    for entry in entries {
        let (key, value) = entry.split_once('=').unwrap();
        let padded = value.to_owned() + &" ".repeat(value_bytes.saturating_sub(value.len()));
        let value = (!value.is_empty()).then_some(padded.as_bytes());
        builder.push(timestamp_ms, Some(key.as_bytes()), value, &[]).unwrap();
    }
    builder.build().unwrap().into()
}

/// Decodes a record set.
pub fn read(set: &Bytes) -> Entries {
    let text = |bytes: Option<Bytes>| {
        let bytes = bytes.unwrap_or_default();
        String::from_utf8_lossy(bytes.trim_ascii_end()).into_owned()
    };
    let batches = split_batches(set.clone()).map(|batch| batch.unwrap().1);
    let records = batches.flat_map(|batch| records(&batch, Limits::default()));
    records
        .map(|record| {
            let record = record.unwrap();
            let (key, value) = (text(record.key), text(record.value));
            (record.offset, format!("{key}={value}"))
        })
        .collect()
}

/// The newest value of each key.
fn table(entries: &Entries) -> BTreeMap<&str, &str> {
    let mut table = BTreeMap::new();
    for (key, value) in entries.values().filter_map(|entry| entry.split_once('=')) {
        match value.is_empty() {
            true => table.remove(key),
            false => table.insert(key, value),
        };
    }
    table
}

/// Describes a key whose newest value differs between the two logs.
pub fn difference(found: &Entries, expected: &Entries) -> Option<String> {
    let (found, expected) = (table(found), table(expected));
    let mut keys = found.keys().chain(expected.keys());
    let key = keys.find(|key| found.get(*key) != expected.get(*key))?;
    let (found, expected) = (found.get(key), expected.get(key));
    Some(format!("{key} is {found:?}, not {expected:?}"))
}
