//! PostgreSQL's types as Debezium maps them to schemas.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_connect::Schema;
use odeon_connect_cdc::temporal::TimeFormat;
use odeon_connect_cdc::{BinaryMode, DecimalFormat, logical};

use crate::catalog::TypeInfo;
use crate::config::{HstoreMode, IntervalMode, Options};

/// How deep domains and arrays may be nested. A type that is deeper counts as unsupported.
const MAX_DEPTH: usize = 32;

/// How the text of a type becomes a value: see [`crate::values`].
#[derive(Debug, Clone)]
pub(crate) enum Codec {
    Bool,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    /// Any type whose text is its value, with its schema.
    Text(Schema),
    /// An enum, with its labels separated by commas.
    Enum(String),
    Numeric {
        format: DecimalFormat,
        scale: Option<i32>,
    },
    /// `digits` is the number of fraction digits in the server's text.
    Money {
        format: DecimalFormat,
        digits: i32,
        scale: i32,
    },
    Bytea(BinaryMode),
    Bit,
    Bits(u32),
    Date(TimeFormat),
    Time(TimeFormat),
    TimeTz,
    Timestamp(TimeFormat),
    /// With the number of fraction digits.
    TimestampTz(u32),
    Interval(IntervalMode),
    Hstore(HstoreMode),
    Point(Arc<Schema>),
    /// PostGIS's `geometry` or `geography`.
    Geometry(Arc<Schema>),
    /// pgvector's `vector`, or `halfvec` if the flag is set.
    Vector {
        is_half: bool,
    },
    Array(Box<Codec>),
    /// An unsupported type, as the bytes of its text.
    Unknown(BinaryMode),
}

/// What the mapping of types depends on.
pub(crate) struct Types<'a> {
    pub(crate) options: &'a Options,
    pub(crate) by_oid: BTreeMap<u32, TypeInfo>,
    pub(crate) money_digits: i32,
}

impl Types<'_> {
    /// The codec of a column, or `None` if its type is not supported and the column is left out.
    pub(crate) fn codec(&self, oid: u32, modifier: i32) -> Option<Codec> {
        self.nested(oid, modifier, 0)
    }

    /// The name of a type, or of a domain's base type.
    pub(crate) fn name(&self, oid: u32) -> &str {
        let bases =
            std::iter::successors(self.by_oid.get(&oid), |info| self.by_oid.get(&info.base?));
        bases.take(MAX_DEPTH).last().map_or("", |info| &info.name)
    }

    fn nested(&self, oid: u32, modifier: i32, depth: usize) -> Option<Codec> {
        // The type has been dropped since the change was made. Its text is all that is known.
        let Some(info) = self.by_oid.get(&oid) else {
            return Some(Codec::Text(Schema::string()));
        };
        let known = match (info.base, info.element, &info.labels) {
            _ if depth == MAX_DEPTH => None,
            (Some(base), ..) => self.nested(base, info.base_modifier, depth + 1),
            (_, Some(element), _) => self
                .nested(element, modifier, depth + 1)
                .map(|element| Codec::Array(element.into())),
            (.., Some(labels)) => Some(Codec::Enum(labels.join(","))),
            _ if info.is_scalar && self.options.common.has_native_target() => {
                self.native(&info.name, modifier)
            }
            _ if info.is_scalar => self.scalar(&info.name, modifier),
            _ => None,
        };
        let unknown = match self.options.common.copy {
            Some(_) => Codec::Text(Schema::string()),
            None => Codec::Unknown(self.options.common.binaries),
        };
        known.or(self.options.includes_unknown_types.then_some(unknown))
    }

    /// Keeps the text of the types whose schemas cannot express every value. The schema still selects the copy's type.
    fn native(&self, name: &str, modifier: i32) -> Option<Codec> {
        let codec = self.scalar(name, modifier)?;
        Some(match name {
            "numeric" | "date" | "timetz" | "timestamp" | "timestamptz" | "interval" => {
                Codec::Text(codec.schema())
            }
            "json" | "jsonb" => Codec::Text(codec.schema().parameter(format!("odeon.{name}"), "1")),
            _ => codec,
        })
    }

    fn scalar(&self, name: &str, modifier: i32) -> Option<Codec> {
        let (options, common) = (self.options, &self.options.common);
        let size = u32::try_from(modifier).ok();
        let digits = size.unwrap_or(6).min(6);
        let cents = if common.copy.is_some() { self.money_digits } else { options.money_scale };
        Some(match name {
            "bool" => Codec::Bool,
            "int2" => Codec::Int16,
            "int4" => Codec::Int32,
            "int8" | "oid" => Codec::Int64,
            "float4" => Codec::Float32,
            "float8" => Codec::Float64,
            "text" | "varchar" | "bpchar" | "char" | "name" | "citext" | "isbn" | "inet"
            | "cidr" | "macaddr" | "macaddr8" | "int4range" | "int8range" | "numrange"
            | "daterange" | "tsrange" | "tstzrange" => Codec::Text(Schema::string()),
            "json" | "jsonb" => Codec::Text(logical::json()),
            "uuid" => Codec::Text(logical::uuid()),
            "xml" => Codec::Text(logical::xml()),
            "ltree" => Codec::Text(logical::named(Schema::string(), "data.Ltree")),
            "tsvector" => Codec::Text(logical::named(Schema::string(), "data.Tsvector")),
            "numeric" => {
                // After an offset of 4, the precision is in the high half, and the scale is 11 bits with a sign.
                let packed = size.and_then(|size| size.checked_sub(4));
                let scale = packed.map(|packed| ((packed as i32 & 0x7ff) ^ 0x400) - 0x400);
                let format = common.decimals.format(packed.map(|packed| packed >> 16), scale);
                Codec::Numeric { format, scale }
            }
            "money" => Codec::Money {
                format: common.decimals.format(None, Some(cents)),
                digits: self.money_digits,
                scale: cents,
            },
            "bytea" => Codec::Bytea(common.binaries),
            "bit" | "varbit"
                if options.has_varbit_as_text && (name == "varbit" || size.is_none()) =>
            {
                Codec::Text(Schema::string())
            }
            "bit" | "varbit" if size == Some(1) => Codec::Bit,
            "bit" | "varbit" => Codec::Bits(size.unwrap_or(i32::MAX as u32)),
            "date" => Codec::Date(common.times.date()),
            "time" => Codec::Time(common.times.time(digits)),
            "timetz" => Codec::TimeTz,
            "timestamp" => Codec::Timestamp(common.times.timestamp(digits)),
            "timestamptz" => Codec::TimestampTz(digits),
            "interval" => Codec::Interval(options.intervals),
            "hstore" => Codec::Hstore(options.hstores),
            "point" => Codec::Point(logical::point().into()),
            "geometry" => Codec::Geometry(logical::geometry().into()),
            "geography" => Codec::Geometry(logical::geography().into()),
            "vector" => Codec::Vector { is_half: false },
            "halfvec" => Codec::Vector { is_half: true },
            _ => return None,
        })
    }
}

impl Codec {
    /// The required schema of the values.
    pub(crate) fn schema(&self) -> Schema {
        match self {
            Self::Bool | Self::Bit => Schema::boolean(),
            Self::Int16 => Schema::int16(),
            Self::Int32 => Schema::int32(),
            Self::Int64 => Schema::int64(),
            Self::Float32 => Schema::float32(),
            Self::Float64 => Schema::float64(),
            Self::Text(schema) => schema.clone(),
            Self::Enum(labels) => logical::enumeration(labels),
            Self::Numeric { format, .. } | Self::Money { format, .. } => format.schema(),
            Self::Bytea(mode) | Self::Unknown(mode) => mode.schema(),
            Self::Bits(length) => logical::bits(*length),
            Self::Date(format) => format.date_schema(),
            Self::Time(format) => format.time_schema(),
            Self::TimeTz => logical::zoned_time(),
            Self::Timestamp(format) => format.timestamp_schema(),
            Self::TimestampTz(_) => logical::zoned_timestamp(),
            Self::Interval(IntervalMode::Numeric) => {
                logical::named(Schema::int64(), "time.MicroDuration")
            }
            Self::Interval(IntervalMode::String) => {
                logical::named(Schema::string(), "time.Interval")
            }
            Self::Hstore(HstoreMode::Json) => logical::json(),
            Self::Hstore(HstoreMode::Map) => {
                Schema::map(Schema::string(), Schema::string().optional())
            }
            Self::Point(schema) | Self::Geometry(schema) => Schema::clone(schema),
            Self::Vector { is_half: false } => {
                logical::named(Schema::array(Schema::float64()), "data.DoubleVector")
            }
            Self::Vector { is_half: true } => {
                logical::named(Schema::array(Schema::float32()), "data.FloatVector")
            }
            // Debezium makes the items of an enum array required, although they may be null.
            Self::Array(element) => Schema::array(element.schema().optional()),
        }
    }
}
