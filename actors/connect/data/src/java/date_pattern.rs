//! The patterns of Java's `SimpleDateFormat`, in UTC and the US locale.

mod parse;

use std::fmt::Write;

use super::calendar::{DAY_MS, civil, first_of_month, weekday};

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
                _ => time % 1000,
            };
            let _ = write!(out, "{number:0count$}");
        }
        out
    }
}
