//! Key types. Each has one encoding, so that equal keys always meet.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{BoxError, Data};

/// A type that can be the key of a topic, a table or a group.
///
/// | Type | Encoding | Java's serde |
/// |---|---|---|
/// | `String` | UTF-8 | `String` |
/// | `i16`, `i32`, `i64`, `u16`, `u32`, `u64` | big-endian | `Short`, `Integer`, `Long` |
/// | `bool` | one byte | `Boolean` |
/// | `uuid::Uuid` | 36 characters, in lower case with hyphens | `UUID` |
/// | `Vec<u8>`, `Bytes` | as they are | `ByteArray` |
/// | `()` | nothing; reading ignores the key's bytes | |
/// | `(A, B)` | the length of `A` (4 bytes), `A`, `B` | |
/// | [`Windowed<K>`] | `K`, the end, the start | `SessionWindowedSerde` |
/// | [`JsonKey<T>`] | JSON with sorted fields | |
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a key",
    label = "a key needs exactly one encoding",
    note = "keys are `String`, integers of 16 to 64 bits, `bool`, `Uuid`, `Vec<u8>`, `Bytes`, `()` and pairs of keys",
    note = "wrap a serde type in `JsonKey`, or implement `odeon_streams::Key` for it"
)]
pub trait Key: Data {
    /// Appends the encoding. Equal keys must give equal bytes.
    fn encode(&self, buffer: &mut Vec<u8>);

    /// Reads a key.
    ///
    /// # Errors
    /// If the bytes are no encoding of this type.
    fn decode(bytes: &[u8]) -> Result<Self, BoxError>;

    /// The part of an encoded key whose hash chooses the partition. Default: all of it.
    fn partition_bytes(encoded: &[u8]) -> &[u8] {
        encoded
    }
}

/// Holds if `Self` is `K`. As a bound it gives a clearer error for a join than equal types would.
#[diagnostic::on_unimplemented(
    message = "cannot join keys of type `{K}` with keys of type `{Self}`",
    label = "has keys of type `{Self}`",
    note = "change the keys of a stream with `select_key`, or join tables by a foreign key with `join_by`"
)]
pub trait SameKey<K> {}

#[diagnostic::do_not_recommend]
impl<K> SameKey<K> for K {}

pub(crate) fn encoded(key: &impl Key) -> Vec<u8> {
    let mut buffer = Vec::new();
    key.encode(&mut buffer);
    buffer
}

pub(crate) fn exactly<const N: usize>(bytes: &[u8], name: &str) -> Result<[u8; N], BoxError> {
    let wrong = |_| format!("expected {N} bytes for {name}, found {}", bytes.len()).into();
    bytes.try_into().map_err(wrong)
}

impl Key for String {
    #[inline]
    fn encode(&self, buffer: &mut Vec<u8>) {
        buffer.extend_from_slice(self.as_bytes());
    }

    #[inline]
    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(str::from_utf8(bytes)?.to_owned())
    }
}

impl Key for Vec<u8> {
    fn encode(&self, buffer: &mut Vec<u8>) {
        buffer.extend_from_slice(self);
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(bytes.to_vec())
    }
}

impl Key for Bytes {
    fn encode(&self, buffer: &mut Vec<u8>) {
        buffer.extend_from_slice(self);
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(Self::copy_from_slice(bytes))
    }
}

impl Key for uuid::Uuid {
    fn encode(&self, buffer: &mut Vec<u8>) {
        buffer.extend_from_slice(self.hyphenated().encode_lower(&mut [0; 36]).as_bytes());
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        // Another spelling of the same UUID would be in another partition.
        let is_canonical = bytes.len() == 36 && !bytes.iter().any(u8::is_ascii_uppercase);
        let parsed = Self::try_parse_ascii(bytes).ok().filter(|_| is_canonical);
        Ok(parsed.ok_or("expected a UUID of 36 characters, in lower case with hyphens")?)
    }
}

impl Key for () {
    fn encode(&self, _: &mut Vec<u8>) {}

    fn decode(_: &[u8]) -> Result<Self, BoxError> {
        Ok(())
    }
}

impl Key for bool {
    fn encode(&self, buffer: &mut Vec<u8>) {
        buffer.push(u8::from(*self));
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        match bytes {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err("expected the byte 0 or 1 for bool".into()),
        }
    }
}

macro_rules! integer_keys {
    ($($integer:ty),*) => {$(
        impl Key for $integer {
            #[inline]
            fn encode(&self, buffer: &mut Vec<u8>) {
                buffer.extend_from_slice(&self.to_be_bytes());
            }

            #[inline]
            fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
                exactly(bytes, stringify!($integer)).map(Self::from_be_bytes)
            }
        }
    )*};
}
integer_keys!(i16, i32, i64, u16, u32, u64);

impl<A: Key, B: Key> Key for (A, B) {
    fn encode(&self, buffer: &mut Vec<u8>) {
        crate::state::codec::put_sized(buffer, &self.0);
        self.1.encode(buffer);
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        let mut reader = crate::state::codec::Reader(bytes);
        Ok((A::decode(reader.sized()?)?, B::decode(reader.0)?))
    }
}

/// The key of a windowed aggregate. Its records are in the partition of `key`.
///
/// A tumbling or hopping window excludes its end; a sliding window and a session include it.
///
/// In a topic, a `Windowed` key is the key's bytes, then the end and the start as 8 bytes each. For readers in other
/// languages, use `map` to move the bounds into the value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Windowed<K> {
    /// The key of the group.
    pub key: K,
    /// The start of the window, in milliseconds since the Unix epoch.
    pub start: i64,
    /// The end of the window, in milliseconds since the Unix epoch.
    pub end: i64,
}

/// Writes `KEY@START-END`.
impl<K: fmt::Display> fmt::Display for Windowed<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}-{}", self.key, self.start, self.end)
    }
}

impl<K: Key> Key for Windowed<K> {
    fn encode(&self, buffer: &mut Vec<u8>) {
        self.key.encode(buffer);
        self.end.encode(buffer);
        self.start.encode(buffer);
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        let (key, window) =
            bytes.split_last_chunk::<16>().ok_or("a windowed key needs at least 16 bytes")?;
        Ok(Self {
            key: K::decode(key)?,
            start: i64::decode(&window[8..])?,
            end: i64::decode(&window[..8])?,
        })
    }

    fn partition_bytes(encoded: &[u8]) -> &[u8] {
        K::partition_bytes(&encoded[..encoded.len().saturating_sub(16)])
    }
}

/// Makes a key of any serde type. It is written as JSON with the fields of each object in alphabetical order.
///
/// A key that JSON cannot express, such as a map with pairs as keys, fails its record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JsonKey<T>(pub T);

impl<T: crate::Stored> Key for JsonKey<T> {
    fn encode(&self, buffer: &mut Vec<u8>) {
        let written = serde_json::to_value(&self.0).and_then(|mut value| {
            value.sort_all_objects();
            serde_json::to_writer(buffer, &value)
        });
        if let Err(error) = written {
            panic!("the key cannot be written as JSON: {error}");
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(Self(serde_json::from_slice(bytes)?))
    }
}
