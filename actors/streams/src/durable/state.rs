//! An actor's row in the store `state`: the time, then `0xc1` and a version unless that is 0, then MessagePack.
//!
//! MessagePack never uses `0xc1`, so a host of 0.1.1, which knows no versions, cannot read or overwrite such a row.

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::moved_values::{self, Exchange};
use super::unknown_fields::{self, Tree, has_same_bytes};
use crate::state::codec::{Reader, put_time, put_value};
use crate::{BoxError, DurableActor, Key};

const VERSIONED: u8 = 0xc1;

/// The state of an actor as an earlier [`DurableActor::VERSION`] has stored it.
#[derive(Debug, Clone, Copy)]
pub struct OldState<'a> {
    version: u32,
    pub(super) value: &'a [u8],
}

impl<'a> OldState<'a> {
    pub(crate) fn of_row(row: &'a [u8]) -> Result<Self, BoxError> {
        let mut reader = Reader(row);
        reader.time()?;
        let version = match reader.0.first() {
            Some(&VERSIONED) => u32::decode(&reader.take(5)?[1..])?,
            _ => 0,
        };
        Ok(Self { version, value: reader.0 })
    }

    /// The version of the host that stored it.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Reads it as the type that this version had.
    ///
    /// # Errors
    /// If it does not decode as `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, BoxError> {
        Reader(self.value).value()
    }
}

/// Decodes a row, and migrates it if it is of an earlier version.
pub(super) fn read<A: DurableActor>(row: &[u8]) -> Result<A, BoxError> {
    let stored = OldState::of_row(row)?;
    match stored.version {
        version if version == A::VERSION => stored.decode(),
        version if version < A::VERSION => A::migrate(stored),
        version => {
            Err(format!("it has version {version}, and this host has version {}", A::VERSION)
                .into())
        }
    }
}

fn read_or_default<A: DurableActor>(row: Option<&[u8]>) -> Result<A, BoxError> {
    row.map_or_else(|| Ok(A::default()), read)
}

fn encode(actor: &impl DurableActor) -> Result<Vec<u8>, BoxError> {
    Ok(rmp_serde::to_vec_named(actor)?)
}

fn read_back<A: DurableActor>(value: &[u8]) -> Result<Vec<u8>, BoxError> {
    encode(&Reader(value).value::<A>()?)
}

/// An actor during one command.
pub(super) struct Loaded<A> {
    pub(super) actor: A,
    row: Option<Bytes>,
    /// The encoding of `actor` before the command. Unlike the row, it has only the fields that this release knows.
    before: Vec<u8>,
    /// The value in `row`, if it has this version.
    stored: Option<Bytes>,
    is_read_whole: bool,
}

impl<A: DurableActor> Loaded<A> {
    pub(super) fn new(row: Option<Bytes>) -> Result<Self, BoxError> {
        let actor = read_or_default(row.as_deref())?;
        let (before, mut stored) = (encode(&actor)?, None);
        if let Some(row) = &row {
            let state = OldState::of_row(row)?;
            stored = (state.version == A::VERSION).then(|| row.slice_ref(state.value));
        }
        // Some types are stored in their human-readable form.
        let is_written_back = |stored: &[u8]| {
            let mut written = Vec::new();
            put_value(&mut written, &actor).is_ok() && has_same_bytes(stored, &written)
        };
        Ok(Self {
            is_read_whole: stored
                .as_ref()
                .is_some_and(|stored| has_same_bytes(stored, &before) || is_written_back(stored)),
            actor,
            row,
            before,
            stored,
        })
    }

    /// The stored value, if it can have fields that this release does not know.
    fn partly_read(&self) -> Option<&[u8]> {
        self.stored.as_deref().filter(|_| !self.is_read_whole)
    }

    pub(super) fn is_partly_read(&self) -> bool {
        self.partly_read().is_some()
    }

    /// Fails if the command may have separated a value from its unknown fields.
    pub(super) fn check_moves(
        &self,
        is_deleted: bool,
        exchange: &Exchange<'_>,
    ) -> Result<(), BoxError> {
        let Some(stored) = self.partly_read() else {
            return Ok(());
        };
        let after = rmp_serde::to_vec_named(&(!is_deleted).then_some(&self.actor))?;
        moved_values::check([stored, &self.before, &after], exchange, &read_back::<A>)
    }

    /// Returns the new row, or `None` if the command has changed nothing.
    pub(super) fn save(&self, time: i64) -> Result<Option<Vec<u8>>, BoxError> {
        let after = encode(&self.actor)?;
        if self.is_read_whole && after == self.before || self.is_unchanged(&after)? {
            return Ok(None);
        }
        let mut value = Vec::new();
        put_value(&mut value, &self.actor)?;
        if let Some(stored) = self.partly_read() {
            value = unknown_fields::carry(stored, &self.before, value, &read_back::<A>)?;
        }
        let mut row = Vec::with_capacity(value.len() + 13);
        put_time(&mut row, time);
        if A::VERSION > 0 {
            row.push(VERSIONED);
            A::VERSION.encode(&mut row);
        }
        row.extend(value);
        Ok(Some(row))
    }

    /// Whether the next command would find the same state without a write. A second load shows which collections have
    /// a random order, and whether a default or a migration gives other values each time, such as an id.
    fn is_unchanged(&self, after: &[u8]) -> Result<bool, BoxError> {
        if !has_same_bytes(after, &self.before) {
            return Ok(false);
        }
        let again = encode(&read_or_default::<A>(self.row.as_deref())?)?;
        if again == after {
            return Ok(true);
        }
        let (before, again) = (Tree::parse(&self.before)?, Tree::parse(&again)?);
        Ok(before.has_values_of(&again) && before.is_same(&Tree::parse(after)?, &again))
    }
}
