//! Applies the differences that MySQL logs for a JSON column with `binlog_row_value_options=PARTIAL_JSON`.

use odeon_connect::{ConnectError, Result};

use super::json::{Binary, MAX_DEPTH, OBJECTS, text_limit, write_string};
use crate::reader::{Reader, malformed};

const REPLACE: u8 = 0;
const INSERT: u8 = 1;
const REMOVE: u8 = 2;

/// A document in which only the containers on the paths of the differences are taken apart.
enum Node<'a> {
    Stored(Binary<'a>),
    /// The members are in MySQL's order: by the key's length, then by its bytes. An array's keys are empty.
    Open {
        is_object: bool,
        members: Vec<(Vec<u8>, Node<'a>)>,
    },
}

enum Step {
    Key(String),
    Index(usize),
    FromLast(usize),
}

fn misfit() -> ConnectError {
    malformed("a partial JSON update does not fit the old value")
}

/// The text of the document `old` after the `diffs`.
pub(super) fn apply(old: &[u8], diffs: &[u8]) -> Result<String> {
    let (mut root, mut reader) = (Node::Stored(Binary::document(old)), Reader::new(diffs));
    let limit = text_limit(old.len() + diffs.len());
    // Each member takes a few bytes of a valid document, so this bounds the memory for one that refers to itself.
    let mut budget = old.len() + diffs.len();
    while !reader.is_empty() {
        let (operation, path) = (reader.byte()?, reader.packed_bytes()?);
        let value = match operation {
            REPLACE | INSERT => Some(Node::Stored(Binary::document(reader.packed_bytes()?))),
            REMOVE => None,
            _ => return Err(misfit()),
        };
        let steps = str::from_utf8(path).ok().and_then(steps).ok_or_else(misfit)?;
        let Some((last, parents)) = steps.split_last() else {
            root = value.ok_or_else(misfit)?;
            continue;
        };
        let mut node = &mut root;
        for step in parents {
            let (members, found) = node.find(step, &mut budget)?;
            node = &mut members[found.map_err(|_| misfit())?].1;
        }
        let (members, found) = node.find(last, &mut budget)?;
        match (found, value, last) {
            (Ok(at), None, _) => drop(members.remove(at)),
            (Ok(at), Some(value), _) if operation == REPLACE => members[at].1 = value,
            (Err(at), Some(value), Step::Key(key)) => {
                members.insert(at, (key.clone().into_bytes(), value))
            }
            (Ok(at) | Err(at), Some(value), Step::Index(_) | Step::FromLast(_))
                if operation == INSERT =>
            {
                members.insert(at, (Vec::new(), value));
            }
            _ => return Err(misfit()),
        }
    }
    let mut text = String::new();
    root.write(&mut text, limit)?;
    Ok(text)
}

type Members<'a> = Vec<(Vec<u8>, Node<'a>)>;

impl<'a> Node<'a> {
    /// The container's members, and where the step's member is or would be inserted.
    fn find(
        &mut self,
        step: &Step,
        budget: &mut usize,
    ) -> Result<(&mut Members<'a>, Result<usize, usize>)> {
        if let Self::Stored(binary) = *self
            && binary.is_container()
        {
            let mut members = Vec::new();
            binary.members(&mut |key, member| {
                *budget = budget.checked_sub(1 + key.len()).ok_or_else(misfit)?;
                members.push((key.to_vec(), Self::Stored(member)));
                Ok(())
            })?;
            *self = Self::Open { is_object: OBJECTS.contains(&binary.code), members };
        }
        let Self::Open { is_object, members } = self else {
            return Err(misfit());
        };
        let count = members.len();
        let found = match (step, *is_object) {
            (Step::Key(key), true) => members.binary_search_by(|(own, _)| {
                (own.len(), &own[..]).cmp(&(key.len(), key.as_bytes()))
            }),
            (Step::Index(index), false) if *index < count => Ok(*index),
            (Step::Index(_), false) => Err(count),
            (Step::FromLast(distance), false) => {
                count.checked_sub(distance.saturating_add(1)).ok_or(0)
            }
            _ => return Err(misfit()),
        };
        Ok((members, found))
    }

    fn write(&self, out: &mut String, limit: usize) -> Result<()> {
        match self {
            Self::Stored(binary) => return binary.write(out, 0, limit),
            Self::Open { is_object, members } => {
                out.push(if *is_object { '{' } else { '[' });
                for (index, (key, member)) in members.iter().enumerate() {
                    out.extend((index > 0).then_some(','));
                    if *is_object {
                        write_string(key, out)?;
                        out.push(':');
                    }
                    member.write(out, limit)?;
                }
                out.push(if *is_object { '}' } else { ']' });
            }
        }
        Ok(())
    }
}

/// Reads a path such as `$.a."b c"[2][last-1]`.
fn steps(path: &str) -> Option<Vec<Step>> {
    let (mut rest, mut steps) = (path.strip_prefix('$')?, Vec::new());
    while !rest.is_empty() && steps.len() < MAX_DEPTH {
        let step;
        (step, rest) = if let Some(index) = rest.strip_prefix('[') {
            let (index, rest) = index.split_once(']')?;
            let step = match index.strip_prefix("last") {
                Some("") => Step::FromLast(0),
                Some(distance) => Step::FromLast(distance.strip_prefix('-')?.parse().ok()?),
                None => Step::Index(index.parse().ok()?),
            };
            (step, rest)
        } else if rest.starts_with(".\"") {
            let mut strings = serde_json::Deserializer::from_str(&rest[1..]).into_iter();
            (Step::Key(strings.next()?.ok()?), &rest[1 + strings.byte_offset()..])
        } else {
            let key = rest.strip_prefix('.')?;
            let (key, rest) = key.split_at(key.find(['.', '[']).unwrap_or(key.len()));
            (Step::Key(key.to_owned()), rest)
        };
        steps.push(step);
    }
    rest.is_empty().then_some(steps)
}
