//! Replays a partition into a model of a table whose column `u` is unique.

use std::collections::BTreeMap;

use odeon_connect::{Record, SinkRecord, Value, json};
use odeon_connect_cdc::unavailable::Placeholder;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::settings;
use crate::sink::config::{ConfluentConfig, Settings};
use crate::sink::conflicts::{Conflicts, complete};
use crate::sink::row::{Operation, Row};

/// The columns of each key.
type Table = BTreeMap<i64, BTreeMap<String, i64>>;

/// Writes a record and returns true, or holds it.
fn write(
    table: &mut Table,
    held: &mut Conflicts,
    record: &SinkRecord,
    settings: &Settings,
) -> bool {
    let replaced = held.replaced_by(record, settings).unwrap_or_default();
    let mut row = Row::read(record, settings).unwrap().unwrap();
    for earlier in replaced.iter().rev() {
        complete(&mut row, earlier, settings);
    }
    let fields = row.fields.iter().filter(|field| !field.is_unavailable);
    let new = BTreeMap::from_iter(
        fields.map(|field| (field.name.to_string(), field.value.as_i64().unwrap())),
    );
    if row.operation == Operation::Delete {
        table.remove(&new["id"]);
    } else if table.values().any(|old| old["id"] != new["id"] && old["u"] == new["u"]) {
        assert!(held.hold(record, "duplicate", settings));
        return false;
    } else {
        table.entry(new["id"]).or_default().extend(new);
    }
    held.written(record, settings);
    true
}

fn record((kind, key, unique): (u8, i32, i64), offset: usize) -> SinkRecord {
    let value = match kind {
        0 => json!(null),
        1 => json!({"u": unique}),
        2 => json!({"u": unique, "w": Placeholder::DEFAULT}),
        _ => json!({"u": unique, "w": offset}),
    };
    let key = if offset < 10 { Value::Int32(key) } else { Value::Int64(key.into()) };
    let mut record = Record::to("t").key(key).value(value);
    record.offset = offset.try_into().ok();
    SinkRecord::new(record)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn replays_restore_every_row_unless_held_rows_block_each_other(
        script in prop::collection::vec((0..5u8, 0..4i32, 0..5i64), 0..60),
        runs in prop::collection::vec((0..30usize, 0..30usize), 1..4),
    ) {
        let keys = json!({
            "insert.mode": "upsert", "pk.mode": "record_key", "pk.fields": "id", "delete.enabled": "true",
        });
        let settings = settings::<ConfluentConfig>("postgresql", keys).unwrap();
        let (mut source, mut log) = (Table::new(), Vec::new());
        for step in script {
            let record = record(step, log.len());
            if write(&mut source, &mut Conflicts::default(), &record, &settings) {
                log.push(record);
            }
        }
        // Each run commits after some records, and crashes after some more. The last one reaches the end.
        let (mut target, mut held, mut committed) = (Table::new(), Conflicts::default(), 0);
        for (before, after) in runs.into_iter().chain([(0, log.len())]) {
            held.release();
            for (index, record) in log[committed..].iter().take(before + after).enumerate() {
                if index == before {
                    let safe = held.first().map_or(record.original().offset, |(offset, _)| offset);
                    committed = safe.try_into().unwrap();
                }
                write(&mut target, &mut held, record, &settings);
            }
        }
        while held.latest().iter().any(|record| write(&mut target, &mut held, record, &settings)) {}
        prop_assert_ne!(held.len(), 1);
        for key in held.latest().iter().filter_map(|record| record.key.value.as_i64()) {
            source.remove(&key);
            target.remove(&key);
        }
        prop_assert_eq!(target, source);
    }
}
