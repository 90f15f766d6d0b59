//! The schema of a query's rows, and their values from the database's text.

use std::sync::Arc;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use odeon_connect::data::{Decimal, Field, Struct, Type};
use odeon_connect::{Schema, Value};

use super::config::{Granularity, NumericMapping};
use crate::database::{ResultColumn, ResultType};
use crate::limit::{Number, fraction_digits};
use crate::time;

/// The scale that Confluent's source gives a `numeric` without one.
const FREE_SCALE: i32 = 127;

pub(super) struct Decoder {
    pub(super) schema: Arc<Schema>,
    kinds: Vec<ResultType>,
    /// The columns whose Connect type is less precise: times in milliseconds, and decimals as doubles.
    imprecise: Vec<usize>,
    granularity: Granularity,
    zone: TimeZone,
}

/// Applies `numeric.mapping`.
fn mapped(kind: ResultType, mapping: NumericMapping) -> ResultType {
    use NumericMapping::{BestFit, BestFitEagerDouble, None};
    let ResultType::Decimal(Some((precision, scale)), true) = kind else {
        return kind;
    };
    match (mapping, precision, scale) {
        (None, ..) => kind,
        (_, ..=2, 0) => ResultType::Integer(8),
        (_, ..=4, 0) => ResultType::Integer(16),
        (_, ..=9, 0) => ResultType::Integer(32),
        (_, ..=18, 0) => ResultType::Integer(64),
        (BestFit, ..=18, 1..) | (BestFitEagerDouble, _, 1..) => ResultType::Float64,
        _ => kind,
    }
}

impl Decoder {
    /// `columns` has each column with whether it is optional.
    pub(super) fn new(
        name: Option<&str>,
        columns: &[(&ResultColumn, bool)],
        (mapping, granularity): (NumericMapping, Granularity),
        zone: &TimeZone,
    ) -> Self {
        let kinds: Vec<_> =
            columns.iter().map(|(column, _)| mapped(column.kind, mapping)).collect();
        let field = |((column, is_optional), kind): (&(&ResultColumn, bool), &ResultType)| {
            let mut schema = match *kind {
                ResultType::Boolean => Schema::boolean(),
                ResultType::Integer(8) | ResultType::Bit => Schema::int8(),
                ResultType::Integer(16) => Schema::int16(),
                ResultType::Integer(32) => Schema::int32(),
                ResultType::Integer(_) => Schema::int64(),
                ResultType::Float32 => Schema::float32(),
                ResultType::Float64 => Schema::float64(),
                ResultType::Decimal(Some((precision, scale)), _) => Schema::decimal(scale)
                    .parameter("connect.decimal.precision", precision.to_string()),
                ResultType::Decimal(None, _) => Schema::decimal(FREE_SCALE),
                ResultType::Text => Schema::string(),
                ResultType::Bytes | ResultType::HexBytes => Schema::bytes(),
                ResultType::Date | ResultType::Year => Schema::date(),
                ResultType::Time => Schema::time(),
                ResultType::LocalTimestamp | ResultType::SessionTimestamp | ResultType::Instant => {
                    match granularity {
                        Granularity::ConnectLogical => Schema::timestamp(),
                        Granularity::MicrosLong | Granularity::NanosLong => Schema::int64(),
                    }
                }
            };
            schema.optional = *is_optional;
            Field::new(&*column.name, schema)
        };
        let mut schema = Schema::structure(columns.iter().zip(&kinds).map(field));
        schema.name = name.map(Into::into);
        let is_imprecise = |index: &usize| match kinds[*index] {
            ResultType::Float64 => columns[*index].0.kind != ResultType::Float64,
            ResultType::Time => true,
            ResultType::LocalTimestamp | ResultType::SessionTimestamp | ResultType::Instant => {
                matches!(granularity, Granularity::ConnectLogical)
            }
            _ => false,
        };
        Self {
            schema: schema.into(),
            imprecise: (0..kinds.len()).filter(is_imprecise).collect(),
            kinds,
            granularity,
            zone: zone.clone(),
        }
    }

    /// The names of the columns whose values lose digits in [`Self::decode`].
    pub(super) fn rounded<'a>(
        &self,
        cell: impl Fn(usize) -> Option<&'a [u8]>,
    ) -> impl Iterator<Item = &str> {
        self.imprecise.iter().filter_map(move |&index| {
            let text = std::str::from_utf8(cell(index)?).ok()?;
            let is_rounded = match self.kinds[index] {
                ResultType::Float64 => !Number::parse(text)?.fits::<f64>(),
                _ => fraction_digits(text) > 3,
            };
            is_rounded.then(|| &*self.schema.fields()[index].name)
        })
    }

    /// `cell` returns the text of a column, or `None` for a null.
    pub(super) fn decode<'a>(
        &self,
        cell: impl Fn(usize) -> Option<&'a [u8]>,
    ) -> Result<Struct, String> {
        let value = |(index, field): (usize, &Field)| {
            let value =
                cell(index).map_or(Some(Value::Null), |bytes| self.value(self.kinds[index], bytes));
            let name = &*field.name;
            value.ok_or_else(|| {
                format!("the column {name:?} has a value that its Connect type cannot hold")
            })
        };
        let values = self.schema.fields().iter().enumerate().map(value);
        let values: Vec<_> = values.collect::<Result<_, _>>()?;
        // A zero date is null even in a `NOT NULL` column. Its field is optional in this row only.
        let mut schema = Arc::clone(&self.schema);
        for (index, field) in self.schema.fields().iter().enumerate() {
            if values[index].is_null()
                && !field.schema.optional
                && let Type::Struct(fields) = &mut Arc::make_mut(&mut schema).kind
            {
                Arc::make_mut(&mut fields[index].schema).optional = true;
            }
        }
        Struct::new(schema, values).map_err(|error| error.to_string())
    }

    fn value(&self, kind: ResultType, bytes: &[u8]) -> Option<Value> {
        let text = || std::str::from_utf8(bytes).ok();
        let days = |time: DateTime| Value::Date(time::epoch_ms(time).div_euclid(86_400_000) as i32);
        Some(match kind {
            ResultType::Boolean => (bytes == b"t").into(),
            ResultType::Bit => Value::Int8((bytes != [0]).into()),
            ResultType::Integer(8) => Value::Int8(text()?.parse().ok()?),
            ResultType::Integer(16) => Value::Int16(text()?.parse().ok()?),
            ResultType::Integer(32) => Value::Int32(text()?.parse().ok()?),
            ResultType::Integer(_) => Value::Int64(text()?.parse().ok()?),
            ResultType::Float32 => Value::Float32(text()?.parse().ok()?),
            ResultType::Float64 => Value::Float64(text()?.parse().ok()?),
            ResultType::Decimal(size, _) => {
                let scale = size.map_or(FREE_SCALE, |(_, scale)| scale);
                text()?.parse::<Decimal>().ok()?.with_scale(scale)?.into()
            }
            ResultType::Text => text()?.into(),
            ResultType::Bytes => bytes.into(),
            ResultType::HexBytes => {
                let pairs = bytes.strip_prefix(b"\\x")?.chunks(2);
                let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
                pairs.map(byte).collect::<Option<Vec<u8>>>()?.into()
            }
            // MySQL's zero dates.
            ResultType::Date
            | ResultType::Year
            | ResultType::LocalTimestamp
            | ResultType::SessionTimestamp
            | ResultType::Instant
                if bytes == b"0000" || bytes.starts_with(b"0000-00-00") =>
            {
                Value::Null
            }
            ResultType::Date => days(time::parse(text()?)?),
            ResultType::Year => days(time::parse(&format!("{}-01-01", text()?))?),
            ResultType::Time => {
                let time = time::parse(&format!("1970-01-01 {}", text()?))?;
                Value::Time(time::epoch_ms(time) as i32)
            }
            ResultType::LocalTimestamp | ResultType::SessionTimestamp | ResultType::Instant => {
                let time = time::parse(text()?)?;
                let time = match kind {
                    ResultType::Instant => time,
                    _ => time::to_utc(time, &self.zone)?,
                };
                let nanos = time::epoch_nanos(time);
                match self.granularity {
                    Granularity::ConnectLogical => Value::Timestamp(time::epoch_ms(time)),
                    Granularity::MicrosLong => Value::Int64((nanos / 1_000) as i64),
                    Granularity::NanosLong => Value::Int64(nanos.try_into().ok()?),
                }
            }
        })
    }
}
