//! Converts between a decimal's digits and its unscaled value in big-endian two's complement.

use super::{Node, ensure};
use crate::Error;
use crate::ordered::Json;

/// The size of the largest unscaled value. Converting it takes quadratic time.
const MAX_BYTES: usize = 1024;
/// Every number of this many digits fits into [`MAX_BYTES`].
const MAX_DIGITS: usize = 2465;

/// The number in JSON's notation.
pub(super) fn print(unscaled: &[u8], scale: i32) -> Result<String, Error> {
    let mut bytes = shortest(unscaled).to_vec();
    ensure(
        (1..=MAX_BYTES).contains(&bytes.len()),
        format_args!("a decimal must have 1 to {MAX_BYTES} bytes"),
    )?;
    let sign = if bytes[0] < 0x80 { "" } else { "-" };
    if !sign.is_empty() {
        negate(&mut bytes);
    }
    let groups = rebase(bytes, 256, 10_u64.pow(16));
    let digits: String = groups.iter().map(|group| format!("{group:016}")).collect();
    let digits = digits.trim_start_matches('0');
    Ok(match usize::try_from(scale) {
        Ok(0) => format!("{sign}{digits:0>1}"),
        Ok(scale @ ..=MAX_DIGITS) => {
            let digits = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = digits.split_at(digits.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => format!("{sign}{digits:0>1}e{}", -i64::from(scale)),
    })
}

/// The shortest unscaled value of a JSON number at the type's scale, if it is exact and within the precision.
pub(super) fn parse(node: &Node, number: &str) -> Option<Vec<u8>> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let shift =
        i64::from(node.scale()?) + i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
    let all = [whole, fraction].concat();
    let all = all.trim_start_matches(['-', '0']);
    if all.is_empty() {
        return Some(vec![0]);
    }
    let precision = node.properties.get("precision").and_then(Json::as_number);
    let length = usize::try_from(all.len() as i64 + shift).ok()?;
    let digits = all.trim_end_matches('0');
    if length < digits.len() || length > precision.unwrap_or(MAX_DIGITS).min(MAX_DIGITS) {
        return None;
    }
    let digits = digits.bytes().map(|digit| digit - b'0').chain(std::iter::repeat(0));
    let mut bytes = vec![0];
    for group in rebase(digits.take(length), 10, 1 << 56) {
        bytes.extend(&group.to_be_bytes()[1..]);
    }
    if number.starts_with('-') {
        negate(&mut bytes);
    }
    Some(shortest(&bytes).to_vec())
}

/// Converts digits to a larger base. The most significant digit comes first in both.
fn rebase(digits: impl IntoIterator<Item = u8>, from: u64, to: u64) -> Vec<u64> {
    let mut groups = Vec::new();
    for digit in digits {
        let mut carry = u64::from(digit);
        for group in &mut groups {
            carry += *group * from;
            *group = carry % to;
            carry /= to;
        }
        groups.extend((carry > 0).then_some(carry));
    }
    groups.reverse();
    groups
}

/// Removes leading bytes that only repeat the sign.
fn shortest(mut bytes: &[u8]) -> &[u8] {
    while let [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}
