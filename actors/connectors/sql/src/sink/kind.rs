//! What a field's values mean, and the type of the column that is created for them.

use odeon_connect::data::{Logical, Type};
use odeon_connect::{Schema, Value};

use crate::dialect::Dialect;

pub(super) const LONG_TEXT: &str = "LONGTEXT CHARSET utf8mb4";
/// MySQL's type for durations. A column's comment keeps this spelling, which tells it from one of plain numbers.
pub(super) const MICROSECONDS: &str = "BIGINT /* microseconds */";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// What the value's own type says.
    Plain,
    /// Days since 1970.
    Date,
    /// A time of day, with the number of its units in a second.
    Time(i64),
    /// A date and time without a zone, in the same units since 1970.
    LocalTimestamp(i64),
    /// Kafka's `Timestamp`: an instant in milliseconds.
    Timestamp,
    ZonedTimestamp,
    ZonedTime,
    /// ISO 8601 text.
    IsoDate,
    IsoTime,
    IsoTimestamp,
    IsoDuration,
    MicroDuration,
    Json,
    Uuid,
    VariableDecimal,
    /// Little-endian bytes.
    Bits,
    Point,
    Geometry,
}

impl Kind {
    pub(super) fn of(schema: Option<&Schema>, value: &Value) -> Self {
        let name = schema.and_then(|schema| schema.name.as_deref());
        let Some(name) = name.and_then(|name| name.strip_prefix("io.debezium.")) else {
            return match (schema.and_then(Schema::logical), value) {
                (Some(Logical::Date), _) | (_, Value::Date(_)) => Self::Date,
                (Some(Logical::Time), _) | (_, Value::Time(_)) => Self::Time(1_000),
                (Some(Logical::Timestamp), _) | (_, Value::Timestamp(_)) => Self::Timestamp,
                _ => Self::Plain,
            };
        };
        match name {
            "time.Date" => Self::Date,
            "time.Time" => Self::Time(1_000),
            "time.MicroTime" => Self::Time(1_000_000),
            "time.NanoTime" => Self::Time(1_000_000_000),
            "time.Timestamp" => Self::LocalTimestamp(1_000),
            "time.MicroTimestamp" => Self::LocalTimestamp(1_000_000),
            "time.NanoTimestamp" => Self::LocalTimestamp(1_000_000_000),
            "time.ZonedTimestamp" => Self::ZonedTimestamp,
            "time.ZonedTime" => Self::ZonedTime,
            "time.IsoDate" => Self::IsoDate,
            "time.IsoTime" => Self::IsoTime,
            "time.IsoTimestamp" => Self::IsoTimestamp,
            "time.Interval" => Self::IsoDuration,
            "time.MicroDuration" => Self::MicroDuration,
            "data.Json" => Self::Json,
            "data.Uuid" => Self::Uuid,
            "data.VariableScaleDecimal" => Self::VariableDecimal,
            "data.Bits" => Self::Bits,
            "data.geometry.Point" => Self::Point,
            "data.geometry.Geometry" | "data.geometry.Geography" => Self::Geometry,
            _ => Self::Plain,
        }
    }
}

pub(super) fn parameter(schema: Option<&Schema>, name: &str) -> Option<u32> {
    let mut parameters = schema?.parameters.iter();
    parameters.find(|(known, _)| known == name)?.1.parse().ok()
}

/// Whether a timestamp is one of Avro's instants. Those have the names of Debezium's timestamps without a zone.
pub(super) fn is_instant(schema: Option<&Schema>) -> bool {
    let mut parameters = schema.into_iter().flat_map(|schema| &schema.parameters);
    parameters.any(|(key, value)| key == "logicalType" && value.starts_with("timestamp-"))
}

/// The schema of an array's items, if the array has one.
pub(super) fn item_schema(schema: Option<&Schema>) -> Option<&Schema> {
    match &schema?.kind {
        Type::Array(items) => Some(items),
        _ => None,
    }
}

/// MySQL's type for a decimal whose schema states a precision.
pub(super) fn declared_decimal(schema: &Schema) -> Option<String> {
    let precision = parameter(Some(schema), "connect.decimal.precision")?;
    let scale = parameter(Some(schema), "scale")?;
    let is_valid = scale <= 30 && (scale.max(1)..=65).contains(&precision);
    (is_valid && schema.logical() == Some(Logical::Decimal))
        .then(|| format!("DECIMAL({precision}, {scale})"))
}

/// The type of a new column. Without a schema it follows from the value, which must not be null. `text_key` is
/// given for a column of the key, and is its type if it is a string.
pub(super) fn column_type(
    dialect: Dialect,
    schema: Option<&Schema>,
    value: &Value,
    text_key: Option<&str>,
) -> String {
    let is_decimal = schema.and_then(Schema::logical) == Some(Logical::Decimal);
    let type_name = schema.map_or(value.type_name(), |schema| schema.kind.name());
    let (postgres, mysql) = match Kind::of(schema, value) {
        Kind::Date | Kind::IsoDate => ("date", "DATE"),
        Kind::Time(1_000) => ("time", "TIME(3)"),
        Kind::Time(_) | Kind::IsoTime => ("time", "TIME(6)"),
        Kind::Timestamp | Kind::LocalTimestamp(1_000) => ("timestamp", "DATETIME(3)"),
        Kind::LocalTimestamp(_) | Kind::IsoTimestamp => ("timestamp", "DATETIME(6)"),
        // MySQL's TIMESTAMP ends in 2038.
        Kind::ZonedTimestamp => ("timestamptz", "DATETIME(6)"),
        Kind::ZonedTime => ("timetz", "TIME(6)"),
        Kind::IsoDuration => ("interval", "VARCHAR(64)"),
        Kind::MicroDuration => ("interval", MICROSECONDS),
        Kind::Json if parameter(schema, "odeon.json").is_some() => ("json", "JSON"),
        Kind::Json => ("jsonb", "JSON"),
        Kind::Uuid => ("uuid", "CHAR(36)"),
        Kind::VariableDecimal => ("numeric", "DECIMAL(65, 30)"),
        Kind::Point => ("point", "POINT"),
        Kind::Geometry => ("jsonb", "GEOMETRY"),
        Kind::Bits => match (dialect, parameter(schema, "length")) {
            (Dialect::MySql, Some(length @ 1..=64)) => return format!("BIT({length})"),
            _ => ("varbit", "LONGBLOB"),
        },
        Kind::Plain if is_decimal && dialect == Dialect::MySql => {
            let scale = schema.and_then(Schema::scale).unwrap_or(30).clamp(0, 30);
            return format!("DECIMAL(65, {scale})");
        }
        Kind::Plain if is_decimal || type_name == "decimal" => ("numeric", "DECIMAL(65, 30)"),
        Kind::Plain => match type_name {
            "boolean" => ("boolean", "BOOLEAN"),
            "int8" => ("smallint", "TINYINT"),
            "int16" => ("smallint", "SMALLINT"),
            "int32" => ("integer", "INT"),
            // In the comments of Odeon 0.1.2, `BIGINT` alone may mean microseconds.
            "int64" => ("bigint", "BIGINT SIGNED"),
            "float32" => ("real", "FLOAT"),
            "float64" => ("double precision", "DOUBLE"),
            "string" => ("text", text_key.unwrap_or(LONG_TEXT)),
            "bytes" if text_key.is_some() => ("bytea", "VARBINARY(1024)"),
            "bytes" => ("bytea", "LONGBLOB"),
            _ => match item_schema(schema).filter(|_| dialect == Dialect::Postgres) {
                Some(items) if parameter(Some(items), "odeon.jsonb").is_some() => ("jsonb[]", ""),
                Some(items) => match column_type(dialect, Some(items), &Value::Null, None) {
                    item if item == "jsonb" || item.ends_with(']') => ("jsonb", ""),
                    item => return format!("{item}[]"),
                },
                None => ("jsonb", "JSON"),
            },
        },
    };
    match dialect {
        Dialect::Postgres => postgres.into(),
        Dialect::MySql => mysql.into(),
    }
}
