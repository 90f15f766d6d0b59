//! Writes values as JSON, byte for byte as Kafka does, so that equal keys reach the same partition.

use std::io::Write;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{DecimalFormat, Settings};
use crate::java::{DAY_MS, text};
use crate::{DataError, Decimal, Schema, Struct, Type, Value};

/// Defaults and field names can make the output much larger than the value.
const MAX_OUTPUT_BYTES: usize = 256 << 20;

pub(super) struct Writer<'a> {
    pub(super) out: &'a mut Vec<u8>,
    pub(super) settings: &'a Settings,
}

impl Writer<'_> {
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    pub(super) fn value(
        &mut self,
        schema: Option<&Arc<Schema>>,
        value: &Value,
    ) -> Result<(), DataError> {
        if self.out.len() > MAX_OUTPUT_BYTES {
            return Err(DataError::new(format!(
                "the JSON is larger than the limit of {MAX_OUTPUT_BYTES} bytes"
            )));
        }
        let Some(schema) = schema else {
            return self.schemaless(value);
        };
        match (&schema.kind, value) {
            (_, Value::Null) => match &schema.default {
                Some(default) if self.settings.replace_null_with_default && !default.is_null() => {
                    self.value(Some(schema), default)
                }
                _ if schema.optional => self.schemaless(value),
                _ => Err(schema.mismatch(value)),
            },
            (Type::Array(schema), Value::Array(items)) => self.array(Some(schema), items),
            (Type::Map(keys, values), Value::Map(entries)) => {
                self.map(keys.kind == Type::String, Some(keys), Some(values), entries)
            }
            (_, Value::Struct(value)) if value.conforms_to(schema) => self.structure(value),
            _ if !schema.accepts_scalar(value) => Err(schema.mismatch(value)),
            (_, Value::Decimal(decimal))
                if self.settings.decimal_format == DecimalFormat::Base64 =>
            {
                self.unscaled(schema, decimal)
            }
            (_, Value::Time(time)) if !(0..=DAY_MS).contains(&i64::from(*time)) => {
                Err(DataError::new("a time must be between 0 and 86400000 milliseconds"))
            }
            _ => self.schemaless(value),
        }
    }

    fn schemaless(&mut self, value: &Value) -> Result<(), DataError> {
        match value {
            Value::String(text) => self.string(text),
            Value::Bytes(bytes) => self.base64(bytes),
            Value::Float32(number) if number.is_finite() && !text::is_plain(f64::from(*number)) => {
                self.raw(text::float(*number).as_bytes());
            }
            Value::Float64(number) if number.is_finite() && !text::is_plain(*number) => {
                self.raw(text::float(*number).as_bytes());
            }
            Value::Array(items) => self.array(None, items)?,
            Value::Map(entries) => self.map(
                entries.iter().all(|(key, _)| key.as_str().is_some()),
                None,
                None,
                entries,
            )?,
            Value::Struct(value) => self.structure(value)?,
            other => serde_json::to_writer(&mut *self.out, other)
                .map_err(|error| DataError::new(error.to_string()))?,
        }
        Ok(())
    }

    fn array(&mut self, schema: Option<&Arc<Schema>>, items: &[Value]) -> Result<(), DataError> {
        self.sequence(*b"[]", items, |writer, item| writer.value(schema, item))
    }

    fn map(
        &mut self,
        as_object: bool,
        keys: Option<&Arc<Schema>>,
        values: Option<&Arc<Schema>>,
        entries: &[(Value, Value)],
    ) -> Result<(), DataError> {
        if !as_object {
            return self.sequence(*b"[]", entries, |writer, (key, value)| {
                writer.sequence(*b"[]", [(keys, key), (values, value)], |writer, (schema, part)| {
                    writer.value(schema, part)
                })
            });
        }
        self.sequence(*b"{}", entries, |writer, (key, value)| {
            let wrong =
                || DataError::new(format!("a key of the map is {}, not string", key.type_name()));
            writer.string(key.as_str().ok_or_else(wrong)?);
            writer.out.push(b':');
            writer.value(values, value)
        })
    }

    fn structure(&mut self, value: &Struct) -> Result<(), DataError> {
        self.sequence(*b"{}", value.fields(), |writer, (field, value)| {
            writer.string(&field.name);
            writer.out.push(b':');
            writer.value(Some(&field.schema), value).map_err(|error| error.in_field(&field.name))
        })
    }

    pub(super) fn sequence<T>(
        &mut self,
        [open, close]: [u8; 2],
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), DataError>,
    ) -> Result<(), DataError> {
        self.out.push(open);
        for (index, item) in items.into_iter().enumerate() {
            if index > 0 {
                self.out.push(b',');
            }
            write(self, item)?;
        }
        self.out.push(close);
        Ok(())
    }

    fn unscaled(&mut self, schema: &Schema, decimal: &Decimal) -> Result<(), DataError> {
        let scale = schema
            .scale()
            .ok_or_else(|| DataError::new("the decimal schema has no valid scale parameter"))?;
        if decimal.scale() == scale {
            self.base64(decimal.unscaled_bytes());
            return Ok(());
        }
        let inexact = || {
            DataError::new(format!(
                "a decimal of scale {} does not fit the scale {scale}",
                decimal.scale()
            ))
        };
        self.base64(decimal.with_scale(scale).ok_or_else(inexact)?.unscaled_bytes());
        Ok(())
    }

    fn base64(&mut self, bytes: &[u8]) {
        self.out.push(b'"');
        let start = self.out.len();
        self.out.resize(start + bytes.len().div_ceil(3) * 4, 0);
        let _ = STANDARD.encode_slice(bytes, &mut self.out[start..]);
        self.out.push(b'"');
    }

    /// Writes a string. Like Jackson, it escapes characters beyond U+FFFF as surrogate pairs.
    pub(super) fn string(&mut self, mut text: &str) {
        self.out.reserve(text.len() + 2);
        self.out.push(b'"');
        loop {
            let (plain, rest) = text.split_at(plain_length(text.as_bytes()));
            self.raw(plain.as_bytes());
            let mut rest = rest.chars();
            match rest.next() {
                None => break,
                Some('"') => self.raw(br#"\""#),
                Some('\\') => self.raw(br"\\"),
                Some('\n') => self.raw(br"\n"),
                Some('\r') => self.raw(br"\r"),
                Some('\t') => self.raw(br"\t"),
                Some('\x08') => self.raw(br"\b"),
                Some('\x0c') => self.raw(br"\f"),
                Some(other) => {
                    for unit in other.encode_utf16(&mut [0; 2]) {
                        let _ = write!(self.out, r"\u{unit:04X}");
                    }
                }
            }
            text = rest.as_str();
        }
        self.out.push(b'"');
    }
}

/// Returns the number of leading bytes that need no escape.
fn plain_length(bytes: &[u8]) -> usize {
    let special = |byte: u8| !(0x20..0xf0).contains(&byte) | (byte == b'"') | (byte == b'\\');
    // Without a branch for each byte, the compiler checks a block with vector instructions.
    let plain = |block: &&[u8; 16]| !block.iter().fold(false, |found, byte| found | special(*byte));
    let start = bytes.as_chunks().0.iter().take_while(plain).count() * 16;
    start + bytes[start..].iter().take_while(|byte| !special(**byte)).count()
}
