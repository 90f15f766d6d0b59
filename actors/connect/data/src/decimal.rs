//! Exact decimal numbers.

use std::fmt::{self, Write};
use std::str::FromStr;

use bytes::Bytes;

use crate::DataError;

const BILLION: u64 = 1_000_000_000;
/// More digits than these never fit in [`Decimal::MAX_BYTES`].
const MAX_DIGITS: usize = Decimal::MAX_BYTES * 5 / 2;

/// An exact decimal number: an integer times ten to the power of minus `scale`.
///
/// As with Java's `BigDecimal`, `1.0` and `1.00` are not equal, and both parse and print as they do there.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Decimal {
    unscaled: Bytes,
    scale: i32,
}

impl Decimal {
    /// The largest size of the unscaled value, about 2,460 digits. Printing takes quadratic time.
    pub const MAX_BYTES: usize = 1024;

    /// Creates the number `unscaled` × 10<sup>−`scale`</sup>.
    pub fn new(unscaled: i128, scale: i32) -> Self {
        Self { unscaled: Bytes::copy_from_slice(shortest(&unscaled.to_be_bytes())), scale }
    }

    /// Creates a number from its unscaled value in big-endian two's complement.
    ///
    /// # Errors
    /// The value is empty or longer than [`Self::MAX_BYTES`].
    pub fn from_unscaled_bytes(unscaled: impl Into<Bytes>, scale: i32) -> Result<Self, DataError> {
        let unscaled = unscaled.into();
        match shortest(&unscaled) {
            [] => Err(DataError::new("a decimal needs at least one byte")),
            long if long.len() > Self::MAX_BYTES => Err(too_long()),
            bytes => Ok(Self { unscaled: unscaled.slice_ref(bytes), scale }),
        }
    }

    /// Returns the unscaled value in its shortest big-endian two's complement form.
    pub fn unscaled_bytes(&self) -> &Bytes {
        &self.unscaled
    }

    /// Returns the unscaled value, if it fits.
    pub fn unscaled(&self) -> Option<i128> {
        let mut bytes = [if self.is_negative() { 0xff } else { 0 }; 16];
        bytes[16usize.checked_sub(self.unscaled.len())?..].copy_from_slice(&self.unscaled);
        Some(i128::from_be_bytes(bytes))
    }

    /// Returns the number of digits after the decimal point.
    pub fn scale(&self) -> i32 {
        self.scale
    }

    /// Returns the nearest `f64`.
    pub fn to_f64(&self) -> f64 {
        self.to_string().parse().unwrap_or(f64::NAN)
    }

    /// Returns the same number with another scale, or `None` if that would lose digits or exceed the size limit.
    pub fn with_scale(&self, scale: i32) -> Option<Self> {
        let mut digits = self.digits();
        let change = i64::from(scale) - i64::from(self.scale);
        let zeros = usize::try_from(change.unsigned_abs()).ok()?;
        if digits == "0" {
            return Some(Self::new(0, scale));
        } else if zeros > MAX_DIGITS {
            return None;
        } else if change >= 0 {
            digits.push_str(&"0".repeat(zeros));
        } else {
            digits.truncate(digits.strip_suffix(&"0".repeat(zeros))?.len());
        }
        Self::from_digits(self.is_negative(), &digits, scale).ok()
    }

    /// Returns the low 64 bits of the integer part. Java: `BigDecimal.longValue`.
    pub(crate) fn wrapping_i64(&self) -> i64 {
        let digits = self.digits();
        let whole = digits.len().saturating_sub(self.scale.max(0) as usize);
        let append =
            |sum: i64, digit: u8| sum.wrapping_mul(10).wrapping_add(i64::from(digit - b'0'));
        let magnitude = digits.bytes().take(whole).fold(0, append);
        let magnitude =
            magnitude.wrapping_mul(10i64.wrapping_pow(self.scale.min(0).unsigned_abs()));
        if self.is_negative() { magnitude.wrapping_neg() } else { magnitude }
    }

    pub(crate) fn is_negative(&self) -> bool {
        self.unscaled[0] >= 0x80
    }

    /// Returns the digits of the unscaled value, without a sign.
    pub(crate) fn digits(&self) -> String {
        if let Some(small) = self.unscaled() {
            return small.unsigned_abs().to_string();
        }
        let mut magnitude = self.unscaled.to_vec();
        if self.is_negative() {
            negate(&mut magnitude);
        }
        // Groups of nine digits, the least significant first.
        let mut groups = Vec::new();
        for byte in magnitude {
            let mut carry = u64::from(byte);
            for group in &mut groups {
                carry += *group << 8;
                *group = carry % BILLION;
                carry /= BILLION;
            }
            if carry > 0 {
                groups.push(carry);
            }
        }
        let mut digits = groups.pop().unwrap_or(0).to_string();
        for group in groups.iter().rev() {
            let _ = write!(digits, "{group:09}");
        }
        digits
    }

    /// Creates a number from the ASCII digits of its unscaled value.
    pub(crate) fn from_digits(negative: bool, digits: &str, scale: i32) -> Result<Self, DataError> {
        let digits = digits.trim_start_matches('0');
        if digits.len() > MAX_DIGITS {
            return Err(too_long());
        }
        let mut bytes = Vec::with_capacity(digits.len() / 2 + 2);
        for chunk in digits.as_bytes().chunks(9) {
            let factor = 10u64.pow(chunk.len() as u32);
            let mut carry = chunk.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
            for byte in &mut bytes {
                carry += u64::from(*byte) * factor;
                *byte = carry as u8;
                carry >>= 8;
            }
            while carry > 0 {
                bytes.push(carry as u8);
                carry >>= 8;
            }
        }
        bytes.push(0);
        bytes.reverse();
        if negative {
            negate(&mut bytes);
        }
        Self::from_unscaled_bytes(bytes, scale)
    }
}

fn too_long() -> DataError {
    DataError::new(format!("a decimal is larger than the limit of {} bytes", Decimal::MAX_BYTES))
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

impl FromStr for Decimal {
    type Err = DataError;

    fn from_str(text: &str) -> Result<Self, DataError> {
        let invalid = || DataError::new("the text is not a decimal number");
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent: i32 = exponent.parse().map_err(|_| invalid())?;
        let unsigned = number.strip_prefix(['+', '-']).unwrap_or(number);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(invalid());
        }
        let scale =
            i32::try_from(fraction.len() as i64 - i64::from(exponent)).map_err(|_| invalid())?;
        Self::from_digits(number.starts_with('-'), &digits, scale)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.digits();
        let exponent = digits.len() as i64 - 1 - i64::from(self.scale);
        if self.is_negative() {
            f.write_char('-')?;
        }
        if self.scale == 0 {
            f.write_str(&digits)
        } else if self.scale < 0 || exponent < -6 {
            let (first, rest) = digits.split_at(1);
            let point = if rest.is_empty() { "" } else { "." };
            write!(f, "{first}{point}{rest}E{exponent:+}")
        } else if exponent < 0 {
            write!(f, "0.{digits:0>width$}", width = self.scale as usize)
        } else {
            let (whole, fraction) = digits.split_at(exponent as usize + 1);
            write!(f, "{whole}.{fraction}")
        }
    }
}

impl fmt::Debug for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
