//! The parts of stored keys and values.

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use super::value::put_value;
use crate::{BoxError, Error, Key, Windowed};

/// Appends a time, which sorts in numeric order if it is not negative.
#[inline]
pub(crate) fn put_time(buffer: &mut Vec<u8>, time: i64) {
    buffer.extend_from_slice(&time.to_be_bytes());
}

/// Appends a key after its length, so that no key is a prefix of another.
#[inline]
pub(crate) fn put_sized(buffer: &mut Vec<u8>, key: &impl Key) {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; 4]);
    key.encode(buffer);
    let length = (buffer.len() - start - 4) as u32;
    buffer[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Appends the key of a window's row. Windows sort by their end, which is the order in which they close.
#[inline]
pub(crate) fn put_window(buffer: &mut Vec<u8>, key: &impl Key, (start, end): (i64, i64)) {
    put_time(buffer, end);
    put_time(buffer, start);
    key.encode(buffer);
}

pub(crate) fn window_key<K: Key>(bytes: &[u8]) -> Result<Windowed<K>, BoxError> {
    let mut reader = Reader(bytes);
    let (end, start) = (reader.time()?, reader.time()?);
    Ok(Windowed { key: K::decode(reader.0)?, start, end })
}

/// Reads a row's value: its time, then the value.
pub(crate) fn timed_value<V: DeserializeOwned>(bytes: &[u8]) -> Result<(V, i64), BoxError> {
    let mut reader = Reader(bytes);
    let time = reader.time()?;
    Ok((reader.value()?, time))
}

/// The first key after all keys that start with `prefix`, if there is one.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cold]
pub(crate) fn undecodable(store: &str, error: &BoxError) -> Error {
    Error::Store {
        store: store.to_owned(),
        reason: format!("a row does not decode, perhaps because its type has changed: {error}"),
    }
}

/// The rest of the bytes that are being read.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8], BoxError> {
        Ok(self.0.split_off(..length).ok_or("the bytes end too early")?)
    }

    #[inline]
    pub(crate) fn time(&mut self) -> Result<i64, BoxError> {
        i64::decode(self.take(8)?)
    }

    pub(crate) fn sized(&mut self) -> Result<&'a [u8], BoxError> {
        let length = u32::decode(self.take(4)?)?;
        self.take(length as usize)
    }

    /// Reads a value from the rest of the bytes.
    #[inline]
    pub(crate) fn value<V: DeserializeOwned>(self) -> Result<V, BoxError> {
        super::value::read_value(self.0)
    }
}

/// A key inside a stored value, in the key's own encoding.
#[derive(Clone)]
pub(crate) struct KeyBytes<K>(pub(crate) K);

impl<K: Key> KeyBytes<K> {
    pub(crate) fn is(&self, other: &K) -> bool {
        crate::key::encoded(&self.0) == crate::key::encoded(other)
    }
}

impl<K: Key> Serialize for KeyBytes<K> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&crate::key::encoded(&self.0))
    }
}

impl<'de, K: Key> serde::Deserialize<'de> for KeyBytes<K> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        K::decode(<&[u8]>::deserialize(deserializer)?).map(Self).map_err(serde::de::Error::custom)
    }
}
