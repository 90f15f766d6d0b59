//! Debezium's schema for each column type, and the conversion of its values.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use bytes::Bytes;
use odeon_connect::data::{Decimal, Struct, Text};
use odeon_connect::{ConnectError, Result, Schema, Value};
use odeon_connect_cdc::temporal::{TimeFormat, iso_timestamp};
use odeon_connect_cdc::{BinaryMode, DecimalFormat, Loss, logical};

use crate::binlog::json;
use crate::cell::{Cell, Civil, MICROS, MICROS_PER_DAY};
use crate::charset::{Charset, Charsets};
use crate::config::{Options, UnsignedMode};
use crate::gtid::Uuid;
use crate::reader::{Reader, malformed};
use crate::table::{Column, Kind, Literal};

#[derive(Debug, Clone)]
enum Format {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Unsigned(UnsignedMode),
    Float32,
    Float64,
    Decimal(DecimalFormat),
    /// With the number of bytes.
    Bits(usize),
    Date(TimeFormat),
    Time(TimeFormat),
    DateTime(TimeFormat),
    /// With the digits of the fraction.
    Timestamp(u32),
    Text(Charset),
    /// With the length to pad to: the binlog leaves out trailing zeros.
    Binary(BinaryMode, usize),
    /// With the labels, of which some may be unknown.
    Enum(Vec<Option<Text>>),
    Set(Vec<Option<Text>>),
    Json,
    Point(Arc<Schema>),
    Geometry(Arc<Schema>),
    Vector,
    /// One of MariaDB's types that are bytes in the binlog and text in a query.
    Printed(Kind),
}

/// Converts the values of one column.
#[derive(Debug, Clone)]
pub(crate) struct Converter {
    format: Format,
    adjusts_years: bool,
    /// Whether a date that the calendar lacks becomes its text.
    keeps_invalid_dates: bool,
    /// The value of a zero date, and of a time that the format cannot hold.
    zero: Value,
}

/// Where cells come from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input<'a> {
    /// The buffer that the cells' bytes are in.
    pub(crate) buffer: &'a Bytes,
    pub(crate) is_binlog: bool,
}

impl Converter {
    /// The converter and the schema of a column, or the reason why its type is not supported.
    pub(crate) fn new(
        column: &Column,
        options: &Options,
        charsets: &Charsets,
    ) -> Result<(Self, Schema), String> {
        let (format, mut schema) = format(column, options, charsets)?;
        let mut converter = Self {
            format,
            adjusts_years: options.adjusts_years,
            keeps_invalid_dates: options.common.has_native_target(),
            zero: Value::Null,
        };
        // A copy gets a null rather than an invented value.
        if options.common.copy.is_some() {
            return Ok((converter, schema.optional()));
        }
        if !column.nullable {
            converter.zero = converter.epoch();
        }
        schema.optional = column.nullable;
        if let Some(default) =
            converter.default(column, charsets).filter(|value| schema.validate(value).is_ok())
        {
            if !column.nullable {
                converter.zero = default.clone();
            }
            schema = schema.default_value(default);
        }
        Ok((converter, schema))
    }

    fn epoch(&self) -> Value {
        match self.format {
            Format::Date(format) => format.date(0),
            Format::Time(format) => format.time(0).into(),
            Format::DateTime(format) => format.timestamp(0, 0).into(),
            Format::Timestamp(_) => iso_timestamp(0, 0, 0).into(),
            _ => Value::Null,
        }
    }

    fn default(&self, column: &Column, charsets: &Charsets) -> Option<Value> {
        let (kind, literal) = (column.kind()?, column.default.as_ref()?);
        let buffer = Bytes::copy_from_slice(match literal {
            Literal::Now => return Some(self.epoch()),
            Literal::Text(text) if kind.has_charset() => return Some(text.as_str().into()),
            Literal::Text(text) => text.as_bytes(),
            Literal::Bytes(bytes) if kind.has_charset() => {
                return Some(
                    charsets.named(column.charset.as_ref()?)?.decode(bytes).into_owned().into(),
                );
            }
            Literal::Bytes(bytes) => bytes,
        });
        let cell = match (literal, Cell::parse(kind, &buffer)) {
            (_, Some(Cell::Bytes(bytes))) => Cell::Bytes(bytes),
            (Literal::Bytes(_), _) => {
                Cell::Integer(Reader::new(&buffer).big(buffer.len()).ok()?.cast_signed())
            }
            (_, cell) => cell?,
        };
        self.convert(&cell, Input { buffer: &buffer, is_binlog: false }, &mut None).ok()
    }

    /// Converts a value, and sets `loss` if the result differs from it.
    #[inline]
    pub(crate) fn convert(
        &self,
        cell: &Cell<'_>,
        input: Input<'_>,
        loss: &mut Option<Loss>,
    ) -> Result<Value> {
        Ok(match (&self.format, cell) {
            (_, Cell::Null) => Value::Null,
            (format, Cell::Integer(number)) => format.integer(*number, loss)?,
            (format, Cell::Bytes(bytes)) => format.bytes(bytes, input)?,
            (Format::Float32, Cell::Float(number)) => Value::Float32(*number as f32),
            (Format::Float64, Cell::Float(number)) => Value::Float64(*number),
            (Format::Decimal(format), Cell::Decimal(text)) => {
                format.value(text).ok_or_else(mismatch)?
            }
            (_, Cell::Civil(civil))
                if self.keeps_invalid_dates && civil.since_epoch().is_none() =>
            {
                civil.text().into()
            }
            (Format::Timestamp(_), Cell::Micros(0)) if self.keeps_invalid_dates => {
                Civil::default().text().into()
            }
            (Format::Date(format), Cell::Civil(civil)) => match self.since_epoch(*civil, loss) {
                Some(micros) => format.date(micros.div_euclid(MICROS_PER_DAY) as i32),
                None => self.zero.clone(),
            },
            (Format::DateTime(format), Cell::Civil(civil)) => {
                match self.since_epoch(*civil, loss) {
                    Some(micros) => {
                        let value = format
                            .timestamp(micros.div_euclid(MICROS), micros.rem_euclid(MICROS) as u32);
                        self.or_dropped(value, loss)
                    }
                    None => self.zero.clone(),
                }
            }
            (Format::Time(format), Cell::Micros(micros)) => {
                self.or_dropped(format.time(*micros), loss)
            }
            (Format::Timestamp(_), Cell::Micros(0)) => self.zero.clone(),
            (Format::Timestamp(digits), Cell::Micros(micros)) => {
                iso_timestamp(micros.div_euclid(MICROS), micros.rem_euclid(MICROS) as u32, *digits)
                    .into()
            }
            (Format::Json, Cell::BinaryJson(bytes)) => json::to_text(bytes)?.into(),
            (Format::Json, Cell::Json(text)) => text.as_str().into(),
            _ => return Err(mismatch()),
        })
    }

    fn since_epoch(&self, mut civil: Civil, loss: &mut Option<Loss>) -> Option<i64> {
        if self.adjusts_years && (1..100).contains(&civil.year) {
            civil.year += if civil.year < 70 { 2000 } else { 1900 };
            *loss = Some(Loss::YearAdjusted);
        }
        let micros = civil.since_epoch();
        if micros.is_none() && civil != Civil::default() {
            *loss = Some(Loss::TimeDropped);
        }
        micros
    }

    fn or_dropped(&self, value: Option<Value>, loss: &mut Option<Loss>) -> Value {
        value.unwrap_or_else(|| {
            *loss = Some(Loss::TimeDropped);
            self.zero.clone()
        })
    }
}

fn mismatch() -> ConnectError {
    malformed("a value does not have its column's type")
}

/// The error for an unknown label is retriable, because the next start looks for the label in the table's rows.
fn label(labels: &[Option<Text>], index: usize) -> Result<&Text> {
    const UNKNOWN: &str = "the server prints this value's label with a question mark, which may stand for another \
        character; grant CREATE TEMPORARY TABLES so that the connector can read it, or exclude the column";
    labels.get(index).ok_or_else(mismatch)?.as_ref().ok_or_else(|| ConnectError::retriable(UNKNOWN))
}

impl Format {
    #[inline]
    fn integer(&self, number: i64, loss: &mut Option<Loss>) -> Result<Value> {
        Ok(match self {
            Self::Boolean => Value::Bool(number != 0),
            Self::Int8 => Value::Int8(number as i8),
            Self::Int16 => Value::Int16(number as i16),
            Self::Int32 => Value::Int32(number as i32),
            Self::Int64 => Value::Int64(number),
            Self::Unsigned(UnsignedMode::Long) => {
                *loss = (number < 0).then_some(Loss::UnsignedWrapped);
                Value::Int64(number)
            }
            Self::Unsigned(UnsignedMode::Precise) => {
                Decimal::new(number.cast_unsigned().into(), 0).into()
            }
            Self::Bits(bytes) => number.to_le_bytes()[..*bytes].into(),
            // A value that was not allowed is stored as 0, and reads as the empty string.
            Self::Enum(_) if number == 0 => Text::new().into(),
            Self::Enum(labels) => label(labels, (number as usize).wrapping_sub(1))?.clone().into(),
            Self::Set(labels) => {
                let mut text = String::new();
                for index in (0..64).filter(|index| number >> index & 1 == 1) {
                    text.extend([if text.is_empty() { "" } else { "," }, label(labels, index)?]);
                }
                text.into()
            }
            _ => return Err(mismatch()),
        })
    }

    #[inline]
    fn bytes(&self, bytes: &[u8], input: Input<'_>) -> Result<Value> {
        Ok(match self {
            Self::Text(charset) => {
                match charset.is_utf8(bytes).then(|| Text::try_from(input.buffer.slice_ref(bytes)))
                {
                    Some(Ok(text)) => text.into(),
                    _ => charset.decode(bytes).into_owned().into(),
                }
            }
            Self::Binary(mode, length) if bytes.len() < *length => {
                mode.value([bytes, &[0; 255][..(*length - bytes.len()).min(255)]].concat().into())
            }
            Self::Binary(mode, _) => mode.value(input.buffer.slice_ref(bytes)),
            Self::Json => String::from_utf8_lossy(&json::compact(bytes)).into_owned().into(),
            // A required column that was added without a default is empty.
            Self::Point(schema) | Self::Geometry(schema) => {
                let (srid, wkb) = bytes.split_first_chunk().unwrap_or((&[0; 4], &[]));
                let srid = Some(i32::from_le_bytes(*srid)).filter(|srid| *srid != 0).into();
                let coordinate = |at: usize| {
                    let bytes = wkb.get(at..).and_then(<[u8]>::first_chunk);
                    Value::Float64(bytes.map_or(0.0, |bytes| f64::from_le_bytes(*bytes)))
                };
                let shape = input.buffer.slice_ref(wkb).into();
                let values = match self {
                    Self::Point(_) => vec![coordinate(5), coordinate(13), shape, srid],
                    _ => vec![shape, srid, Value::Null],
                };
                Struct::new(Arc::clone(schema), values).map_err(ConnectError::fatal)?.into()
            }
            Self::Vector => {
                let numbers =
                    bytes.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes).into());
                Value::Array(numbers.collect())
            }
            Self::Printed(kind) if input.is_binlog => print(*kind, bytes).into(),
            Self::Printed(_) => String::from_utf8_lossy(bytes).into_owned().into(),
            _ => return Err(mismatch()),
        })
    }
}

/// A UUID or an address as MariaDB prints it.
fn print(kind: Kind, bytes: &[u8]) -> String {
    let padded = std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0));
    let number = u128::from_be_bytes(padded);
    match kind {
        Kind::Inet4 => Ipv4Addr::from((number >> 96) as u32).to_string(),
        Kind::Inet6 if (1 << 16..1 << 32).contains(&number) => {
            format!("::{}", Ipv4Addr::from(number as u32))
        }
        Kind::Inet6 => {
            // Unlike the standard library, MariaDB also shortens a single group of zeros.
            let text = Ipv6Addr::from(number).to_string();
            match text.contains("::") {
                true => text,
                false => match format!(":{text}:").split_once(":0:") {
                    Some((head, tail)) => {
                        format!("{}::{}", head.trim_start_matches(':'), tail.trim_end_matches(':'))
                    }
                    None => text,
                },
            }
        }
        _ => Uuid(number).to_string(),
    }
}

fn format(
    column: &Column,
    options: &Options,
    charsets: &Charsets,
) -> Result<(Format, Schema), String> {
    let (settings, length) = (&options.common, column.length.unwrap_or(0));
    let kind = column.kind().ok_or_else(|| format!("the type {}", column.type_name))?;
    let allowed = || {
        let labels = column.labels.iter().map(|label| label.replace(',', "\\,"));
        labels.collect::<Vec<_>>().join(",")
    };
    let labels = || {
        let known = |at: usize| {
            (!column.unknown_labels.contains(&at)).then(|| Text::from(&*column.labels[at]))
        };
        (0..column.labels.len()).map(known).collect()
    };
    let binary = |length| (Format::Binary(settings.binaries, length), settings.binaries.schema());
    Ok(match kind {
        Kind::Boolean if settings.copy.is_some() => (Format::Int8, Schema::int8()),
        Kind::Boolean => (Format::Boolean, Schema::boolean()),
        // An unsigned integer needs a bit more than the signed type of its size has.
        Kind::Integer(width) => match (width + u8::from(column.unsigned), options.unsigned_mode) {
            (1, _) => (Format::Int8, Schema::int8()),
            (2, _) => (Format::Int16, Schema::int16()),
            (3 | 4, _) => (Format::Int32, Schema::int32()),
            (..=8, _) => (Format::Int64, Schema::int64()),
            (_, mode @ UnsignedMode::Long) => (Format::Unsigned(mode), Schema::int64()),
            (_, mode) => (
                Format::Unsigned(mode),
                DecimalFormat::Fixed { precision: Some(20), scale: 0 }.schema(),
            ),
        },
        Kind::Float if column.scale.is_none() || settings.copy.is_some() => {
            (Format::Float32, Schema::float32())
        }
        Kind::Float | Kind::Double => (Format::Float64, Schema::float64()),
        Kind::Decimal => {
            let format = settings
                .decimals
                .format(column.length, Some(column.scale.unwrap_or(0).cast_signed()));
            (Format::Decimal(format.clone()), format.schema())
        }
        Kind::Bit if length <= 1 => (Format::Boolean, Schema::boolean()),
        Kind::Bit => (Format::Bits(length.div_ceil(8).min(8) as usize), logical::bits(length)),
        Kind::Date => (Format::Date(settings.times.date()), settings.times.date().date_schema()),
        Kind::Time => {
            (Format::Time(settings.times.time(length)), settings.times.time(length).time_schema())
        }
        Kind::DateTime => {
            let format = settings.times.timestamp(length);
            (Format::DateTime(format), format.timestamp_schema())
        }
        Kind::Timestamp => (Format::Timestamp(length), logical::zoned_timestamp()),
        Kind::Year => (Format::Int32, logical::year()),
        Kind::Char | Kind::VarChar | Kind::Text => {
            let name = column.charset.as_deref().unwrap_or("unknown");
            let charset =
                charsets.named(name).ok_or_else(|| format!("the character set {name}"))?;
            (Format::Text(charset), Schema::string())
        }
        Kind::Binary => binary(length as usize),
        Kind::VarBinary | Kind::Blob => binary(0),
        Kind::Enum => (Format::Enum(labels()), logical::enumeration(&allowed())),
        Kind::Set => (Format::Set(labels()), logical::enum_set(&allowed())),
        Kind::Json => (Format::Json, logical::json()),
        Kind::Point => (Format::Point(logical::point().into()), logical::point()),
        Kind::Geometry => (Format::Geometry(logical::geometry().into()), logical::geometry()),
        Kind::Vector => {
            (Format::Vector, logical::named(Schema::array(Schema::float32()), "data.FloatVector"))
        }
        Kind::Uuid => (Format::Printed(kind), logical::uuid()),
        Kind::Inet4 | Kind::Inet6 => (Format::Printed(kind), Schema::string()),
    })
}
