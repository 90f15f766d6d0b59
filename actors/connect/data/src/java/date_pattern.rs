//! The patterns of Java's `SimpleDateFormat`, in UTC and the US locale.
//!
//! As in Java, trailing text is ignored. Unlike there, fields do not roll over, and more than three digits of `S` are a
//! fraction of a second.

use std::fmt::Write;

use super::calendar::{DAY_MS, civil, first_of_month, weekday};

/// Zone names with their offsets in hours.
const ZONES: [(&str, i64); 13] = [
    ("UTC", 0),
    ("Coordinated Universal Time", 0),
    ("GMT", 0),
    ("CET", 1),
    ("CEST", 2),
    ("EST", -5),
    ("EDT", -4),
    ("CST", -6),
    ("CDT", -5),
    ("MST", -7),
    ("MDT", -6),
    ("PST", -8),
    ("PDT", -7),
];

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
const LETTERS: &str = "GyYMLwWDdFEuaHkKhmsSzZX";
const MAX_PATTERN_BYTES: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Token {
    Literal(char),
    /// A pattern letter, and how often it is repeated.
    Field(char, usize),
}

#[derive(Debug, Clone)]
pub(crate) struct DatePattern {
    tokens: Vec<Token>,
}

impl DatePattern {
    /// Compiles a pattern; the error is the reason why it is invalid.
    pub(crate) fn new(pattern: &str) -> Result<Self, String> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(format!("a date pattern is limited to {MAX_PATTERN_BYTES} bytes"));
        }
        let mut tokens = Vec::new();
        let mut quoted = false;
        let mut characters = pattern.chars().peekable();
        while let Some(character) = characters.next() {
            if character == '\'' && characters.next_if_eq(&'\'').is_none() {
                quoted = !quoted;
            } else if quoted || !character.is_ascii_alphabetic() {
                tokens.push(Token::Literal(character));
            } else if LETTERS.contains(character) {
                let count = 1 + std::iter::from_fn(|| characters.next_if_eq(&character)).count();
                if character == 'X' && count > 3 {
                    return Err("a zone offset is X, XX or XXX".into());
                }
                tokens.push(Token::Field(character, count));
            } else {
                return Err(format!(
                    "{character} is not a SimpleDateFormat letter (one of {LETTERS}); put other text in single quotes"
                ));
            }
        }
        if quoted {
            return Err("a single quote is not closed".into());
        }
        Ok(Self { tokens })
    }

    pub(crate) fn format(&self, timestamp_ms: i64) -> String {
        let (day, time) = (timestamp_ms.div_euclid(DAY_MS), timestamp_ms.rem_euclid(DAY_MS));
        let (year, month, date) = civil(day);
        let hour = time / 3_600_000;
        // A week starts on Sunday, and the first week of a year or month is the one with its first day.
        let saturday = day - weekday(day) + 6;
        let week_year = year + i64::from(saturday >= first_of_month(year + 1, 0));
        let mut out = String::with_capacity(32);
        for &token in &self.tokens {
            let (letter, count) = match token {
                Token::Field(letter, count) => (letter, count),
                Token::Literal(character) => {
                    out.push(character);
                    continue;
                }
            };
            let name = |name: &'static str| if count < 4 { &name[..3] } else { name };
            let text = match letter {
                'G' => ["BC", "AD"][usize::from(year > 0)],
                'M' | 'L' if count >= 3 => name(MONTHS[month as usize]),
                'E' => name(WEEKDAYS[weekday(day) as usize]),
                'a' => ["AM", "PM"][usize::from(hour >= 12)],
                'z' => ["UTC", "Coordinated Universal Time"][usize::from(count >= 4)],
                'Z' => "+0000",
                'X' => "Z",
                _ => "",
            };
            let shown = |year: i64| if count == 2 { year % 100 } else { year };
            let number = match letter {
                _ if !text.is_empty() => {
                    out.push_str(text);
                    continue;
                }
                'y' => shown(if year > 0 { year } else { 1 - year }),
                'Y' => shown(week_year),
                'M' | 'L' => month + 1,
                'w' => (saturday - first_of_month(week_year, 0)) / 7 + 1,
                'W' => (saturday - first_of_month(year, month)) / 7 + 1,
                'D' => day - first_of_month(year, 0) + 1,
                'd' => date,
                'F' => (date - 1) / 7 + 1,
                'u' => (weekday(day) + 6) % 7 + 1,
                'H' => hour,
                'k' => (hour + 23) % 24 + 1,
                'K' => hour % 12,
                'h' => (hour + 11) % 12 + 1,
                'm' => time / 60_000 % 60,
                's' => time / 1000 % 60,
                _ if count > 3 => {
                    let _ = write!(out, "{:0<count$}", format!("{:03}", time % 1000));
                    continue;
                }
                _ => time % 1000,
            };
            let _ = write!(out, "{number:0count$}");
        }
        out
    }

    /// Returns why the pattern can only format, and not parse.
    pub(crate) fn format_only(&self) -> Option<&'static str> {
        let has = |letters: &str| {
            self.tokens
                .iter()
                .any(|token| matches!(token, Token::Field(letter, _) if letters.contains(*letter)))
        };
        if has("YwWF") {
            Some("the week fields Y, w, W and F cannot be parsed; the calendar year is yyyy")
        } else if has("Eu") && !has("dD") {
            Some("a day of the week (E or u) cannot be parsed without a day of the month (d)")
        } else {
            None
        }
    }

    /// Returns milliseconds since the epoch, or how the text fails the pattern.
    pub(crate) fn parse(&self, text: &str) -> Result<i64, &'static str> {
        let fields = self.fields(text).ok_or("does not match")?;
        fields.timestamp_ms().ok_or("has a field that is out of range for")
    }

    fn fields(&self, text: &str) -> Option<Fields> {
        let mut input = Input(text);
        let mut fields = Fields::default();
        for (index, token) in self.tokens.iter().enumerate() {
            match *token {
                Token::Literal(character) => input.0 = input.0.strip_prefix(character)?,
                Token::Field(letter, count) => {
                    // Only the width separates adjacent fields, as in yyyyMMdd.
                    let adjacent = self.tokens.get(index + 1).is_some_and(|next| is_numeric(*next));
                    fields.read(&mut input, letter, count, adjacent)?;
                }
            }
        }
        Some(fields)
    }
}

#[derive(Default)]
struct Fields {
    before_christ: bool,
    year: Option<i64>,
    month: i64,
    day_of_month: Option<i64>,
    day_of_year: Option<i64>,
    hour_of_day: Option<i64>,
    hour_of_half_day: i64,
    afternoon: bool,
    minute: i64,
    second: i64,
    millisecond: i64,
    offset_minutes: i64,
}

fn is_numeric(token: Token) -> bool {
    match token {
        Token::Field('M' | 'L', count) => count < 3,
        Token::Field(letter, _) => !"GEazZX".contains(letter),
        Token::Literal(_) => false,
    }
}

impl Fields {
    fn read(
        &mut self,
        input: &mut Input<'_>,
        letter: char,
        count: usize,
        adjacent: bool,
    ) -> Option<()> {
        input.0 = input.0.trim_start_matches([' ', '\t']);
        match letter {
            'G' => self.before_christ = input.name(["BC", "AD"])? == 0,
            'a' => self.afternoon = input.name(["AM", "PM"])? == 1,
            'E' => {
                _ = input.name(WEEKDAYS).or_else(|| input.name(WEEKDAYS.map(|name| &name[..3])))?
            }
            'M' | 'L' if count >= 3 => {
                self.month =
                    input.name(MONTHS).or_else(|| input.name(MONTHS.map(|name| &name[..3])))?
                        as i64;
            }
            'z' | 'Z' => self.offset_minutes = input.zone()?,
            'X' => self.offset_minutes = input.iso_offset(count)?,
            _ => {
                let before = input.0.len();
                let number = input.number(if adjacent { count } else { usize::MAX })?;
                let digits = before - input.0.len();
                let two_digits = number >= 0 && digits == 2;
                match letter {
                    'y' if count <= 2 && two_digits => self.year = Some(1950 + (number + 50) % 100),
                    'y' => self.year = Some(number),
                    'M' | 'L' => self.month = number - 1,
                    'd' => (self.day_of_month, self.day_of_year) = (Some(number), None),
                    'D' => self.day_of_year = Some(number),
                    'H' => self.hour_of_day = Some(number),
                    'k' => self.hour_of_day = Some(if number == 24 { 0 } else { number }),
                    'K' => self.hour_of_half_day = number,
                    'h' => self.hour_of_half_day = if number == 12 { 0 } else { number },
                    'm' => self.minute = number,
                    's' => self.second = number,
                    'S' if count.max(digits) > 3 && number >= 0 => {
                        self.millisecond = number * 1000 / 10_i64.checked_pow(digits as u32)?;
                    }
                    'S' => self.millisecond = number,
                    'u' => {}
                    _ => return None,
                }
            }
        }
        Some(())
    }

    fn timestamp_ms(&self) -> Option<i64> {
        let year = self.year.unwrap_or(1970);
        let year = if self.before_christ { 1 - year } else { year };
        let day = match self.day_of_year {
            Some(day) => first_of_month(year, 0) + day - 1,
            None => first_of_month(year, self.month) + self.day_of_month.unwrap_or(1) - 1,
        };
        let hour =
            self.hour_of_day.unwrap_or(self.hour_of_half_day + 12 * i64::from(self.afternoon));
        let (first, months) = if self.day_of_year.is_some() { (0, 12) } else { (self.month, 1) };
        let days = first_of_month(year, first)..first_of_month(year, first + months);
        // ISO 8601 allows 24:00:00 and leap seconds.
        let hours = 24 + i64::from((self.minute, self.second, self.millisecond) == (0, 0, 0));
        let limits = [
            (self.month, 12),
            (hour, hours),
            (self.minute, 60),
            (self.second, 61),
            (self.millisecond, 1000),
        ];
        if !days.contains(&day) || limits.iter().any(|(value, end)| !(0..*end).contains(value)) {
            return None;
        }
        let seconds = (hour * 60 + self.minute - self.offset_minutes) * 60 + self.second;
        day.checked_mul(DAY_MS)?.checked_add(seconds * 1000 + self.millisecond)
    }
}

/// The text that is not read yet.
struct Input<'a>(&'a str);

impl Input<'_> {
    /// Reads one of the names in any case, and returns its index.
    fn name<const N: usize>(&mut self, names: [&str; N]) -> Option<usize> {
        let starts = |name: &&str| {
            self.0.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
        };
        let index = names.iter().position(starts)?;
        self.0 = &self.0[names[index].len()..];
        Some(index)
    }

    /// Reads a 32-bit number of at most `width` characters.
    fn number(&mut self, width: usize) -> Option<i64> {
        let part =
            |(index, byte): &(usize, u8)| byte.is_ascii_digit() || (*index == 0 && *byte == b'-');
        let (number, rest) =
            self.0.split_at(self.0.bytes().take(width).enumerate().take_while(part).count());
        self.0 = rest;
        number.parse::<i32>().ok().map(i64::from)
    }

    /// Reads `least` to two digits, as a number below `limit`.
    fn digits(&mut self, least: usize, limit: i64) -> Option<i64> {
        let count = self.0.bytes().take(2).take_while(u8::is_ascii_digit).count();
        self.number(count).filter(|number| count >= least && *number < limit)
    }

    fn sign(&mut self) -> Option<i64> {
        self.name(["+", "-"]).map(|index| [1, -1][index])
    }

    /// Reads `+0100`, `GMT+1:00` or a zone's name, as minutes east of UTC.
    fn zone(&mut self) -> Option<i64> {
        if self.0.starts_with(['+', '-']) {
            return self.iso_offset(2);
        }
        let (name, hours) = ZONES[self.name(ZONES.map(|(name, _)| name))?];
        if name == "GMT"
            && let Some(sign) = self.sign()
        {
            let hours = self.digits(1, 24)?;
            self.name([":"])?;
            return Some(sign * (hours * 60 + self.digits(2, 60)?));
        }
        Some(hours * 60)
    }

    /// Reads `Z`, or by the count of letters `+01`, `+0100` or `+01:00`, as minutes east of UTC.
    fn iso_offset(&mut self, count: usize) -> Option<i64> {
        if let Some(rest) = self.0.strip_prefix('Z') {
            self.0 = rest;
            return Some(0);
        }
        let sign = self.sign()?;
        let hours = self.digits(2, 24)?;
        if count == 3 {
            self.name([":"])?;
        }
        let minutes = if count == 1 { 0 } else { self.digits(2, 60)? };
        Some(sign * (hours * 60 + minutes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_three_digits_are_a_fraction_of_a_second() {
        let [millis, micros] = ["s.SSS", "s.SSSSSS"].map(|it| DatePattern::new(it).unwrap());
        assert_eq!(
            ["1.123456", "1.000999", "1.5"].map(|it| micros.parse(it)),
            [1123, 1000, 1500].map(Ok)
        );
        assert_eq!(millis.parse("1.123456789"), Ok(1123));
        assert_eq!(micros.format(1012), "1.012000");
    }

    #[test]
    fn fields_do_not_roll_over() {
        let pattern = DatePattern::new("y-M-d H:m").unwrap();
        for text in [
            "2024-13-01 0:0",
            "2023-02-29 0:0",
            "0000-00-00 0:0",
            "2024-01-01 24:1",
            "2024-01-01 1:60",
        ] {
            assert!(pattern.parse(text).unwrap_err().contains("out of range"), "{text}");
        }
        assert_eq!(pattern.parse("2024-02-29 24:0"), Ok(1_709_251_200_000));
    }
}
