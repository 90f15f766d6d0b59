//! Distinguishes a value that a handler has edited from one that it may have replaced.

use rmpv::Value;
use serde_json::Value as Json;

use super::inspect::to_json;
use super::unknown_fields::{by_name, bytes, unordered};

pub(super) fn canonical(value: &Value) -> Vec<u8> {
    unordered(value, 0, None)
}

/// Whether a value counts as the one that was at its path. A struct with another text, number or flag may be a
/// replacement, which must not get the unknown fields of its predecessor.
pub(super) fn is_edit(known: &Value, new: &Value) -> bool {
    let (Value::Map(known), Value::Map(new)) = (known, new) else {
        return known.is_array() && new.is_array() || bytes(known) == bytes(new);
    };
    let known = by_name(known);
    new.iter().all(|(name, new)| {
        known
            .get(&bytes(name))
            .is_none_or(|known| known.is_map() || known.is_array() || bytes(known) == bytes(new))
    })
}

pub(super) fn is_empty(value: &Value) -> bool {
    value.is_nil()
        || value.as_map().is_some_and(Vec::is_empty)
        || value.as_array().is_some_and(Vec::is_empty)
}

/// Whether the outermost struct looks assigned as a whole: several fields lose their values to a text, a default or a
/// part of the command. If every change counted, no actor would run during a deploy that adds a field.
pub(super) fn is_overwritten(known: &Value, new: &Value, command: &[&Json]) -> bool {
    let (Value::Map(known), Value::Map(new)) = (known, new) else {
        return false;
    };
    let is_default = |value: &Value| {
        is_empty(value)
            || value.as_f64() == Some(0.0)
            || value.as_str() == Some("")
            || value.as_bool() == Some(false)
    };
    let new = by_name(new);
    let mut overwritten = known.iter().filter(|(name, known)| {
        !is_default(known)
            && new.get(&bytes(name)).is_none_or(|new| {
                canonical(new) != canonical(known)
                    && (new.is_str()
                        || new.is_bin()
                        || is_default(new)
                        || command.contains(&&to_json(new)))
            })
    });
    overwritten.nth(1).is_some()
}
