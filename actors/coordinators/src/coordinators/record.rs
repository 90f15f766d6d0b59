//! A record of an internal topic as Kafka lays it out: the key says of what kind it is, the value
//! in which version it is written.

use bytes::{Buf, Bytes};
use odeon_schema::{DecodeError, Decoder, EncodeError, Encoder, Message, Record};

/// A record's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorRecord {
    /// What the record is about.
    pub key: Bytes,
    /// What is to be known about it from now on; none to forget it.
    pub value: Option<Bytes>,
}

/// More than a record's own framing in a batch takes, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 32;

impl CoordinatorRecord {
    /// At most how many bytes the record takes in a batch.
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

/// A message's bytes, behind a number that says its kind or version.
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

/// Reads a value, as it were of the `newest` version we know if it is of a later one: later ones only
/// add tagged fields.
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
