//! Detects a command that may have moved or copied a value away from its unknown fields.
//!
//! [`unknown_fields`](super::unknown_fields) keeps a field at its path. That is right for a value that is edited in
//! place or removed. The host cannot see what the handler did, so whatever looks like anything else is a conflict.

use std::collections::BTreeMap;
use std::ptr;

use rmpv::Value;
use serde_json::Value as Json;

use super::unknown_fields::{
    Decode, MAX_TRIALS, Tree, by_name, bytes, pair, pair_equal, unordered,
};
use crate::BoxError;

/// The most pairs of values that are compared for one command.
const MAX_COMPARISONS: usize = 1_000_000;
/// A value that no type expects.
const PROBE: &str = "\0odeon-probe";

/// Why a command must wait for a release that knows a field.
#[derive(Debug, thiserror::Error)]
#[error(
    "this host does not know {name} in the state and cannot keep it, because {cause}; to drop it, raise `VERSION`"
)]
pub(super) struct Moved {
    name: String,
    cause: &'static str,
}

/// What leaves the actor with a command.
pub(super) struct Outgoing<'a> {
    /// The values of records, timers and calls.
    pub(super) effects: Vec<&'a [u8]>,
    pub(super) replies: Vec<&'a [u8]>,
}

/// How well a value can be told from the others in its collection, without its unknown fields.
#[derive(Clone, Copy, PartialEq)]
enum Identity {
    Distinct,
    /// Another element differs only in unknown fields.
    Ambiguous,
    /// It is a key of a map, or a set has merged it with another element.
    Lost,
}

/// A struct with an unknown field, or a variant that is read as `#[serde(other)]`.
struct Carrier<'a> {
    stored: &'a Value,
    known: &'a Value,
    name: &'a Value,
    /// The stored value of the field, or the variant.
    unknown: &'a Value,
    identity: Identity,
}

fn canonical(value: &Value) -> Vec<u8> {
    unordered(value, 0, None)
}

fn find_carriers<'a>(
    stored: &'a Value,
    known: &'a Value,
    identity: Identity,
    found: &mut Vec<Carrier<'a>>,
) {
    match (stored, known) {
        _ if stored == known => {}
        (Value::Map(fields), Value::Map(known_fields)) => {
            let names = by_name(known_fields);
            for (name, unknown) in fields {
                match (names.get(&bytes(name)), known_fields.first()) {
                    (Some(known), _) => find_carriers(unknown, known, identity, found),
                    (None, Some((key, _))) if !name.is_str() => {
                        find_carriers(name, key, Identity::Lost, found)
                    }
                    (None, _) => found.push(Carrier {
                        stored,
                        known,
                        name,
                        unknown,
                        identity,
                    }),
                }
            }
        }
        (Value::Array(stored), Value::Array(known)) if !known.is_empty() => {
            let sources =
                pair(stored, known).unwrap_or_else(|| (0..known.len()).map(Some).collect());
            let mut left = BTreeMap::from_iter(stored.iter().enumerate());
            let mut groups = BTreeMap::<_, Vec<_>>::new();
            for (known, source) in known.iter().zip(sources) {
                if let Some(stored) = source.and_then(|index| left.remove(&index)) {
                    groups
                        .entry(canonical(known))
                        .or_default()
                        .push((stored, known));
                }
            }
            for equal in groups.values() {
                let is_ambiguous =
                    identity == Identity::Distinct && equal.iter().any(|one| one.0 != equal[0].0);
                for (stored, known) in equal {
                    find_carriers(
                        stored,
                        known,
                        if is_ambiguous {
                            Identity::Ambiguous
                        } else {
                            identity
                        },
                        found,
                    );
                }
            }
            for stored in left.into_values() {
                find_carriers(stored, &known[0], Identity::Lost, found);
            }
        }
        (Value::String(_), Value::String(_)) => found.push(Carrier {
            stored,
            known,
            name: stored,
            unknown: stored,
            identity,
        }),
        _ => {}
    }
}

/// A copy of `value` with `probe` in place of its node `target`.
fn with_probe(value: &Value, target: &Value, probe: &Value) -> Value {
    let copy = |value| with_probe(value, target, probe);
    match value {
        _ if ptr::eq(value, target) => probe.clone(),
        Value::Array(items) => Value::Array(items.iter().map(copy).collect()),
        Value::Map(map) => Value::Map(
            map.iter()
                .map(|(name, value)| (copy(name), copy(value)))
                .collect(),
        ),
        _ => value.clone(),
    }
}

impl Carrier<'_> {
    /// Whether this release knows the field after all: as an alias, as a text that it converts, as a default that it
    /// leaves out, or as part of a value that it writes and never reads.
    fn is_known(&self, state: &Value, decode: Decode<'_>) -> bool {
        let read =
            |target: &Value, probe: Value| decode(&bytes(&with_probe(state, target, &probe)));
        let is_probe = |part: &[u8]| part.eq_ignore_ascii_case(PROBE.as_bytes());
        let is_ignored = |target: &Value| {
            read(target, PROBE.into()).is_ok_and(|read| !read.windows(PROBE.len()).any(is_probe))
        };
        !is_ignored(self.unknown)
            || is_ignored(self.stored) && read(self.stored, true.into()).is_ok()
    }
}

/// The fields of a struct. Any other value is one field, whose name is that value.
#[derive(PartialEq)]
struct Fields(BTreeMap<Vec<u8>, Vec<u8>>);

impl Fields {
    fn of(value: &Value) -> Self {
        Self(match value {
            Value::Map(map) => map
                .iter()
                .map(|(name, value)| (bytes(name), canonical(value)))
                .collect(),
            _ => [(bytes(value), Vec::new())].into(),
        })
    }

    fn count_equal(&self, other: &Self) -> usize {
        self.0
            .iter()
            .filter(|(name, value)| other.0.get(*name) == Some(value))
            .count()
    }

    /// Whether both can have the same type. Either can lack fields, by `skip_serializing_if`.
    fn has_type_of(&self, other: &Self) -> bool {
        let shared = self
            .0
            .keys()
            .filter(|name| other.0.contains_key(*name))
            .count();
        shared == self.0.len().min(other.0.len()).max(1)
    }
}

/// A struct or a variant of the new state that was not at its path before.
struct Arrival<'a> {
    value: &'a Value,
    fields: Fields,
    /// How many fields it has in common with the struct that it replaces, unless that was another variant.
    unchanged: Option<usize>,
}

/// What a command has changed.
#[derive(Default)]
struct Difference<'a> {
    /// For each node of the known state, the node at its path in the new state.
    successors: BTreeMap<*const Value, &'a Value>,
    arrivals: Vec<Arrival<'a>>,
}

impl<'a> Difference<'a> {
    fn add(&mut self, known: Option<&Value>, value: &'a Value) {
        let known = known.filter(|known| known.is_map() == value.is_map());
        self.successors
            .extend(known.map(|known| (ptr::from_ref(known), value)));
        if (value.is_map() || value.is_str()) && known != Some(value) {
            let (fields, before) = (Fields::of(value), known.map(Fields::of));
            if !fields.0.is_empty() && before.as_ref() != Some(&fields) {
                let before =
                    before.filter(|before| before.0.keys().any(|name| fields.0.contains_key(name)));
                let unchanged = before.map(|before| before.count_equal(&fields));
                self.arrivals.push(Arrival {
                    value,
                    fields,
                    unchanged,
                });
            }
        }
        if let Value::Map(map) = value {
            let before = by_name(known.and_then(Value::as_map).map_or(&[][..], Vec::as_slice));
            for (name, value) in map {
                let known = before.get(&bytes(name)).copied();
                if known.is_none() {
                    self.add(None, name);
                }
                self.add(known, value);
            }
        } else if let Value::Array(items) = value {
            let before = known
                .and_then(Value::as_array)
                .map_or(&[][..], Vec::as_slice);
            let sources = pair(before, items).unwrap_or_else(|| pair_equal(before, items));
            for (item, source) in items.iter().zip(sources) {
                self.add(source.map(|index| &before[index]), item);
            }
        }
    }

    /// Whether a value may now be at another path.
    fn has_moved(&self, known: &Value, successor: Option<&Value>) -> bool {
        let fields = Fields::of(known);
        let is_edited = successor.is_some_and(|successor| Fields::of(successor) != fields);
        self.arrivals.iter().any(|arrival| {
            let has_type = arrival.fields.has_type_of(&fields);
            let equal = arrival.fields.count_equal(&fields);
            match (successor, arrival.unchanged) {
                (Some(successor), _) if ptr::eq(successor, arrival.value) => false,
                // It is gone, and may have become any new struct or variant.
                (None, None) => has_type || arrival.value.is_map(),
                (None, Some(_)) => has_type,
                (Some(_), unchanged) if is_edited => {
                    has_type && unchanged.is_none_or(|unchanged| equal > unchanged)
                }
                (Some(_), _) => has_type && equal == fields.0.len(),
            }
        })
    }
}

/// The objects and strings in the messages that are JSON.
fn parts(messages: &[Json]) -> Vec<&Json> {
    let (mut parts, mut next) = (Vec::from_iter(messages), 0);
    while let Some(&part) = parts.get(next) {
        parts.extend(part.as_array().into_iter().flatten());
        parts.extend(
            part.as_object()
                .into_iter()
                .flat_map(|object| object.values()),
        );
        next += 1;
    }
    parts.retain(|part| part.is_object() || part.is_string());
    parts
}

/// Whether JSON has all fields of a value. Only text and integers are compared, since others can have two forms.
fn is_copy(json: &Json, value: &Value) -> bool {
    let Value::Map(fields) = value else {
        return value.is_str() && json.as_str() == value.as_str();
    };
    let has_field = |(name, value): &(Value, Value)| match (
        name.as_str().and_then(|name| json.get(name)),
        value,
    ) {
        (Some(Json::String(text)), Value::String(_)) => value.as_str() == Some(text),
        (Some(Json::Number(number)), Value::Integer(_)) => value.as_i64() == number.as_i64(),
        (found, _) => found.is_some(),
    };
    !fields.is_empty() && fields.iter().all(has_field)
}

/// Checks a command, given the state as it is stored, as this release has read it, and after the command.
///
/// # Errors
/// [`Moved`] if an unknown field may be lost, or may pass to another value.
pub(super) fn check(
    states: [&[u8]; 3],
    outgoing: &Outgoing<'_>,
    decode: Decode<'_>,
) -> Result<(), BoxError> {
    let [stored, known, new] = states.map(Tree::parse);
    let (stored, known, new) = (stored?.0, known?.0, new?.0);
    let mut carriers = Vec::new();
    find_carriers(&stored, &known, Identity::Distinct, &mut carriers);
    if carriers.is_empty() {
        return Ok(());
    }
    let mut difference = Difference::default();
    difference.add(Some(&known), &new);
    let [effects, replies] = [&outgoing.effects, &outgoing.replies].map(|messages| {
        Vec::from_iter(
            messages
                .iter()
                .filter_map(|message| serde_json::from_slice::<Json>(message).ok()),
        )
    });
    let (effects, replies) = (parts(&effects), parts(&replies));
    let (mut comparisons, mut read_fields) = (0, Vec::new());
    for carrier in carriers {
        let successor = difference
            .successors
            .get(&ptr::from_ref(carrier.known))
            .copied();
        // A reply can show a value that stays in the state.
        let messages = if successor.is_some() {
            &effects
        } else {
            &replies
        };
        let has_copy = |json: &&Json| {
            is_copy(json, carrier.known) || successor.is_some_and(|new| is_copy(json, new))
        };
        comparisons += difference.arrivals.len() + messages.len();
        let cause = match carrier.identity {
            _ if comparisons > MAX_COMPARISONS => "the command changes too many values",
            Identity::Lost if !new.is_nil() && states[1] != states[2] => {
                "it is part of a key of a map or a set"
            }
            Identity::Ambiguous if !new.is_nil() && successor.is_none() => {
                "it is not clear which element is removed"
            }
            _ if difference.has_moved(carrier.known, successor) => {
                "the command may move or copy its value"
            }
            _ if successor.is_none() && !outgoing.effects.is_empty()
                || messages.iter().any(has_copy) =>
            {
                "the command may send its value elsewhere"
            }
            _ => continue,
        };
        let siblings = carrier
            .known
            .as_map()
            .into_iter()
            .flatten()
            .map(|(name, _)| name);
        let field = (carrier.name, Vec::from_iter(siblings));
        if read_fields.contains(&field) {
            continue;
        }
        if read_fields.len() == MAX_TRIALS || !carrier.is_known(&stored, decode) {
            let name = carrier.name.to_string().chars().take(100).collect();
            return Err(Moved { name, cause }.into());
        }
        read_fields.push(field);
    }
    Ok(())
}
