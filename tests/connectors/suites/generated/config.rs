//! The settings of a seed's connector.

use serde_json::{Value, json};

use super::copy::converters;
use super::script::Script;
use super::types::Dialect;
use crate::harness::merged;

pub(super) fn namespace_list(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Postgres => "schema.include.list",
        Dialect::MySql => "database.include.list",
    }
}

/// Settings under which events have every value unchanged.
pub(super) fn config(script: &Script, seed: u64) -> Value {
    let (name, random) = (&script.namespace, &script.random);
    let swap_suffixes = random.pick(&["", "(_new|_old)?"]);
    let common = json!({
        namespace_list(script.dialect): name,
        "table.include.list": format!(r".*\.._t\d+_\d+{swap_suffixes},.*\.zz_marks"),
        "column.truncate.to.1.chars": r".*\.pad",
        "skipped.operations": "none",
        "errors.retry.delay.max.ms": 1000,
    });
    let one_topic = || {
        json!({
            "decimal.handling.mode": "string",
            "key.converter": "JsonConverter",
            "key.converter.schemas.enable": false,
            "key.converter.decimal.format": "NUMERIC",
            "value.converter": "JsonConverter",
            "value.converter.schemas.enable": random.one_in(4),
            "value.converter.decimal.format": "NUMERIC",
            "value.converter.replace.null.with.default": false,
            "transforms": "route",
            "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
            "transforms.route.regex": ".+",
            "transforms.route.replacement": name,
        })
    };
    let output = if script.is_copied { converters(seed) } else { one_topic() };
    let own = match script.dialect {
        Dialect::Postgres => json!({
            "database.dbname": name,
            // This user needs no SCRAM, which is slow in a debug build.
            "database.user": "postgres",
            "include.unknown.datatypes": true,
            // The script expects an event for every write to a new table, and replaces keys during a lag.
            "publication.autocreate.mode": (!script.is_copied).then_some("all_tables"),
            "event.processing.failure.handling.mode": (!script.is_copied).then_some("warn"),
            "publish.via.partition.root": script.publishes_via_root,
        }),
        Dialect::MySql => json!({
            "bigint.unsigned.handling.mode": "precise",
            "include.schema.changes": false,
            "snapshot.locking.mode": random.pick(&["minimal", "none"]),
        }),
    };
    merged(merged(common, output), own)
}
