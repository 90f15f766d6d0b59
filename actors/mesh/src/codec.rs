//! Typed messages, encoded as MessagePack with named fields so that structs can gain fields.
//!
//! A new field needs `#[serde(default)]`, and unknown fields are skipped. Byte payloads must use `serde_bytes` or
//! [`payload`](self::payload): a bare `Vec<u8>` is encoded element by element, a hundred times slower. A recursive type
//! must recurse through a struct with named fields, a sequence or a map, because only those count towards the nesting
//! limit.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_model::NodeId;
use rmp_serde::Deserializer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Mesh, MeshError, handler};

#[cfg(test)]
mod tests;

/// The maximum nesting depth of a message.
pub const MAX_NESTING: usize = 64;

/// A message that cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// It is larger than allowed.
    #[error("the message exceeds {max_bytes} bytes")]
    TooLarge {
        /// The limit.
        max_bytes: usize,
    },
    /// The value cannot be encoded as MessagePack.
    #[error("cannot encode the message: {0}")]
    Encode(String),
    /// The bytes are not a valid message of the expected type.
    #[error("cannot decode the message: {0}")]
    Decode(String),
}

/// Encodes a message of at most `max_bytes`.
///
/// # Errors
/// [`CodecError::TooLarge`] and [`CodecError::Encode`].
pub fn encode<T: Serialize + ?Sized>(message: &T, max_bytes: usize) -> Result<Bytes, CodecError> {
    let mut out = Bounded { bytes: Vec::with_capacity(128), max_bytes, overflow: false };
    let result = message.serialize(&mut rmp_serde::Serializer::new(&mut out).with_struct_map());
    match result {
        _ if out.overflow => Err(CodecError::TooLarge { max_bytes }),
        Ok(()) => Ok(out.bytes.into()),
        Err(error) => Err(CodecError::Encode(error.to_string())),
    }
}

/// Decodes a message that occupies all of `bytes`. Unknown fields are skipped. No input causes a panic, or an
/// allocation much larger than the input.
///
/// # Errors
/// [`CodecError::TooLarge`] beyond `max_bytes`, [`CodecError::Decode`] otherwise.
pub fn decode<T: DeserializeOwned>(bytes: &[u8], max_bytes: usize) -> Result<T, CodecError> {
    if bytes.len() > max_bytes {
        return Err(CodecError::TooLarge { max_bytes });
    }
    let mut rest = Deserializer::from_read_ref(bytes);
    rest.set_max_depth(MAX_NESTING);
    let message =
        T::deserialize(&mut rest).map_err(|error| CodecError::Decode(error.to_string()))?;
    // This deserializer copies no field names, but hides its position. Reading a marker fails only at the end.
    match bool::deserialize(&mut rest) {
        Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok(message),
        _ => Err(CodecError::Decode("trailing bytes".to_owned())),
    }
}

/// A buffer whose writes fail beyond a size limit.
struct Bounded {
    bytes: Vec<u8>,
    max_bytes: usize,
    overflow: bool,
}

impl io::Write for Bounded {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        if more.len() > self.max_bytes - self.bytes.len() {
            self.overflow = true;
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(more);
        Ok(more.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Calls a service with a typed request and reply of at most `max_bytes` each.
///
/// # Errors
/// As [`Mesh::call`]; [`MeshError::Failed`] when the reply cannot be decoded.
pub async fn call<Q, R>(
    mesh: &dyn Mesh,
    to: NodeId,
    service: &'static str,
    request: &Q,
    deadline: Duration,
    max_bytes: usize,
) -> Result<R, MeshError>
where
    Q: Serialize + ?Sized,
    R: DeserializeOwned,
{
    let request = encode(request, max_bytes).map_err(|error| match error {
        CodecError::TooLarge { max_bytes } => {
            MeshError::TooLarge { bytes: max_bytes.saturating_add(1), max_bytes }
        }
        other => MeshError::Refused(other.to_string()),
    })?;
    let reply = mesh.call(to, service, request, deadline).await?;
    decode(&reply, max_bytes).map_err(|error| MeshError::Failed(error.to_string()))
}

/// Registers a service with typed requests and replies of at most `max_bytes` each. A request that cannot be decoded is
/// rejected.
pub fn serve<Q, R, F, A>(mesh: &dyn Mesh, service: &'static str, max_bytes: usize, answer: F)
where
    Q: DeserializeOwned + Send + 'static,
    R: Serialize + Send + 'static,
    F: Fn(NodeId, Q) -> A + Send + Sync + 'static,
    A: Future<Output = Result<R, String>> + Send + 'static,
{
    let answer = Arc::new(answer);
    let bytes_in_bytes_out = move |from, request: Bytes| {
        let answer = Arc::clone(&answer);
        async move {
            let request = decode(&request, max_bytes).map_err(|error| error.to_string())?;
            let reply = answer(from, request).await?;
            encode(&reply, max_bytes).map_err(|error| error.to_string())
        }
    };
    mesh.register(service, handler(bytes_in_bytes_out));
}

/// For `Bytes` fields: `#[serde(with = "odeon_mesh::payload")]` encodes them as one binary value.
pub mod payload {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer};

    /// Encodes `bytes` as one binary value.
    ///
    /// # Errors
    /// The serializer's.
    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    /// Decodes what [`serialize`] encoded.
    ///
    /// # Errors
    /// The deserializer's.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        serde_bytes::ByteBuf::deserialize(deserializer).map(|bytes| bytes.into_vec().into())
    }
}
