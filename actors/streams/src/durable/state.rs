//! An actor's row in the store `state`: the time, then `0xc1` and a version unless that is 0, then MessagePack,
//! then its [`marks`] if it has any.
//!
//! MessagePack never uses `0xc1`, so a host of 0.1.1, which knows no versions, cannot read or overwrite such a row.

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::json_fields::drops_default;
use super::moved_values::{self, Exchange};
use super::outline::{Encoding, Outline};
use super::unknown_defaults::{UnknownDefaults, from_state};
use super::unknown_fields::{self, Tree, has_same_bytes};
use super::{defaults, marks};
use crate::state::codec::{Reader, put_time, put_value};
use crate::state::nulls::false_nulls;
use crate::{BoxError, DurableActor, Key};

const VERSIONED: u8 = 0xc1;

/// The state of an actor as an earlier [`DurableActor::VERSION`] has stored it.
#[derive(Debug, Clone, Copy)]
pub struct OldState<'a> {
    version: u32,
    pub(super) value: &'a [u8],
    marks: &'a [u8],
}

impl<'a> OldState<'a> {
    pub(crate) fn of_row(row: &'a [u8]) -> Result<Self, BoxError> {
        let mut reader = Reader(row);
        reader.time()?;
        let version = match reader.0.first() {
            Some(&VERSIONED) => u32::decode(&reader.take(5)?[1..])?,
            _ => 0,
        };
        let (value, marks) = marks::split_state(reader.0);
        Ok(Self { version, value, marks })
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
        from_state(self.value, self.marks)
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
    /// How many parts of `actor` were `Some` and are encoded as `None` in `before`.
    false_nulls: usize,
    /// The value in `row`, if it has this version, without the unknown fields that have their defaults.
    stored: Option<Bytes>,
    defaults: UnknownDefaults,
    is_read_whole: bool,
}

impl<A: DurableActor> Loaded<A> {
    pub(super) fn new(row: Option<Bytes>) -> Result<Self, BoxError> {
        let actor = read_or_default(row.as_deref())?;
        let (before, mut stored) = (encode(&actor)?, None);
        let mut defaults = UnknownDefaults::default();
        if let Some(row) = &row {
            let state = OldState::of_row(row)?;
            stored = (state.version == A::VERSION).then(|| row.slice_ref(state.value));
            if stored.is_some() && !state.marks.is_empty() && !has_same_bytes(state.value, &before)
            {
                let outline =
                    Outline::of(&actor, Encoding::MessagePack { is_human_readable: false })?;
                let (taken, rest) =
                    UnknownDefaults::take((state.value, state.marks), (&before, &outline))?;
                (defaults, stored) = (taken, Some(rest.into()));
            }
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
            false_nulls: false_nulls(&actor)?,
            actor,
            row,
            before,
            stored,
            defaults,
        })
    }

    /// The stored value, if it can have fields that this release does not know.
    fn partly_read(&self) -> Option<&[u8]> {
        self.stored.as_deref().filter(|_| !self.is_read_whole)
    }

    pub(super) fn is_partly_read(&self) -> bool {
        self.partly_read().is_some()
    }

    /// Fails if a command must not reach the handler, whose reply or rejection could be wrong without the state's
    /// unknown fields. Returns [`Exchange::needs_all_fields`], because a change can reveal further ones.
    pub(super) fn admit(&self, command: &[u8]) -> Result<Option<&'static str>, BoxError> {
        let needs_all_fields = if A::STRICT_STATE {
            Some("its type has `STRICT_STATE`")
        } else if self.is_partly_read() && drops_default::<A::Command>(command) {
            Some("an unknown field of the command may reset it")
        } else {
            return Ok(None);
        };
        self.check_moves(false, &Exchange { needs_all_fields, ..Exchange::default() })?;
        Ok(needs_all_fields)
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

    /// Returns the new row, or `None` if the command has changed nothing. It has marks if that size `fits`.
    pub(super) fn save(
        &self,
        time: i64,
        fits: impl Fn(usize) -> bool,
    ) -> Result<Option<Vec<u8>>, BoxError> {
        let after = encode(&self.actor)?;
        // A change from `None` to `Some(None)` does not show in the encoding.
        if (self.is_read_whole && after == self.before || self.is_unchanged(&after)?)
            && false_nulls(&self.actor)? == self.false_nulls
        {
            return Ok(None);
        }
        let mut value = Vec::new();
        put_value(&mut value, &self.actor)?;
        let encoding = Encoding::MessagePack { is_human_readable: !has_same_bytes(&value, &after) };
        let decode = |value: &[u8]| Reader(value).value::<A>().ok();
        let mut flags = defaults::find(&self.actor, (value.as_slice(), encoding), decode)?;
        if self.is_partly_read() || !self.defaults.is_empty() {
            (value, flags) =
                self.with_unknown_fields((&value, &flags, &Outline::of(&self.actor, encoding)?))?;
        }
        let marks = marks::pack(&flags);
        let mut row = Vec::with_capacity(value.len() + marks.len() + 13);
        put_time(&mut row, time);
        if A::VERSION > 0 {
            row.push(VERSIONED);
            A::VERSION.encode(&mut row);
        }
        row.extend(value);
        if fits(row.len() + marks.len()) {
            row.extend(marks);
        }
        Ok(Some(row))
    }

    /// Adds the unknown fields to a new state and its flags.
    fn with_unknown_fields(
        &self,
        new: (&[u8], &[bool], &Outline),
    ) -> Result<(Vec<u8>, Vec<bool>), BoxError> {
        let mut merged = new.0.to_vec();
        if let Some(stored) = self.partly_read() {
            merged = unknown_fields::carry(stored, &self.before, merged, &read_back::<A>)?;
        }
        let (whole, flags) = self.defaults.put_back(new, &merged)?;
        let read = |value: &[u8]| Tree::parse(&read_back::<A>(value).ok()?).ok();
        if whole == merged
            || read(&whole).zip(read(&merged)).is_some_and(|(a, b)| a.has_values_of(&b))
        {
            return Ok((whole, flags));
        }
        // This release denies one of the defaults, or reads it as an alias.
        UnknownDefaults::default().put_back(new, &merged)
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
