//! Stores which fields of an encoded value have their defaults: one flag for each entry of a map, in their order.
//!
//! The flags follow the value, where every decoder ignores them. So they stay with it in timers, held commands, stored
//! replies and dead letters, and a host of 0.1.3 that encodes the value again drops them.
//!
//! | After | Flags |
//! |---|---|
//! | JSON | A tab for 1 and a space for 0: the CRC-32 of the JSON from its lowest bit, then the flags |
//! | MessagePack | Eight in a byte from its lowest bit, then `0xc1` |

use std::collections::BTreeSet;
use std::ptr;

use rmpv::Value;
use serde::de::IgnoredAny;

const END: u8 = 0xc1;

/// Nodes of a MessagePack value, by their addresses.
pub(super) type Nodes = BTreeSet<*const Value>;

/// The depth and the name of a field.
pub(super) type Name = (usize, String);

/// The bytes of JSON, with 0 for those inside strings.
fn syntax(json: &[u8]) -> impl Iterator<Item = u8> {
    let (mut is_text, mut is_escaped) = (false, false);
    json.iter().map(move |&byte| {
        is_text ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        if is_text { 0 } else { byte }
    })
}

/// The offset after each field's colon.
pub(super) fn json_fields(json: &[u8]) -> impl Iterator<Item = usize> {
    syntax(json).enumerate().filter(|(_, byte)| *byte == b':').map(|(at, _)| at + 1)
}

pub(super) fn json_names(json: &[u8]) -> Vec<Name> {
    let (mut names, mut depth, mut start) = (Vec::new(), 0_usize, 0);
    for (at, token) in syntax(json).enumerate().filter(|(_, token)| b"{},:".contains(token)) {
        match token {
            b'{' => depth += 1,
            b'}' => depth = depth.saturating_sub(1),
            b':' => {
                names.push((depth, serde_json::from_slice(&json[start..at]).unwrap_or_default()))
            }
            _ => {}
        }
        start = at + 1;
    }
    names
}

fn checksum(json: &[u8]) -> [bool; 32] {
    let sum = crc32fast::hash(json);
    std::array::from_fn(|bit| (sum >> bit) & 1 == 1)
}

fn whitespace(flag: bool) -> u8 {
    if flag { b'\t' } else { b' ' }
}

pub(super) fn append_to_json(json: &mut Vec<u8>, flags: &[bool]) {
    if let Some(last) = flags.iter().rposition(|flag| *flag) {
        let sum = checksum(json);
        json.extend(sum.iter().chain(&flags[..=last]).copied().map(whitespace));
    }
}

/// Returns JSON and its flags. JSON that was edited has none.
pub(super) fn split_json(marked: &[u8]) -> (&[u8], Vec<bool>) {
    let (json, rest) = marked.split_at(marked.trim_ascii_end().len());
    let rest =
        rest.split_first_chunk::<32>().filter(|(sum, _)| **sum == checksum(json).map(whitespace));
    (json, rest.into_iter().flat_map(|(_, flags)| flags).map(|flag| *flag == b'\t').collect())
}

/// The addresses of the marked values.
pub(super) fn in_json(marked: &[u8]) -> BTreeSet<usize> {
    let (json, flags) = split_json(marked);
    let fields = flags.into_iter().zip(json_fields(json)).filter(|(flag, _)| *flag);
    fields.map(|(_, at)| json.as_ptr().addr() + at).collect()
}

/// Removes the flagged fields from what `serde_json` has written.
pub(super) fn json_without(json: &[u8], flags: &[bool]) -> Vec<u8> {
    let (mut kept, mut flags) = (Vec::with_capacity(json.len()), flags.iter());
    let (mut depth, mut field_start, mut skipped_depth) = (0_isize, 0, None);
    for (&byte, token) in json.iter().zip(syntax(json)) {
        let is_flagged = token == b':' && flags.next() == Some(&true);
        match (skipped_depth, token) {
            (None, _) if is_flagged => {
                kept.truncate(field_start);
                skipped_depth = Some(depth);
            }
            (None, b'{' | b',') => {
                kept.push(byte);
                field_start = kept.len();
            }
            (None, _) => kept.push(byte),
            (Some(level), b',') if level == depth => skipped_depth = None,
            (Some(level), b'}') if level == depth => {
                kept.pop_if(|last| *last == b',');
                kept.push(byte);
                skipped_depth = None;
            }
            (Some(_), _) => {}
        }
        depth +=
            isize::from(matches!(token, b'{' | b'[')) - isize::from(matches!(token, b'}' | b']'));
    }
    kept
}

/// What follows a state with these flags.
pub(super) fn pack(flags: &[bool]) -> Vec<u8> {
    let Some(last) = flags.iter().rposition(|flag| *flag) else {
        return Vec::new();
    };
    let byte =
        |flags: &[bool]| flags.iter().rfold(0_u8, |byte, flag| (byte << 1) | u8::from(*flag));
    flags[..=last].chunks(8).map(byte).chain([END]).collect()
}

pub(super) fn unpack(packed: &[u8]) -> Vec<bool> {
    packed.iter().flat_map(|&byte| (0..8_u8).map(move |bit| (byte >> bit) & 1 == 1)).collect()
}

/// Returns a stored state and its packed flags.
pub(super) fn split_state(stored: &[u8]) -> (&[u8], &[u8]) {
    if let [both @ .., END] = stored {
        let mut rest = both;
        if rmp_serde::from_read::<_, IgnoredAny>(&mut rest).is_ok() {
            return both.split_at(both.len() - rest.len());
        }
    }
    (stored, &[])
}

/// The depth, the name and the value of each field.
pub(super) fn state_fields(state: &Value) -> Vec<(usize, &Value, &Value)> {
    fn visit<'a>(value: &'a Value, depth: usize, found: &mut Vec<(usize, &'a Value, &'a Value)>) {
        for item in value.as_array().into_iter().flatten() {
            visit(item, depth, found);
        }
        for (name, value) in value.as_map().into_iter().flatten() {
            found.push((depth, name, value));
            visit(name, depth + 1, found);
            visit(value, depth + 1, found);
        }
    }
    let mut found = Vec::new();
    visit(state, 0, &mut found);
    found
}

/// The values of the flagged fields.
pub(super) fn in_state(state: &Value, flags: &[bool]) -> Nodes {
    let fields = state_fields(state).into_iter().zip(flags).filter(|(_, flag)| **flag);
    fields.map(|((.., value), _)| ptr::from_ref(value)).collect()
}

/// A copy without the fields that have these values.
pub(super) fn state_without(state: &Value, removed: &Nodes) -> Value {
    let copy = |value: &Value| state_without(value, removed);
    match state {
        Value::Array(items) => Value::Array(items.iter().map(copy).collect()),
        Value::Map(map) => {
            let kept = map.iter().filter(|(_, value)| !removed.contains(&ptr::from_ref(value)));
            Value::Map(kept.map(|(name, value)| (copy(name), copy(value))).collect())
        }
        _ => state.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn flags_select_the_same_fields_whatever_their_names_contain(
            fields in prop::collection::btree_map(r#"[a:,"\\{}\[ ]{0,4}"#, any::<(bool, u8)>(), 0..12),
        ) {
            let flags = Vec::from_iter(fields.values().map(|value| value.0));
            let kept = BTreeMap::from_iter(fields.iter().filter(|(_, value)| !value.0));
            let mut json = serde_json::to_vec(&fields).unwrap();
            prop_assert_eq!(json_without(&json, &flags), serde_json::to_vec(&kept).unwrap());
            prop_assert!(json_names(&json).iter().map(|(_, name)| name).eq(fields.keys()));
            append_to_json(&mut json, &flags);
            prop_assert_eq!(in_json(&json).len(), fields.len() - kept.len());
            prop_assert!(in_json(&json[1..]).is_empty());

            let stored = [rmp_serde::to_vec(&fields).unwrap(), pack(&flags)].concat();
            let (mut state, packed) = split_state(&stored);
            let state = rmpv::decode::read_value(&mut state).unwrap();
            let state = state_without(&state, &in_state(&state, &unpack(packed)));
            prop_assert_eq!(crate::durable::unknown_fields::bytes(&state), rmp_serde::to_vec(&kept).unwrap());
        }

        #[test]
        fn arbitrary_bytes_have_no_marks_and_split_within_their_length(bytes in any::<Vec<u8>>()) {
            prop_assert!(in_json(&bytes).is_empty());
            prop_assert!(json_without(&bytes, &vec![true; json_names(&bytes).len()]).len() <= bytes.len());
            let stored = [bytes, vec![END]].concat();
            prop_assert!(stored.starts_with(split_state(&stored).0));
        }
    }
}
