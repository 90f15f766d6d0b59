//! Durations and sizes as people write them.

use std::time::Duration;

/// Parses a duration with units, such as `30s`, `2h` or `1h30m`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text).map_err(|_| {
        "expected a duration with a unit, such as 500ms, 30s, 15m, 2h or 7d".to_owned()
    })
}

/// Parses a positive number of bytes, such as `1048576`, `500kB` or `1.5GiB`. A trailing `/s` is allowed.
pub(super) fn parse_bytes(text: &str) -> Result<u64, String> {
    let text = text.trim().to_ascii_lowercase();
    let text = text.strip_suffix("/s").unwrap_or(&text);
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (number, unit) = text.split_at(digits.unwrap_or(text.len()));
    let factor: Option<u64> = match unit.trim_start() {
        "" | "b" => Some(1),
        "k" | "kb" => Some(1_000),
        "m" | "mb" => Some(1_000_000),
        "g" | "gb" => Some(1_000_000_000),
        "t" | "tb" => Some(1_000_000_000_000),
        "ki" | "kib" => Some(1 << 10),
        "mi" | "mib" => Some(1 << 20),
        "gi" | "gib" => Some(1 << 30),
        "ti" | "tib" => Some(1 << 40),
        _ => None,
    };
    let bytes = factor.zip(number.parse::<f64>().ok());
    let bytes = bytes.map(|(factor, number)| (factor as f64 * number).round());
    match bytes {
        Some(bytes) if (1.0..=1e15).contains(&bytes) => Ok(bytes as u64),
        _ => Err("expected 1 to 10^15 bytes, such as 1048576, 500kB, 50MiB or 1GiB".to_owned()),
    }
}

/// Converts a duration for a `*.ms` setting, or a size for a `*.bytes` setting, to the number that a broker takes.
/// Any other value is returned unchanged. The error names the setting.
pub(super) fn setting_value(name: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    let has_unit = text.starts_with(|c: char| c.is_ascii_digit())
        && text.ends_with(|c: char| c.is_ascii_alphabetic());
    let number = match name.rsplit('.').next() {
        Some("ms") if has_unit && text.ends_with('M') => {
            Err("the unit M is ambiguous; use m for minutes, or d for days".to_owned())
        }
        Some("ms") if has_unit => parse_duration(text).and_then(|duration| {
            let is_whole = duration.subsec_nanos().is_multiple_of(1_000_000);
            let millis = i64::try_from(duration.as_millis()).ok().filter(|_| is_whole);
            millis
                .map(i64::cast_unsigned)
                .ok_or("expected whole milliseconds below 2^63".to_owned())
        }),
        Some("bytes") if has_unit => parse_bytes(text),
        _ => return Ok(value.to_owned()),
    };
    number.map(|number| number.to_string()).map_err(|error| format!("{name}={value}: {error}"))
}

/// Parses `KEY=VALUE`, with the units of [`setting_value`].
pub(super) fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = super::topic::parse_pair(text)?;
    setting_value(&name, &value).map(|value| (name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_durations_and_sizes_of_matching_settings_are_converted() {
        for (name, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "1h30m", "5400000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "9223372036854775807", "9223372036854775807"),
            ("retention.bytes", "1GiB", "1073741824"),
            ("retention.bytes", "2TB", "2000000000000"),
            ("dead.letter.topic", "7d", "7d"),
        ] {
            assert_eq!(setting_value(name, value).unwrap(), expected);
        }
    }

    #[test]
    fn a_wrong_unit_is_rejected_with_the_name_of_the_setting() {
        for (name, value) in [("flush.ms", "1GiB"), ("flush.ms", "5us"), ("segment.bytes", "7d")] {
            assert!(setting_value(name, value).unwrap_err().starts_with(name));
        }
    }
}
