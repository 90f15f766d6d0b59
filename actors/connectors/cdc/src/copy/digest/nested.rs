//! The canonical forms of JSON and of arrays.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::SignedDuration;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Form, NULL, Scalar, frame, scalars};

/// Deeper JSON is compared as text. MySQL allows 100 levels.
const MAX_DEPTH: usize = 128;
/// The longest decimal in a JSON array that is decoded, which takes quadratic time.
const MAX_DECIMAL_BYTES: usize = 4096;

/// Ignores white space, escapes, the order of keys and the spelling of numbers.
pub(super) fn json(value: &RawValue, depth: usize, out: &mut Vec<u8>) -> Option<()> {
    let text = value.get();
    let first = text.bytes().next().filter(|_| depth < MAX_DEPTH)?;
    let child = |value: &RawValue, out: &mut Vec<u8>| {
        frame(value.get().as_bytes(), out, |out| json(value, depth + 1, out));
    };
    out.push(if first.is_ascii_digit() { b'-' } else { first });
    match first {
        b'{' => {
            for (name, value) in serde_json::from_str::<BTreeMap<String, &RawValue>>(text).ok()? {
                frame(name.as_bytes(), out, |_| None);
                child(value, out);
            }
        }
        b'[' => {
            for item in serde_json::from_str::<Vec<&RawValue>>(text).ok()? {
                child(item, out);
            }
        }
        b'"' => out.extend(serde_json::from_str::<String>(text).ok()?.as_bytes()),
        b't' | b'f' | b'n' => {}
        _ => scalars::number(text, out)?,
    }
    Some(())
}

/// Reads a PostgreSQL array, a JSON array or a MySQL vector. An array with several dimensions, or whose first index is
/// not 1, has no canonical form, and so differs from a flat one.
pub(super) fn array(scalar: Scalar, form: Form, text: &str, out: &mut Vec<u8>) -> Option<()> {
    let item = |text: &str, out: &mut Vec<u8>| {
        frame(text.as_bytes(), out, |out| scalars::write(scalar, form, text, out));
    };
    if form == Form::Hex {
        for bytes in scalars::unhex(text)?.chunks(4) {
            item(&f32::from_le_bytes(bytes.try_into().ok()?).to_string(), out);
        }
    } else if let Some(list) = text.strip_prefix('{') {
        let mut rest = list.strip_suffix('}')?;
        while !rest.is_empty() {
            if let Some(quoted) = rest.strip_prefix('"') {
                let (text, after) = unquote(quoted)?;
                item(&text, out);
                rest = if after.is_empty() { after } else { after.strip_prefix(',')? };
            } else {
                let (text, after) = rest.split_once(',').unwrap_or((rest, ""));
                match text {
                    "NULL" => out.push(NULL),
                    _ if text.starts_with('{') => return None,
                    _ => item(text, out),
                }
                rest = after;
            }
        }
    } else {
        for value in serde_json::from_str::<Vec<&RawValue>>(text).ok()? {
            let string = serde_json::from_str::<String>(value.get()).ok();
            match string.as_deref().unwrap_or(value.get()) {
                "null" if string.is_none() => out.push(NULL),
                text => frame(text.as_bytes(), out, |out| {
                    json_item(scalar, text, string.is_some(), out)
                }),
            }
        }
    }
    Some(())
}

/// Returns the text before the closing quote, and what follows that quote.
fn unquote(mut rest: &str) -> Option<(String, &str)> {
    let mut text = String::new();
    loop {
        let (plain, special) = rest.split_at(rest.find(['"', '\\'])?);
        text.push_str(plain);
        if let Some(after) = special.strip_prefix('"') {
            return Some((text, after));
        }
        text.push_str(special.get(1..2)?);
        rest = &special[2..];
    }
}

/// In a JSON array, bytes are in Base64, and times are counts since 1970 or since midnight.
fn json_item(scalar: Scalar, text: &str, is_string: bool, out: &mut Vec<u8>) -> Option<()> {
    match (scalar, is_string) {
        (Scalar::Text | Scalar::Json, false) => return None,
        (Scalar::Bytes, true) => out.extend(BASE64_STANDARD.decode(text).ok()?),
        (Scalar::Bits(length), true) => {
            scalars::packed_bits(&BASE64_STANDARD.decode(text).ok()?, length, out)
        }
        (Scalar::Time, false) => out.extend(text.parse::<i128>().ok()?.to_le_bytes()),
        (Scalar::Date | Scalar::Timestamp, false) => {
            let unit = if scalar == Scalar::Date { 86_400_000_000 } else { 1 };
            let since = SignedDuration::from_micros(text.parse::<i64>().ok()?.checked_mul(unit)?);
            let time = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0).checked_add(since).ok()?;
            scalars::write(scalar, Form::Plain, &time.to_string(), out)?;
        }
        (Scalar::Number, false) if text.starts_with('{') => scalars::number(&decimal(text)?, out)?,
        (Scalar::Float32, _) => scalars::write(scalar, Form::Single, text, out)?,
        _ => scalars::write(scalar, Form::Plain, text, out)?,
    }
    Some(())
}

#[derive(Deserialize)]
struct JsonDecimal {
    scale: i32,
    /// Big-endian two's complement, in Base64.
    value: String,
}

fn decimal(text: &str) -> Option<String> {
    let JsonDecimal { scale, value } = serde_json::from_str(text).ok()?;
    let bytes =
        BASE64_STANDARD.decode(value).ok().filter(|bytes| bytes.len() <= MAX_DECIMAL_BYTES)?;
    let is_negative = *bytes.first()? >= 0x80;
    let mut digits = vec![0u8];
    let mut multiply_add = |factor: u32, mut carry: u32| {
        for digit in &mut digits {
            carry += u32::from(*digit) * factor;
            *digit = (carry % 10) as u8;
            carry /= 10;
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    };
    for byte in bytes {
        multiply_add(256, u32::from(if is_negative { !byte } else { byte }));
    }
    multiply_add(1, u32::from(is_negative));
    let digits = String::from_iter(digits.iter().rev().map(|digit| char::from(b'0' + digit)));
    Some(format!("{}{digits}e{}", if is_negative { "-" } else { "" }, -i64::from(scale)))
}
