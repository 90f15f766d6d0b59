//! Which values a column's type keeps unchanged. Both databases round many of the others without an error.

use crate::dialect::Dialect;
use crate::time;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Limit {
    /// The type keeps or rejects each value.
    None,
    Boolean,
    /// The least and the greatest value.
    Integer(i128, i128),
    /// MySQL's `YEAR`, which takes 24 for 2024.
    Year,
    /// The precision and the scale.
    Decimal(i64, i64),
    Float32,
    Float64,
    /// A length in characters. Spaces beyond it are dropped.
    Chars(usize),
    /// `char(n)`, in which trailing spaces mean nothing.
    PaddedChars(usize),
    Bytes(usize),
    /// MySQL's `BINARY(n)`, which appends zeros.
    PaddedBytes(usize),
    Bits(usize),
    Date,
    /// The digits of a second's fraction.
    Fraction(usize),
    /// An `interval` that ends at this unit.
    Interval(Unit),
    /// MySQL's `ENUM` and `SET`, which take a number for a position.
    Labels,
    /// MySQL's `JSON`, whose numbers are 64-bit integers or doubles.
    JsonNumbers,
    /// PostgreSQL's `jsonb`, which rejects some escapes that `json` keeps.
    Jsonb,
}

#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Unit {
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
}

impl Limit {
    /// `name` is the type's name in the catalog, and `text` the whole type, such as `numeric(8,2)`.
    pub(crate) fn of(dialect: Dialect, name: &str, text: &str) -> Self {
        let arguments = text.split(['(', ')']).nth(1).unwrap_or_default();
        let mut numbers = arguments.split(',').map(|number| number.parse().ok());
        let first: Option<i64> = numbers.next().flatten();
        let decimal = first.zip(numbers.next().flatten());
        let decimal = decimal.map(|(precision, scale)| Self::Decimal(precision, scale));
        let length = first.map(|length| length as usize);
        let integer = |bits: u32| {
            let least = if text.contains("unsigned") { 0 } else { -1 << (bits - 1) };
            Self::Integer(least, least + (1 << bits) - 1)
        };
        let is_postgres = dialect == Dialect::Postgres;
        match name {
            "bool" => Self::Boolean,
            "tinyint" => integer(8),
            "int2" | "smallint" => integer(16),
            "mediumint" => integer(24),
            "int4" | "int" => integer(32),
            "int8" | "bigint" => integer(64),
            "year" => Self::Year,
            "numeric" | "decimal" | "money" => decimal.unwrap_or(Self::None),
            "float4" | "float" => decimal.unwrap_or(Self::Float32),
            "float8" | "double" => decimal.unwrap_or(Self::Float64),
            "char" if is_postgres => Self::Bytes(1),
            "name" => Self::Bytes(63),
            "varchar" => length.map_or(Self::None, Self::Chars),
            "bpchar" | "char" => length.map_or(Self::None, Self::PaddedChars),
            "varbinary" => length.map_or(Self::None, Self::Bytes),
            "binary" => length.map_or(Self::None, Self::PaddedBytes),
            "bit" | "varbit" => length.map_or(Self::None, Self::Bits),
            "date" => Self::Date,
            "jsonb" => Self::Jsonb,
            "interval" => match text.rsplit(' ').next().and_then(Unit::of) {
                Some(unit) if unit < Unit::Second => Self::Interval(unit),
                _ => Self::Fraction(length.unwrap_or(6)),
            },
            "time" | "timetz" | "timestamp" | "timestamptz" | "datetime" => {
                Self::Fraction(length.unwrap_or(if is_postgres { 6 } else { 0 }))
            }
            _ if is_postgres => Self::None,
            "tinytext" | "tinyblob" => Self::Bytes((1 << 8) - 1),
            "text" | "blob" => Self::Bytes((1 << 16) - 1),
            "mediumtext" | "mediumblob" => Self::Bytes((1 << 24) - 1),
            "enum" | "set" => Self::Labels,
            "json" => Self::JsonNumbers,
            _ => Self::None,
        }
    }
}

impl Unit {
    /// Reads a word or an abbreviation. `m` is a minute.
    fn of(word: &str) -> Option<Self> {
        match word.as_bytes() {
            [b'm', b'i', b'c' | b'l', ..] | [b'm', b's', ..] | [b's' | b'u', ..] => {
                Some(Self::Second)
            }
            [b'm', b'o', ..] => Some(Self::Month),
            [b'm', ..] => Some(Self::Minute),
            [b'y', ..] => Some(Self::Year),
            [b'w' | b'd', ..] => Some(Self::Day),
            [b'h', ..] => Some(Self::Hour),
            _ => None,
        }
    }

    /// The smallest unit that is not zero in an interval: `P1Y2MT3M`, `1 day 02:03:00` or `26:03:00.000000`.
    pub(crate) fn smallest(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let is_number = |c: char| c.is_ascii_digit() || ".:".contains(c);
        let iso_date_end =
            if text.starts_with('p') { text.find('t').unwrap_or(text.len()) } else { 0 };
        let mut smallest = Self::Year;
        let mut rest = &*text;
        while let Some(start) = rest.find(is_number) {
            let after = rest[start..].trim_start_matches(is_number);
            let number = &rest[start..rest.len() - after.len()];
            let units = match Self::of(after.trim_start()) {
                _ if number.contains(':') => [Self::Hour, Self::Minute, Self::Second],
                Some(Self::Minute) if text.len() - after.len() < iso_date_end => [Self::Month; 3],
                Some(unit) if !number.contains('.') => [unit; 3],
                _ => [Self::Second; 3],
            };
            for (part, unit) in number.split(':').zip(units) {
                if has_nonzero_digit(part) && unit > smallest {
                    smallest = unit;
                }
            }
            rest = after;
        }
        smallest
    }
}

fn has_nonzero_digit(text: &str) -> bool {
    text.bytes().any(|byte| matches!(byte, b'1'..=b'9'))
}

/// The digits of a second's fraction in the text of a time or an interval, without trailing zeros.
pub(crate) fn fraction_digits(text: &str) -> usize {
    let Some((head, tail)) = text.rsplit_once('.') else {
        return 0;
    };
    // A date may have dots too, as in `31.12.2024`.
    if head.contains('.') && !head.contains(':') {
        return 0;
    }
    let end = tail.find(|c: char| !c.is_ascii_digit()).unwrap_or(tail.len());
    tail[..end].trim_end_matches('0').len()
}

/// Whether the text of a date has a time other than midnight.
pub(crate) fn has_time_of_day(text: &str) -> bool {
    if let Some(time) = time::parse(text) {
        return time != time.start_of_day();
    }
    let is_compact = text.bytes().all(|byte| byte.is_ascii_digit());
    let clock = match text.split_once(':') {
        Some((head, _)) => &text[head.trim_end_matches(|c: char| c.is_ascii_digit()).len()..],
        None => text.get(8..).filter(|_| is_compact).unwrap_or_default(),
    };
    has_nonzero_digit(clock)
}

/// A finite number without its sign: 0.`digits` × 10^`exponent`.
#[derive(Debug, PartialEq)]
pub(crate) struct Number {
    /// Neither the first nor the last is zero.
    digits: String,
    exponent: i64,
}

impl Number {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_start_matches(['+', '-']);
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let zeros = all.len() - all.trim_start_matches('0').len();
        let exponent = i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - zeros as i64;
        let digits = all.trim_matches('0').to_owned();
        let exponent = if digits.is_empty() { 0 } else { exponent };
        Some(Self { digits, exponent })
    }

    /// The digits that it needs before the point. Zeros after the point count negatively.
    pub(crate) fn whole_digits(&self) -> i64 {
        if self.digits.is_empty() { i64::from(i32::MIN) } else { self.exponent }
    }

    /// The digits that it needs after the point. Zeros before the point count negatively.
    pub(crate) fn scale(&self) -> i64 {
        if self.digits.is_empty() {
            i64::from(i32::MIN)
        } else {
            self.digits.len() as i64 - self.exponent
        }
    }

    /// Whether the nearest float, printed with as many digits, is this number again.
    pub(crate) fn fits<F: std::str::FromStr + std::fmt::LowerExp>(&self) -> bool {
        /// No double has more significant digits.
        const MAX_DIGITS: usize = 767;
        let Some(precision) = self.digits.len().checked_sub(1) else {
            return true;
        };
        let nearest = format!("0.{}e{}", self.digits, self.exponent).parse::<F>();
        let is_same = |text: String| Self::parse(&text).as_ref() == Some(self);
        precision < MAX_DIGITS
            && nearest.is_ok_and(|nearest| {
                is_same(format!("{nearest:e}")) || is_same(format!("{nearest:.precision$e}"))
            })
    }
}

/// Whether each number in a JSON document is a 64-bit integer or fits a double.
pub(crate) fn json_numbers_fit(json: &str) -> bool {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let ends_number = |c: char| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_quoted || !(c.is_ascii_digit() || "+-.eE".contains(c))
    };
    json.split(ends_number).all(|text| {
        text.is_empty()
            || text.parse::<i64>().is_ok()
            || text.parse::<u64>().is_ok()
            || Number::parse(text).is_none_or(|number| number.fits::<f64>())
    })
}

/// Whether each `\u` escape of a JSON text is a character or part of one. Binary JSON types store no others.
pub(crate) fn json_escapes_fit(mut json: &str, allows_nul: bool) -> bool {
    let code = |text: &str| u16::from_str_radix(text.strip_prefix(r"\u")?.get(..4)?, 16).ok();
    while let Some(start) = json.find('\\') {
        let escape = &json[start..];
        let length = match code(escape) {
            Some(0) if !allows_nul => return false,
            Some(0xd800..0xdc00) if matches!(code(&escape[6..]), Some(0xdc00..0xe000)) => 12,
            Some(0xd800..0xe000) => return false,
            _ => 2,
        };
        json = escape.get(length..).unwrap_or_default();
    }
    true
}
