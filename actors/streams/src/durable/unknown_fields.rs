//! Carries the fields that a release does not know from an actor's stored state into its new state.
//!
//! It merges three MessagePack values: the *stored* one, the *known* one that this release read from it, and the *new*
//! one after the command. What only the stored value has is unknown. Serde's `ignored_any` would not do, because
//! flattened fields and tagged enums drop unknown fields without it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rmpv::Value;

use crate::BoxError;

/// The most fields that are tried one by one, each at the cost of decoding the state.
pub(super) const MAX_TRIALS: usize = 64;

/// A field's depth and encoded name. All elements of a list share it.
type Field = (usize, Vec<u8>);
pub(super) type Decode<'a> = &'a dyn Fn(&[u8]) -> Result<Vec<u8>, BoxError>;
/// Decides whether an unknown field is carried.
type Keep<'a> = &'a mut dyn FnMut(Field) -> bool;

/// Why the unknown fields cannot be carried, so that the command must wait.
#[derive(Debug, thiserror::Error)]
#[error(
    "this host cannot keep the fields that it does not know, because {0}; to drop them, raise `VERSION`"
)]
pub(super) struct Conflict(&'static str);

/// Whether two encodings have the same bytes in any order, as two encodings of one hash map do.
pub(super) fn has_same_bytes(one: &[u8], other: &[u8]) -> bool {
    use crate::state::value::histogram;
    one == other || one.len() == other.len() && histogram(one) == histogram(other)
}

pub(super) fn bytes(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, value).expect("writing to a Vec cannot fail");
    bytes
}

pub(super) fn by_name(map: &[(Value, Value)]) -> BTreeMap<Vec<u8>, &Value> {
    map.iter().map(|(name, value)| (bytes(name), value)).collect()
}

/// An encoding that ignores the order of maps and lists, and the fields that `only` lacks.
pub(super) fn unordered(value: &Value, depth: usize, only: Option<&BTreeSet<Field>>) -> Vec<u8> {
    let (marker, mut parts): (u8, Vec<Vec<u8>>) = match value {
        Value::Array(items) => {
            (0xdd, items.iter().map(|item| unordered(item, depth + 1, only)).collect())
        }
        Value::Map(map) => {
            let fields = map.iter().map(|(name, value)| ((depth, bytes(name)), value));
            let fields = fields.filter(|(field, _)| only.is_none_or(|only| only.contains(field)));
            (
                0xdf,
                fields
                    .map(|((_, name), value)| [name, unordered(value, depth + 1, only)].concat())
                    .collect(),
            )
        }
        _ => return bytes(value),
    };
    parts.sort_unstable();
    [&[marker][..], &parts.len().to_be_bytes(), &parts.concat()].concat()
}

fn collect_fields(value: &Value, depth: usize, fields: &mut BTreeSet<Field>) {
    for item in value.as_array().into_iter().flatten() {
        collect_fields(item, depth + 1, fields);
    }
    for (name, value) in value.as_map().into_iter().flatten() {
        fields.insert((depth, bytes(name)));
        collect_fields(value, depth + 1, fields);
    }
}

/// A MessagePack value.
pub(super) struct Tree(pub(super) Value);

impl Tree {
    pub(super) fn parse(mut bytes: &[u8]) -> Result<Self, BoxError> {
        Ok(Self(rmpv::decode::read_value(&mut bytes)?))
    }

    /// Whether both differ at most in the order of maps and lists.
    pub(super) fn has_values_of(&self, other: &Self) -> bool {
        unordered(&self.0, 0, None) == unordered(&other.0, 0, None)
    }

    /// Whether both are equal, except for the order of collections that `again`, a second load of `self`, reorders too.
    pub(super) fn is_same(&self, other: &Self, again: &Self) -> bool {
        is_same(&self.0, &other.0, &again.0)
    }
}

fn is_same(one: &Value, other: &Value, again: &Value) -> bool {
    match (one, other, again) {
        (Value::Map(one), Value::Map(other), Value::Map(again)) if one.len() == other.len() => {
            let has_order = |map: &[(Value, Value)]| one.iter().zip(map).all(|(a, b)| a.0 == b.0);
            let (others, agains) = (by_name(other), by_name(again));
            (has_order(other) || !has_order(again))
                && by_name(one).iter().all(|(name, value)| {
                    let found = others.get(name).zip(agains.get(name));
                    found.is_some_and(|(other, again)| is_same(value, other, again))
                })
        }
        (Value::Array(one), Value::Array(other), Value::Array(again))
            if one.len() == other.len() =>
        {
            let sorted = |items: &[Value]| {
                let mut items = Vec::from_iter(items.iter().map(bytes));
                items.sort_unstable();
                items
            };
            let in_order = one.iter().zip(other).zip(again).all(|((a, b), c)| is_same(a, b, c));
            in_order || one != again && sorted(one) == sorted(again) && sorted(one) == sorted(other)
        }
        _ => bytes(one) == bytes(other),
    }
}

/// Returns `new` with the unknown fields of `stored`. `decode` reads a state and encodes it again.
///
/// # Errors
/// [`Conflict`] if it is not clear where an unknown field belongs.
pub(super) fn carry(
    stored: &[u8],
    known: &[u8],
    new: Vec<u8>,
    decode: Decode<'_>,
) -> Result<Vec<u8>, BoxError> {
    let (stored, known, tree) = (Tree::parse(stored)?, Tree::parse(known)?, Tree::parse(&new)?);
    let merged = |keep: Keep<'_>| {
        merge([&stored.0, &known.0, &tree.0], (0, &[]), keep).map(|value| bytes(&value))
    };
    let mut fields = BTreeSet::new();
    let all = merged(&mut |field| {
        fields.insert(field);
        true
    })?;
    if fields.is_empty() {
        return Ok(new);
    }
    let expected = Tree::parse(&decode(&new)?)?;
    let reads_the_same = |merged: &[u8]| {
        let read = decode(merged).and_then(|read| Tree::parse(&read));
        read.is_ok_and(|read| read.has_values_of(&expected))
    };
    if reads_the_same(&all) {
        return Ok(all);
    }
    // A field that changes what this release reads is not unknown to it. It is an alias, or was converted.
    if fields.len() > MAX_TRIALS {
        return Err(Conflict("it converts too many others").into());
    }
    let (mut kept, mut best) = (BTreeSet::new(), new.clone());
    for field in fields {
        let trial = merged(&mut |one| one == field || kept.contains(&one))?;
        if reads_the_same(&trial) {
            kept.insert(field);
            best = trial;
        }
    }
    Ok(best)
}

fn merge(
    values: [&Value; 3],
    (depth, name): (usize, &[u8]),
    keep: Keep<'_>,
) -> Result<Value, Conflict> {
    Ok(match values {
        [stored, known, new] if stored == known => new.clone(),
        [Value::Map(stored), Value::Map(known), Value::Map(new)] => {
            let (all_stored, known, all_new) = (by_name(stored), by_name(known), by_name(new));
            let mut map = Vec::with_capacity(new.len());
            for (key, new) in new {
                let name = bytes(key);
                // `skip_serializing_if` can hide a struct that this release has read.
                let known = known.get(&name).copied().or(new.is_map().then_some(new));
                let value = match all_stored.get(&name).zip(known) {
                    Some((stored, known)) => merge([stored, known, new], (depth + 1, &name), keep)?,
                    None => new.clone(),
                };
                map.push((key.clone(), value));
            }
            let unknown = stored.iter().filter(|(key, _)| {
                let name = bytes(key);
                !known.contains_key(&name)
                    && !all_new.contains_key(&name)
                    && keep((depth + 1, name))
            });
            map.extend(unknown.cloned());
            Value::Map(map)
        }
        [Value::Array(stored), Value::Array(known), Value::Array(new)] => {
            let Some((sources, pairs)) = pair(stored, known).zip(pair(known, new)) else {
                let is_known = fields_of(stored).is_subset(&fields_of(known));
                let conflict = Conflict("it is not clear which element of a list each belongs to");
                return is_known.then(|| Value::Array(new.clone())).ok_or(conflict);
            };
            let items = new.iter().zip(pairs).map(|(new, at)| {
                match at.and_then(|at| Some([&stored[sources[at]?], &known[at], new])) {
                    Some(values) => merge(values, (depth + 1, name), keep),
                    None => Ok(new.clone()),
                }
            });
            Value::Array(items.collect::<Result<_, _>>()?)
        }
        // A variant that this release reads as its `#[serde(other)]`.
        [stored, known @ Value::String(_), new] if known == new && keep((depth, name.to_vec())) => {
            stored.clone()
        }
        [.., new] => new.clone(),
    })
}

pub(super) fn fields_of(items: &[Value]) -> BTreeSet<Field> {
    let mut fields = BTreeSet::new();
    items.iter().for_each(|item| collect_fields(item, 0, &mut fields));
    fields
}

/// The fields in which all elements of a list differ, each with its values and the index of their element.
fn unique_fields(items: &[Value]) -> BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, usize>> {
    let (mut found, mut repeated) = (BTreeMap::<_, BTreeMap<_, _>>::new(), BTreeSet::new());
    for (index, item) in items.iter().enumerate() {
        let fields = match item.as_map().map_or(&[][..], Vec::as_slice) {
            // A variant of an enum.
            [(_, Value::Map(inner))] => inner,
            map => map,
        };
        for (name, value) in fields {
            if found.entry(bytes(name)).or_default().insert(bytes(value), index).is_some() {
                repeated.insert(bytes(name));
            }
        }
    }
    found.retain(|name, _| !repeated.contains(name));
    found
}

/// For each unique field that both lists have, the elements of `to` and `from` that have the same value of it.
fn matches(from: &[Value], to: &[Value]) -> Vec<BTreeMap<usize, usize>> {
    let (old, new) = (unique_fields(from), unique_fields(to));
    Vec::from_iter(new.iter().filter_map(|(name, values)| {
        let old = old.get(name)?;
        Some(BTreeMap::from_iter(
            values.iter().filter_map(|(value, index)| Some((*index, *old.get(value)?))),
        ))
    }))
}

/// For each element of `to`, the index of an equal element of `from`, without regard to the fields that one list lacks.
pub(super) fn pair_equal(from: &[Value], to: &[Value]) -> Vec<Option<usize>> {
    let common = &fields_of(from) & &fields_of(to);
    let [old, new] = [from, to]
        .map(|items| Vec::from_iter(items.iter().map(|item| unordered(item, 0, Some(&common)))));
    let is_in_place = |index: usize| old.len() == new.len() && old[index] == new[index];
    let mut moved: BTreeMap<&[u8], VecDeque<usize>> = BTreeMap::new();
    for index in (0..old.len()).filter(|index| !is_in_place(*index)) {
        moved.entry(&old[index]).or_default().push_back(index);
    }
    let find = |index| {
        if is_in_place(index) { Some(index) } else { moved.get_mut(&*new[index])?.pop_front() }
    };
    (0..new.len()).map(find).collect()
}

/// For each element of `to`, the index of the element of `from` that it was. Returns `None` if that would be a guess.
///
/// Elements that are gone and elements that are new may be the same ones, edited. Only two cases are decided: they have
/// the same positions, or they are at opposite ends of a queue. In both, no field that could be an id may contradict.
pub(super) fn pair(from: &[Value], to: &[Value]) -> Option<Vec<Option<usize>>> {
    let mut pairs = pair_equal(from, to);
    let kept = BTreeSet::from_iter(pairs.iter().flatten().copied());
    let gone = Vec::from_iter((0..from.len()).filter(|index| !kept.contains(index)));
    let new = Vec::from_iter((0..to.len()).filter(|index| pairs[*index].is_none()));
    if gone.is_empty() || new.is_empty() {
        return Some(pairs);
    }
    let mut matches = matches(from, to);
    for found in &mut matches {
        found.retain(|index, at| pairs[*index].is_none() && !kept.contains(at));
    }
    if from.len() == to.len() && gone == new {
        let most = matches.iter().map(BTreeMap::len).max();
        let mut ids = matches.iter().filter(|found| Some(found.len()) == most).flatten();
        new.iter().for_each(|index| pairs[*index] = Some(*index));
        return ids.all(|(index, at)| index == at).then_some(pairs);
    }
    let is_front = |indexes: &[usize]| indexes.last() == Some(&(indexes.len() - 1));
    let is_back = |indexes: &[usize]| indexes[0] == kept.len();
    let is_queue = is_front(&gone) && is_back(&new) || is_back(&gone) && is_front(&new);
    (is_queue && matches.iter().all(BTreeMap::is_empty)).then_some(pairs)
}
