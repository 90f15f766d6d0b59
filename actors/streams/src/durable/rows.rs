//! The rows for held commands and pending calls. They share the store `timers`, under prefixes that 0.1.1 does not
//! read, so that hosts of both releases have the same topology.
//!
//! `odeon-streams-pending` reads some fields of these rows by their names.

use bytes::Bytes;
pub(super) use odeon_streams_pending::rows::{CALLS, HELD, PROGRESS, call_key_of};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::call::CallError;
use super::call_queue::RowId;
use super::json_fields::Unread;
use crate::state::codec::{KeyBytes, Reader, put_sized, put_time};
use crate::{BoxError, Key, RecordHeader};

/// The key of the [`Counts`].
pub(super) const COUNTS: &[u8] = &[0x83];

type Binary = KeyBytes<Bytes>;

pub(super) fn encode(row: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(row).expect("plain data can be encoded")
}

pub(super) fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T, BoxError> {
    Reader(row).value()
}

/// The start of the keys of one actor's held commands, or of the calls with one name.
pub(super) fn prefix(kind: u8, owner: &[u8]) -> Vec<u8> {
    let mut key = vec![kind];
    put_sized(&mut key, &Bytes::copy_from_slice(owner));
    key
}

pub(super) fn held_key(actor: &[u8], sequence: u64) -> Vec<u8> {
    let mut key = prefix(HELD, actor);
    sequence.encode(&mut key);
    key
}

pub(super) fn call_key(name: &str, (due, sequence): RowId) -> Vec<u8> {
    let mut key = prefix(CALLS, name.as_bytes());
    put_time(&mut key, due);
    sequence.encode(&mut key);
    key
}

pub(super) fn split_call_key(key: &[u8]) -> Result<(&str, RowId), BoxError> {
    let (name, mut rest) = split_key(key)?;
    Ok((str::from_utf8(name)?, (rest.time()?, u64::decode(rest.0)?)))
}

pub(super) fn progress_key(call_key: &[u8]) -> Vec<u8> {
    [&[PROGRESS], &call_key[1..]].concat()
}

/// Returns the actor or the call's name in a key, and the rest of the key. It also reads the keys of timers.
pub(super) fn split_key(key: &[u8]) -> Result<(&[u8], Reader<'_>), BoxError> {
    let mut reader = Reader(key);
    reader.take(1)?;
    Ok((reader.sized()?, reader))
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// The last sequence number.
    pub(super) sequence: u64,
    pub(crate) held: u64,
    pub(crate) calls: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredHeaders(Vec<(Binary, Option<Binary>)>);

impl StoredHeaders {
    pub(super) fn new(headers: &[RecordHeader]) -> Self {
        let stored = |header: &RecordHeader| {
            (KeyBytes(header.key.clone()), header.value.clone().map(KeyBytes))
        };
        Self(headers.iter().map(stored).collect())
    }

    pub(super) fn to_vec(&self) -> Vec<RecordHeader> {
        let header = |(key, value): &(Binary, Option<Binary>)| RecordHeader {
            key: key.0.clone(),
            value: value.clone().map(|value| value.0),
        };
        self.0.iter().map(header).collect()
    }
}

/// The row and the due time of a timer. Its row stays, so that an earlier held command can still cancel it.
pub(super) type HeldTimer = (Binary, i64);

/// A command that waits for a host that can handle it.
#[derive(Serialize, Deserialize)]
pub(super) struct HeldRow {
    pub(super) command: Binary,
    pub(super) headers: StoredHeaders,
    pub(super) timer: Option<HeldTimer>,
    pub(super) reason: String,
}

/// A call whose result is not known yet. Only 0.1.2 writes it again, under a new key, after each failure.
#[derive(Serialize, Deserialize)]
pub(super) struct CallRow {
    pub(super) actor: Binary,
    /// As JSON, and then the handle if `reply_after_call` has requested the call.
    pub(super) argument: String,
    pub(super) headers: StoredHeaders,
    pub(super) idempotency_key: String,
    pub(super) requested_at: i64,
    pub(super) failures: u32,
    pub(super) last_error: String,
    /// A host of 0.1.2 does not write it.
    #[serde(default)]
    pub(super) unread: Option<Unread>,
}

impl CallRow {
    /// The argument without a handle.
    pub(super) fn json(&self) -> &str {
        &self.argument[..super::wire::split_handle(self.argument.as_bytes()).0.len()]
    }
}

/// What has happened to a call since its [`CallRow`] was written.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct CallProgress {
    /// The time of its next attempt.
    pub(super) due: i64,
    pub(super) is_running: bool,
    pub(super) failures: u32,
    pub(super) last_error: String,
    /// How many attempts in a row have ended with their host.
    pub(super) interruptions: u32,
    /// Why its host cannot make it.
    pub(super) waits: Option<String>,
    /// The result of a cancelled call.
    pub(super) cancelled: Option<CallError>,
}

impl CallProgress {
    /// That of a call without such a row.
    pub(super) fn initial(call: &CallRow, (due, _): RowId) -> Self {
        Self {
            due,
            failures: call.failures,
            last_error: call.last_error.clone(),
            ..Self::default()
        }
    }

    pub(super) fn summary(&self) -> String {
        let interrupted = match self.interruptions {
            0 => String::new(),
            count => format!(" and {count} interrupted"),
        };
        let cause = match (self.failures, self.interruptions) {
            (0, 0) => "; it waited for a host, a slot or the rate limit".to_owned(),
            (0, _) => String::new(),
            _ => format!("; last error: {:?}", self.last_error),
        };
        format!("{} failed{interrupted} attempts{cause}", self.failures)
    }
}
