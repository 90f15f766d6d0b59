//! The MessagePack of requests and replies.
//!
//! Types such as `IpAddr` and `Uuid` have a compact and a human-readable form. Inside a tagged or untagged enum or a
//! flattened field, serde reads only the human-readable one, so that form is preferred. Nodes of 0.1.1 know only the
//! compact form. The form travels with the bytes, because decoding in the wrong one can succeed with another value.

use bytes::Bytes;
use odeon_mesh::{CodecError, MAX_NESTING};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The largest encoded request or reply. It is a quarter of a link's byte budget, which Raft also needs.
const MAX_BODY_BYTES: usize = 256 << 10;
/// The readable form of a value within that limit can be longer.
const MAX_READABLE_BYTES: usize = 3 * MAX_BODY_BYTES;

/// What a serializer reports as `is_human_readable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Readable,
    Compact,
}

/// An encoded request or reply.
#[derive(Debug, Clone)]
pub(super) struct Body {
    pub(super) form: Form,
    pub(super) bytes: Bytes,
}

impl Body {
    /// Encodes a value in the `preferred` form, or in the compact one if it has no other.
    pub(super) fn encode<T: Serialize>(value: &T, preferred: Form) -> Result<Self, CodecError> {
        if preferred == Form::Readable {
            let mut bytes = Vec::with_capacity(128);
            let serializer = rmp_serde::Serializer::new(&mut bytes).with_struct_map();
            let encoded = value.serialize(&mut serializer.with_human_readable());
            if encoded.is_ok() {
                if bytes.len() > MAX_BODY_BYTES {
                    odeon_mesh::encode(value, MAX_BODY_BYTES)?;
                    check_readable(&bytes)?;
                }
                return Ok(Self { form: Form::Readable, bytes: bytes.into() });
            }
        }
        Ok(Self { form: Form::Compact, bytes: odeon_mesh::encode(value, MAX_BODY_BYTES)? })
    }

    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<T, CodecError> {
        if self.form == Form::Compact {
            return odeon_mesh::decode(&self.bytes, MAX_BODY_BYTES);
        }
        check_readable(&self.bytes)?;
        let mut rest = rmp_serde::Deserializer::from_read_ref(&*self.bytes).with_human_readable();
        rest.set_max_depth(MAX_NESTING);
        let value =
            T::deserialize(&mut rest).map_err(|error| CodecError::Decode(error.to_string()))?;
        // Reading a marker fails only at the end of the input.
        match bool::deserialize(&mut rest) {
            Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok(value),
            _ => Err(CodecError::Decode("trailing bytes".to_owned())),
        }
    }
}

fn check_readable(bytes: &[u8]) -> Result<(), CodecError> {
    let max_bytes = MAX_READABLE_BYTES;
    (bytes.len() <= max_bytes).then_some(()).ok_or(CodecError::TooLarge { max_bytes })
}
