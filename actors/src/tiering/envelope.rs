//! The frame around manifests and `.meta` objects.
//!
//! ```text
//! magic     4 bytes
//! version   1 byte
//! body      MessagePack, with structs as arrays
//! checksum  8 bytes, big-endian: XXH3-64 of everything before it
//! ```

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use twox_hash::XxHash3_64;

use super::FormatError;

/// The version of all formats in the store.
pub(super) const VERSION: u8 = 1;

pub(super) fn checksum(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

pub(super) fn encode(magic: &[u8; 4], body: &impl Serialize) -> Bytes {
    let mut bytes = magic.to_vec();
    bytes.push(VERSION);
    rmp_serde::encode::write(&mut bytes, body).expect("plain data can be written to a vector");
    let sum = checksum(&bytes);
    bytes.extend_from_slice(&sum.to_be_bytes());
    bytes.into()
}

pub(super) fn decode<T: DeserializeOwned>(magic: &[u8; 4], bytes: &[u8]) -> Result<T, FormatError> {
    let (framed, sum) = bytes.split_last_chunk::<8>().ok_or(FormatError::Truncated)?;
    if checksum(framed) != u64::from_be_bytes(*sum) {
        return Err(FormatError::Checksum);
    }
    let Some([version, body @ ..]) = framed.strip_prefix(magic.as_slice()) else {
        return Err(FormatError::OtherKind);
    };
    check_version(*version)?;
    let mut decoder = rmp_serde::Deserializer::from_read_ref(body);
    decoder.set_max_depth(8);
    T::deserialize(&mut decoder).map_err(|error| FormatError::Malformed(error.to_string()))
}

pub(super) fn check_version(version: u8) -> Result<(), FormatError> {
    match version {
        VERSION => Ok(()),
        _ => Err(FormatError::Version(version)),
    }
}
