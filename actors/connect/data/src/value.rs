//! Values: the contents of keys, values and headers.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::quoted;
use crate::{DataError, Decimal, Field, Schema};

/// A UTF-8 string backed by [`Bytes`], so that it is cloned and converted without a copy.
pub type Text = bytestring::ByteString;

/// A value of Kafka Connect's data model.
///
/// `Display` writes a string as it is and any other value as JSON.
#[derive(Debug, Clone, PartialEq, Default)]
pub enum Value {
    /// No value.
    #[default]
    Null,
    /// True or false.
    Bool(bool),
    /// An 8-bit integer.
    Int8(i8),
    /// A 16-bit integer.
    Int16(i16),
    /// A 32-bit integer.
    Int32(i32),
    /// A 64-bit integer.
    Int64(i64),
    /// A 32-bit floating-point number.
    Float32(f32),
    /// A 64-bit floating-point number.
    Float64(f64),
    /// Unicode text.
    String(Text),
    /// A sequence of bytes.
    Bytes(Bytes),
    /// A sequence of values.
    Array(Vec<Value>),
    /// Entries in order, with unique keys. A JSON object without a schema is a map.
    Map(Vec<(Value, Value)>),
    /// Fields that a schema defines.
    Struct(Struct),
    /// An exact decimal number.
    Decimal(Decimal),
    /// Days since 1970-01-01.
    Date(i32),
    /// Milliseconds since midnight.
    Time(i32),
    /// Milliseconds since 1970-01-01T00:00:00Z.
    Timestamp(i64),
}

impl Value {
    /// Returns whether this is [`Value::Null`].
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns the text of a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the contents of bytes, or the UTF-8 of a string.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::String(text) => Some(text.as_bytes()),
            _ => None,
        }
    }

    /// Returns the value of a boolean.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            _ => None,
        }
    }

    /// Returns the value of an integer of any width.
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            Self::Int8(value) => Some(value.into()),
            Self::Int16(value) => Some(value.into()),
            Self::Int32(value) => Some(value.into()),
            Self::Int64(value) => Some(value),
            _ => None,
        }
    }

    /// Returns the nearest `f64` of any number.
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Float32(value) => Some(f64::from(*value)),
            Self::Float64(value) => Some(*value),
            Self::Decimal(value) => Some(value.to_f64()),
            _ => self.as_i64().map(|value| value as f64),
        }
    }

    /// Returns a field of a struct, or the entry of a map with this string key. No default replaces a null.
    pub fn get(&self, field: &str) -> Option<&Self> {
        match self {
            Self::Struct(value) => value.get(field),
            Self::Map(entries) => {
                entries.iter().find(|(key, _)| key.as_str() == Some(field)).map(|(_, value)| value)
            }
            _ => None,
        }
    }

    /// Returns the name of the value's type, for messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Int8(_) => "int8",
            Self::Int16(_) => "int16",
            Self::Int32(_) => "int32",
            Self::Int64(_) => "int64",
            Self::Float32(_) => "float32",
            Self::Float64(_) => "float64",
            Self::String(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Struct(_) => "struct",
            Self::Decimal(_) => "decimal",
            Self::Date(_) => "date",
            Self::Time(_) => "time",
            Self::Timestamp(_) => "timestamp",
        }
    }

    /// Estimates the heap memory that the value holds, without schemas.
    pub fn size_bytes(&self) -> usize {
        let part = |value: &Self| size_of::<Self>() + value.size_bytes();
        match self {
            Self::String(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Decimal(decimal) => decimal.unscaled_bytes().len(),
            Self::Array(values) | Self::Struct(Struct { values, .. }) => {
                values.iter().map(part).sum()
            }
            Self::Map(entries) => entries.iter().map(|(key, value)| part(key) + part(value)).sum(),
            _ => 0,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::String(text) => f.write_str(text),
            _ => f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?),
        }
    }
}

macro_rules! from {
    ($($from:ty => $variant:ident),*) => {$(
        impl From<$from> for Value {
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}

from!(bool => Bool, i8 => Int8, i16 => Int16, i32 => Int32, i64 => Int64, u16 => Int32, u32 => Int64);
from!(f32 => Float32, f64 => Float64, String => String, &str => String, Text => String);
from!(Bytes => Bytes, Vec<u8> => Bytes, Vec<Value> => Array, Vec<(Value, Value)> => Map);
from!(Struct => Struct, Decimal => Decimal);

impl From<&[u8]> for Value {
    fn from(value: &[u8]) -> Self {
        Self::Bytes(Bytes::copy_from_slice(value))
    }
}

/// An int64, or a decimal if the number is too large for that.
impl From<u64> for Value {
    fn from(value: u64) -> Self {
        i64::try_from(value)
            .map_or_else(|_| Self::Decimal(Decimal::new(value.into(), 0)), Self::Int64)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// A value for each field of a struct schema. Kafka: `Struct`.
#[derive(Debug, Clone, PartialEq)]
pub struct Struct {
    pub(crate) schema: Arc<Schema>,
    pub(crate) values: Vec<Value>,
}

impl Struct {
    /// Creates a struct from the values of all fields, in order. [`Schema::validate`] checks their types.
    ///
    /// # Errors
    /// The schema is not a struct schema, or has another number of fields.
    pub fn new(schema: Arc<Schema>, values: Vec<Value>) -> Result<Self, DataError> {
        match &schema.kind {
            crate::Type::Struct(fields) if fields.len() == values.len() => {
                Ok(Self { schema, values })
            }
            crate::Type::Struct(fields) => Err(DataError::new(format!(
                "the schema has {} fields, but there are {} values",
                fields.len(),
                values.len()
            ))),
            other => {
                Err(DataError::new(format!("a struct needs a struct schema, not {}", other.name())))
            }
        }
    }

    /// Returns the schema.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Returns the values in the order of the fields.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    /// Returns the values in the order of the fields.
    pub fn into_values(self) -> Vec<Value> {
        self.values
    }

    /// Returns each field with its value.
    pub fn fields(&self) -> impl Iterator<Item = (&Field, &Value)> {
        self.schema.fields().iter().zip(&self.values)
    }

    /// Returns the value of a field. No default replaces a null.
    pub fn get(&self, field: &str) -> Option<&Value> {
        self.values.get(self.schema.position(field)?)
    }

    /// Sets the value of a field.
    ///
    /// # Errors
    /// There is no such field, or the value does not have its schema.
    pub fn set(&mut self, field: &str, value: impl Into<Value>) -> Result<(), DataError> {
        let index = self.index(field)?;
        let value = value.into();
        self.schema.fields()[index]
            .schema
            .validate(&value)
            .map_err(|error| error.in_field(field))?;
        self.values[index] = value;
        Ok(())
    }

    /// Returns whether the struct has the fields of this schema.
    pub(crate) fn conforms_to(&self, schema: &Arc<Schema>) -> bool {
        Arc::ptr_eq(&self.schema, schema)
            || (matches!(schema.kind, crate::Type::Struct(_))
                && self.schema.fields() == schema.fields())
    }

    pub(crate) fn index(&self, field: &str) -> Result<usize, DataError> {
        self.schema
            .position(field)
            .ok_or_else(|| DataError::new(format!("the struct has no field {}", quoted(field))))
    }
}
