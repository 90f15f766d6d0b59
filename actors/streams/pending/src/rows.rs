//! The fields of the rows of held commands and pending calls that an operator sees. `durable/rows.rs` in
//! `odeon-streams` writes the rows, and that crate's tests list them through this one.

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::BoxError;

/// The deepest nesting of a row, which bounds the stack while other fields are skipped.
const MAX_DEPTH: usize = 32;

/// The first byte of a held command's key. Then the sized key of the actor, and a sequence number.
pub const HELD: u8 = 0x81;
/// The first byte of a call's key. Then the sized name of the call, the time at which it was first due,
/// and a sequence number.
pub const CALLS: u8 = 0x82;
/// The first byte of the key of a call's progress. Then the same as after [`CALLS`].
/// Release 0.1.2 does not read these rows.
pub const PROGRESS: u8 = 0x84;

/// Returns the key of the call that a row of progress belongs to.
pub fn call_key_of(progress_key: &[u8]) -> Vec<u8> {
    [&[CALLS], &progress_key[1..]].concat()
}

/// Returns the actor or the call's name in a key, and the rest of the key.
pub(super) fn split_key(key: &[u8]) -> Result<(&[u8], &[u8]), BoxError> {
    let split = key.split_first_chunk::<5>().and_then(|([_, length @ ..], rest)| {
        rest.split_at_checked(u32::from_be_bytes(*length) as usize)
    });
    Ok(split.ok_or("the bytes end too early")?)
}

pub(super) fn decode<'a, T: Deserialize<'a>>(row: &'a [u8]) -> Result<T, BoxError> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(row);
    deserializer.set_max_depth(MAX_DEPTH);
    Ok(T::deserialize(&mut deserializer)?)
}

#[derive(Deserialize)]
pub(super) struct HeldRow<'a> {
    pub(super) command: &'a [u8],
    pub(super) reason: String,
}

#[derive(Deserialize)]
pub(super) struct CallRow<'a> {
    pub(super) actor: &'a [u8],
    pub(super) argument: &'a str,
    pub(super) idempotency_key: String,
    pub(super) requested_at: i64,
    failures: u32,
    last_error: String,
}

/// What has happened to a call since it was requested.
#[derive(Debug, Default, Deserialize)]
pub struct CallProgress {
    /// The time of its next attempt.
    pub due: i64,
    /// How many attempts have failed.
    pub failures: u32,
    /// The error of the last failed attempt.
    pub last_error: String,
    /// How many attempts in a row have ended with their host.
    pub interruptions: u32,
    pub(super) is_running: bool,
    pub(super) waits: Option<String>,
    pub(super) cancelled: Option<IgnoredAny>,
}

impl CallProgress {
    /// That of a call without such a row.
    pub fn initial(key: &[u8], call: &[u8]) -> Result<Self, BoxError> {
        let (_, rest) = split_key(key)?;
        let due =
            rest.first_chunk().filter(|_| rest.len() == 16).ok_or("a call's key is invalid")?;
        let CallRow { failures, last_error, .. } = decode(call)?;
        Ok(Self { due: i64::from_be_bytes(*due), failures, last_error, ..Self::default() })
    }

    /// One of [`STATES`](super::STATES).
    pub fn state(&self) -> &'static str {
        match self {
            Self { waits: Some(_), .. } => "waiting",
            Self { interruptions: 1.., .. } => "interrupted",
            Self { failures: 1.., .. } => "failing",
            Self { is_running: true, .. } => "running",
            _ => "pending",
        }
    }

    /// Why the call has not ended.
    pub fn reason(&self) -> &str {
        self.waits.as_deref().unwrap_or(&self.last_error)
    }
}
