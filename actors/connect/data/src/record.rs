//! Records, as connectors and transforms see them.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};

use crate::{DataError, Schema, Struct, Text, Type, Value};

/// A value with its schema, if it has one. Kafka: `SchemaAndValue`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Data {
    /// The schema, or `None` for schemaless data.
    pub schema: Option<Arc<Schema>>,
    /// The value.
    pub value: Value,
}

impl Data {
    /// Null without a schema: an absent key, or the value of a tombstone.
    pub const NULL: Self = Self { schema: None, value: Value::Null };

    /// Creates data with a schema.
    pub fn new(schema: impl Into<Arc<Schema>>, value: impl Into<Value>) -> Self {
        Self { schema: Some(schema.into()), value: value.into() }
    }

    /// Converts a serializable type to data without a schema.
    ///
    /// ```
    /// use odeon_connect_data::{Data, Record};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Order {
    ///     cents: i64,
    /// }
    ///
    /// let record = Record::to("orders").value(Data::from_serde(&Order { cents: 250 })?);
    /// assert_eq!(record.value.to_serde::<Order>()?.cents, 250);
    /// # Ok::<(), odeon_connect_data::DataError>(())
    /// ```
    ///
    /// # Errors
    /// See [`Value::from_serde`].
    pub fn from_serde<T: Serialize + ?Sized>(value: &T) -> Result<Self, DataError> {
        Value::from_serde(value).map(Self::from)
    }

    /// Converts the value to a deserializable type. Use an `Option` where there may be tombstones.
    ///
    /// # Errors
    /// The value does not have the type's shape.
    pub fn to_serde<T: DeserializeOwned>(&self) -> Result<T, DataError> {
        self.value.to_serde()
    }

    /// Estimates the heap memory that the value holds.
    pub fn size_bytes(&self) -> usize {
        self.value.size_bytes()
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// Serializes the value without its schema.
impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value.serialize(serializer)
    }
}

impl From<Value> for Data {
    fn from(value: Value) -> Self {
        Self { schema: None, value }
    }
}

impl From<serde_json::Value> for Data {
    fn from(value: serde_json::Value) -> Self {
        Value::from(value).into()
    }
}

impl From<Struct> for Data {
    fn from(value: Struct) -> Self {
        Self::new(Arc::clone(value.schema()), value)
    }
}

impl<T: Into<Data>> From<Option<T>> for Data {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::NULL, Into::into)
    }
}

impl From<&String> for Data {
    fn from(value: &String) -> Self {
        value.as_str().into()
    }
}

macro_rules! from {
    ($($from:ty => $kind:ident),*) => {$(
        impl From<$from> for Data {
            fn from(value: $from) -> Self {
                Self::new(Schema::shared(&Type::$kind, false), value)
            }
        }
    )*};
}

from!(bool => Boolean, i8 => Int8, i16 => Int16, i32 => Int32, i64 => Int64, u16 => Int32, u32 => Int64);
from!(f32 => Float32, f64 => Float64, String => String, &str => String, Text => String);
from!(Bytes => Bytes, Vec<u8> => Bytes, &[u8] => Bytes);

/// A header of a record. Several headers may have the same key.
#[derive(Debug, Clone, PartialEq)]
pub struct Header {
    /// The header's name.
    pub key: Text,
    /// The header's value.
    pub data: Data,
}

/// A record from a source or for a sink. Kafka: `ConnectRecord`.
///
/// ```
/// use odeon_connect_data::Record;
///
/// let record = Record::to("orders").key(17).value("paid").header("origin", "shop");
/// assert_eq!(record.value.to_string(), "paid");
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Record {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition. If a source sets none, the producer chooses one.
    pub partition: Option<i32>,
    /// The offset; only the records of a sink have one.
    pub offset: Option<i64>,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: Option<i64>,
    /// The key.
    pub key: Data,
    /// The value.
    pub value: Data,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

/// A topic's name: a `&String`, or anything that converts into `Arc<str>`. The compiler infers `Marker`, which only
/// keeps the two implementations apart.
pub trait IntoTopic<Marker> {
    /// Converts the name.
    fn into_topic(self) -> Arc<str>;
}

impl<T: Into<Arc<str>>> IntoTopic<()> for T {
    fn into_topic(self) -> Arc<str> {
        self.into()
    }
}

impl IntoTopic<String> for &String {
    fn into_topic(self) -> Arc<str> {
        self.as_str().into()
    }
}

impl Record {
    /// Creates a record for a topic, with a null key and value.
    pub fn to<Marker>(topic: impl IntoTopic<Marker>) -> Self {
        Self {
            topic: topic.into_topic(),
            partition: None,
            offset: None,
            timestamp_ms: None,
            key: Data::NULL,
            value: Data::NULL,
            headers: Vec::new(),
        }
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Data>) -> Self {
        self.key = key.into();
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: impl Into<Data>) -> Self {
        self.value = value.into();
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, key: impl Into<Text>, value: impl Into<Data>) -> Self {
        self.headers.push(Header { key: key.into(), data: value.into() });
        self
    }

    /// Sets the partition.
    #[must_use]
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the offset, which makes this a sink's record.
    #[must_use]
    pub fn offset(mut self, offset: i64) -> Self {
        self.offset = Some(offset);
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Estimates the memory that the record holds, including its own size.
    pub fn size_bytes(&self) -> usize {
        let header =
            |header: &Header| size_of::<Header>() + header.key.len() + header.data.size_bytes();
        size_of::<Self>()
            + self.key.size_bytes()
            + self.value.size_bytes()
            + self.headers.iter().map(header).sum::<usize>()
    }
}
