//! Kafka's record layout in internal topics: a key starts with the record's type, and a value with its version.

use bytes::{Buf, Bytes};
use odeon_schema::{DecodeError, Decoder, EncodeError, Encoder, Message, Record};

/// A record's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorRecord {
    /// The encoded key.
    pub key: Bytes,
    /// The encoded value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// An upper bound on the size of a record's framing in a batch.
const RECORD_OVERHEAD_BYTES: usize = 32;

impl CoordinatorRecord {
    /// An upper bound on the record's size in a batch.
    pub fn size_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + RECORD_OVERHEAD_BYTES
    }
}

/// The bytes of a record with a value of `version`.
pub(crate) fn record_bytes<K: Record, V: Message>(
    key: &K,
    value: Option<&V>,
    version: i16,
) -> Result<CoordinatorRecord, EncodeError> {
    let value = value.map(|value| versioned(version, value, version));
    Ok(CoordinatorRecord { key: versioned(K::API_KEY, key, 0)?, value: value.transpose()? })
}

/// Encodes a message after a prefix, which is its type or its version.
pub(crate) fn versioned<M: Message>(
    prefix: i16,
    message: &M,
    version: i16,
) -> Result<Bytes, EncodeError> {
    let mut encoder = Encoder::new();
    encoder.i16(prefix);
    message.encode(&mut encoder, version)?;
    Ok(encoder.finish_contiguous())
}

/// Decodes a value. A version above `newest` is read as `newest`, because later versions only add tagged fields.
pub(crate) fn read_value<V: Message>(bytes: &Bytes, newest: i16) -> Result<V, DecodeError> {
    let (version, rest) = split_prefix(bytes)?;
    V::decode(&mut Decoder::new(rest), version.min(newest))
}

/// A key's kind or a value's version, and what follows it.
pub(crate) fn split_prefix(bytes: &Bytes) -> Result<(i16, Bytes), DecodeError> {
    let mut rest = bytes.clone();
    let remaining = rest.len();
    let prefix = rest.try_get_i16().map_err(|_| DecodeError::Truncated { wanted: 2, remaining })?;
    Ok((prefix, rest))
}
