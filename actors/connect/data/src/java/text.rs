//! Values as the text that Kafka's Java code writes for them.

use std::fmt::{Debug, LowerExp, Write};
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{DAY_MS, DatePattern};
use crate::Value;
use crate::json::non_finite;

fn pattern(pattern: &str) -> DatePattern {
    DatePattern::new(pattern).expect("the constant patterns are valid")
}

pub(crate) static ISO_DATE: LazyLock<DatePattern> = LazyLock::new(|| pattern("yyyy-MM-dd"));
pub(crate) static ISO_TIME: LazyLock<DatePattern> = LazyLock::new(|| pattern("HH:mm:ss.SSS'Z'"));
pub(crate) static ISO_TIMESTAMP: LazyLock<DatePattern> =
    LazyLock::new(|| pattern("yyyy-MM-dd'T'HH:mm:ss.SSS'Z'"));
static JAVA_DATE: LazyLock<DatePattern> = LazyLock::new(|| pattern("EEE MMM dd HH:mm:ss zzz y"));

/// Returns the instant of a date, time or timestamp, in milliseconds since the epoch.
pub(crate) fn instant(value: &Value) -> Option<i64> {
    match *value {
        Value::Date(days) => Some(i64::from(days) * DAY_MS),
        Value::Time(time) => Some(time.into()),
        Value::Timestamp(timestamp) => Some(timestamp),
        _ => None,
    }
}

/// Returns whether Java writes the number without an exponent.
pub(crate) fn is_plain(number: f64) -> bool {
    number == 0.0 || (1e-3..1e7).contains(&number.abs())
}

/// Java: `Double.toString` and `Float.toString`.
pub(crate) fn float<F: Copy + Debug + LowerExp + Into<f64>>(number: F) -> String {
    if !number.into().is_finite() {
        non_finite(number.into()).into()
    } else if is_plain(number.into()) {
        format!("{number:?}")
    } else {
        let text = format!("{number:e}");
        text.replace('e', if text.contains('.') { "E" } else { ".0E" })
    }
}

/// Writes a value that has no parts: bytes in base64, and dates and times in ISO 8601.
pub(crate) fn scalar(value: &Value) -> String {
    match value {
        Value::Float32(number) => float(*number),
        Value::Float64(number) => float(*number),
        Value::Bytes(bytes) => STANDARD.encode(bytes),
        Value::Date(days) => ISO_DATE.format(i64::from(*days) * DAY_MS),
        Value::Time(time) => ISO_TIME.format((*time).into()),
        Value::Timestamp(timestamp) => ISO_TIMESTAMP.format(*timestamp),
        other => other.to_string(),
    }
}

/// Java: `toString`, such as `Struct{id=1,tags=[a, b]}`.
pub(crate) fn write_object(value: &Value, out: &mut String) {
    match value {
        Value::Array(items) => join(out, ["[", ", ", "]"], items, write_object),
        Value::Map(entries) => join(out, ["{", ", ", "}"], entries, |(key, value), out| {
            write_object(key, out);
            out.push('=');
            write_object(value, out);
        }),
        Value::Struct(value) => {
            let present = value.fields().filter(|(_, value)| !value.is_null());
            join(out, ["Struct{", ",", "}"], present, |(field, value), out| {
                let _ = write!(out, "{}=", field.name);
                write_object(value, out);
            });
        }
        other => out.push_str(
            &instant(other).map_or_else(|| scalar(other), |instant| JAVA_DATE.format(instant)),
        ),
    }
}

/// Writes items between an opening and a closing text, with a separator.
pub(crate) fn join<T>(
    out: &mut String,
    [open, separator, close]: [&str; 3],
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(T, &mut String),
) {
    out.push_str(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push_str(separator);
        }
        write(item, out);
    }
    out.push_str(close);
}
