//! The headers of commands and the values of replies. Other clients depend on both, and replies are also stored.

use bytes::Bytes;
use odeon_client::RecordHeader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::AskError;
use crate::engine::program::{Flow, failed};

/// The header with `PARTITION:TOKEN`. Its value becomes the key of the reply.
pub(crate) const REPLY_TO: &str = "reply-to";
/// The header by which an actor recognizes a repeated command.
pub(crate) const REQUEST_ID: &str = "request-id";

pub(super) const MAX_KEY_BYTES: usize = 4096;
/// The limit of both headers, and of a timer's name.
pub(super) const MAX_NAME_BYTES: usize = 256;
pub(super) const MAX_ERROR_BYTES: usize = 1024;

/// The value of a reply, as JSON.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome<R> {
    Ok(R),
    Rejected(String),
    Failed(String),
}

pub(crate) fn decode_reply<R: DeserializeOwned>(bytes: &[u8]) -> Result<R, AskError> {
    match serde_json::from_slice(bytes) {
        Ok(Outcome::Ok(reply)) => Ok(reply),
        Ok(Outcome::Rejected(reason)) => Err(AskError::Rejected(reason)),
        Ok(Outcome::Failed(reason)) => Err(AskError::Failed(reason)),
        Err(error) => Err(AskError::InvalidReply(error.to_string())),
    }
}

pub(super) fn check_length(what: &str, bytes: &[u8], limit: usize) -> Flow {
    match bytes.len() {
        length if length <= limit => Ok(()),
        length => Err(failed(format!(
            "{what} has {length} bytes, but the limit is {limit}"
        ))),
    }
}

/// The value of the last header with a name.
pub(super) fn header(headers: &[RecordHeader], name: &str) -> Flow<Option<Bytes>> {
    let Some(header) = headers.iter().rfind(|header| header.key == name.as_bytes()) else {
        return Ok(None);
    };
    let value = header.value.clone().filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| failed(format!("{name} is empty")))?;
    check_length(name, &value, MAX_NAME_BYTES)?;
    Ok(Some(value))
}

/// The partition and the key for the reply, if the command has a caller.
pub(super) fn reply_address(headers: &[RecordHeader]) -> Flow<Option<(u32, Bytes)>> {
    let Some(value) = header(headers, REPLY_TO)? else {
        return Ok(None);
    };
    let partition = str::from_utf8(&value)
        .ok()
        .and_then(|text| text.split_once(':')?.0.parse().ok());
    let partition =
        partition.ok_or_else(|| failed(format!("{REPLY_TO} is not PARTITION:TOKEN")))?;
    Ok(Some((partition, value)))
}
