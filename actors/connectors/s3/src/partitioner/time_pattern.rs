//! The Joda-Time patterns of `path.format`.
//!
//! They differ from the `SimpleDateFormat` patterns of the transforms: `Y` is the calendar year, `x` the week year, and
//! weeks are those of ISO 8601.

use std::fmt::Write;

use jiff::civil::DateTime;

const LETTERS: &str = "YyxwMDdeEaHkKhmsS";
const MAX_PATTERN_BYTES: usize = 256;

enum Token {
    Literal(char),
    /// A pattern letter, and how often it is repeated.
    Field(char, usize),
}

pub(super) struct TimePattern(Vec<Token>);

impl TimePattern {
    /// The error is the reason why the pattern is invalid.
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        if !(1..=MAX_PATTERN_BYTES).contains(&pattern.len()) {
            return Err(format!(
                "expected a pattern of 1 to {MAX_PATTERN_BYTES} bytes, such as 'year'=YYYY/'month'=MM"
            ));
        }
        let (mut tokens, mut is_quoted) = (Vec::new(), false);
        let mut rest = pattern.chars().peekable();
        while let Some(next) = rest.next() {
            match next {
                '\'' if rest.next_if_eq(&'\'').is_none() => is_quoted = !is_quoted,
                _ if is_quoted || !next.is_ascii_alphabetic() => tokens.push(Token::Literal(next)),
                _ if LETTERS.contains(next) => {
                    let repeats = std::iter::from_fn(|| rest.next_if_eq(&next)).count();
                    tokens.push(Token::Field(next, repeats + 1));
                }
                _ => {
                    return Err(format!(
                        "{next} is not one of the letters {LETTERS}; put text in single quotes"
                    ));
                }
            }
        }
        match is_quoted {
            true => Err("a single quote is not closed".to_owned()),
            false => Ok(Self(tokens)),
        }
    }

    /// Whether the result depends on the language.
    pub(super) fn has_names(&self) -> bool {
        self.0.iter().any(
            |token| matches!(*token, Token::Field(letter, count) if name(letter, count).is_some()),
        )
    }

    pub(super) fn push(&self, out: &mut String, time: DateTime) {
        for token in &self.0 {
            let _ = match *token {
                Token::Literal(character) => out.write_char(character),
                Token::Field('S', count) => {
                    write!(out, "{:0<count$.count$}", format!("{:03}", time.millisecond()))
                }
                Token::Field(letter, count) => match name(letter, count) {
                    Some(format) => write!(out, "{}", time.strftime(format)),
                    None => write!(out, "{:0count$}", number(letter, count, time)),
                },
            };
        }
    }
}

/// The `strftime` format of a field that is written as a word.
fn name(letter: char, count: usize) -> Option<&'static str> {
    match (letter, count) {
        ('M', 3) => Some("%b"),
        ('M', 4..) => Some("%B"),
        ('E', ..4) => Some("%a"),
        ('E', _) => Some("%A"),
        ('a', _) => Some("%p"),
        _ => None,
    }
}

fn number(letter: char, count: usize, time: DateTime) -> i16 {
    let year = |year: i16| {
        if count == 2 { year.rem_euclid(100) } else { year }
    };
    let hour = i16::from(time.hour());
    match letter {
        'Y' | 'y' => year(time.year()),
        'x' => year(time.iso_week_date().year()),
        'w' => time.iso_week_date().week().into(),
        'M' => time.month().into(),
        'D' => time.day_of_year(),
        'd' => time.day().into(),
        'e' => time.weekday().to_monday_one_offset().into(),
        'H' => hour,
        'k' => (hour + 23) % 24 + 1,
        'K' => hour % 12,
        'h' => (hour + 11) % 12 + 1,
        'm' => time.minute().into(),
        _ => time.second().into(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use crate::partitioner::format_any;

    #[test]
    fn letters_have_the_meaning_of_joda_time() {
        // Tuesday, 2024-12-31T00:05:09.120Z, is in the first week of 2025.
        let format = |pattern| format_any(pattern, 1_735_603_509_120).unwrap();
        assert_eq!(format("YYYY yy xxxx-'W'ww-e DDD"), "2024 24 2025-W01-2 366");
        assert_eq!(format("M MMM MMMM E EEEE d"), "12 Dec December Tue Tuesday 31");
        assert_eq!(
            format("HH k K h a mm:ss.S SSSS 'o''clock'"),
            "00 24 0 12 AM 05:09.1 1200 o'clock"
        );
        assert_eq!((format_any("year=YYYY", 0), format_any("'open", 0)), (None, None));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5), ..ProptestConfig::default() })]

        #[test]
        fn any_pattern_is_rejected_or_gives_a_short_path(
            pattern in "[YyxwMDdeEaHkKhmsS'/=é\u{0}]{0,40}",
            timestamp_ms in -400_000_000_000_000..300_000_000_000_000_i64,
        ) {
            prop_assert!(format_any(&pattern, timestamp_ms).unwrap_or_default().len() <= 5 * pattern.len());
        }
    }
}
