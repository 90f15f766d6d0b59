//! Detects a command that may have moved or copied a value away from its unknown fields.
//!
//! [`unknown_fields`](super::unknown_fields) keeps a field at its path. That is right for a value that stays in
//! place or is removed. The host cannot see what the handler did, so whatever looks like anything else is a conflict.

use std::collections::BTreeMap;
use std::{ptr, slice};

use rmpv::Value;
use serde_json::Value as Json;

use super::replaced_values::{canonical, is_edit, is_empty, is_overwritten};
use super::unknown_fields::{
    Decode, MAX_TRIALS, Tree, by_name, bytes, fields_of, pair, pair_equal,
};
use crate::BoxError;

/// The most pairs of values that are compared for one command.
const MAX_COMPARISONS: usize = 1_000_000;
/// How much is decoded to find out whether fields are unknown, if that allows more than [`MAX_TRIALS`].
const MAX_TRIAL_BYTES: usize = 16 << 20;
/// A value that no type expects.
const PROBE: &str = "\0odeon-probe";

/// Why a command must wait for a release that knows a field.
#[derive(Debug, thiserror::Error)]
#[error(
    "this host does not know {name} in the state, and {cause}; deploy a release that has it, \
     or to drop it, raise `VERSION`"
)]
pub(super) struct Moved {
    name: String,
    cause: &'static str,
}

/// What enters and leaves the actor with a command.
#[derive(Default)]
pub(super) struct Exchange<'a> {
    pub(super) command: &'a [u8],
    pub(super) reply: Option<Vec<u8>>,
    /// Whether it makes a record, a timer, a call, or a reply that another actor may get. Nothing shows from which
    /// parts of the state these were computed.
    pub(super) has_effects: bool,
    /// Why any unknown field makes it wait, whatever it does with the state.
    pub(super) needs_all_fields: Option<&'static str>,
}

/// How well a value can be distinguished from the others in its collection, without its unknown fields.
#[derive(Clone, Copy, PartialEq)]
enum Identity {
    Distinct,
    /// Another element differs only in unknown fields.
    Ambiguous,
    /// It is a key of a map, or a set has merged it with another element.
    Lost,
}

/// A struct with an unknown field, or a variant that is read as `#[serde(other)]`.
pub(super) struct Carrier<'a> {
    stored: &'a Value,
    pub(super) known: &'a Value,
    pub(super) name: &'a Value,
    /// The stored value of the field, or the variant.
    pub(super) unknown: &'a Value,
    identity: Identity,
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
                        let [stored, known] =
                            [name, key].map(|key| fields_of(slice::from_ref(key)));
                        // A key also differs if this release has added a field to it.
                        if stored == known || !stored.is_subset(&known) {
                            find_carriers(name, key, Identity::Lost, found);
                        }
                    }
                    (None, _) => found.push(Carrier { stored, known, name, unknown, identity }),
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
                    groups.entry(canonical(known)).or_default().push((stored, known));
                }
            }
            for equal in groups.values() {
                let is_ambiguous =
                    identity == Identity::Distinct && equal.iter().any(|one| one.0 != equal[0].0);
                for (stored, known) in equal {
                    find_carriers(
                        stored,
                        known,
                        if is_ambiguous { Identity::Ambiguous } else { identity },
                        found,
                    );
                }
            }
            for stored in left.into_values() {
                find_carriers(stored, &known[0], Identity::Lost, found);
            }
        }
        (Value::String(_), Value::String(_)) => {
            found.push(Carrier { stored, known, name: stored, unknown: stored, identity })
        }
        _ => {}
    }
}

pub(super) fn carriers<'a>(stored: &'a Value, known: &'a Value) -> Vec<Carrier<'a>> {
    let mut found = Vec::new();
    find_carriers(stored, known, Identity::Distinct, &mut found);
    found
}

/// A copy of `value` with `probe` in place of its node `target`.
fn with_probe(value: &Value, target: &Value, probe: &Value) -> Value {
    let copy = |value| with_probe(value, target, probe);
    match value {
        _ if ptr::eq(value, target) => probe.clone(),
        Value::Array(items) => Value::Array(items.iter().map(copy).collect()),
        Value::Map(map) => {
            Value::Map(map.iter().map(|(name, value)| (copy(name), copy(value))).collect())
        }
        _ => value.clone(),
    }
}

/// Whether this release drops a node of the stored state. It does not if the node is an alias, a text that it converts,
/// or a default that it leaves out.
fn is_ignored(state: &Value, node: &Value, decode: Decode<'_>) -> bool {
    let is_probe = |part: &[u8]| part.eq_ignore_ascii_case(PROBE.as_bytes());
    decode(&bytes(&with_probe(state, node, &PROBE.into())))
        .is_ok_and(|read| !read.windows(PROBE.len()).any(is_probe))
}

/// Whether this release never reads a node that it writes.
fn is_write_only(state: &Value, node: &Value, decode: Decode<'_>) -> bool {
    is_ignored(state, node, decode)
        && decode(&bytes(&with_probe(state, node, &true.into()))).is_ok()
}

/// The fields of a struct. Any other value is one field, whose name is that value.
#[derive(PartialEq)]
struct Fields(BTreeMap<Vec<u8>, Vec<u8>>);

impl Fields {
    fn of(value: &Value) -> Self {
        Self(match value {
            Value::Map(map) => {
                map.iter().map(|(name, value)| (bytes(name), canonical(value))).collect()
            }
            _ => [(bytes(value), Vec::new())].into(),
        })
    }

    fn count_equal(&self, other: &Self) -> usize {
        self.0.iter().filter(|(name, value)| other.0.get(*name) == Some(value)).count()
    }

    /// Whether both can have the same type. Either can lack fields, by `skip_serializing_if`.
    fn has_type_of(&self, other: &Self) -> bool {
        let shared = self.0.keys().filter(|name| other.0.contains_key(*name)).count();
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
    /// The nodes of the new state that have no predecessor, unless they are empty.
    additions: Vec<&'a Value>,
}

impl<'a> Difference<'a> {
    fn add(&mut self, known: Option<&Value>, value: &'a Value) {
        // The fields of the outermost struct belong to the actor, whatever else changes.
        let is_root = self.successors.is_empty() && value.is_map();
        let known = known.filter(|known| is_root && known.is_map() || is_edit(known, value));
        self.additions.extend((known.is_none() && !is_empty(value)).then_some(value));
        self.successors.extend(known.map(|known| (ptr::from_ref(known), value)));
        if (value.is_map() || value.is_str()) && known != Some(value) {
            let (fields, before) = (Fields::of(value), known.map(Fields::of));
            if !fields.0.is_empty() && before.as_ref() != Some(&fields) {
                let before =
                    before.filter(|before| before.0.keys().any(|name| fields.0.contains_key(name)));
                let unchanged = before.map(|before| before.count_equal(&fields));
                self.arrivals.push(Arrival { value, fields, unchanged });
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
            let before = known.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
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
                (None, _) => has_type,
                (Some(_), unchanged) if is_edited => {
                    has_type && unchanged.is_none_or(|unchanged| equal > unchanged)
                }
                (Some(_), _) => has_type && equal == fields.0.len(),
            }
        })
    }
}

/// The values in a message, at any depth.
fn parts(message: &Json) -> Vec<&Json> {
    let (mut parts, mut next) = (vec![message], 0);
    while let Some(&part) = parts.get(next) {
        parts.extend(part.as_array().into_iter().flatten());
        parts.extend(part.as_object().into_iter().flat_map(|object| object.values()));
        next += 1;
    }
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
    exchange: &Exchange<'_>,
    decode: Decode<'_>,
) -> Result<(), BoxError> {
    let [stored, known, new] = states.map(Tree::parse);
    let (stored, known, new) = (stored?.0, known?.0, new?.0);
    let mut carriers = carriers(&stored, &known);
    if carriers.is_empty() {
        return Ok(());
    }
    let mut difference = Difference::default();
    difference.add(Some(&known), &new);
    // `skip_serializing_if` can hide a struct that this release has read, until the command gives it another value.
    let mut hidden = Vec::new();
    for carrier in carriers.iter().filter(|carrier| carrier.unknown.is_map()) {
        if let Some(successor) = difference.successors.get(&ptr::from_ref(carrier.known)).copied()
            && let Some(name) = carrier.name.as_str()
        {
            find_carriers(carrier.unknown, &successor[name], carrier.identity, &mut hidden);
        }
    }
    carriers.extend(hidden);
    let [command, reply] = [exchange.command, exchange.reply.as_deref().unwrap_or_default()]
        .map(|message| serde_json::from_slice(message).unwrap_or(Json::Null));
    let (mut command, mut reply) = (parts(&command), parts(&reply));
    let is_root_replaced = carriers.iter().any(|carrier| ptr::eq(carrier.known, &known))
        && is_overwritten(&known, &new, &command);
    for parts in [&mut command, &mut reply] {
        parts.retain(|part| part.is_object() || part.is_string());
    }
    let mut comparisons = 0;
    let builds_struct = difference.additions.iter().filter(|value| value.is_map()).any(|value| {
        comparisons += command.len();
        comparisons > MAX_COMPARISONS || !command.iter().any(|json| is_copy(json, value))
    });
    let (mut read_fields, mut write_only) = (Vec::new(), Vec::new());
    let max_trials = MAX_TRIALS.max(MAX_TRIAL_BYTES / states[0].len());
    for carrier in carriers {
        let successor = difference.successors.get(&ptr::from_ref(carrier.known)).copied();
        // A reply can show a value that stays in the state.
        let reply = if successor.is_some() { &[][..] } else { &reply };
        comparisons += difference.arrivals.len() + reply.len();
        let is_root = ptr::eq(carrier.known, &known);
        let is_replaced = match successor {
            None => !difference.additions.is_empty(),
            Some(_) if is_root => is_root_replaced,
            Some(successor) => canonical(successor) != canonical(carrier.known),
        };
        let cause = match (exchange.needs_all_fields, carrier.identity) {
            (Some(cause), _) => cause,
            _ if comparisons > MAX_COMPARISONS => "the command changes too many values",
            (_, Identity::Lost) if !new.is_nil() && states[1] != states[2] => {
                "it is part of a key of a map or a set"
            }
            (_, Identity::Ambiguous) if !new.is_nil() && successor.is_none() => {
                "it is not clear which element is removed"
            }
            _ if difference.has_moved(carrier.known, successor) => {
                "the command may move or copy its value"
            }
            _ if is_replaced => "the command may move or replace its value",
            _ if builds_struct && !is_root => "the command may build another value from its value",
            _ if exchange.has_effects || reply.iter().any(|json| is_copy(json, carrier.known)) => {
                "the command may send its value elsewhere"
            }
            _ => continue,
        };
        let siblings = carrier.known.as_map().into_iter().flatten().map(|(name, _)| name);
        let field = (carrier.name, Vec::from_iter(siblings));
        if read_fields.contains(&field) || write_only.contains(&ptr::from_ref(carrier.stored)) {
            continue;
        }
        let has_trial = read_fields.len() < max_trials;
        if has_trial && is_write_only(&stored, carrier.stored, decode) {
            write_only.push(ptr::from_ref(carrier.stored));
        } else if !has_trial || is_ignored(&stored, carrier.unknown, decode) {
            let name = carrier.name.to_string().chars().take(100).collect();
            return Err(Moved { name, cause }.into());
        }
        read_fields.push(field);
    }
    Ok(())
}
