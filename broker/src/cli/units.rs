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
    let factor: Option<u32> = match unit.trim_start() {
        "" | "b" => Some(1),
        "k" | "kb" => Some(1_000),
        "m" | "mb" => Some(1_000_000),
        "g" | "gb" => Some(1_000_000_000),
        "ki" | "kib" => Some(1 << 10),
        "mi" | "mib" => Some(1 << 20),
        "gi" | "gib" => Some(1 << 30),
        _ => None,
    };
    let bytes = factor.zip(number.parse::<f64>().ok());
    let bytes = bytes.map(|(factor, number)| (f64::from(factor) * number).round());
    match bytes {
        Some(bytes) if (1.0..=1e15).contains(&bytes) => Ok(bytes as u64),
        _ => Err("expected 1 to 10^15 bytes, such as 1048576, 500kB, 50MiB or 1GiB".to_owned()),
    }
}
