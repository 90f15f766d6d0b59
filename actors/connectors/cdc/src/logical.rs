//! The schemas of Debezium's logical types, other than those that a handling mode selects. All are required.

use std::sync::{Arc, LazyLock};

use odeon_connect::Schema;

/// Names a schema `io.debezium.NAME`, at version 1.
pub fn named(schema: Schema, name: &str) -> Schema {
    schema.named(format!("io.debezium.{name}")).version(1)
}

/// A JSON document, as a string.
pub fn json() -> Schema {
    named(Schema::string(), "data.Json")
}

/// A UUID, as a string.
pub fn uuid() -> Schema {
    named(Schema::string(), "data.Uuid")
}

/// An XML document, as a string.
pub fn xml() -> Schema {
    named(Schema::string(), "data.Xml")
}

/// One of the `allowed` strings, which are separated by commas.
pub fn enumeration(allowed: &str) -> Schema {
    named(Schema::string(), "data.Enum").parameter("allowed", allowed)
}

/// Some of the `allowed` strings, separated by commas.
pub fn enum_set(allowed: &str) -> Schema {
    named(Schema::string(), "data.EnumSet").parameter("allowed", allowed)
}

/// A bit string, as little-endian bytes.
pub fn bits(length: u32) -> Schema {
    named(Schema::bytes(), "data.Bits").parameter("length", length.to_string())
}

/// An instant, as an ISO 8601 string in UTC: see [`iso_timestamp`](crate::temporal::iso_timestamp).
pub fn zoned_timestamp() -> Schema {
    named(Schema::string(), "time.ZonedTimestamp")
}

/// A time of day with a zone, as an ISO 8601 string: see [`iso_time`](crate::temporal::iso_time).
pub fn zoned_time() -> Schema {
    named(Schema::string(), "time.ZonedTime")
}

/// A year, as int32.
pub fn year() -> Schema {
    named(Schema::int32(), "time.Year")
}

/// A decimal whose scale differs between values: `{scale, value}`.
pub fn variable_scale_decimal() -> Schema {
    let fields = [("scale", Schema::int32()), ("value", Schema::bytes())];
    named(Schema::structure(fields), "data.VariableScaleDecimal").doc("Variable scaled decimal")
}

/// A point: `{x, y, wkb, srid}`.
pub fn point() -> Schema {
    let fields = [
        ("x", Schema::float64()),
        ("y", Schema::float64()),
        ("wkb", Schema::bytes().optional()),
        ("srid", Schema::int32().optional()),
    ];
    named(Schema::structure(fields), "data.geometry.Point").doc("Geometry (POINT)")
}

/// Any shape: `{wkb, srid, extensions}`.
pub fn geometry() -> Schema {
    let fields = [
        ("wkb", Schema::bytes()),
        ("srid", Schema::int32().optional()),
        ("extensions", Schema::map(Schema::string(), Schema::string()).optional()),
    ];
    named(Schema::structure(fields), "data.geometry.Geometry").version(2).doc("Geometry")
}

/// A shape on the globe: `{wkb, srid}`.
pub fn geography() -> Schema {
    let fields = [("wkb", Schema::bytes()), ("srid", Schema::int32().optional())];
    named(Schema::structure(fields), "data.geometry.Geography").doc("Geography")
}

/// The envelope's `transaction`.
pub(crate) fn transaction_block() -> Schema {
    let fields = [
        ("id", Schema::string()),
        ("total_order", Schema::int64()),
        ("data_collection_order", Schema::int64()),
    ];
    let block = Schema::structure(fields).optional();
    block.named("event.block").version(1)
}

/// The key and the value of a heartbeat.
pub(crate) fn heartbeat() -> &'static [Arc<Schema>; 2] {
    static SCHEMAS: LazyLock<[Arc<Schema>; 2]> = LazyLock::new(|| {
        let key = Schema::structure([("serverName", Schema::string())]);
        let value = Schema::structure([("ts_ms", Schema::int64())]);
        [
            named(key, "connector.common.ServerNameKey").into(),
            named(value, "connector.common.Heartbeat").into(),
        ]
    });
    &SCHEMAS
}
