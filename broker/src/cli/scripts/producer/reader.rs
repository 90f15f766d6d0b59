//! Splits a line into headers, a key and a value. Kafka: `LineMessageReader`.

use bytes::{Buf, Bytes};
use odeon_client::{Record, RecordHeader};

use crate::cli::Failure;
use crate::cli::scripts::properties::{Properties, warn_ignored};

#[derive(Debug)]
pub(in crate::cli::scripts) struct LineReader {
    parses_key: bool,
    parses_headers: bool,
    ignores_errors: bool,
    key_separator: String,
    headers_delimiter: String,
    headers_separator: String,
    header_key_separator: String,
    null_marker: Option<String>,
}

impl LineReader {
    pub(in crate::cli::scripts) fn new(mut properties: Properties) -> Result<Self, Failure> {
        let reader = Self {
            parses_key: properties.take("parse.key", false)?,
            parses_headers: properties.take("parse.headers", false)?,
            ignores_errors: properties.take("ignore.error", false)?,
            key_separator: properties.text("key.separator", "\t"),
            headers_delimiter: properties.text("headers.delimiter", "\t"),
            headers_separator: properties.text("headers.separator", ","),
            header_key_separator: properties.text("headers.key.separator", ":"),
            null_marker: properties.0.remove("null.marker"),
        };
        warn_ignored(properties.0.into_keys());
        let (end, between, within) =
            (&reader.headers_delimiter, &reader.headers_separator, &reader.header_key_separator);
        let is_invalid =
            |text: &String| text.is_empty() || reader.null_marker.as_ref() == Some(text);
        if [end, between, within, &reader.key_separator].into_iter().any(is_invalid) {
            return Err(Failure::new("a separator must not be empty or equal to null.marker"));
        }
        if end == between || end == within || between == within {
            return Err(Failure::new("the three separators of headers must differ"));
        }
        if between.contains(['\\', '[', '(', '*', '+', '?']) {
            return Err(Failure::new(
                "headers.separator must be plain text, not a regular expression",
            ));
        }
        Ok(reader)
    }

    /// Adds the parts of a line to an empty record.
    pub(in crate::cli::scripts) fn read(
        &self,
        mut line: Bytes,
        mut record: Record,
    ) -> Result<Record, Failure> {
        if self.parses_headers {
            let headers = self.field(&mut line, &self.headers_delimiter, "headers delimiter")?;
            let mut headers = headers.and_then(|text| self.nullable(text)).unwrap_or_default();
            while !headers.is_empty() {
                let pair = split_off(&mut headers, &self.headers_separator);
                record
                    .headers
                    .push(self.header(pair.unwrap_or_else(|| std::mem::take(&mut headers)))?);
            }
        }
        if self.parses_key {
            let key = self.field(&mut line, &self.key_separator, "key separator")?;
            record.key = key.and_then(|key| self.nullable(key));
        }
        record.value = self.nullable(line);
        Ok(record)
    }

    fn header(&self, mut pair: Bytes) -> Result<RecordHeader, Failure> {
        let (key, value) =
            match self.field(&mut pair, &self.header_key_separator, "header key separator")? {
                Some(key) => (self.nullable(key), self.nullable(pair)),
                None => (Some(pair), None),
            };
        let key = key.ok_or_else(|| Failure::new("a header's key must not be null.marker"))?;
        Ok(RecordHeader { key, value })
    }

    fn field(
        &self,
        text: &mut Bytes,
        separator: &str,
        name: &str,
    ) -> Result<Option<Bytes>, Failure> {
        match split_off(text, separator) {
            None if !self.ignores_errors => Err(Failure::new(format!("No {name} found"))),
            field => Ok(field),
        }
    }

    fn nullable(&self, text: Bytes) -> Option<Bytes> {
        self.null_marker.as_ref().is_none_or(|marker| text != marker.as_bytes()).then_some(text)
    }
}

/// Removes the first separator and the text before it, and returns that text.
fn split_off(text: &mut Bytes, separator: &str) -> Option<Bytes> {
    let at = text.windows(separator.len()).position(|window| window == separator.as_bytes())?;
    let field = text.split_to(at);
    text.advance(separator.len());
    Some(field)
}
