//! MySQL's binary JSON, written as the text that the server returns, without the spaces.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use odeon_connect::Result;

use super::rows::{decimal, packed_civil, packed_time};
use crate::cell::MICROS;
use crate::reader::{Reader, malformed};

/// MySQL's own limit.
pub(super) const MAX_DEPTH: usize = 100;
pub(super) const OBJECTS: [u8; 2] = [0, 1];
const LITERAL: u8 = 4;

/// A value, with the bytes from its start to the end of its container.
#[derive(Debug, Clone, Copy)]
pub(super) struct Binary<'a> {
    pub(super) code: u8,
    bytes: &'a [u8],
}

impl<'a> Binary<'a> {
    pub(super) fn document(bytes: &'a [u8]) -> Self {
        match bytes {
            [code, bytes @ ..] => Self { code: *code, bytes },
            // A required column without a value reads as null.
            [] => Self { code: LITERAL, bytes: &[0] },
        }
    }

    pub(super) fn is_container(self) -> bool {
        self.code < LITERAL
    }

    /// Calls `visit` with each member of an object or an array. An array's keys are empty.
    pub(super) fn members(self, visit: &mut dyn FnMut(&'a [u8], Self) -> Result<()>) -> Result<()> {
        let width = if self.code & 1 == 0 { 2 } else { 4 };
        let mut header = Reader::new(self.bytes);
        let (count, size) = (header.little(width)? as usize, header.little(width)? as usize);
        let bytes = Reader::new(self.bytes).take(size)?;
        let from = |offset: u64| {
            bytes.get(offset as usize..).ok_or_else(|| malformed("an offset in JSON is invalid"))
        };
        let key_bytes = if OBJECTS.contains(&self.code) { width + 2 } else { 0 };
        let mut keys = Reader::new(header.take(count.saturating_mul(key_bytes))?);
        for _ in 0..count {
            let key = match key_bytes {
                0 => &[],
                _ => Reader::new(from(keys.little(width)?)?).take(keys.little(2)? as usize)?,
            };
            let (code, entry) = (header.byte()?, header.take(width)?);
            let is_inlined = matches!(code, 4..=6) || (width == 4 && matches!(code, 7 | 8));
            let bytes = if is_inlined { entry } else { from(Reader::new(entry).little(width)?)? };
            visit(key, Self { code, bytes })?;
        }
        Ok(())
    }

    /// Appends the value's text. It stops once `out` is longer than `limit`, since offsets may point to shared bytes.
    pub(super) fn write(self, out: &mut String, depth: usize, limit: usize) -> Result<()> {
        if depth > MAX_DEPTH || out.len() > limit {
            return Err(malformed("a JSON value is too deep or refers to itself"));
        }
        let mut value = Reader::new(self.bytes);
        match self.code {
            0..LITERAL => {
                let is_object = OBJECTS.contains(&self.code);
                out.push(if is_object { '{' } else { '[' });
                let start = out.len();
                self.members(&mut |key, member| {
                    out.extend((out.len() > start).then_some(','));
                    if is_object {
                        write_string(key, out)?;
                        out.push(':');
                    }
                    member.write(out, depth + 1, limit)
                })?;
                out.push(if is_object { '}' } else { ']' });
            }
            LITERAL => out.push_str(match value.byte()? {
                0 => "null",
                1 => "true",
                _ => "false",
            }),
            code @ (5 | 7 | 9) => write!(out, "{}", value.signed(1 << ((code - 3) / 2))?)?,
            code @ (6 | 8 | 10) => write!(out, "{}", value.little(1 << ((code - 4) / 2))?)?,
            11 => write_double(f64::from_bits(value.little(8)?), out)?,
            12 => write_string(counted(&mut value)?, out)?,
            15 => write_opaque(value.byte()?, counted(&mut value)?, out)?,
            _ => return Err(malformed("a JSON value has an unknown type")),
        }
        Ok(())
    }
}

pub(crate) fn to_text(document: &[u8]) -> Result<String> {
    let mut text = String::with_capacity(document.len());
    Binary::document(document).write(&mut text, 0, text_limit(document.len()))?;
    Ok(text)
}

/// No valid document of `size` bytes has a longer text.
pub(super) fn text_limit(size: usize) -> usize {
    64 + 8 * size
}

/// Removes the spaces between the tokens of JSON text.
pub(crate) fn compact(text: &[u8]) -> Vec<u8> {
    let (mut compact, mut in_string, mut is_escaped) = (text.to_vec(), false, false);
    compact.retain(|byte| {
        in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        in_string || *byte != b' '
    });
    compact
}

/// Bytes after their count, which has seven bits in each byte.
fn counted<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8]> {
    let mut count = 0;
    for shift in (0..28).step_by(7) {
        let byte = reader.byte()?;
        count |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    reader.take(count)
}

pub(super) fn write_string(bytes: &[u8], out: &mut String) -> Result<()> {
    out.push('"');
    for c in String::from_utf8_lossy(bytes).chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\x08' => out.push_str("\\b"),
            '\x0c' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            ..' ' => write!(out, "\\u{:04x}", u32::from(c))?,
            _ => out.push(c),
        }
    }
    out.push('"');
    Ok(())
}

fn write_double(number: f64, out: &mut String) -> Result<()> {
    let (size, is_whole) = (number.abs(), number.fract() == 0.0);
    if number != 0.0 && (size < 1e-15 || (size >= 1e15 && is_whole)) {
        write!(out, "{number:e}")?;
    } else {
        write!(out, "{number}{}", if is_whole { ".0" } else { "" })?;
    }
    Ok(())
}

/// A value of a column type that JSON does not have.
fn write_opaque(column_type: u8, bytes: &[u8], out: &mut String) -> Result<()> {
    const LINE_BYTES: usize = 57;
    let mut value = Reader::new(bytes);
    match column_type {
        246 => {
            let (precision, scale) = (value.byte()?, value.byte()?);
            out.push_str(&decimal(&mut value, precision, scale)?);
        }
        7 | 10..=12 => {
            let packed = value.signed(8)?;
            let size = packed.unsigned_abs();
            let (whole, fraction) = ((size >> 24).cast_signed(), (size & 0xff_ffff).cast_signed());
            let (civil, mut micros) = (packed_civil(whole, fraction), packed_time(whole, fraction));
            out.push_str(if packed < 0 { "\"-" } else { "\"" });
            if column_type != 11 {
                write!(out, "{:04}-{:02}-{:02}", civil.year, civil.month, civil.day)?;
                out.extend((column_type != 10).then_some(' '));
                micros = civil.micros;
            }
            if column_type != 10 {
                let (seconds, micros) = (micros / MICROS, micros % MICROS);
                write!(
                    out,
                    "{:02}:{:02}:{:02}.{micros:06}",
                    seconds / 3600,
                    seconds / 60 % 60,
                    seconds % 60
                )?;
            }
            out.push('"');
        }
        253 => write_string(bytes, out)?,
        _ => {
            let lines: Vec<_> =
                bytes.chunks(LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
            write!(out, "\"base64:type{column_type}:{}\"", lines.join("\\n"))?;
        }
    }
    Ok(())
}
