//! Reads a value whose [`marks`] say that fields which this release does not know have their defaults.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::{ptr, slice};

use rmpv::Value;
use serde::de::DeserializeOwned;

use super::marks::{self, Name, Nodes};
use super::moved_values;
use super::outline::Outline;
use super::unknown_fields::{Tree, bytes};
use crate::BoxError;
use crate::state::value::read_value;

/// If trying each field would decode more than this, those with the same depth and name are tried together.
const THOROUGH_BYTES: usize = 4 << 20;
/// The most that is decoded for one value.
const MAX_BYTES: usize = 256 << 20;

/// Finds the flagged fields that a type rejects by `deny_unknown_fields`. Serde names them only in an error's text.
fn denied(
    (names, flags): (&[Name], &[bool]),
    length: usize,
    decode_without: &dyn Fn(&[bool]) -> Result<(), BoxError>,
) -> Result<Vec<bool>, BoxError> {
    let mut trials = 0..MAX_BYTES / length;
    let mut unknown_name = |removed: &[bool]| -> Result<_, BoxError> {
        trials.next().ok_or("it has too many fields that this host does not know")?;
        let Err(error) = decode_without(removed) else {
            return Ok(None);
        };
        let text = error.to_string();
        match text.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`')) {
            Some((name, _)) => Ok(Some((name.to_owned(), error))),
            None => Err(error),
        }
    };
    let (mut removed, mut suspects) = (vec![false; names.len()], BTreeSet::new());
    while let Some((name, error)) = unknown_name(&removed)? {
        let count = suspects.len();
        let flagged = (0..names.len().min(flags.len())).filter(|at| flags[*at]);
        suspects.extend(flagged.filter(|at| names[*at].1 == name));
        if suspects.len() == count {
            return Err(error);
        }
        suspects.iter().for_each(|at| removed[*at] = true);
    }
    // Another struct may know a field of the same name, and have another default for it.
    let is_thorough = suspects.len() <= THOROUGH_BYTES / length;
    let mut groups = BTreeMap::<_, Vec<usize>>::new();
    for at in suspects {
        groups.entry((&names[at], is_thorough.then_some(at))).or_default().push(at);
    }
    for group in groups.into_values() {
        group.iter().for_each(|at| removed[*at] = false);
        let is_denied = unknown_name(&removed)?.is_some();
        group.iter().for_each(|at| removed[*at] = is_denied);
    }
    Ok(removed)
}

/// Decodes JSON. Also returns what was decoded, which lacks the marked fields that `T` denies.
pub(super) fn from_json<T: DeserializeOwned>(
    marked: &[u8],
) -> Result<(T, Cow<'_, [u8]>), BoxError> {
    let error = match serde_json::from_slice(marked) {
        Ok(value) => return Ok((value, marked.into())),
        Err(error) => error,
    };
    let (json, flags) = marks::split_json(marked);
    if flags.is_empty() || json.is_empty() {
        return Err(error.into());
    }
    let names = marks::json_names(json);
    let removed = denied((&names, &flags), json.len(), &|removed| {
        Ok(serde_json::from_slice::<T>(&marks::json_without(json, removed)).map(drop)?)
    })?;
    let (mut kept_flags, mut removed_depth) = (Vec::new(), None);
    for (((depth, _), flag), is_removed) in names.iter().zip(flags).zip(&removed) {
        removed_depth =
            removed_depth.filter(|outer| *outer < depth).or(is_removed.then_some(depth));
        kept_flags.extend(removed_depth.is_none().then_some(flag));
    }
    let mut kept = marks::json_without(json, &removed);
    marks::append_to_json(&mut kept, &kept_flags);
    Ok((serde_json::from_slice(&kept)?, kept.into()))
}

/// Decodes a state, without the marked fields that `T` denies.
pub(super) fn from_state<T: DeserializeOwned>(state: &[u8], packed: &[u8]) -> Result<T, BoxError> {
    let read = read_value(state);
    if read.is_ok() || packed.is_empty() {
        return read;
    }
    let Tree(tree) = Tree::parse(state)?;
    let fields = marks::state_fields(&tree).into_iter();
    let names = fields.map(|(depth, name, _)| (depth, name.as_str().unwrap_or("").to_owned()));
    let read = |removed: &[bool]| {
        read_value::<T>(&bytes(&marks::state_without(&tree, &marks::in_state(&tree, removed))))
    };
    let (names, flags) = (Vec::from_iter(names), marks::unpack(packed));
    read(&denied((&names, &flags), state.len(), &|removed| read(removed).map(drop))?)
}

/// A field's name and value, and the flags of the fields inside it.
type Kept = (Value, Value, Vec<bool>);

/// The unknown defaults of a state, by the [`Outline::places`] of their structs. They are written back, because the
/// next reader may have other defaults: it can be a later release, or take them from its environment.
#[derive(Default)]
pub(super) struct UnknownDefaults(BTreeMap<u64, Vec<Kept>>);

impl UnknownDefaults {
    /// Also returns the `stored` state without them. This release has read it as `known`.
    pub(super) fn take(
        (stored, packed): (&[u8], &[u8]),
        (known, outline): (&[u8], &Outline),
    ) -> Result<(Self, Vec<u8>), BoxError> {
        let (Tree(stored), Tree(known)) = (Tree::parse(stored)?, Tree::parse(known)?);
        let marked = marks::in_state(&stored, &marks::unpack(packed));
        let is_marked = |value: &Value| marked.contains(&ptr::from_ref(value));
        let mut places = BTreeMap::new();
        locate(&known, &mut outline.places.iter(), &mut places);
        let (mut this, mut taken) = (Self::default(), Nodes::new());
        for field in moved_values::carriers(&stored, &known) {
            if let Some(place) = places.get(&ptr::from_ref(field.known))
                && is_marked(field.unknown)
            {
                let inner = marks::state_fields(field.unknown).into_iter();
                let flags = inner.map(|(.., value)| is_marked(value)).collect();
                let kept = (field.name.clone(), field.unknown.clone(), flags);
                this.0.entry(*place).or_default().push(kept);
                taken.insert(ptr::from_ref(field.unknown));
            }
        }
        Ok((this, bytes(&marks::state_without(&stored, &taken))))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds them to `merged`, which is the `new` state with the other unknown fields. Also returns the result's flags.
    pub(super) fn put_back(
        &self,
        (new, flags, outline): (&[u8], &[bool], &Outline),
        merged: &[u8],
    ) -> Result<(Vec<u8>, Vec<bool>), BoxError> {
        let (Tree(new), Tree(mut merged)) = (Tree::parse(new)?, Tree::parse(merged)?);
        let mut all = Vec::new();
        self.add(&new, &mut (flags.iter(), outline.places.iter()), &mut merged, &mut all);
        Ok((bytes(&merged), all))
    }

    fn add(
        &self,
        new: &Value,
        of_new: &mut (slice::Iter<'_, bool>, slice::Iter<'_, u64>),
        merged: &mut Value,
        flags: &mut Vec<bool>,
    ) {
        match merged {
            Value::Array(items) => {
                for (at, item) in items.iter_mut().enumerate() {
                    self.add(&new[at], of_new, item, flags);
                }
            }
            Value::Map(map) => {
                let defaults = new.as_map().and_then(|_| self.0.get(of_new.1.next()?));
                // The unknown fields follow the others.
                for (at, (name, value)) in map.iter_mut().enumerate() {
                    let own = new.as_map().and_then(|own| own.get(at));
                    flags.push(own.is_some() && of_new.0.next() == Some(&true));
                    self.add(own.map_or(&Value::Nil, |own| &own.0), of_new, name, flags);
                    self.add(own.map_or(&Value::Nil, |own| &own.1), of_new, value, flags);
                }
                for (name, value, inner) in defaults.into_iter().flatten() {
                    if map.iter().all(|(other, _)| other != name) {
                        map.push((name.clone(), value.clone()));
                        flags.push(true);
                        flags.extend(inner);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Gives each map its place.
fn locate(
    value: &Value,
    places: &mut slice::Iter<'_, u64>,
    found: &mut BTreeMap<*const Value, u64>,
) {
    found.extend(value.as_map().and_then(|_| Some((ptr::from_ref(value), *places.next()?))));
    let entries = value.as_map().into_iter().flatten().flat_map(|(name, value)| [name, value]);
    for part in entries.chain(value.as_array().into_iter().flatten()) {
        locate(part, places, found);
    }
}
