//! The formats of the values in an application's own topics.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{BoxError, Key, RecordHeader};

/// How values of type `T` are written to a topic and read from it (Kafka Streams: `Serde`).
#[diagnostic::on_unimplemented(
    message = "the format `{Self}` cannot read and write values of type `{T}`",
    label = "not a format for `{T}`",
    note = "`Json` is for types with `#[derive(Serialize, Deserialize)]`, `Text` for `String`, `BigEndian` for \
            numbers, `Raw` for bytes, and `Nullable(format)` for an `Option`"
)]
pub trait Format<T>: Send + Sync + 'static {
    /// Appends the encoding of a value.
    ///
    /// # Errors
    /// If the value cannot be expressed in this format. The record then goes to the error handler.
    fn encode(&self, value: &T, buffer: &mut Vec<u8>) -> Result<(), BoxError>;

    /// Reads a value.
    ///
    /// # Errors
    /// If the bytes are not valid. The record then goes to the error handler, unless the error is
    /// [`Error::Unavailable`](crate::Error::Unavailable).
    fn decode(&self, bytes: &Bytes) -> Result<T, BoxError>;

    /// Whether values are bytes that are written as they are. Such a value keeps its schema id header after a
    /// repartition. Default: no.
    fn is_raw(&self) -> bool {
        false
    }

    /// Reads the value of an input record that has these headers. Default: [`Format::decode`].
    ///
    /// # Errors
    /// As `decode`.
    fn decode_with_headers(&self, bytes: &Bytes, _headers: &[RecordHeader]) -> Result<T, BoxError> {
        self.decode(bytes)
    }

    /// The value of a record whose value is null. Default: none, so that a stream skips the record.
    fn null(&self) -> Option<T> {
        None
    }

    /// Whether a value is written as null. Default: never.
    fn is_null(&self, _value: &T) -> bool {
        false
    }
}

/// JSON, for any serde type. It skips a byte order mark, and rejects nesting deeper than 128 levels.
#[derive(Debug, Clone, Copy)]
pub struct Json;

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Format<T> for Json {
    fn encode(&self, value: &T, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        Ok(serde_json::to_writer(buffer, value)?)
    }

    fn decode(&self, bytes: &Bytes) -> Result<T, BoxError> {
        // One check of the whole text is faster than serde's check of each string.
        let text = str::from_utf8(bytes)?;
        Ok(serde_json::from_str(text.strip_prefix('\u{feff}').unwrap_or(text))?)
    }
}

/// MessagePack with field names, for any serde type.
#[derive(Debug, Clone, Copy)]
pub struct MessagePack;

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Format<T> for MessagePack {
    fn encode(&self, value: &T, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        Ok(rmp_serde::encode::write_named(buffer, value)?)
    }

    fn decode(&self, bytes: &Bytes) -> Result<T, BoxError> {
        crate::state::codec::Reader(bytes).value()
    }
}

/// UTF-8 text.
#[derive(Debug, Clone, Copy)]
pub struct Text;

impl Format<String> for Text {
    fn encode(&self, value: &String, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        value.encode(buffer);
        Ok(())
    }

    fn decode(&self, bytes: &Bytes) -> Result<String, BoxError> {
        String::decode(bytes)
    }
}

/// Numbers as Java's serdes for `Short`, `Integer`, `Long`, `Float` and `Double` write them.
#[derive(Debug, Clone, Copy)]
pub struct BigEndian;

macro_rules! big_endian {
    ($($number:ty),*) => {$(
        impl Format<$number> for BigEndian {
            fn encode(&self, value: &$number, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
                buffer.extend_from_slice(&value.to_be_bytes());
                Ok(())
            }

            fn decode(&self, bytes: &Bytes) -> Result<$number, BoxError> {
                crate::key::exactly(bytes, stringify!($number)).map(<$number>::from_be_bytes)
            }
        }
    )*};
}
big_endian!(i16, i32, i64, u16, u32, u64, f32, f64);

/// Bytes as they are. A `Bytes` value shares the memory of the batch that it was fetched in.
#[derive(Debug, Clone, Copy)]
pub struct Raw;

impl Format<Bytes> for Raw {
    fn is_raw(&self) -> bool {
        true
    }

    fn encode(&self, value: &Bytes, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        buffer.extend_from_slice(value);
        Ok(())
    }

    fn decode(&self, bytes: &Bytes) -> Result<Bytes, BoxError> {
        Ok(bytes.clone())
    }
}

impl Format<Vec<u8>> for Raw {
    fn is_raw(&self) -> bool {
        true
    }

    fn encode(&self, value: &Vec<u8>, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        buffer.extend_from_slice(value);
        Ok(())
    }

    fn decode(&self, bytes: &Bytes) -> Result<Vec<u8>, BoxError> {
        Ok(bytes.to_vec())
    }
}

/// Reads a null value as `None` and writes `None` as null. Other values have the inner format.
#[derive(Debug, Clone, Copy)]
pub struct Nullable<F>(pub F);

impl<T, F: Format<T>> Format<Option<T>> for Nullable<F> {
    fn is_raw(&self) -> bool {
        self.0.is_raw()
    }

    fn encode(&self, value: &Option<T>, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        value.as_ref().map_or(Ok(()), |value| self.0.encode(value, buffer))
    }

    fn decode(&self, bytes: &Bytes) -> Result<Option<T>, BoxError> {
        self.0.decode(bytes).map(Some)
    }

    fn decode_with_headers(
        &self,
        bytes: &Bytes,
        headers: &[RecordHeader],
    ) -> Result<Option<T>, BoxError> {
        self.0.decode_with_headers(bytes, headers).map(Some)
    }

    fn null(&self) -> Option<Option<T>> {
        Some(None)
    }

    fn is_null(&self, value: &Option<T>) -> bool {
        value.is_none()
    }
}
