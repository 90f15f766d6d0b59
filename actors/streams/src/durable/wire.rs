//! The headers of commands and the values of replies. Other clients depend on both, and replies are also stored.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use odeon_client::RecordHeader;
pub(super) use odeon_streams_pending::{BEFORE_HANDLE, SKIP, hexadecimal, split_handle};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::defaults::to_json;
use super::json_fields::decode_whole;
use super::replies::Pending;
use super::unknown_defaults::from_json;
use crate::engine::Headers;
use crate::engine::program::{Flow, failed};
use crate::engine::task::TaskState;
use crate::{AskError, BoxError};

/// The header with `PARTITION:TOKEN`. Its value becomes the key of the reply.
pub(crate) const REPLY_TO: &str = "reply-to";
/// The header by which an actor recognizes a repeated command.
pub(crate) const REQUEST_ID: &str = "request-id";
/// Marks a command that some release of the program has encoded. If it does not decode, it is held, not a dead letter.
pub(super) const HOLD: &str = "odeon-hold";
/// Marks a command that fails if the host would drop one of its fields. [`HOLD`] implies it.
pub(crate) const STRICT: &str = "odeon-strict";
/// Has the identity of a command that a host has written. Its position would differ if it were written again.
pub(super) const ID: &str = "odeon-id";
/// Has the host's time, in a record without a key that makes timers fire.
pub(super) const TICK: &str = "odeon-tick";
/// Marks the dead letter that has the argument of a call in place of a command.
pub(super) const ARGUMENT: &str = "odeon-call";
/// Marks a reply or a dead letter whose failure is not remembered under the request id.
pub(super) const RETRIABLE: &str = "odeon-retriable";
/// Marks a request whose caller first gets [`WAITING`] if the actor replies later.
pub(super) const NOTIFY: &str = "odeon-notify";
pub(super) const WAITING: &[u8] = br#"{"waiting":true}"#;
/// The headers of W3C Trace Context, which follow a command to all its effects.
const TRACE: [&str; 2] = ["traceparent", "tracestate"];

pub(super) const MAX_KEY_BYTES: usize = 4096;
/// The limit of both headers, and of a timer's name.
pub(super) const MAX_NAME_BYTES: usize = 256;
pub(super) const MAX_ERROR_BYTES: usize = 1024;
/// Longer trace headers are invalid, and are not passed on.
const MAX_TRACE_BYTES: usize = 8192;
const MAX_SHOWN_KEY_BYTES: usize = 100;

/// The value of a reply, as JSON.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome<R> {
    Ok(R),
    Rejected(String),
    Failed(String),
    /// The command took effect, but the result of its `reply_after_call` did not.
    Unfinished(String),
    /// The actor replies later. This is only stored, but a host of 0.1.2 sends it in reply to a repeated request.
    Pending(Pending),
}

impl<R: Serialize + DeserializeOwned> Outcome<R> {
    pub(super) fn encode(&self) -> Flow<Vec<u8>> {
        to_json(self).map_err(|error| failed(format!("the reply does not encode: {error}")))
    }
}

pub(crate) fn decode_reply<R: DeserializeOwned>(bytes: &[u8]) -> Result<R, AskError> {
    match from_json(bytes).map(|(outcome, _)| outcome) {
        Ok(Outcome::Ok(reply)) => Ok(reply),
        Ok(Outcome::Rejected(reason)) => Err(AskError::Rejected(reason)),
        Ok(Outcome::Failed(reason)) => Err(AskError::Failed(reason)),
        Ok(Outcome::Unfinished(reason)) => Err(AskError::Unfinished(reason)),
        Ok(Outcome::Pending(_)) => Err(AskError::OutcomeUnknown(
            "the actor replies later, which needs a host of Odeon 0.1.3 or later".to_owned(),
        )),
        Err(error) => Err(AskError::InvalidReply(error.to_string())),
    }
}

pub(super) fn check_length(what: &str, bytes: &[u8], limit: usize) -> Flow {
    match bytes.len() {
        length if length <= limit => Ok(()),
        length => Err(failed(format!("{what} has {length} bytes, but the limit is {limit}"))),
    }
}

fn last<'a>(headers: &'a [RecordHeader], name: &str) -> Option<&'a RecordHeader> {
    headers.iter().rfind(|header| header.key == name.as_bytes())
}

pub(super) fn has(headers: &[RecordHeader], name: &str) -> bool {
    last(headers, name).is_some()
}

/// The value of the last header with a name.
pub(super) fn header(headers: &[RecordHeader], name: &str) -> Flow<Option<Bytes>> {
    let Some(header) = last(headers, name) else {
        return Ok(None);
    };
    let value = header.value.clone().filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| failed(format!("{name} is empty")))?;
    check_length(name, &value, MAX_NAME_BYTES)?;
    Ok(Some(value))
}

/// The partition and the key for the reply, if the command has a caller.
pub(super) fn reply_address(headers: &[RecordHeader]) -> Flow<Option<(u32, Bytes)>> {
    header(headers, REPLY_TO)?.map(parse_address).transpose()
}

pub(super) fn parse_address(value: Bytes) -> Flow<(u32, Bytes)> {
    let partition =
        str::from_utf8(&value).ok().and_then(|text| text.split_once(':')?.0.parse().ok());
    let partition =
        partition.ok_or_else(|| failed(format!("{REPLY_TO} is not PARTITION:TOKEN")))?;
    Ok((partition, value))
}

/// Whether a host must not ignore any field of a command.
pub(super) fn is_strict(headers: &[RecordHeader]) -> bool {
    headers.iter().any(|header| header.key == HOLD || header.key == STRICT)
}

pub(crate) fn text_header<'a>(headers: &'a [RecordHeader], name: &str) -> Option<&'a str> {
    str::from_utf8(last(headers, name)?.value.as_ref()?).ok()
}

pub(super) fn number_header<N: FromStr>(headers: &[RecordHeader], name: &str) -> Option<N> {
    text_header(headers, name)?.parse().ok()
}

/// Whether a header has a meaning for hosts, so that a handler must not set it.
pub(super) fn is_reserved(name: &str) -> bool {
    [REPLY_TO, REQUEST_ID, ID, HOLD, STRICT, SKIP, TICK, RETRIABLE, NOTIFY, ARGUMENT]
        .contains(&name)
}

pub(super) fn trace_headers(headers: &[RecordHeader]) -> Vec<RecordHeader> {
    let is_valid = |header: &&RecordHeader| {
        header.value.as_ref().is_some_and(|value| value.len() <= MAX_TRACE_BYTES)
    };
    TRACE.into_iter().filter_map(|name| last(headers, name)).filter(is_valid).cloned().collect()
}

pub(super) fn shared(headers: Vec<RecordHeader>) -> Headers {
    (!headers.is_empty()).then(|| Arc::new(headers))
}

/// The headers of the task's next output, and an empty one.
pub(super) fn with_mark(task: &TaskState, name: &'static str) -> Vec<RecordHeader> {
    [task.headers(), &[RecordHeader::new(name, "")]].concat()
}

/// Encodes a command, unless no release could decode it, as with `NaN`. It would be held indefinitely.
pub(super) fn encode_command<C: Serialize + DeserializeOwned>(
    command: &C,
) -> Result<Vec<u8>, BoxError> {
    let bytes = to_json(command)?;
    decode_whole::<C>(&bytes)
        .map_err(|error| format!("the command cannot be read back: {error}"))?;
    Ok(bytes)
}

/// An error's text, truncated to what a reply or a row may hold.
pub(super) fn brief(error: &impl Display) -> String {
    let mut text = error.to_string();
    text.truncate(text.floor_char_boundary(MAX_ERROR_BYTES));
    text
}

/// The start of a key for logs and metrics: as it is if it is printable, else in hexadecimal.
pub(crate) fn key_text(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) if !text.chars().any(char::is_control) => {
            text[..text.floor_char_boundary(MAX_SHOWN_KEY_BYTES)].to_owned()
        }
        _ => hexadecimal(&key[..key.len().min(MAX_SHOWN_KEY_BYTES)]),
    }
}
