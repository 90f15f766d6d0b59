//! The canonical forms of single values. Nothing is rounded, and `None` means that the text has no such form.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;

use super::{Form, Scalar, nested};

const SECOND_US: i128 = 1_000_000;

pub(super) fn write(scalar: Scalar, form: Form, text: &str, out: &mut Vec<u8>) -> Option<()> {
    match scalar {
        Scalar::Text if form == Form::Hex => out.extend(unhex(text)?),
        Scalar::Text => out.extend(text.as_bytes()),
        Scalar::Number => number(digits(text), out)?,
        Scalar::Float32 | Scalar::Float64 => out.extend(float(scalar, form, text)?.to_le_bytes()),
        Scalar::Bytes => out.extend(unhex(text.strip_prefix("\\x").unwrap_or(text))?),
        Scalar::Bits(length) if form == Form::Hex => packed_bits(&unhex(text)?, length, out),
        Scalar::Bits(length) if form == Form::Unpadded => padded_bits(text, length, out),
        Scalar::Bits(_) => out.extend(digits(text).as_bytes()),
        Scalar::Date | Scalar::Timestamp => timestamp(text, out)?,
        Scalar::Time => out.extend(clock(text)?.to_le_bytes()),
        Scalar::UtcTime => out.extend(utc_clock(text)?.to_le_bytes()),
        Scalar::Interval => out.extend(interval(text)?.into_iter().flat_map(i128::to_le_bytes)),
        Scalar::Json => nested::json(serde_json::from_str(text).ok()?, 0, out)?,
        Scalar::Geometry if form == Form::Hex => out.extend(unhex(text)?),
        Scalar::Geometry => geometry(text, out)?,
    }
    Some(())
}

/// MySQL's booleans are numbers.
fn digits(text: &str) -> &str {
    match text {
        "t" | "true" => "1",
        "f" | "false" => "0",
        _ => text,
    }
}

pub(super) fn unhex(text: &str) -> Option<Vec<u8>> {
    let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}

fn split_sign(text: &str) -> (i128, &str) {
    match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

/// Writes the significant digits, the sign and the exponent. Zero has none of them.
pub(super) fn number(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let (sign, text) = split_sign(text);
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = || whole.bytes().chain(fraction.bytes());
    if matches!(whole.as_bytes(), [] | [b'0', _, ..]) || !all().all(|digit| digit.is_ascii_digit())
    {
        return None;
    }
    let leading = all().take_while(|digit| *digit == b'0').count();
    let end = whole.len() + fraction.len() - all().rev().take_while(|digit| *digit == b'0').count();
    let exponent =
        exponent.parse::<i32>().ok()?.checked_add(whole.len() as i32 - leading as i32)?;
    if leading < end {
        out.extend(all().take(end).skip(leading));
        out.push(if sign < 0 { b'-' } else { b'+' });
        out.extend(exponent.to_le_bytes());
    }
    Some(())
}

fn float(scalar: Scalar, form: Form, text: &str) -> Option<f64> {
    let mut value: f64 = text.parse().ok()?;
    if form == Form::Single || scalar == Scalar::Float32 {
        let single: f32 = text.parse().ok()?;
        // A wider column holds the shortest digits of a 32-bit float.
        if form == Form::Single || single.to_string().parse::<f64>() == Ok(value) {
            value = single.into();
        }
    }
    // Both servers take -0 for equal to 0.
    (!value.is_nan()).then_some(if value == 0.0 { 0.0 } else { value })
}

fn padded_bits(text: &str, length: u16, out: &mut Vec<u8>) {
    out.extend(std::iter::repeat_n(b'0', usize::from(length).saturating_sub(text.len())));
    out.extend(text.as_bytes());
}

/// Writes the digits of little-endian bytes.
pub(super) fn packed_bits(bytes: &[u8], length: u16, out: &mut Vec<u8>) {
    let text = Vec::from_iter(bytes.iter().rev().map(|byte| format!("{byte:08b}"))).concat();
    padded_bits(text.trim_start_matches('0'), length, out);
}

/// The microseconds of `[-]S[.ffffff]`.
fn seconds(text: &str) -> Option<i128> {
    let (sign, text) = split_sign(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let unit = 10i128.pow(6usize.checked_sub(fraction.len())? as u32);
    Some(sign * (unsigned(whole)? * SECOND_US + unsigned(fraction)? * unit))
}

fn unsigned(text: &str) -> Option<i128> {
    text.parse::<u64>().ok().map(i128::from)
}

/// The microseconds of `[-]H[:MM[:SS[.ffffff]]]`.
fn clock(text: &str) -> Option<i128> {
    let (sign, text) = split_sign(text);
    let (hours, rest) = text.split_once(':').unwrap_or((text, "0"));
    let (minutes, rest) = rest.split_once(':').unwrap_or((rest, "0"));
    Some(sign * ((unsigned(hours)? * 60 + unsigned(minutes)?) * 60 * SECOND_US + seconds(rest)?))
}

fn utc_clock(text: &str) -> Option<i128> {
    let text = text.trim_end_matches('Z');
    let (local, offset) = text.find(['+', '-']).map_or((text, "0"), |at| text.split_at(at));
    match clock(offset)? {
        0 => clock(local),
        offset => Some((clock(local)? - offset).rem_euclid(86_400 * SECOND_US)),
    }
}

/// The date stays text, so that an invalid one equals no other. A date alone stands for its midnight.
fn timestamp(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let (text, era) = text.strip_suffix(" BC").map_or((text, b'A'), |text| (text, b'B'));
    let (date, time) = text.split_once([' ', 'T']).unwrap_or((text, "0"));
    out.push(era);
    out.extend(date.as_bytes());
    out.extend(clock(time.trim_end_matches('Z').trim_end_matches("+00"))?.to_le_bytes());
    Some(())
}

/// The months, days and microseconds of `1 year -2 days +03:00:00` or `P1Y0M-2DT3H0M0S`.
fn interval(text: &str) -> Option<[i128; 3]> {
    let signed = |text: &str| text.parse::<i64>().ok().map(i128::from);
    if let Some(mut rest) = text.strip_prefix('P') {
        let mut take = |unit: &str| {
            let (count, after) = rest.split_once(unit)?;
            rest = after;
            signed(count)
        };
        let (months, days) = (take("Y")? * 12 + take("M")?, take("DT")?);
        let minutes = take("H")? * 60 + take("M")?;
        return Some([months, days, minutes * 60 * SECOND_US + seconds(rest.strip_suffix('S')?)?]);
    }
    let (mut parts, mut words) = ([0; 3], text.split(' '));
    while let Some(count) = words.next() {
        match words.next() {
            Some("year" | "years") => parts[0] += signed(count)? * 12,
            Some("mon" | "mons") => parts[0] += signed(count)?,
            Some("day" | "days") => parts[1] += signed(count)?,
            Some(_) => return None,
            None => parts[2] = clock(count)?,
        }
    }
    Some(parts)
}

/// A geometry in a JSON column.
#[derive(Deserialize)]
struct JsonGeometry {
    wkb: String,
    srid: Option<u32>,
    x: Option<f64>,
    y: Option<f64>,
}

/// Writes what MySQL stores: the SRID, and then little-endian WKB.
fn geometry(text: &str, out: &mut Vec<u8>) -> Option<()> {
    const HAS_SRID: u8 = 0x20;
    let point =
        |x: f64, y: f64| [&[1u8, 1, 0, 0, 0][..], &x.to_le_bytes(), &y.to_le_bytes()].concat();
    let (mut wkb, stated) = if let Some(pair) = text.strip_prefix('(') {
        let (x, y) = pair.strip_suffix(')')?.split_once(',')?;
        (point(x.parse().ok()?, y.parse().ok()?), None)
    } else if text.starts_with('{') {
        let shape: JsonGeometry = serde_json::from_str(text).ok()?;
        let wkb = BASE64_STANDARD.decode(&shape.wkb).ok()?;
        if shape.x.zip(shape.y).is_some_and(|(x, y)| point(x, y) != wkb) {
            return None;
        }
        (wkb, Some(shape.srid.unwrap_or(0)))
    } else {
        (unhex(text)?, None)
    };
    let mut srid = stated.unwrap_or(0);
    if *wkb.first()? == 1 && *wkb.get(4)? & HAS_SRID != 0 {
        srid = u32::from_le_bytes(wkb.get(5..9)?.try_into().ok()?);
        wkb[4] ^= HAS_SRID;
        wkb.drain(5..9);
    }
    out.extend(srid.to_le_bytes());
    out.extend(wkb);
    stated.is_none_or(|stated| stated == srid).then_some(())
}
