//! A column's value as the server stores it. The snapshot and the binlog both decode to this form, so that one
//! conversion serves both.

use std::borrow::Cow;

use odeon_connect::Result;
use odeon_connect_cdc::temporal::epoch_day;

use crate::reader::malformed;
use crate::table::Kind;

pub(crate) const MICROS: i64 = 1_000_000;
pub(crate) const MICROS_PER_DAY: i64 = 86_400 * MICROS;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Cell<'a> {
    Null,
    /// An integer, a year, the bits of a `BIT` or a `SET`, or the index of an `ENUM`. An unsigned value wraps.
    Integer(i64),
    Float(f64),
    /// Digits, without an exponent.
    Decimal(Cow<'a, str>),
    /// A `DATE` or a `DATETIME`.
    Civil(Civil),
    /// Microseconds of a `TIME`, or since the epoch for a `TIMESTAMP`, where 0 is the zero date.
    Micros(i64),
    /// A string in the column's character set, JSON text, or binary data.
    Bytes(&'a [u8]),
    BinaryJson(&'a [u8]),
    /// Compact JSON text.
    Json(String),
}

/// A date and a time of day. The month and the day may be 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Civil {
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
    pub(crate) micros: i64,
}

impl Civil {
    /// The form that the server reads.
    pub(crate) fn text(self) -> String {
        let Self { year, month, day, micros } = self;
        let (seconds, fraction) = (micros / MICROS, micros % MICROS);
        let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        format!("{year:04}-{month:02}-{day:02} {hours:02}:{minutes:02}:{seconds:02}.{fraction:06}")
    }

    /// Microseconds since the epoch, or `None` for a date that the calendar does not have.
    pub(crate) fn since_epoch(self) -> Option<i64> {
        let Self { year, month, day, micros } = self;
        let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        let days_in_month = match month {
            2 => 28 + i64::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            1..=12 => 31,
            _ => 0,
        };
        ((1..=days_in_month).contains(&day) && (1..=9999).contains(&year))
            .then(|| epoch_day(year as i32, month as u32, day as u32) * MICROS_PER_DAY + micros)
    }
}

pub(crate) fn time_of_day(hours: i64, minutes: i64, seconds: i64, micros: i64) -> i64 {
    ((hours * 60 + minutes) * 60 + seconds) * MICROS + micros
}

impl<'a> Cell<'a> {
    /// Reads a value of the text protocol. `ENUM`, `SET` and `BIT` must have been selected as numbers.
    #[inline]
    pub(crate) fn from_text(kind: Kind, text: &'a [u8]) -> Result<Self> {
        Self::parse(kind, text).ok_or_else(|| malformed("a value does not have its column's type"))
    }

    pub(crate) fn parse(kind: Kind, text: &'a [u8]) -> Option<Self> {
        Some(match kind {
            Kind::Boolean | Kind::Integer(_) | Kind::Year | Kind::Bit | Kind::Enum | Kind::Set => {
                let (sign, digits) = signed(text);
                Self::Integer(number(digits)?.cast_signed().wrapping_mul(sign))
            }
            Kind::Float | Kind::Double => Self::Float(str::from_utf8(text).ok()?.parse().ok()?),
            Kind::Decimal => {
                // `ZEROFILL` pads the number.
                let zeros = text.windows(2).take_while(|pair| pair[0] == b'0' && pair[1] != b'.');
                Self::Decimal(str::from_utf8(&text[zeros.count()..]).ok()?.into())
            }
            Kind::Date | Kind::DateTime => Self::Civil(civil(text)?),
            Kind::Timestamp => Self::Micros(civil(text)?.since_epoch().unwrap_or(0)),
            Kind::Time => {
                let (sign, rest) = signed(text);
                Self::Micros(sign * time(rest)?)
            }
            _ => Self::Bytes(text),
        })
    }
}

fn signed(text: &[u8]) -> (i64, &[u8]) {
    text.strip_prefix(b"-").map_or((1, text), |rest| (-1, rest))
}

fn number(digits: &[u8]) -> Option<u64> {
    let append = |sum: u64, digit: &u8| {
        sum.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into())
    };
    digits.iter().try_fold(0, append).filter(|_| !digits.is_empty())
}

/// Up to three short numbers between separators. Those that are missing are 0.
fn fields(text: &[u8], separator: u8) -> Option<[i64; 3]> {
    let mut fields = [0; 3];
    for (field, digits) in fields.iter_mut().zip(text.splitn(3, |byte| *byte == separator)) {
        *field = number(digits).filter(|_| digits.len() <= 4)?.cast_signed();
    }
    Some(fields)
}

fn split(text: &[u8], separator: u8) -> (&[u8], Option<&[u8]>) {
    let mut parts = text.splitn(2, |byte| *byte == separator);
    (parts.next().unwrap_or_default(), parts.next())
}

fn time(text: &[u8]) -> Option<i64> {
    let (whole, fraction) = split(text, b'.');
    let [hours, minutes, seconds] = fields(whole, b':')?;
    let micros = match fraction {
        Some(digits) => 10_u64.pow(6_usize.checked_sub(digits.len())? as u32) * number(digits)?,
        None => 0,
    };
    Some(time_of_day(hours, minutes, seconds, micros.cast_signed()))
}

fn civil(text: &[u8]) -> Option<Civil> {
    let (date, time_text) = split(text, b' ');
    let [year, month, day] = fields(date, b'-')?;
    let micros = time_text.map_or(Some(0), time)?;
    Some(Civil { year, month, day, micros })
}
