//! The stored form of a list of values. Each has a tag, so that it arrives exactly as it was sent.

use std::sync::Arc;

use odeon_connect::data::{DataError, Decimal, Struct};
use odeon_connect::{Schema, Value};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
enum Cell<'a> {
    #[serde(rename = "n")]
    Null,
    #[serde(rename = "?")]
    Bool(bool),
    #[serde(rename = "1")]
    Int8(i8),
    #[serde(rename = "2")]
    Int16(i16),
    #[serde(rename = "4")]
    Int32(i32),
    #[serde(rename = "8")]
    Int64(i64),
    #[serde(rename = "f")]
    Float32(f32),
    #[serde(rename = "F")]
    Float64(f64),
    #[serde(rename = "s")]
    String(&'a str),
    #[serde(rename = "b")]
    Bytes(#[serde(with = "serde_bytes")] &'a [u8]),
    #[serde(rename = "a")]
    Array(Vec<Cell<'a>>),
    #[serde(rename = "m")]
    Map(Vec<(Cell<'a>, Cell<'a>)>),
    #[serde(rename = "S")]
    Struct(#[serde(with = "super::schema")] Arc<Schema>, Vec<Cell<'a>>),
    #[serde(rename = "D")]
    Decimal(#[serde(with = "serde_bytes")] &'a [u8], i32),
    #[serde(rename = "d")]
    Date(i32),
    #[serde(rename = "t")]
    Time(i32),
    #[serde(rename = "T")]
    Timestamp(i64),
}

fn cell(value: &Value) -> Cell<'_> {
    match value {
        Value::Null => Cell::Null,
        Value::Bool(value) => Cell::Bool(*value),
        Value::Int8(number) => Cell::Int8(*number),
        Value::Int16(number) => Cell::Int16(*number),
        Value::Int32(number) => Cell::Int32(*number),
        Value::Int64(number) => Cell::Int64(*number),
        Value::Float32(number) => Cell::Float32(*number),
        Value::Float64(number) => Cell::Float64(*number),
        Value::String(text) => Cell::String(text),
        Value::Bytes(bytes) => Cell::Bytes(bytes),
        Value::Array(items) => Cell::Array(items.iter().map(cell).collect()),
        Value::Map(pairs) => Cell::Map(pairs.iter().map(|(a, b)| (cell(a), cell(b))).collect()),
        Value::Struct(row) => {
            Cell::Struct(Arc::clone(row.schema()), row.values().iter().map(cell).collect())
        }
        Value::Decimal(number) => Cell::Decimal(number.unscaled_bytes(), number.scale()),
        Value::Date(days) => Cell::Date(*days),
        Value::Time(time) => Cell::Time(*time),
        Value::Timestamp(time) => Cell::Timestamp(*time),
    }
}

fn value(cell: Cell<'_>) -> Result<Value, DataError> {
    Ok(match cell {
        Cell::Null => Value::Null,
        Cell::Bool(value) => Value::Bool(value),
        Cell::Int8(number) => Value::Int8(number),
        Cell::Int16(number) => Value::Int16(number),
        Cell::Int32(number) => Value::Int32(number),
        Cell::Int64(number) => Value::Int64(number),
        Cell::Float32(number) => Value::Float32(number),
        Cell::Float64(number) => Value::Float64(number),
        Cell::String(text) => Value::String(text.into()),
        Cell::Bytes(bytes) => Value::Bytes(bytes.to_vec().into()),
        Cell::Array(items) => Value::Array(values(items)?),
        Cell::Map(pairs) => {
            let pairs = pairs.into_iter().map(|(a, b)| Ok((value(a)?, value(b)?)));
            Value::Map(pairs.collect::<Result<_, DataError>>()?)
        }
        Cell::Struct(schema, cells) => Value::Struct(Struct::new(schema, values(cells)?)?),
        Cell::Decimal(bytes, scale) => {
            Value::Decimal(Decimal::from_unscaled_bytes(bytes.to_vec(), scale)?)
        }
        Cell::Date(days) => Value::Date(days),
        Cell::Time(time) => Value::Time(time),
        Cell::Timestamp(time) => Value::Timestamp(time),
    })
}

fn values(cells: Vec<Cell<'_>>) -> Result<Vec<Value>, DataError> {
    cells.into_iter().map(value).collect()
}

pub(super) fn serialize<S: Serializer>(values: &[Value], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(values.iter().map(cell))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Value>, D::Error> {
    values(Vec::<Cell<'de>>::deserialize(from)?).map_err(D::Error::custom)
}
