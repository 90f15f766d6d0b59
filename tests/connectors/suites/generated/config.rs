//! The settings of a seed's connector.

use serde_json::{Value, json};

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
pub(super) fn config(script: &Script) -> Value {
    let (name, random) = (&script.namespace, &script.random);
    let swap_suffixes = random.pick(&["", "(_new|_old)?"]);
    let common = json!({
        namespace_list(script.dialect): name,
        "table.include.list": format!(r".*\.._t\d+_\d+{swap_suffixes},.*\.zz_marks"),
        "column.truncate.to.1.chars": r".*\.pad",
        "skipped.operations": "none",
        "decimal.handling.mode": "string",
        "errors.retry.delay.max.ms": 1000,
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
    });
    let own = match script.dialect {
        Dialect::Postgres => json!({
            "database.dbname": name,
            // This user needs no SCRAM, which is slow in a debug build.
            "database.user": "postgres",
            "include.unknown.datatypes": true,
            "publish.via.partition.root": script.publishes_via_root,
        }),
        Dialect::MySql => json!({
            "bigint.unsigned.handling.mode": "precise",
            "include.schema.changes": false,
            "snapshot.locking.mode": random.pick(&["minimal", "none"]),
        }),
    };
    merged(common, own)
}
