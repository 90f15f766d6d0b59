//! Splits a file with a JSON array into its elements, without holding more than one of them.
//!
//! The cursor rests on the `[` or `,` before the next element. So it needs no other state, and a file that ends before
//! its `]` always has an unread rest. An object outside an array is one record.

use odeon_connect_data::Value;
use serde::{Deserialize, Serialize};

use super::lines::{Line, Lines};
use super::output::Output;
use super::parser::{Cursor, EXCERPT_BYTES};

/// How far the search for the end of a value has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Nesting {
    in_array: bool,
    depth: u64,
    in_string: bool,
    escaped: bool,
}

impl Nesting {
    /// Returns where the value ends, unless the chunk ends first.
    fn find_end(&mut self, text: &Lines<'_>, start: usize) -> Option<usize> {
        for at in (start..).step_by(text.unit()) {
            match ascii_at(text, at)? {
                _ if self.escaped => self.escaped = false,
                b'"' => self.in_string = !self.in_string,
                // No string has a line break, so a missing quote spoils only its own line.
                b'\n' => self.in_string = false,
                byte if self.in_string => self.escaped = byte == b'\\',
                b',' | b']' if self.depth == 0 => return Some(at),
                b'}' if self.depth == 1 && !self.in_array => return Some(at + text.unit()),
                b'{' | b'[' => self.depth = self.depth.saturating_add(1),
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
        }
        None
    }
}

/// The code unit at a position. Those beyond ASCII have no meaning for the structure.
fn ascii_at(text: &Lines<'_>, at: usize) -> Option<u8> {
    text.unit_at(at).map(|unit| u8::try_from(unit).unwrap_or(u8::MAX))
}

/// Reads the values from `first` on, as [`Parser::parse`](super::parser::Parser::parse) does.
pub(super) fn parse(
    name: &str,
    cursor: &mut Cursor,
    (mut text, first): (Lines<'_>, usize),
    limit: usize,
    output: &mut Output,
) -> Result<(), String> {
    let (chunk, unit, mut at) = (text.chunk, text.unit(), first);
    let chunk_end = chunk.len() - chunk.len() % unit;
    while let Some(byte) = ascii_at(&text, at).filter(|_| !output.is_full()) {
        let position = cursor.position + at as u64;
        let next = if let Some(mut nesting) = cursor.json {
            let end = nesting.find_end(&text, at);
            cursor.json = end.is_none().then_some(nesting);
            end.unwrap_or(chunk_end)
        } else if matches!(byte, b'[' | b',' | b'{') {
            let mut nesting = Nesting { in_array: byte != b'{', ..Nesting::default() };
            let start = if nesting.in_array { at + unit } else { at };
            let end = nesting.find_end(&text, start);
            let next = end.unwrap_or(chunk_end);
            let is_overlong = next - start > limit;
            let value = match end {
                _ if is_overlong => {
                    Err(format!("it is longer than max.line.bytes ({limit} bytes)"))
                }
                Some(_) => decode(&mut text, &Line { text: start..next, next }),
                None if text.is_complete => Err("the file ends before its closing bracket".into()),
                None => break,
            };
            match value {
                Ok(Some(value)) => output.push(value.into()),
                Ok(None) => {}
                Err(reason) => {
                    let until = if is_overlong { next.min(start + EXCERPT_BYTES) } else { next };
                    let reason = format!("{name:?}, the value after byte {position}: {reason}");
                    if !output.reject(chunk.slice(start..until), reason) {
                        break;
                    }
                    cursor.json = end.is_none().then_some(nesting);
                }
            }
            next
        } else if byte == b']' || byte.is_ascii_whitespace() {
            at + unit
        } else if at == first {
            return Err(format!("format=json expects an array or an object at byte {position}"));
        } else {
            break;
        };
        output.count_bytes(next - at);
        at = next;
    }
    cursor.position += at as u64;
    cursor.line = None;
    Ok(())
}

/// Returns `None` for the inside of an empty array.
fn decode(text: &mut Lines<'_>, element: &Line) -> Result<Option<Value>, String> {
    let element = text.decode(element)?;
    if element.trim().is_empty() {
        return Ok(None);
    }
    Value::from_json(element.as_bytes()).map(Some).map_err(|error| error.to_string())
}
