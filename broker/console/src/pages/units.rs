//! Writes counts, sizes, durations and times for people.

use jiff::Timestamp;

/// An integer with commas between groups of three digits.
pub(super) fn count(value: i64) -> String {
    let digits = value.unsigned_abs().to_string();
    let mut text = String::from(if value < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// About three significant digits, without trailing zeros.
fn rounded(value: f64) -> String {
    let text = match value.abs() {
        100.0.. => return format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    };
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Divides by `step` until the value has at most three digits before the point, or `units` ends.
fn scaled(mut value: f64, step: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value.abs() >= 999.5 && unit + 1 < units.len() {
        value /= step;
        unit += 1;
    }
    rounded(value) + units[unit]
}

/// A short form of a number, such as `12.3k`.
pub(super) fn short(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "G", "T", "P", "E"])
}

/// A size in binary units.
pub(super) fn bytes(value: f64) -> String {
    scaled(value, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"])
}

/// A duration in milliseconds, in the largest unit that fits.
pub(super) fn duration(millis: f64) -> String {
    const UNITS: [(f64, &str); 4] = [(864e5, "d"), (36e5, "h"), (6e4, "min"), (1e3, "s")];
    let (size, unit) = UNITS.into_iter().find(|(size, _)| millis >= *size).unwrap_or((1.0, "ms"));
    format!("{} {unit}", rounded(millis / size))
}

/// A Unix time in milliseconds as UTC, in a `strftime` pattern. A number that is no date is written as it is.
pub(super) fn utc(millis: i64, pattern: &str) -> String {
    match Timestamp::from_millisecond(millis) {
        Ok(time) if millis >= 0 => time.strftime(pattern).to_string(),
        _ => millis.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_keep_every_digit() {
        assert_eq!([0, 999, 1000, -1234].map(count), ["0", "999", "1,000", "-1,234"]);
        assert_eq!(count(i64::MAX), "9,223,372,036,854,775,807");
    }

    #[test]
    fn a_value_that_rounds_up_takes_the_next_unit() {
        assert_eq!(
            [0.0, 0.5, 100.0, 999.9, 12_340.0].map(short),
            ["0", "0.5", "100", "1k", "12.3k"]
        );
        assert_eq!([10.0, 1536.0, 1_048_575.0].map(bytes), ["10 B", "1.5 KiB", "1 MiB"]);
        assert_eq!([0.25, 1500.0, 6048e5].map(duration), ["0.25 ms", "1.5 s", "7 d"]);
    }

    #[test]
    fn a_timestamp_out_of_range_stays_a_number() {
        assert_eq!(utc(86_400_123, "%F %T%.3f"), "1970-01-02 00:00:00.123");
        assert_eq!(utc(-1, "%F"), "-1");
        assert_eq!(utc(i64::MAX, "%F"), i64::MAX.to_string());
    }
}
