//! What the mappings of all formats do with a field: its name, its default, its unit, its errors and its cost.

use odeon_connect_data::{Schema, Value};
use odeon_formats::Error;

/// The name of a string that holds JSON, for a value that no Connect type describes.
pub(super) const JSON_TEXT: &str = "odeon.json";

/// Replaces the characters that an Avro or Protobuf name cannot have.
pub(super) fn scrubbed(name: &str) -> String {
    let mut scrubbed = String::from(if name.starts_with(|first: char| !first.is_ascii_digit()) {
        ""
    } else {
        "x"
    });
    for byte in name.bytes() {
        match byte {
            b' ' | b'.' | b'-' | b'*' | b'_' => scrubbed.push('_'),
            _ if byte.is_ascii_alphanumeric() => scrubbed.push(byte.into()),
            _ => scrubbed += &format!("_{byte:02X}"),
        }
    }
    scrubbed
}

pub(super) fn in_field(name: &str) -> impl Fn(Error) -> Error {
    move |error| Error::new(format!("field {:?}: {error}", format!("{name:.80}")))
}

/// The value to write. The default replaces a null, unless `keep_null` is set and the schema allows null.
pub(super) fn or_default<'a>(schema: &'a Schema, value: &'a Value, keep_null: bool) -> &'a Value {
    match &schema.default {
        Some(default) if value.is_null() && !(keep_null && schema.optional) => default,
        _ => value,
    }
}

/// What the number of a Kafka or Debezium date, time or timestamp counts, as the name of Avro's logical type.
pub(super) fn time_unit(schema: &Schema) -> Option<&'static str> {
    let name = schema.name.as_deref()?;
    let simple = name.strip_prefix("io.debezium.time.");
    Some(match simple.or(name.strip_prefix("org.apache.kafka.connect.data."))? {
        "Date" => "date",
        "Time" => "time-millis",
        "MicroTime" => "time-micros",
        "NanoTime" => "time-nanos",
        "Timestamp" => "timestamp-millis",
        "MicroTimestamp" => "timestamp-micros",
        "NanoTimestamp" => "timestamp-nanos",
        _ => return None,
    })
}

/// The values that a record may still expand to. Absent fields take no bytes, so its size does not bound them.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn of(payload: &[u8]) -> Self {
        Self(odeon_formats::max_values(payload))
    }

    pub(super) fn spend(&mut self, values: usize) -> Result<(), Error> {
        self.0 = self.0.saturating_sub(values);
        match self.0 {
            0 => Err(Error::new("the record has too many values for its size")),
            _ => Ok(()),
        }
    }
}
