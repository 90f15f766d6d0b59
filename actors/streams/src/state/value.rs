//! The MessagePack of values in stores and repartition topics. A value is written only if it can be read back.
//!
//! Types such as `IpAddr` have a compact and a human-readable form. Inside a tagged or untagged enum or a flattened
//! field, serde writes the compact form but reads only the other. A value is therefore written in the human-readable
//! form only if its compact form does not decode whole. So whatever version 0.1.0 can read keeps its bytes.

use std::any::TypeId;
use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use rmp_serde::{Deserializer, Serializer, decode};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::nulls::false_nulls;
use crate::{BoxError, Format, Stored};

/// The deepest nesting of a stored value. It is above that of `Json`, so that what was read can be stored.
const MAX_DEPTH: usize = 256;

/// The format of repartition topics.
pub(crate) struct Internal;

impl<V: Stored> Format<V> for Internal {
    fn encode(&self, value: &V, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        put_value(buffer, value)
    }

    fn decode(&self, bytes: &Bytes) -> Result<V, BoxError> {
        read_value(bytes)
    }
}

/// Counts bytes instead of copying them.
struct Length(usize);

impl io::Write for Length {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write(bytes).map(drop)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether every value of a type can be read back, so that none needs the check.
#[inline]
fn is_always_readable<V: 'static>() -> bool {
    macro_rules! is_one_of {
        ($($known:ty),*) => { $(TypeId::of::<V>() == TypeId::of::<$known>())||* };
    }
    is_one_of!(String, i64, u64, i32, u32, f64, bool, (), Vec<u8>, Vec<String>)
}

/// Appends a value, or fails if neither of its forms can be read back.
#[inline]
pub(crate) fn put_value<V: Stored>(buffer: &mut Vec<u8>, value: &V) -> Result<(), BoxError> {
    let start = buffer.len();
    rmp_serde::encode::write_named(buffer, value)?;
    if is_always_readable::<V>() {
        return Ok(());
    }
    let replacement = match read_compact::<V>(&buffer[start..]) {
        // A flattened `Option` reads what it cannot decode as `None`.
        Ok(read) => {
            let mut length = Length(0);
            if rmp_serde::encode::write_named(&mut length, &read).is_ok()
                && length.0 == buffer.len() - start
            {
                None
            } else {
                human_readable(value).ok()
            }
        }
        Err(_) => Some(human_readable(value).map_err(|error| {
            let name = std::any::type_name::<V>();
            format!("the type {name} cannot deserialize what it serializes: {error}")
        })?),
    };
    if let Some(bytes) = replacement {
        buffer.truncate(start);
        buffer.extend(bytes);
    }
    // A type can restore its `Some(None)`, for example by leaving out the field when it is `None`.
    let nulls = false_nulls(value)?;
    if nulls > 0 && false_nulls(&read_value::<V>(&buffer[start..])?)? != nulls {
        return Err(format!(
            "a value of type {} cannot be read back: it has `Some` of a null value, as in `Some(None)`, which would \
             become `None`; use an enum for such cases",
            std::any::type_name::<V>()
        )
        .into());
    }
    Ok(())
}

#[cold]
fn human_readable<V: Stored>(value: &V) -> Result<Vec<u8>, BoxError> {
    let write = |value: &V| {
        let mut bytes = Vec::new();
        let serializer = Serializer::new(&mut bytes).with_struct_map();
        value.serialize(&mut serializer.with_human_readable()).map(|()| bytes)
    };
    // The reader tries the compact form first, and could take text for raw bytes. The comparison ignores the order
    // of the bytes, because that of a hash map's entries varies.
    let bytes = write(value)?;
    if histogram(&write(&read_value(&bytes)?)?) != histogram(&bytes) {
        return Err("it reads another value".into());
    }
    Ok(bytes)
}

/// How often each byte occurs.
pub(crate) fn histogram(bytes: &[u8]) -> [usize; 256] {
    let mut counts = [0; 256];
    bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
    counts
}

#[inline]
fn read_compact<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, decode::Error> {
    let mut deserializer = Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(MAX_DEPTH);
    V::deserialize(&mut deserializer)
}

/// Reads a value in either form.
#[inline]
pub(crate) fn read_value<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, BoxError> {
    read_compact(bytes).or_else(|error| {
        let read = |bytes: &[u8]| {
            let mut deserializer = Deserializer::from_read_ref(bytes).with_human_readable();
            deserializer.set_max_depth(MAX_DEPTH);
            V::deserialize(&mut deserializer).ok()
        };
        read(bytes).or_else(|| read(&addresses_as_text(bytes)?)).ok_or_else(|| error.into())
    })
}

/// Replaces each compact `IpAddr` and `SocketAddr` with its text. This recovers the rows that version 0.1.0 wrote and
/// could not read.
fn addresses_as_text(mut bytes: &[u8]) -> Option<Vec<u8>> {
    fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Option<T> {
        let mut rest = *bytes;
        let value = rmp_serde::from_read(&mut rest).ok()?;
        *bytes = rest;
        Some(value)
    }
    let mut output = Vec::new();
    while let Some(marker) = bytes.first() {
        // An address is a map of one entry, whose key is `V4` or `V6`.
        if bytes.starts_with(b"\x81\xa2V") {
            let ip = take::<IpAddr>(&mut bytes).map(|ip| ip.to_string());
            if let Some(text) = ip.or_else(|| Some(take::<SocketAddr>(&mut bytes)?.to_string())) {
                rmp_serde::encode::write(&mut output, &text).ok()?;
                continue;
            }
        }
        let token = bytes;
        match marker {
            // The header of a map or an array counts entries, so their lengths may change.
            0x80..=0x9f => bytes = &bytes[1..],
            0xdc | 0xde => bytes = bytes.get(3..)?,
            0xdd | 0xdf => bytes = bytes.get(5..)?,
            _ => _ = take::<IgnoredAny>(&mut bytes)?,
        }
        output.extend_from_slice(&token[..token.len() - bytes.len()]);
    }
    Some(output)
}
